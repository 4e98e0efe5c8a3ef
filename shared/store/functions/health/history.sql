-- Detects and records the loss of keys in a failover or restore, so that operators are told.
-- admin/ownership.sql updates the runs, and service instances call check_last_write_v1. The one
-- row of dedup.ownership stores:
--   a loss        a period whose keys the home may lack
--   runs          the periods under one server start and one epoch, which is a counter that a
--                 restore, import or reshard raises (base/home.sql)
--   a checkpoint  a counter that rises about once a second while the home accepts keys
--
-- dedup.opened_as() identifies the current server start and copy of the data, and
-- dedup.opened_with_ms returns the time of the last checkpoint before that start.

-- Names this server and database for operators.
CREATE OR REPLACE FUNCTION dedup.server_name() RETURNS text LANGUAGE sql STABLE AS $$
  SELECT format('%s:%s/%s', coalesce(host(inet_server_addr()), 'localhost'),
                current_setting('port'), current_database()) $$;

-- Returns the JSON list of runs after a write that has changed p_old to p_new. It starts a run
-- after a restart, restore or new epoch, and notes the latest checkpoint in the last run. It keeps
-- the last four runs, as the ownership map (admin/ownership.sql) does.
CREATE OR REPLACE FUNCTION dedup.updated_runs(p_old dedup.ownership, p_new dedup.ownership)
  RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  v_epoch int := (SELECT h.epoch FROM dedup.home h);
  v_runs  jsonb := p_old.runs;
BEGIN
  IF p_old.run_opened_as IS DISTINCT FROM dedup.opened_as()
    OR (v_runs -> -1 ->> 'epoch')::int <> v_epoch THEN
    -- `- 0` removes the first element, which is the oldest run.
    v_runs := CASE WHEN jsonb_array_length(v_runs) < 4 THEN v_runs ELSE v_runs - 0 END
      || jsonb_build_object(
        'opened_ms', greatest(dedup.now_ms(), (v_runs -> -1 ->> 'opened_ms')::bigint + 1),
        'server', dedup.server_name(), 'epoch', v_epoch,
        'since_ms', p_old.checkpoint_ms, 'first_checkpoint', p_new.checkpoint);
  END IF;
  RETURN jsonb_set(v_runs, '{-1}',
    v_runs -> -1
      || jsonb_build_object('checkpoint', p_new.checkpoint, 'checkpoint_ms', p_new.checkpoint_ms));
END $$;

-- Records a loss, or widens the one that no operator has acknowledged yet. A p_from_ms of 0 means
-- that any earlier key may be missing. The loss ends now, or at p_seen_ms if that is later, because
-- the last lost keys left no trace.
CREATE OR REPLACE FUNCTION dedup.record_loss(p_from_ms bigint, p_seen_ms bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.ownership o SET
    loss_from_ms = least(o.loss_from_ms, p_from_ms),
    loss_until_ms = greatest(o.loss_until_ms, p_seen_ms, dedup.now_ms());
END $$;

-- The trigger for TRUNCATE of dedup.claims, after which any key may be missing.
CREATE OR REPLACE FUNCTION dedup.claims_truncated() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.record_loss(0, 0);
  -- The samples of lost_rows.sql would report the same loss again.
  DELETE FROM dedup.sampled_rows s WHERE starts_with(s.relation, 'claims_');
  RETURN NULL;
END $$;

-- Records a loss if a failover or restore has undone the last write that an instance has
-- acknowledged. Checkpoints alone would miss most such losses: they ignore completions, and are a
-- second apart, which is more than a standby usually lags. The arguments describe that write, and
-- p_incarnation is the home's epoch * 2048 + its Postgres timeline at the time.
CREATE OR REPLACE FUNCTION dedup.check_last_write_v1(p_digest uuid, p_fence bigint, p_is_done boolean,
    p_expires_ms bigint, p_incarnation int, p_at_ms bigint) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_locked boolean := dedup.lock_layout();
BEGIN
  PERFORM set_config('synchronous_commit', 'local', true);   -- do not wait for a standby
  PERFORM dedup.record_loss(dedup.opened_with_ms(o), 0)
     FROM dedup.ownership o, dedup.home h, dedup.layout_summary summary
    WHERE h.epoch = p_incarnation / 2048 AND p_expires_ms > dedup.now_ms()
      -- The server was restarted, promoted or restored after the write.
      AND (o.run_opened_as IS DISTINCT FROM dedup.opened_as()
           OR (o.runs -> -1 ->> 'opened_ms')::bigint > p_at_ms)
      -- An operator may have deleted the key. dedup.forget_log shows that for at least an hour, so
      -- an older write proves nothing.
      AND p_at_ms > dedup.now_ms() - 3600000
      -- The write is missing, and its key was neither accepted again (a higher fence), deleted nor
      -- archived. `>=` on the booleans means that a completion must still be done.
      AND NOT EXISTS (SELECT FROM dedup.claims claim
                       WHERE claim.digest = p_digest
                         AND (claim.fence > p_fence
                              OR claim.fence = p_fence AND dedup.is_done(claim.meta) >= p_is_done))
      AND NOT EXISTS (SELECT FROM dedup.forget_log forgotten WHERE forgotten.digest = p_digest)
      AND CASE WHEN summary.archives = '{}' THEN true
               ELSE coalesce(cardinality(dedup.find_archived(
                 ARRAY[p_digest], summary.archives, NULL, NULL, dedup.now_ms())), 0) = 0 END;
END $$;
GRANT EXECUTE ON FUNCTION dedup.check_last_write_v1 TO dedup_service;
