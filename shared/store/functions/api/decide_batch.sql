-- The call in which an instance sends checks and claims to their own home, whatever their topics,
-- groups, windows and leases. Its rows and statuses are as in instances.sql.
--
-- A new key costs one index probe and its insert, and a recent duplicate costs only the probe. The
-- other keys are judged as in claims/decide.sql. This is one function, because passing the arrays
-- through further ones would add about an eighth to the cost of a small call.

-- The rows of decisions whose items are positions in p_items.
CREATE OR REPLACE FUNCTION dedup.batch_decision_rows(p_decisions dedup.decision[], p_items int[])
  RETURNS SETOF dedup.batch_decision_row LANGUAGE sql STABLE AS $$
  SELECT p_items[r.item], r.kind, r.fence, r.request_hash, r.fingerprint, r.first_seen, r.expires, r.ends,
         r.meta, r.at_ms, r.owner, r.previous, r.result_status, r.omitted, r.keep_until_ms, r.media_type,
         r.headers, r.body,
         -- These belong to the call's last row.
         NULL::text, NULL::bigint, NULL::int, NULL::bigint, NULL::boolean, NULL::bigint, NULL::bigint[],
         NULL::bigint[], NULL::uuid, NULL::timestamptz, NULL::int[], NULL::bigint[]
    FROM dedup.decision_rows(p_decisions) r $$;

-- New keys and done rows have no row of their own: the instance builds their records from the last row.
--   p_version to p_incarnation  what an earlier call returned after verifying the home and all these
--                               topics, or null. The call verifies them again if it is outdated
--   p_is_shared                 the call combines large requests of any topics. If a key is locked or
--                               a topic has changed, it changes nothing and has the status `blocked`
--   p_topics to p_keeps_keys    by topic. The ids are needed only together with a version
--   p_last_grant                until when dedup.topic_use is known to cover the windows of this call
--   p_filters to p_locations    as in decide_as_rows
--   p_digests to p_owners       by request and sorted by digest, the fields of dedup.request
--   p_expects_new               duplicates are so rare that attempt 0 leaves them to the unique index.
--                               It still probes the candidates, and the first key, so that a call
--                               of duplicates writes nothing
-- An array that would be empty, or have only nulls, may be null.
CREATE OR REPLACE FUNCTION dedup.decide_v4(p_home uuid, p_secret bytea, p_not_after bigint,
    p_version uuid, p_server_start timestamptz, p_incarnation int, p_is_shared boolean,
    p_topics text[], p_revisions bigint[], p_topic_ids int[], p_keeps_keys boolean[], p_last_grant bigint,
    p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[],
    p_topic_of int[], p_leases bigint[], p_first_until bigint[], p_keep_until bigint[],
    p_groups text[], p_keys text[], p_owners text[], p_expects_new boolean DEFAULT false)
  RETURNS SETOF dedup.batch_decision_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_locked    boolean := dedup.lock_layout();
  v_now       bigint := dedup.now_ms();
  c           dedup.context;
  v_status    text;
  v_verified  dedup.topic_state[];   -- the topics, if this call has verified them
  v_filtered  boolean;               -- whether filters cover all but the current segment
  v_timeout   text;
  v_rows      dedup.claims[];
  x           dedup.claims;
  v_item      int;
  -- The keys, by what they need
  v_new       uuid[];                -- by request; null unless the key is simply new
  v_fences    bigint[];
  v_done      bigint[];
  v_judged    uuid[];
  v_existing  record;
  v_items     int[];                 -- the positions of the judged keys
  v_names     text[];
  v_topics    dedup.topic_state[];
  v_requests  dedup.request[];
  d           dedup.decisions;
  v_used      bigint[];
BEGIN
  SELECT * INTO c FROM dedup.unchanged_context(p_version, p_server_start, p_incarnation, v_now)
   WHERE v_now <= least(p_not_after, p_last_grant);
  IF NOT FOUND THEN
    c := dedup.read_context(true);
    v_verified := dedup.read_topics(p_topics, p_revisions);
    v_status := coalesce(dedup.rejection(c, p_home, p_secret, p_not_after),
                         CASE WHEN v_verified IS NULL THEN 'stale-topics' END);
    IF v_status IS NULL AND c.timeline > 2047 THEN PERFORM dedup.reject_timeline(c.timeline); END IF;
    p_topic_ids := ARRAY(SELECT (unnest(v_verified)).topic_id);
  END IF;
  IF p_filters IS NOT NULL THEN
    IF p_locations IS NOT NULL THEN p_locations := dedup.live_locations(c, p_filters, p_locations); END IF;
    c := dedup.without_filtered(c, p_filters);
  END IF;
  v_filtered := cardinality(c.segments) + cardinality(c.archives) = 1;

  v_timeout := set_config('lock_timeout', '25ms', true);
  FOR attempt IN (NOT p_expects_new)::int .. 4 LOOP
    EXIT WHEN v_status IS NOT NULL;
    BEGIN
      -- 1. Probe the current segment. A record that moves there afterwards makes the insert fail.
      --    Without filters, step 2 does that together with the other segments.
      v_new := p_digests;
      v_rows := ARRAY(SELECT ROW(s.*)::dedup.claims FROM dedup.claims s
                       WHERE s.segment_id = c.current_segment AND v_filtered
                         AND s.digest = ANY (CASE attempt WHEN 0 THEN p_digests[:1] || p_candidates
                                                          ELSE p_digests END));
      CONTINUE WHEN attempt = 0 AND v_rows <> '{}';
      FOREACH x IN ARRAY v_rows LOOP
        IF dedup.is_done_row(x.meta, dedup.t_out(c.origin_ms, x.expires), c.now_ms)
          AND (x.digest = ANY (p_candidates)) IS NOT TRUE THEN
          v_item := width_bucket(x.digest, p_digests);
          v_new[v_item] := NULL;
          v_done := v_done || ARRAY[v_item, x.fence, x.request_hash, x.fingerprint, x.first_seen,
                                    x.expires, x.ends, x.meta];
        ELSE
          v_judged := v_judged || x.digest;
        END IF;
      END LOOP;

      -- 2. Search the other locations, and read what is needed to judge the keys that were found.
      IF v_judged IS NOT NULL OR p_locations IS NOT NULL OR NOT v_filtered
        OR c.now_ms >= ANY (p_first_until) OR p_keep_until IS NOT NULL THEN
        IF c.now_ms >= ANY (p_first_until) OR p_keep_until IS NOT NULL THEN
          v_judged := v_judged || (
            SELECT array_agg(i.digest)
              FROM unnest(v_new, p_first_until, p_keep_until) i(digest, first_until, keep_until)
             WHERE i.digest IS NOT NULL AND (c.now_ms >= i.first_until OR i.keep_until IS NOT NULL));
        END IF;
        v_existing := dedup.find_existing(c, p_digests,
          CASE WHEN v_filtered THEN v_judged ELSE p_digests END,
          p_candidates, p_locations, v_judged);
        v_items := v_existing.items;
        IF v_items IS NOT NULL THEN
          v_names := array_fill(NULL::text, ARRAY[cardinality(p_topics)]);
          FOREACH v_item IN ARRAY v_items LOOP
            v_new[v_item] := NULL;
            v_names[p_topic_of[v_item]] := p_topics[p_topic_of[v_item]];
          END LOOP;
          v_topics := dedup.read_topics(v_names, p_revisions);
          IF v_topics IS NULL THEN v_status := 'stale-topics'; EXIT; END IF;
        END IF;
      END IF;

      -- 3. Grant the new keys.
      IF c.next_segment IS NOT NULL THEN PERFORM dedup.reserve_keys(c.next_segment, v_new); END IF;
      v_fences := dedup.insert_records(c.current_segment, dedup.fence_prefix(c.epoch, c.timeline),
        c.forget_pos, c.forget_count, c.origin_ms, c.now_ms, v_new, p_request_hashes, p_fingerprints,
        p_windows, p_leases, p_attempts => NULL);
      IF p_groups IS NOT NULL THEN
        PERFORM dedup.store_batch_texts(c.current_segment, p_topic_ids, p_keeps_keys, p_topic_of,
                                        p_digests, v_fences, p_leases, p_groups, p_keys, p_owners);
      END IF;

      -- 4. Judge the rest. Some are granted like new keys, such as one whose record was forgotten.
      IF v_items IS NOT NULL THEN
        v_requests := ARRAY(SELECT r FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows,
          p_fingerprints, p_topic_of, p_leases, p_first_until, p_keep_until, p_groups, p_keys, p_owners) r);
        d := dedup.write_decisions(c, v_topics, v_requests,
          dedup.judge_records(v_topics, v_requests, v_existing.records), (v_existing.records).stored);
        FOR i IN 1 .. cardinality(v_items) LOOP v_fences[v_items[i]] := d.fences[i]; END LOOP;
      END IF;
      v_status := 'ok';
    EXCEPTION WHEN unique_violation OR SQLSTATE 'DD998' OR lock_not_available THEN
      -- Variables keep their values in a rollback.
      v_done := NULL;
      v_judged := NULL;
      v_items := NULL;
      IF SQLSTATE = '55P03' THEN   -- lock_not_available
        EXIT WHEN p_is_shared OR dedup.is_sql_caller_open();
      END IF;
    END;
  END LOOP;
  -- Outside the loop, a call waits only for a migration, a reshard's switch or a partition being dropped.
  v_timeout := set_config('lock_timeout', '0', true);

  IF v_status IS DISTINCT FROM 'ok' THEN
    IF p_is_shared AND (v_status IS NULL OR v_status = 'stale-topics') THEN
      v_status := 'blocked';
    ELSIF v_status IS NULL THEN
      v_topics := dedup.read_topics(p_topics, p_revisions);
      v_status := CASE WHEN v_topics IS NULL THEN 'stale-topics' ELSE 'ok' END;
      IF v_status = 'ok' THEN
        v_items := ARRAY(SELECT generate_subscripts(p_digests, 1));
        d := dedup.decide_separately(dedup.with_locations(c, p_locations), v_topics,
          ARRAY(SELECT r FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows,
            p_fingerprints, p_topic_of, p_leases, p_first_until, p_keep_until, p_groups, p_keys, p_owners) r));
        v_fences := d.fences;
      END IF;
    END IF;
  END IF;
  IF d.others IS NOT NULL THEN
    RETURN QUERY SELECT * FROM dedup.batch_decision_rows(d.others, v_items);
  END IF;
  IF v_verified IS NOT NULL AND v_status = 'ok' THEN
    v_used := dedup.mark_topics_used(v_verified, p_topic_of, p_windows, v_fences, c.now_ms);
  END IF;
  RETURN NEXT (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, c.now_ms,
               NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,   -- the other fields of a key's row
               v_status, c.forget_pos, dedup.incarnation_of(c), dedup.now_ms(), dedup.is_confirmed(),
               c.origin_ms, v_fences, v_done, c.version, pg_postmaster_start_time(), p_topic_ids,
               v_used)::dedup.batch_decision_row;
END $$;
GRANT EXECUTE ON FUNCTION dedup.decide_v4 TO dedup_service;
