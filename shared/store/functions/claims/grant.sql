-- Grants keys. A grant is the verdict `first`, together with the new row that records it. judge.sql
-- and takeover.sql call dedup.grant_keys with dedup.request values (checks and claims), which may
-- mix topics, windows and leases. Each grant gets a fence (a rising fencing token), and a row under
-- the key's digest (a hash) in the current segment, the partition of dedup.claims that receives new
-- keys. A dedup.context has the call's time and segments (context.sql).
--
-- This file also manages reservations, the placeholder rows that keep a key from being granted
-- twice while the janitor switches segments.

-- The request's window, lengthened if necessary to reach its minimum expiry (keep_until).
CREATE OR REPLACE FUNCTION dedup.window_of(p_request dedup.request, p_now bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$ SELECT greatest(p_request.window_ms, p_request.keep_until - p_now) $$;

-- Rebuilds the record that a grant stored, in decoded form (dedup.fact), without reading its row.
-- p_origin is the time from which the segment's stored times count. An instance does the same in
-- `claims/request.rs`.
CREATE OR REPLACE FUNCTION dedup.granted_fact(p_request dedup.request, p_fence bigint, p_attempt int,
    p_now bigint, p_origin bigint) RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_window  bigint := dedup.window_of(p_request, p_now);
  v_expires int := dedup.stored_end(p_origin, p_now, v_window);
  v_ends    int := dedup.stored_end(p_origin, p_now, least(coalesce(p_request.lease_ms, 0), v_window));
BEGIN
  RETURN (dedup.kind_granted(), p_request.digest, p_fence, p_request.request_hash,
          p_request.fingerprint, p_now, dedup.t_out(p_origin, v_expires), dedup.t_out(p_origin, v_ends),
          dedup.with_attempt(dedup.grant_meta(p_request.lease_ms IS NOT NULL), p_attempt),
          p_now)::dedup.fact;
END $$;

-- Grants the digests that are not null, and returns their fences in the same positions. The arrays
-- are those of dedup.decide_keys (decide.sql) and of grant_keys below. Raises unique_violation if
-- another transaction has granted one of the keys since the lookup.
CREATE OR REPLACE FUNCTION dedup.insert_grants(p_context dedup.context, p_topics dedup.topic_state[],
    p_topic_of int[], p_digests uuid[], p_request_hashes bigint[], p_fingerprints int[],
    p_windows bigint[], p_leases bigint[], p_groups text[], p_keys text[], p_owners text[],
    p_attempts int[] DEFAULT NULL, p_replaced jsonb[] DEFAULT NULL)
  RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  v_topic      dedup.topic_state;
  v_are_in_row boolean := true;   -- whether every text goes into its claim's row
  v_is_covered boolean := true;   -- whether dedup.topic_use already covers every new expiry
  v_topic_ids  int[];
  v_fences     bigint[];
BEGIN
  FOREACH v_topic IN ARRAY p_topics LOOP
    v_are_in_row := v_are_in_row AND dedup.keeps_text_in_row(v_topic);
    v_is_covered := v_is_covered AND (v_topic.used_until = dedup.forever()
      OR v_topic.used_until - p_context.now_ms >= ALL (p_windows)) IS TRUE;
  END LOOP;
  IF p_groups IS NOT NULL THEN
    v_topic_ids := ARRAY(
      SELECT CASE WHEN request.grp IS NOT NULL AND request.lease_ms IS NOT NULL
                   AND dedup.keeps_text_in_row(p_topics[request.topic])
                  THEN p_topics[request.topic].topic_id END
        FROM (SELECT unnest(p_topic_of) AS topic, unnest(p_groups) AS grp,
                     unnest(p_leases) AS lease_ms) request);
  END IF;
  IF p_context.next_segment IS NOT NULL THEN
    PERFORM dedup.reserve_keys(p_context.next_segment, p_digests);
  END IF;
  v_fences := dedup.insert_records(p_context.current_segment,
    dedup.fence_prefix(p_context.epoch, p_context.timeline),
    p_context.forget_pos, p_context.forget_count, p_context.origin_ms, p_context.now_ms,
    p_digests, p_request_hashes, p_fingerprints, p_windows, p_leases, p_attempts,
    v_topic_ids, p_groups, p_keys, p_owners, p_replaced);
  -- A check has a text only if its topic has keep_key = always.
  IF p_groups IS NOT NULL AND NOT v_are_in_row THEN
    PERFORM dedup.save_texts(array_agg((granted.digest, granted.fence, (granted.topic).topic_id,
              granted.grp, granted.key, granted.owner, NULL, granted.replaced)::dedup.claim_texts)),
            CASE WHEN count(granted.lease_ms) > 0
                 THEN dedup.index_claims(array_agg(granted.digest), p_context.current_segment) END
       FROM (SELECT p_topics[unnest(p_topic_of)] AS topic, unnest(p_digests) AS digest,
                    unnest(v_fences) AS fence, unnest(p_leases) AS lease_ms, unnest(p_groups) AS grp,
                    unnest(p_keys) AS key, unnest(p_owners) AS owner,
                    unnest(p_replaced) AS replaced) granted
      WHERE granted.fence IS NOT NULL AND granted.grp IS NOT NULL
        AND NOT dedup.keeps_text_in_row(granted.topic)
        AND (granted.lease_ms IS NOT NULL OR (granted.topic).keep_key = 'always');
  END IF;
  -- dedup.topic_use has an upper bound for the expiry of each topic's records.
  IF NOT v_is_covered THEN
    PERFORM dedup.mark_topic_used(p_topics[request.topic].topic_id,
              dedup.after(p_context.now_ms, max(request.window_ms)), p_context.now_ms)
       FROM unnest(p_topic_of, p_windows, v_fences) request(topic, window_ms, fence)
      WHERE request.fence IS NOT NULL
      GROUP BY request.topic;
  END IF;
  RETURN v_fences;
END $$;

-- Grants each request that has no record in p_records and is not past its first_until, the time
-- from which its message is too old to be `first`. Returns a fence for each granted request, and
-- null for the others. Raises unique_violation if another transaction has granted one of the keys
-- since the lookup.
--
-- To replace old records, the caller passes each request's attempt number and a description of the
-- previous attempt (p_replaced). Every request is then granted.
CREATE OR REPLACE FUNCTION dedup.grant_keys(p_context dedup.context, p_topics dedup.topic_state[],
    p_requests dedup.request[], p_records dedup.found_record[] DEFAULT NULL,
    p_attempts int[] DEFAULT NULL, p_replaced jsonb[] DEFAULT NULL)
  RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  v_request        dedup.request;
  v_attempt        int;               -- null if the request is not granted
  v_digests        uuid[];
  v_request_hashes bigint[];
  v_fingerprints   int[];
  v_windows        bigint[];
  v_leases         bigint[];
  v_topic_of       int[];
  v_groups         text[];
  v_keys           text[];
  v_owners         text[];
BEGIN
  FOR v_item IN 1 .. cardinality(p_requests) LOOP
    v_request := p_requests[v_item];
    v_attempt := coalesce(p_attempts[v_item],
      CASE dedup.action_for(p_records[v_item].verdict, v_request.first_until, p_context.now_ms)
        WHEN 'grant' THEN 1 END);
    v_digests[v_item] := CASE WHEN v_attempt IS NOT NULL THEN v_request.digest END;
    v_request_hashes[v_item] := v_request.request_hash;
    v_fingerprints[v_item] := v_request.fingerprint;
    v_windows[v_item] := dedup.window_of(v_request, p_context.now_ms);
    v_leases[v_item] := v_request.lease_ms;
    v_topic_of[v_item] := v_request.topic;
    v_groups[v_item] := v_request.grp;
    v_keys[v_item] := CASE WHEN p_topics[v_request.topic].keep_key <> 'never' THEN v_request.key END;
    v_owners[v_item] := v_request.owner;
  END LOOP;
  RETURN dedup.insert_grants(p_context, p_topics, v_topic_of, v_digests, v_request_hashes,
    v_fingerprints, v_windows, v_leases, CASE WHEN array_remove(v_groups, NULL) <> '{}' THEN v_groups END,
    v_keys, v_owners, p_attempts, p_replaced);
END $$;

-- Inserts placeholder rows, called reservations, into the next segment. While the janitor switches
-- segments (janitor/rotate.sql), other transactions may already grant keys there, and no unique
-- index spans two segments. A reservation makes two grants of a key collide in the next segment's
-- index. Its fence is a bare counter value, which marks it as a reservation and distinguishes it
-- from a later one.
CREATE OR REPLACE FUNCTION dedup.reserve_keys(p_segment int, p_digests uuid[])
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_long_ago constant int := -2147483648;   -- the earliest stored time, so the row has expired
BEGIN
  INSERT INTO dedup.claims
      (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT digest, nextval('dedup.fence_counter'), 0, p_segment, 0,
           v_long_ago, v_long_ago, v_long_ago, dedup.reservation_meta()
      FROM unnest(p_digests) digest
     WHERE digest IS NOT NULL;
END $$;

-- Deletes the reservations that would block the grants of p_digests, but only those that the lookup
-- read (p_stored). Each of those committed together with its grant, so the verdict already accounts
-- for that grant. A later reservation stays, and makes the insert fail.
CREATE OR REPLACE FUNCTION dedup.delete_reservations(p_context dedup.context,
    p_stored dedup.claims[], p_digests uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.delete_rows(array_agg(DISTINCT seen.stored), NULL)
     FROM (SELECT unnest(p_stored) AS stored) seen
    WHERE dedup.is_reservation((seen.stored).fence)
      AND (seen.stored).segment_id IN (p_context.current_segment, p_context.next_segment)
      AND (seen.stored).digest = ANY (p_digests)
   HAVING count(*) > 0;
END $$;
