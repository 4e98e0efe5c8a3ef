-- Decides a batch of checks and claims of any topics, which a service instance sends when its
-- caches have no verdict. dedup.decide_v4 verifies the call, and dedup.decide_keys
-- (claims/decide.sql) does the work. The call returns a row for each dedup.decision, which is the
-- outcome for a key that is neither new nor a simple duplicate, and a last row for the call itself.
-- instances.sql explains that row, and the arguments p_home to p_not_after.

-- Returns the rows of dedup.decision_rows (instances.sql), padded with nulls to the columns of this
-- call.
CREATE OR REPLACE FUNCTION dedup.batch_decision_rows(p_decisions dedup.decision[])
  RETURNS SETOF dedup.batch_decision_row LANGUAGE sql STABLE AS $$
  SELECT decided.item, decided.kind, decided.fence, decided.request_hash, decided.fingerprint,
         decided.first_seen, decided.expires, decided.ends, decided.meta, decided.at_ms,
         decided.owner, decided.previous, decided.result_status, decided.omitted,
         decided.keep_until_ms, decided.media_type, decided.headers, decided.body,
         -- These belong to the call's last row.
         NULL::text, NULL::bigint, NULL::int, NULL::bigint, NULL::boolean, NULL::bigint,
         NULL::bigint[], NULL::bigint[], NULL::uuid, NULL::timestamptz, NULL::int[], NULL::bigint[]
    FROM dedup.decision_rows(p_decisions) decided $$;

-- The entry point. It returns no row for a new key or a simple duplicate (completed, without a
-- result). The instance builds their records from `fences` (fencing tokens) and `done` in the
-- call's last row. The times in `done` are offsets from that row's origin_ms.
--   p_version to p_incarnation  the home's state when an earlier call verified it and all these
--                               topics, or null. If that state has changed, the call verifies again
--   p_is_shared                 the call combines large batches. If a key is locked or a topic has
--                               changed, it writes nothing and returns `blocked`
--   p_topic_ids                 needed only together with p_version
--   p_last_grant                a key accepted by this time expires within its topic's bound
--                               in dedup.topic_use. A later call verifies, and raises the bound
-- claims/decide.sql explains the other arguments.
CREATE OR REPLACE FUNCTION dedup.decide_v4(p_home uuid, p_secret bytea, p_not_after bigint,
    p_version uuid, p_server_start timestamptz, p_incarnation int, p_is_shared boolean,
    p_topics text[], p_revisions bigint[], p_topic_ids int[], p_keeps_keys boolean[],
    p_last_grant bigint, p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[],
    p_topic_of int[], p_leases bigint[], p_first_until bigint[], p_keep_until bigint[],
    p_groups text[], p_keys text[], p_owners text[], p_expects_new boolean DEFAULT false)
  RETURNS SETOF dedup.batch_decision_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_locked          boolean := dedup.lock_layout();
  v_now             bigint := dedup.now_ms();
  v_context         dedup.context;
  v_status          text := 'ok';
  v_verified_topics dedup.topic_state[];   -- the topics, if this call has verified them
  v_timeout         text;
  v_decided         record;
  v_fences          bigint[];
  v_done            bigint[];
  v_used_until      bigint[];              -- by topic, its bound in dedup.topic_use
BEGIN
  SELECT * INTO v_context
    FROM dedup.unchanged_context(p_version, p_server_start, p_incarnation, v_now)
   WHERE v_now <= least(p_not_after, p_last_grant);
  IF NOT FOUND THEN
    v_context := dedup.read_context(true);
    v_verified_topics := dedup.read_topics(p_topics, p_revisions);
    v_status := dedup.verify_call(v_context, p_home, p_secret, p_not_after,
                                  v_verified_topics IS NOT NULL);
    p_topic_ids := ARRAY(SELECT (unnest(v_verified_topics)).topic_id);
  END IF;

  IF v_status = 'ok' THEN
    -- Only this step has a lock timeout. The others wait only for a migration, the end of a reshard
    -- or a partition drop.
    v_timeout := set_config('lock_timeout', '25ms', true);
    v_decided := dedup.decide_keys(v_context,
      p_topics, p_revisions, v_verified_topics, p_topic_ids, p_keeps_keys,
      p_filters, p_candidates, p_locations, p_digests, p_request_hashes, p_windows, p_fingerprints,
      p_topic_of, p_leases, p_first_until, p_keep_until, p_groups, p_keys, p_owners,
      p_returns_done_rows => true, p_expects_new => p_expects_new, p_is_shared => p_is_shared);
    v_timeout := set_config('lock_timeout', '0', true);
    v_status := v_decided.status;
    v_fences := v_decided.fences;
    v_done := v_decided.done;
    IF v_decided.decisions IS NOT NULL THEN
      RETURN QUERY SELECT * FROM dedup.batch_decision_rows(v_decided.decisions);
    END IF;
  END IF;

  IF v_status = 'ok' AND v_verified_topics IS NOT NULL THEN
    v_used_until := dedup.mark_topics_used(v_verified_topics, p_topic_of, p_windows, v_fences,
                                           v_context.now_ms);
  ELSIF v_status = 'stale-topics' AND p_is_shared THEN
    v_status := 'blocked';
  END IF;
  RETURN NEXT (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, v_context.now_ms,
               NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,   -- the other fields of a key's row
               v_status, v_context.forget_pos, dedup.incarnation_of(v_context), dedup.now_ms(),
               dedup.is_confirmed(), v_context.origin_ms, v_fences, v_done, v_context.version,
               pg_postmaster_start_time(), p_topic_ids, v_used_until)::dedup.batch_decision_row;
END $$;
GRANT EXECUTE ON FUNCTION dedup.decide_v4 TO dedup_service;
