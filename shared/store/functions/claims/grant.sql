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

-- dedup.topic_use has an upper bound for the expiry of each topic's records. Raises it to cover the
-- granted requests (those with a fence), and returns each topic's bound.
CREATE OR REPLACE FUNCTION dedup.mark_topics_used(p_topics dedup.topic_state[], p_topic_of int[],
    p_windows bigint[], p_fences bigint[], p_now bigint) RETURNS bigint[] LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.mark_topic_used(p_topics[request.topic].topic_id,
                                dedup.after(p_now, max(request.window_ms)), p_now)
     FROM unnest(p_topic_of, p_windows, p_fences) request(topic, window_ms, fence)
    WHERE request.fence IS NOT NULL
    GROUP BY request.topic;
  RETURN ARRAY(
    SELECT coalesce((SELECT max(used.live_until_ms) FROM dedup.topic_use used
                      WHERE used.topic_id = listed.topic_id), 0)
      FROM unnest(p_topics) listed);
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
  v_has_texts      boolean := false;
  v_is_covered     boolean := true;   -- whether dedup.topic_use already covers every new expiry
  v_fences         bigint[];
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
    v_has_texts := v_has_texts OR v_request.grp IS NOT NULL;
    v_is_covered := v_is_covered
      AND dedup.after(p_context.now_ms, v_windows[v_item])
          <= coalesce(p_topics[v_request.topic].used_until, 0);
  END LOOP;
  IF p_context.next_segment IS NOT NULL THEN
    PERFORM dedup.reserve_keys(p_context.next_segment, v_digests);
  END IF;
  v_fences := dedup.insert_records(p_context.current_segment,
    dedup.fence_prefix(p_context.epoch, p_context.timeline),
    p_context.forget_pos, p_context.forget_count, p_context.origin_ms, p_context.now_ms,
    v_digests, v_request_hashes, v_fingerprints, v_windows, v_leases, p_attempts);
  -- Store the readable group, key and owner ("texts") of each claim, and of each check whose topic
  -- has keep_key = always. Packed texts share a row; see texts.sql.
  IF v_has_texts THEN
    PERFORM dedup.store_texts(
              p_packs => item.packs,
              p_topics => array_agg((item.topic).topic_id),
              p_segment => p_context.current_segment,
              p_digests => array_agg((item.request).digest),
              p_fences => array_agg(item.fence),
              p_groups => array_agg((item.request).grp),
              p_keys => array_agg(CASE WHEN (item.topic).keep_key <> 'never'
                                       THEN (item.request).key END),
              p_owners => array_agg((item.request).owner),
              p_replaced => array_agg(item.replaced)),
            CASE WHEN NOT item.packs AND count((item.request).lease_ms) > 0
                 THEN dedup.index_claims(array_agg((item.request).digest), p_context.current_segment)
            END
       FROM (SELECT unnested.*, p_topics[(unnested.request).topic] AS topic,
                    dedup.packs_texts(p_topics[(unnested.request).topic]) AS packs
               FROM (SELECT unnest(p_requests) AS request, unnest(v_fences) AS fence,
                            unnest(p_replaced) AS replaced) unnested) item
      WHERE item.fence IS NOT NULL AND (item.request).grp IS NOT NULL
        AND ((item.request).lease_ms IS NOT NULL OR (item.topic).keep_key = 'always')
      GROUP BY item.packs;
  END IF;
  IF NOT v_is_covered THEN
    PERFORM dedup.mark_topics_used(p_topics, ARRAY(SELECT (unnest(p_requests)).topic), v_windows,
                                   v_fences, p_context.now_ms);
  END IF;
  RETURN v_fences;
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
