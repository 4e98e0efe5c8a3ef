-- Stores this home's copy of the ownership map, which lists the region prefixes and the latest
-- position of every home. Service instances merge the copies every second. If a home is behind its
-- position in the map, as after a restore, they suspend it, so that it decides no keys.
--
-- A position is three counters. The epoch rises with a restore, import or reshard, and the timeline
-- with a failover (base/home.sql). The checkpoint, which is unrelated to Postgres's, rises about
-- once a second while the home accepts keys.
--
-- A home's `runs` are its periods from one server start to the next (health/history.sql). A move
-- (dedup.moves) is one execution of `dedup reshard`, and moves.run is its id.
--
-- dedup_core::HomeState has the rules, and "Verify ownership across homes" in docs/decisions.md
-- has the reasons.

-- Rises with every fence or block of ids that the home issues.
CREATE OR REPLACE FUNCTION dedup.issued_count() RETURNS bigint LANGUAGE sql AS $$
  SELECT coalesce(pg_sequence_last_value('dedup.fence_counter'), 0)
       + coalesce(pg_sequence_last_value('dedup.id_counter'), 0) $$;

-- Identifies this start of the server and this physical copy of the data. The value changes with
-- every kind of restore, and with a restart.
CREATE OR REPLACE FUNCTION dedup.opened_as() RETURNS text LANGUAGE sql STABLE AS $$
  SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()),
                   pg_relation_filepath('dedup.ownership')) $$;

-- The time of the last checkpoint before the latest restart or restore. If that was an unnoticed
-- restore, keys are missing from this time on, even if the home has served since.
CREATE OR REPLACE FUNCTION dedup.opened_with_ms(p_ownership dedup.ownership) RETURNS bigint
  LANGUAGE sql STABLE AS $$
  SELECT CASE p_ownership.opened_as WHEN dedup.opened_as() THEN p_ownership.opened_with_ms
                                    ELSE p_ownership.checkpoint_ms END $$;

-- A hash of everything that a suspension depends on. store_map_v2 writes only if it is unchanged.
-- It leaves out the positions and runs, which change so often that a distant instance's write would
-- always fail. An overwritten position is reported again a second later.
CREATE OR REPLACE FUNCTION dedup.ownership_revision(p_home dedup.home, p_ownership dedup.ownership)
  RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN dedup.json_hash(jsonb_build_array(
    p_home.epoch, p_home.prefixes, p_home.shards, p_home.suspended,
    p_ownership.imported, p_ownership.map - 'homes' - 'runs',
    ARRAY(SELECT m.run || m.state FROM dedup.moves m ORDER BY 1)));
END $$;

-- Returns this home's map and state, as the JSON of the Rust type `StoredState`. It also works in a
-- home that cannot issue fences, where dedup.timeline() raises an error. A write of the map is due
-- after 900 ms, just under the second between two merges.
CREATE OR REPLACE FUNCTION dedup.home_state_v1() RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_timeline int := 0;
BEGIN
  BEGIN
    v_timeline := dedup.timeline();
  EXCEPTION
    WHEN SQLSTATE 'DD002' THEN NULL;   -- the timeline went back
    -- The server refuses the WAL functions, so use the last recorded timeline.
    WHEN object_not_in_prerequisite_state THEN v_timeline := (SELECT h.timeline FROM dedup.home h);
  END;
  RETURN (
    SELECT jsonb_build_object(
      'state', jsonb_build_object(
        'name', h.name,
        'ownership', jsonb_build_object('prefixes', h.prefixes, 'shards', coalesce(h.shards, '{}')),
        'inherited', o.inherited,
        'moves', ARRAY(SELECT to_jsonb(m) FROM dedup.moves m),
        'position', jsonb_build_object('epoch', h.epoch, 'created_ms', o.created_ms,
                                       'timeline', v_timeline, 'checkpoint', o.checkpoint),
        'has_new_grants', o.issued < dedup.issued_count(),
        'is_restarted',
          to_timestamp(greatest(o.checkpoint_ms, o.created_ms) / 1000.0) < pg_postmaster_start_time(),
        'imported', o.imported,
        'map', o.map,
        'runs', o.runs,
        'server', dedup.server_name(),
        'now_ms', (extract(epoch FROM clock_timestamp()) * 1000)::bigint),
      'secret_id', encode(coalesce(h.copy_id, h.secret_id), 'hex'),
      'is_copy', h.copy_id IS NOT NULL,
      'suspended', h.suspended,
      'checkpoint_ms', o.checkpoint_ms,
      'opened_with_ms', dedup.opened_with_ms(o),
      'opened_as', dedup.opened_as(),
      'is_reopened', o.run_opened_as IS DISTINCT FROM dedup.opened_as(),
      'lost_from_ms', o.lost_from_ms,
      'loss', CASE WHEN o.loss_from_ms IS NOT NULL THEN
        jsonb_build_object('from_ms', o.loss_from_ms, 'until_ms', o.loss_until_ms) END,
      'revision', dedup.ownership_revision(h, o),
      'is_confirmed', v_timeline > 0 AND dedup.is_confirmed(),
      'is_write_due',
        o.written_at NOT BETWEEN clock_timestamp() - interval '900 ms' AND clock_timestamp())
      FROM dedup.home h, dedup.ownership o);
END $$;

-- Suspends the home, so that it decides no keys, or lifts the suspension if p_reason is null.
CREATE OR REPLACE FUNCTION dedup.set_suspended(p_reason text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.home h SET suspended = p_reason WHERE h.suspended IS DISTINCT FROM p_reason;
  IF FOUND THEN
    -- Raising this counter makes instances verify the home again, and fails SQL callers with an
    -- older snapshot.
    UPDATE dedup.layout SET generation = generation + 1;
    PERFORM pg_notify('dedup_forget', '');   -- wakes the instances
  END IF;
END $$;

-- Stores the map that an instance has merged, and the conclusions that it drew. Returns the home's
-- runs as JSON, or null if the state is locked or has changed since p_revision.
--   p_suspended         why the home must not decide keys, or null
--   p_has_lost_commits  whether the map shows that this home has lost commits
--   p_checkpoint        the home's checkpoint, if the map has this home's own position
--   p_received          the last batch of a reshard that has switched, if this home has received
--                       all of it; the home then starts to serve the prefix
--   p_loss              the start and end of a period whose keys this home lacks, or null
CREATE OR REPLACE FUNCTION dedup.store_map_v2(p_revision uuid, p_map text, p_suspended text,
    p_has_lost_commits boolean, p_checkpoint bigint, p_received uuid, p_loss bigint[]) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_old dedup.ownership;
BEGIN
  SELECT * INTO v_old FROM dedup.ownership FOR UPDATE;
  IF p_received IS NULL AND (v_old.checkpoint < p_checkpoint) IS NOT TRUE THEN
    -- Do not wait for a standby. After a failover, the old primary has none, but must be suspended
    -- too.
    PERFORM set_config('synchronous_commit', 'local', true);
  END IF;
  IF p_revision <> (SELECT dedup.ownership_revision(h, o) FROM dedup.home h, dedup.ownership o) THEN
    RETURN NULL;
  END IF;
  UPDATE dedup.ownership o SET
    map = p_map::jsonb,
    written_at = clock_timestamp(),
    opened_as = dedup.opened_as(),
    opened_with_ms = dedup.opened_with_ms(o),
    lost_from_ms = CASE WHEN p_has_lost_commits THEN o.checkpoint_ms ELSE o.lost_from_ms END,
    imported = CASE WHEN p_checkpoint IS NULL THEN o.imported END,
    checkpoint = greatest(o.checkpoint, p_checkpoint),
    checkpoint_ms = CASE WHEN p_checkpoint > o.checkpoint THEN dedup.now_ms() ELSE o.checkpoint_ms END,
    issued = CASE WHEN p_checkpoint > o.checkpoint THEN dedup.issued_count() ELSE o.issued END;
  UPDATE dedup.ownership o SET runs = dedup.updated_runs(v_old, o), run_opened_as = dedup.opened_as()
   WHERE p_checkpoint IS NOT NULL;
  IF p_loss IS NOT NULL THEN PERFORM dedup.record_loss(p_loss[1], p_loss[2]); END IF;
  PERFORM dedup.activate_target_v1(m.run) FROM dedup.moves m WHERE m.position = p_received;
  PERFORM dedup.set_suspended(p_suspended);
  RETURN (SELECT o.runs FROM dedup.ownership o);
EXCEPTION WHEN lock_not_available THEN
  RETURN NULL;
END $$;
GRANT EXECUTE ON FUNCTION dedup.home_state_v1, dedup.store_map_v2 TO dedup_service, dedup_janitor;

-- Replaces the home's prefixes and shard map, and records the moves that have handed their prefix
-- over. The home's data must already reflect both.
CREATE OR REPLACE FUNCTION dedup.adopt_ownership(p_ownership jsonb, p_moves jsonb) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.moves m USING jsonb_populate_recordset(NULL::dedup.moves, p_moves) incoming
   WHERE (m.prefix, m.source) = (incoming.prefix, incoming.source);
  DELETE FROM dedup.moves m WHERE m.state = 'receiving' AND p_ownership -> 'prefixes' <> '[]';
  INSERT INTO dedup.moves SELECT * FROM jsonb_populate_recordset(NULL::dedup.moves, p_moves);
  UPDATE dedup.home SET
    prefixes = ARRAY(SELECT jsonb_array_elements_text(p_ownership -> 'prefixes')), shards = NULL;
  PERFORM dedup.record_shards(p_ownership -> 'shards');
END $$;

-- `dedup import` calls this before it loads a home's export into a database that replaces the home.
-- If this database is not in service yet, it counts as incomplete (`imported` is '{}') until
-- end_replacement_v1. `inherited` has the prefixes that it served before an upgrade added the map.
CREATE OR REPLACE FUNCTION dedup.begin_replacement_v1() RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  UPDATE dedup.ownership o SET imported = '{}' FROM dedup.home h
   WHERE (h.suspended IS NOT NULL OR o.checkpoint = 0 AND o.inherited = '{}')
     AND (o.map -> 'homes' -> h.name ->> 'created_ms')::bigint IS DISTINCT FROM o.created_ms $$;

-- Ends that import, and records the time and position of the export. p_ownership is null unless
-- the export reflects a move that this home has missed.
CREATE OR REPLACE FUNCTION dedup.end_replacement_v1(p_exported_ms bigint, p_position text,
    p_ownership text, p_moves text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE dedup.ownership o SET
    imported = p_position::jsonb, checkpoint_ms = p_exported_ms, opened_as = NULL,
    lost_from_ms = NULL, loss_from_ms = NULL, loss_until_ms = NULL
   WHERE o.imported IS NOT NULL;
  IF p_ownership IS NOT NULL THEN
    PERFORM dedup.adopt_ownership(p_ownership::jsonb, p_moves::jsonb);
  END IF;
END $$;
GRANT EXECUTE ON FUNCTION dedup.begin_replacement_v1, dedup.end_replacement_v1 TO dedup_janitor;
