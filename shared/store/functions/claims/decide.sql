-- Decides a batch of checks and claims, for applications that call the SQL API, for
-- fallback/decide.sql, and for the keys that an instance's own statement has left (api/direct.sql).
--
-- A key is stored under its digest (a hash), in a location: a segment, which is a partition of
-- dedup.claims, or an archive of old keys. A new key is granted: it gets `first`, a fence (fencing
-- token), and a row in the current segment. Any other key is judged: its record is compared with
-- the request (verdict.sql).
--
-- The lookups take no row locks. If another transaction changes a key before the write, the three
-- steps in the body repeat. The caller sets lock_timeout and forces generic plans. An array that
-- would be empty, or have only nulls, may be null.
--
--   p_context, p_topics        the home's time, segments and archives, and the settings of the
--                              requests' topics (context.sql)
-- The caller's own search, in the Bloom filters that it holds in memory:
--   p_filters                  the filters that it has probed. Their locations are searched only
--                              for hits
--   p_candidates, p_locations  each hit: a digest, and a segment id or a negated archive id
-- One element per request:
--   p_digests                  distinct and sorted, so that overlapping calls do not deadlock
--   p_request_hashes           the hash of its request id, which identifies a retry
--   p_fingerprints             the hash of its payload's fingerprint, or 0
--   p_topic_of                 the position of its topic in p_topics
--   p_windows, p_leases        in ms. A check has no lease
--   p_first_until              a key without a record is granted only before this time
--   p_keep_until               the record does not expire before this time
--   p_groups to p_owners       stored for listing the claim (texts.sql), unless the group is null
-- Options:
--   p_skipped                  the positions of requests that are already decided
--   p_is_shared                the call combines large batches, which must not delay each other.
--                              If a key is locked or keeps changing, undo all and return null
--
-- Returns, by request, the fence of a new key or null, and a decision for each other request.
CREATE OR REPLACE FUNCTION dedup.decide_keys(p_context dedup.context, p_topics dedup.topic_state[],
    p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[],
    p_topic_of int[], p_leases bigint[], p_first_until bigint[], p_keep_until bigint[],
    p_groups text[], p_keys text[], p_owners text[],
    p_skipped int[] DEFAULT NULL, p_is_shared boolean DEFAULT false)
  RETURNS dedup.decisions LANGUAGE plpgsql AS $$
DECLARE
  v_undecided   uuid[] := dedup.without_items(p_digests, p_skipped);
  v_no_fences   bigint[] := array_fill(NULL::bigint, ARRAY[cardinality(p_digests)]);
  v_existing    record;
  v_items       int[];   -- the positions of the keys to judge
  v_new_digests uuid[];
  v_fences      bigint[];
  v_requests    dedup.request[];
BEGIN
  IF p_filters IS NOT NULL THEN
    p_locations := dedup.live_locations(p_context, p_filters, p_locations);
    p_context := dedup.without_filtered(p_context, p_filters);
  END IF;

  FOR v_attempt IN 1..4 LOOP
    BEGIN
      -- 1. Find the keys to judge. A record that appears afterwards makes the insert fail.
      v_existing := dedup.find_existing(p_context, p_digests, array_remove(v_undecided, NULL),
        p_candidates, p_locations,
        CASE WHEN p_context.now_ms >= ANY (p_first_until) OR p_keep_until IS NOT NULL
             THEN dedup.time_limited_keys(v_undecided, p_first_until, p_keep_until, p_context.now_ms)
        END);
      v_items := v_existing.items;

      -- 2. Grant the new keys.
      v_new_digests := dedup.without_items(v_undecided, v_items);
      v_fences := v_no_fences;
      IF array_remove(v_new_digests, NULL) <> '{}' THEN
        v_fences := dedup.insert_grants(p_context, p_topics, p_topic_of, v_new_digests,
          p_request_hashes, p_fingerprints, p_windows, p_leases, p_groups, p_keys, p_owners);
      END IF;
      IF v_items IS NULL THEN RETURN (v_fences, NULL::dedup.decision[])::dedup.decisions; END IF;

      -- 3. Judge the rest. Some are granted like new keys, such as one whose row an operator has
      -- hidden by deleting the key.
      v_requests := ARRAY(
        SELECT to_judge
          FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows, p_fingerprints,
                 p_topic_of, p_leases, p_first_until, p_keep_until, p_groups, p_keys, p_owners) to_judge);
      RETURN dedup.merge_decisions(v_fences, v_items, dedup.write_decisions(p_context, p_topics,
        v_requests, dedup.judge_records(p_topics, v_requests, v_existing.records),
        (v_existing.records).stored));
    EXCEPTION
      -- Another transaction has inserted or changed a key.
      WHEN unique_violation OR SQLSTATE 'DD998' THEN PERFORM dedup.require_fresh_snapshots();
      -- An application's open transaction may hold the lock for long, so do not wait again.
      WHEN lock_not_available THEN EXIT WHEN p_is_shared OR dedup.is_sql_caller_open();
    END;
  END LOOP;

  -- A key is locked or keeps changing. Decide each key separately, so that one cannot fail all.
  IF p_is_shared THEN RETURN NULL; END IF;
  v_items := ARRAY(SELECT item FROM generate_subscripts(p_digests, 1) item
                    WHERE v_undecided[item] IS NOT NULL);
  v_requests := ARRAY(
    SELECT to_judge
      FROM dedup.requests_at(v_items, p_digests, p_request_hashes, p_windows, p_fingerprints,
             p_topic_of, p_leases, p_first_until, p_keep_until, p_groups, p_keys, p_owners) to_judge);
  RETURN dedup.merge_decisions(v_no_fences, v_items,
    dedup.decide_separately(dedup.with_locations(p_context, p_locations), p_topics, v_requests));
END $$;
