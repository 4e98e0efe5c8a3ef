-- Decides the checks and claims that an instance's own statement has left (direct.sql), of any
-- topics. dedup.decide_v5 verifies the call, and dedup.decide_keys (claims/decide.sql) does the
-- work.

-- Returns a row for each key that is not new, and a last row for the call, which has the fences
-- (fencing tokens) of the new keys. instances.sql explains that row, and p_home to p_not_after.
--   p_topics, p_revisions  each topic's name, and the revision of its settings that the caller has
--   p_granted              the positions of the requests that the statement has granted
--   p_done                 eight values for each duplicate that it has found, the first of which is
--                          the request's position
--   p_is_shared            the call combines large batches. If a key is locked or a topic has
--                          changed, this function writes nothing and returns `blocked`
-- claims/decide.sql explains the other arguments.
CREATE OR REPLACE FUNCTION dedup.decide_v5(p_home uuid, p_secret bytea, p_not_after bigint,
    p_topics text[], p_revisions bigint[], p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[],
    p_topic_of int[], p_leases bigint[], p_first_until bigint[], p_keep_until bigint[],
    p_groups text[], p_keys text[], p_owners text[], p_is_shared boolean, p_granted int[],
    p_done bigint[])
  RETURNS SETOF dedup.decide_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_context dedup.context := dedup.read_context(true);
  v_topics  dedup.topic_state[] := dedup.read_topics(p_topics, p_revisions);
  v_status  text := dedup.verify_call(v_context, p_home, p_secret, p_not_after, v_topics IS NOT NULL);
  v_timeout text;
  v_decided dedup.decisions;
BEGIN
  IF v_status = 'ok' THEN
    FOR v_start IN 1 .. coalesce(cardinality(p_done), 0) BY 8 LOOP
      p_granted := p_granted || p_done[v_start]::int;
    END LOOP;
    -- Only this step has a lock timeout. The others wait only for a migration, the end of a reshard
    -- or a partition drop.
    v_timeout := set_config('lock_timeout', '25ms', true);
    v_decided := dedup.decide_keys(v_context, v_topics, p_filters, p_candidates, p_locations,
      p_digests, p_request_hashes, p_windows, p_fingerprints, p_topic_of, p_leases, p_first_until,
      p_keep_until, p_groups, p_keys, p_owners, p_skipped => p_granted, p_is_shared => p_is_shared);
    v_timeout := set_config('lock_timeout', '0', true);
    IF v_decided IS NULL THEN v_status := 'blocked'; END IF;
  ELSIF v_status = 'stale-topics' AND p_is_shared THEN
    v_status := 'blocked';
  END IF;
  IF v_decided.others IS NOT NULL THEN
    RETURN QUERY SELECT * FROM dedup.decision_rows(v_decided.others);
  END IF;
  RETURN NEXT dedup.decide_call_row(v_context, v_status, v_decided.fences);
END $$;
GRANT EXECUTE ON FUNCTION dedup.decide_v5 TO dedup_service;
