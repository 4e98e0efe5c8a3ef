-- The shared steps of the SQL API, which applications ("SQL callers") use instead of REST; see
-- callers.sql. These callers keep no state, so each call verifies the server and loads the topic
-- again. A dedup.context has the home's time and its current partitions (claims/context.sql). A
-- dedup.caller_scope has the settings of one topic and group, and the HMAC pads (`*_inner`,
-- `*_outer`) with which keys, fingerprints and request ids are hashed.

-- Makes sure that a response survives a crash and a failover. It requires a primary that its
-- synchronous standbys confirm, and raises synchronous_commit for the caller's transaction.
-- p_timeline is the Postgres timeline, or 0 on a standby. A fence (fencing token) has 11 bits for
-- it, so 2047 is the highest.
CREATE OR REPLACE FUNCTION dedup.require_durability(p_timeline int) RETURNS boolean
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_timeline NOT BETWEEN 1 AND 2047 THEN
    PERFORM dedup.reject_timeline(p_timeline);
  ELSIF NOT dedup.is_confirmed() THEN
    RAISE EXCEPTION USING ERRCODE = 'DD003',
      MESSAGE = 'no synchronous standby has recently confirmed this primary, so its results '
                'cannot be trusted',
      HINT = 'Nothing was changed. Retry shortly. If the error persists, another server may have '
             'become the primary.';
  ELSIF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  RETURN true;
END $$;

-- Reads the state of the home and requires durability. It also marks the transaction as an
-- application's, so that other calls do not keep waiting for the keys that it locks.
CREATE OR REPLACE FUNCTION dedup.read_caller_context() RETURNS dedup.context LANGUAGE plpgsql AS $$
DECLARE
  v_context dedup.context := dedup.read_context(false);
  v_ready   boolean := dedup.mark_sql_caller() AND dedup.require_durability(v_context.timeline);
BEGIN
  RETURN v_context;
END $$;

-- Loads the topic, and validates the arguments that all keys of a call share. p_window overrides
-- the topic's window. p_is_machine says whether p_topic must be a state machine or an ordinary
-- topic.
CREATE OR REPLACE FUNCTION dedup.read_scope(p_topic text, p_group text, p_window bigint,
    p_is_machine boolean) RETURNS dedup.caller_scope LANGUAGE plpgsql AS $$
DECLARE
  v_scope dedup.caller_scope;
BEGIN
  SELECT (t.topic_id, t.rules, t.keep_key,
          (SELECT topic_usage.live_until_ms FROM dedup.topic_use topic_usage
            WHERE topic_usage.topic_id = t.topic_id ORDER BY 1 DESC LIMIT 1))::dedup.topic_state,
         t.revision, t.generation, coalesce(p_window, t.window_ms),
         CASE WHEN p_window IS NULL THEN t.shorter_windows ELSE '[]' END,
         t.lease_ms, t.lease_max_ms, t.default_region, t.policies ->> 'pinned_region',
         h.name, h.prefixes, h.shards, h.outer_pad,
         dedup.digest_scope(h.inner_pad, t.name, t.generation, p_group,
                            coalesce((t.groups ->> p_group)::bigint, 0)),
         h.fingerprint_outer, h.fingerprint_inner, h.request_outer, h.request_inner
    INTO v_scope
    FROM dedup.topics t, dedup.home h
   WHERE t.name = p_topic AND NOT t.deleted AND dedup.is_machine(t.rules) = p_is_machine
     AND octet_length(p_group) <= 255;
  -- The common case, a topic that is not being changed (revision > 0), with the default group and
  -- window, needs no validation.
  IF (v_scope.revision > 0 AND p_group = 'default' AND p_window IS NULL) IS NOT TRUE THEN
    -- An invalid group can also cause the miss above. Report that first, with a dummy topic id and
    -- revision.
    IF NOT FOUND THEN PERFORM dedup.validate_scope(0, 1, p_topic, p_group, NULL); END IF;
    PERFORM dedup.validate_scope((v_scope.topic).topic_id, v_scope.revision, p_topic, p_group,
                                 p_window);
    -- List the group, so that operators can search it for keys.
    IF p_group <> 'default' THEN PERFORM dedup.note_group((v_scope.topic).topic_id, p_group); END IF;
  END IF;
  -- Also accept the region prefixes that `dedup reshard` has moved to other homes, so that the
  -- shard check can name a key's new home.
  IF v_scope.shards IS NOT NULL THEN
    v_scope.prefixes := ARRAY(
      SELECT unnest(v_scope.prefixes) UNION SELECT jsonb_object_keys(v_scope.shards));
  END IF;
  RETURN v_scope;
END $$;

-- Returns the time from which a message that was sent at p_sent is too old to be first, because its
-- record may have expired. p_shorter_windows lists the topic's earlier, shorter windows. Returns
-- null without p_sent.
CREATE OR REPLACE FUNCTION dedup.too_old_at(p_sent timestamptz, p_window bigint,
    p_shorter_windows jsonb, p_now bigint) RETURNS bigint LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
  v_window bigint := dedup.window_since(p_sent, p_window, p_shorter_windows);
BEGIN
  RETURN dedup.first_until(p_sent, v_window, p_now);
END $$;

-- Decides distinct keys of one topic and group. claims/decide.sql explains the arrays. The SET
-- clause keeps the lock timeout from leaking into the caller's transaction. The 25 ms that service
-- instances use would be too short, because a session also waits while another extends a table's
-- file.
CREATE OR REPLACE FUNCTION dedup.decide_for_caller(p_context dedup.context,
    p_scope dedup.caller_scope, p_group text,
    p_digests uuid[], p_request_hashes bigint[], p_fingerprints int[], p_leases bigint[],
    p_first_until bigint[], p_keep_until bigint[], p_keys text[], p_owners text[])
  RETURNS dedup.decisions LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
DECLARE
  v_topic dedup.topic_state := p_scope.topic;
  v_size  int[] := ARRAY[cardinality(p_digests)];
BEGIN
  RETURN dedup.decide_keys(p_context, ARRAY[v_topic], NULL, NULL, NULL, p_digests, p_request_hashes,
    array_fill(p_scope.window_ms, v_size), p_fingerprints, array_fill(1, v_size), p_leases,
    p_first_until, p_keep_until,
    CASE WHEN p_leases IS NOT NULL OR v_topic.keep_key = 'always' THEN array_fill(p_group, v_size) END,
    CASE WHEN v_topic.keep_key <> 'never' THEN p_keys END, p_owners);
END $$;
