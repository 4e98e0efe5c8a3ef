-- Completes a batch of claims of any topics, for a service instance. One update completes the
-- claims that are running in the current segment, the partition of dedup.claims that receives new
-- keys. claims/finish.sql handles the others. A claim is identified by its digest (the hash of its
-- key) and its fence (fencing token).
--
-- p_records and v_records are flat arrays with six values per claim that the update completed: the
-- request's position, and the row's request_hash, fingerprint, first_seen, expires and meta (its
-- state bits). The two times are offsets from the segment's base time, origin_ms (base/clock.sql).

-- Deletes the texts (group, key, owner and note) of the claims in p_records. If a topic keeps its
-- keys, their texts move to rows of their own instead (claims/texts.sql).
CREATE OR REPLACE FUNCTION dedup.delete_or_keep_texts(p_records bigint[], p_keeps_keys boolean[],
    p_digests uuid[], p_fences bigint[], p_topic_of int[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM CASE WHEN completed.keeps_key
            THEN dedup.unpack_texts(array_agg(p_digests[completed.item]),
                                    array_agg(p_fences[completed.item]))
            ELSE dedup.delete_texts(array_agg(p_digests[completed.item]),
                                    array_agg(p_fences[completed.item])) END
     FROM (SELECT p_records[record_start] AS item,
                  p_keeps_keys[p_topic_of[p_records[record_start]]] AS keeps_key
             FROM generate_series(1, cardinality(p_records), 6) record_start) completed
    GROUP BY completed.keeps_key;
END $$;

-- Stores the results of the claims in p_records. A request whose hash is null stores none.
CREATE OR REPLACE FUNCTION dedup.store_completed_results(p_context dedup.context, p_records bigint[],
    p_keep_results_ms bigint[], p_digests uuid[], p_fences bigint[], p_topic_of int[], p_hashes uuid[],
    p_statuses int[], p_omitted boolean[], p_media_types text[], p_headers text[], p_bodies bytea[])
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_item    int;
  v_hashes  uuid[] := p_hashes;
  v_expires bigint[];
  v_keep_ms bigint[];
BEGIN
  -- Pass on only the hashes of the claims in p_records, with their time limits. That is unnecessary
  -- if every request was completed and no topic limits how long results are kept (-1).
  IF cardinality(p_records) < 6 * cardinality(p_digests) OR 0 <= ANY (p_keep_results_ms) THEN
    v_hashes := array_fill(NULL::uuid, ARRAY[cardinality(p_digests)]);
    v_expires := array_fill(NULL::bigint, ARRAY[cardinality(p_digests)]);
    v_keep_ms := v_expires;
    FOR v_start IN 1 .. cardinality(p_records) BY 6 LOOP
      v_item := p_records[v_start];
      v_hashes[v_item] := p_hashes[v_item];
      v_expires[v_item] := dedup.t_out(p_context.origin_ms, p_records[v_start + 4]::int);
      v_keep_ms[v_item] := p_keep_results_ms[p_topic_of[v_item]];
    END LOOP;
  END IF;
  PERFORM dedup.insert_results(p_context.current_segment, p_context.now_ms, p_digests, p_fences,
    v_expires, v_keep_ms, v_hashes, p_statuses, p_omitted, p_media_types, p_headers, p_bodies);
END $$;

-- The entry point. It returns no row for a claim that the update completes: the instance builds
-- that record from the call's last row, which instances.sql explains.
--   p_home to p_is_shared          as in decide_batch.sql. Unlike there, a call with the status
--                                  `blocked` may have applied the requests that have a result
--   p_topics to p_keep_results_ms  by topic, as an earlier call returned them with p_version.
--                                  They are read again if that is outdated
--   p_digests to p_bodies          by request and sorted by digest, the fields of dedup.finish_item
CREATE OR REPLACE FUNCTION dedup.complete_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_version uuid, p_server_start timestamptz, p_incarnation int, p_is_shared boolean,
    p_topics text[], p_keeps_keys boolean[], p_keep_results_ms bigint[],
    p_digests uuid[], p_fences bigint[], p_topic_of int[], p_groups text[], p_receipts bigint[],
    p_failed boolean[], p_hashes uuid[], p_statuses int[], p_omitted boolean[], p_media_types text[],
    p_headers text[], p_bodies bytea[])
  RETURNS SETOF dedup.completion_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_locked           boolean := dedup.lock_layout();
  v_now              bigint := dedup.now_ms();
  v_context          dedup.context;
  v_status           text;    -- null while requests remain
  v_verified_version uuid;    -- the version, if this call has verified it
  v_timeout          text;
  v_stored_now       int;     -- the current time, encoded for dedup.claims
  v_records          bigint[];
  v_remaining        int[];   -- the positions of the requests that the update left
  v_requests         dedup.finish_item[];
  v_rows             dedup.finish_row[];
BEGIN
  -- Skip the verification if nothing has changed since the call that returned p_version.
  SELECT * INTO v_context
    FROM dedup.unchanged_context(p_version, p_server_start, p_incarnation, v_now)
   WHERE v_now <= p_not_after;
  IF NOT FOUND THEN
    v_context := dedup.read_context(true);
    v_status := dedup.rejection(v_context, p_home, p_secret, p_not_after);
    v_verified_version := v_context.version;
    -- A topic may have been deleted since its keys were claimed. OFFSET 0 keeps each lookup an
    -- index probe, instead of a join.
    SELECT array_agg(t.keep_key = 'always' IS TRUE ORDER BY given.ordinal),
           array_agg(coalesce(t.keep_results_ms, -1) ORDER BY given.ordinal)
      INTO p_keeps_keys, p_keep_results_ms
      FROM unnest(p_topics) WITH ORDINALITY given(name, ordinal)
      LEFT JOIN LATERAL (SELECT * FROM dedup.topics t WHERE t.name = given.name OFFSET 0) t ON true;
  END IF;

  v_timeout := set_config('lock_timeout', '25ms', true);
  IF v_status IS NULL THEN
    v_stored_now := dedup.t_in(v_context.origin_ms, v_context.now_ms);
    BEGIN
      -- The digests are sorted, so width_bucket finds a row's request by binary search. A claim
      -- with a fence below floor_fence may be void, because an operator has deleted all keys of its
      -- topic or group, so claims/finish.sql handles it. A receipt identifies the consumer's inbox
      -- table, and is stored in place of the request hash.
      WITH completed AS (
        UPDATE dedup.claims claim
           SET meta = dedup.with_receipt(
                 dedup.completed_meta(claim.meta, p_failed[width_bucket(claim.digest, p_digests)],
                                      p_hashes[width_bucket(claim.digest, p_digests)] IS NOT NULL),
                 p_receipts[width_bucket(claim.digest, p_digests)]),
               request_hash = coalesce(p_receipts[width_bucket(claim.digest, p_digests)],
                                       claim.request_hash),
               ends = v_stored_now
         WHERE claim.segment_id = v_context.current_segment AND claim.digest = ANY (p_digests)
           AND claim.fence = p_fences[width_bucket(claim.digest, p_digests)]
           AND claim.fence >= v_context.floor_fence
           AND dedup.is_running(claim.meta)
           -- After its lease or window, a claim may be held in doubt and need a new window, so
           -- claims/finish.sql handles that too.
           AND v_stored_now < least(claim.ends, claim.expires)
        RETURNING claim.*)
      SELECT ARRAY(
          SELECT unnest(ARRAY[width_bucket(claim.digest, p_digests), claim.request_hash,
                              claim.fingerprint, claim.first_seen, claim.expires, claim.meta])
            FROM completed claim)
        INTO v_records;
      IF cardinality(v_records) = 6 * cardinality(p_digests) THEN v_status := 'ok'; END IF;
      IF v_status = 'ok' AND false = ALL (p_keeps_keys) THEN
        PERFORM dedup.delete_texts(p_digests, p_fences);
      ELSE
        PERFORM dedup.delete_or_keep_texts(v_records, p_keeps_keys, p_digests, p_fences, p_topic_of);
      END IF;
      IF p_hashes IS NOT NULL THEN
        PERFORM dedup.store_completed_results(v_context, v_records, p_keep_results_ms, p_digests,
          p_fences, p_topic_of, p_hashes, p_statuses, p_omitted, p_media_types, p_headers, p_bodies);
      END IF;
    EXCEPTION WHEN lock_not_available THEN
      v_records := NULL;
      v_status := CASE WHEN p_is_shared THEN 'blocked' END;
    END;
  END IF;

  -- Pass the remaining requests to claims/finish.sql.
  IF v_status IS NULL THEN
    v_remaining := ARRAY(
      SELECT generate_subscripts(p_digests, 1)
      EXCEPT
      SELECT v_records[generate_series(1, cardinality(v_records), 6)]
      ORDER BY 1);
    v_requests := ARRAY(
      SELECT (p_digests[request_no], p_fences[request_no], p_failed[request_no] IS TRUE,
              p_topics[p_topic_of[request_no]], p_groups[request_no], /* lease_ms: */ NULL,
              p_receipts[request_no], /* note: */ NULL, p_hashes[request_no],
              p_statuses[request_no], p_omitted[request_no], p_media_types[request_no],
              p_headers[request_no], p_bodies[request_no])::dedup.finish_item
        FROM (SELECT unnest(v_remaining) AS request_no) items);
    v_rows := CASE WHEN p_is_shared THEN dedup.try_finish(v_context, 'complete', v_requests)
                   ELSE dedup.finish(v_context, 'complete', v_requests) END;
    v_status := CASE WHEN v_rows IS NULL THEN 'blocked' ELSE 'ok' END;
    RETURN QUERY
      SELECT v_remaining[finished.item], finished.status, finished.fence, finished.request_hash,
             finished.fingerprint, finished.first_seen, finished.expires, finished.ends,
             finished.meta, finished.at_ms, finished.result_kept,
             -- These belong to the call's last row.
             NULL::bigint, NULL::int, NULL::bigint, NULL::boolean, NULL::bigint, NULL::bigint[],
             NULL::uuid, NULL::timestamptz, NULL::boolean[], NULL::bigint[]
        FROM unnest(v_rows) finished;
  END IF;
  v_timeout := set_config('lock_timeout', '0', true);
  RETURN NEXT (NULL, v_status, NULL, NULL, NULL, NULL, NULL, NULL, NULL, v_context.now_ms, NULL,
               v_context.forget_pos, dedup.incarnation_of(v_context), dedup.now_ms(),
               dedup.is_confirmed(), v_context.origin_ms, v_records, v_verified_version,
               pg_postmaster_start_time(), p_keeps_keys, p_keep_results_ms)::dedup.completion_row;
END $$;
GRANT EXECUTE ON FUNCTION dedup.complete_v1 TO dedup_service;
