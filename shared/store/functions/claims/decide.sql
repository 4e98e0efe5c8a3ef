-- Decides a batch of checks and claims. Service instances, applications that call the SQL API, and
-- fallback/decide.sql all use this one function.
--
-- A key is stored under its digest (a hash), in a location: a segment, which is a partition of
-- dedup.claims, or an archive of old keys. A new key is granted: it gets `first`, a fence (fencing
-- token), and a row in the current segment. That costs one index probe and the insert, and a recent
-- duplicate costs only the probe. Any other key is judged: its record is compared with the request
-- (verdict.sql).
--
-- The lookups take no row locks. If another transaction changes a key before the write, the four
-- steps in the body repeat as a new attempt. The caller sets lock_timeout, forces generic plans,
-- and afterwards calls dedup.mark_topics_used, which tracks each topic's latest expiry. An array
-- that would be empty, or have only nulls, may be null.
--
--   p_context                  the home's time, segments and archives, and the base time of
--                              stored times, origin_ms (context.sql)
-- One element per topic:
--   p_topics, p_revisions      its name, and the revision of its settings that the caller knows
--   p_topic_states             its settings. If null, they are read when a key must be judged
--   p_topic_ids, p_keeps_keys  its id, and whether it has keep_key = always
-- The caller's own search, in the Bloom filters that it holds in memory:
--   p_filters                  the filters that it has probed. Their locations are searched only
--                              for hits
--   p_candidates, p_locations  each hit: a digest, and a segment id or a negated archive id
-- One element per request:
--   p_digests                  distinct and sorted, so that overlapping calls do not deadlock
--   p_request_hashes           the hash of its request id, which identifies a retry
--   p_fingerprints             the hash of its payload's fingerprint, or 0
--   p_topic_of                 the position of its topic in the arrays above
--   p_windows, p_leases        in ms. A check has no lease
--   p_first_until              a key without a record is granted only before this time
--   p_keep_until               the record does not expire before this time
--   p_groups to p_owners       stored for listing the claim (texts.sql), unless the group is null
-- Flags:
--   p_returns_done_rows        the caller derives verdicts from the rows in `done`. Enables step 1
--   p_expects_new              duplicates are rare, so start with attempt 0. It skips most probes,
--                              and relies on the unique index to detect a duplicate
--   p_is_shared                the call combines large batches, which must not delay each other.
--                              If a key is locked or keeps changing, undo all and return `blocked`
-- Results. If the status is ok, each request is in exactly one of the three arrays:
--   status                     ok, blocked, or stale-topics if a topic no longer has its revision
--   fences                     by request: the fence of a new key, or null
--   done                       eight values per completed record of step 1: the request's position,
--                              then the row's columns
--   decisions                  one for each remaining request, or null if there is none
CREATE OR REPLACE FUNCTION dedup.decide_keys(p_context dedup.context,
    p_topics text[], p_revisions bigint[], p_topic_states dedup.topic_state[], p_topic_ids int[],
    p_keeps_keys boolean[], p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[],
    p_topic_of int[], p_leases bigint[], p_first_until bigint[], p_keep_until bigint[],
    p_groups text[], p_keys text[], p_owners text[],
    p_returns_done_rows boolean, p_expects_new boolean, p_is_shared boolean,
    OUT status text, OUT fences bigint[], OUT done bigint[], OUT decisions dedup.decision[])
  LANGUAGE plpgsql AS $$
DECLARE
  v_probes_current boolean;   -- whether step 1 runs: Bloom filters cover all other locations
  v_row            dedup.claims;
  v_item           int;
  v_new_digests    uuid[];    -- by request: its digest, or null once it is done or to be judged
  v_to_judge       uuid[];
  v_existing       record;
  v_items          int[];     -- the positions of the keys to judge
  v_topics         dedup.topic_state[];
  v_judged         dedup.decisions;
BEGIN
  IF p_filters IS NOT NULL THEN
    IF p_locations IS NOT NULL THEN
      p_locations := dedup.live_locations(p_context, p_filters, p_locations);
    END IF;
    p_context := dedup.without_filtered(p_context, p_filters);
  END IF;
  v_probes_current := p_returns_done_rows
    AND cardinality(p_context.segments) + cardinality(p_context.archives) = 1;

  <<attempts>>
  FOR v_attempt IN (NOT p_expects_new)::int .. 4 LOOP
    BEGIN
      -- 1. Probe the current segment. A record that moves there afterwards makes the insert fail.
      -- Attempt 0 probes only the candidates and the first key, and a hit starts attempt 1. A batch
      -- of duplicates therefore writes nothing.
      v_new_digests := p_digests;
      IF v_probes_current THEN
        FOREACH v_row IN ARRAY ARRAY(
          SELECT ROW(claim.*)::dedup.claims FROM dedup.claims claim
           WHERE claim.segment_id = p_context.current_segment
             AND claim.digest = ANY (CASE v_attempt WHEN 0 THEN p_digests[:1] || p_candidates
                                                    ELSE p_digests END))
        LOOP
          CONTINUE attempts WHEN v_attempt = 0;
          IF dedup.is_done_row(v_row.meta, dedup.t_out(p_context.origin_ms, v_row.expires),
                               p_context.now_ms)
            AND (v_row.digest = ANY (p_candidates)) IS NOT TRUE THEN
            v_item := width_bucket(v_row.digest, p_digests);   -- a binary search for its position
            v_new_digests[v_item] := NULL;
            done := done || ARRAY[v_item, v_row.fence, v_row.request_hash, v_row.fingerprint,
                                  v_row.first_seen, v_row.expires, v_row.ends, v_row.meta];
          ELSE
            v_to_judge := v_to_judge || v_row.digest;
          END IF;
        END LOOP;
      END IF;

      -- 2. Search the other locations, and read the records and topics of the keys to judge.
      IF p_context.now_ms >= ANY (p_first_until) OR p_keep_until IS NOT NULL THEN
        v_to_judge := v_to_judge
          || dedup.time_limited_keys(v_new_digests, p_first_until, p_keep_until, p_context.now_ms);
      END IF;
      IF v_to_judge IS NOT NULL OR p_locations IS NOT NULL OR NOT v_probes_current THEN
        v_existing := dedup.find_existing(p_context, p_digests,
          CASE WHEN v_probes_current THEN v_to_judge ELSE p_digests END,
          p_candidates, p_locations, v_to_judge);
        v_items := v_existing.items;
        IF v_items IS NOT NULL THEN
          FOREACH v_item IN ARRAY v_items LOOP v_new_digests[v_item] := NULL; END LOOP;
          v_topics := coalesce(p_topic_states,
                               dedup.read_topics_at(v_items, p_topic_of, p_topics, p_revisions));
          IF v_topics IS NULL THEN status := 'stale-topics'; RETURN; END IF;
        END IF;
      END IF;

      -- 3. Grant the new keys. While the janitor switches to the next segment (janitor/rotate.sql),
      -- also insert placeholder rows there, so that a concurrent insert of the same key collides.
      IF v_items IS NULL OR cardinality(v_items) < cardinality(p_digests) THEN
        IF p_context.next_segment IS NOT NULL THEN
          PERFORM dedup.reserve_keys(p_context.next_segment, v_new_digests);
        END IF;
        fences := dedup.insert_records(p_context.current_segment,
          dedup.fence_prefix(p_context.epoch, p_context.timeline),
          p_context.forget_pos, p_context.forget_count, p_context.origin_ms, p_context.now_ms,
          v_new_digests, p_request_hashes, p_fingerprints, p_windows, p_leases, p_attempts => NULL);
        IF p_groups IS NOT NULL THEN
          PERFORM dedup.store_batch_texts(p_context.current_segment, p_topic_ids, p_keeps_keys,
            p_topic_of, p_digests, fences, p_leases, p_groups, p_keys, p_owners);
        END IF;
      END IF;

      -- 4. Judge the rest. Some are granted like new keys, such as one whose row an operator has
      -- hidden by deleting the key.
      IF v_items IS NOT NULL THEN
        v_judged := dedup.decide_existing(p_context, v_topics, v_existing.records, v_items, fences,
          ARRAY(SELECT to_judge
                  FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows,
                         p_fingerprints, p_topic_of, p_leases, p_first_until, p_keep_until,
                         p_groups, p_keys, p_owners) to_judge));
        fences := v_judged.fences;
        decisions := v_judged.others;
      END IF;
      status := 'ok';
      RETURN;
    EXCEPTION WHEN unique_violation OR SQLSTATE 'DD998' OR lock_not_available THEN
      -- Another transaction has inserted, changed (DD998) or locked a key. The rollback undoes this
      -- attempt's writes, but resets no variables.
      done := NULL;
      fences := NULL;
      v_to_judge := NULL;
      v_items := NULL;
      IF SQLSTATE = '55P03' THEN   -- lock_not_available
        -- An application's open transaction may hold the lock for long, so do not wait again.
        EXIT WHEN p_is_shared OR dedup.is_sql_caller_open();
      ELSE
        PERFORM dedup.require_fresh_snapshots();
      END IF;
    END;
  END LOOP;

  -- A key is locked or keeps changing. Decide each key separately, so that one cannot fail all.
  IF p_is_shared THEN status := 'blocked'; RETURN; END IF;
  v_items := ARRAY(SELECT generate_subscripts(p_digests, 1));
  v_topics := coalesce(p_topic_states,
                       dedup.read_topics_at(v_items, p_topic_of, p_topics, p_revisions));
  IF v_topics IS NULL THEN status := 'stale-topics'; RETURN; END IF;
  v_judged := dedup.decide_separately(dedup.with_locations(p_context, p_locations), v_topics,
    ARRAY(SELECT to_judge
            FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows,
                   p_fingerprints, p_topic_of, p_leases, p_first_until, p_keep_until,
                   p_groups, p_keys, p_owners) to_judge));
  fences := v_judged.fences;
  decisions := v_judged.others;
  status := 'ok';
END $$;
