-- Maintains dedup.layout_summary, one row from which requests read the layout: the list of the
-- segments (partitions of dedup.claims) and archives to search for a key. Its version is replaced
-- whenever those, the home or a topic change, so an instance that knows the version need not verify
-- them again. The version is random, so that neither another database nor this one after a restore
-- can reuse it.
--
-- Triggers refresh it in the transaction of each change, so no writer can skip that, not even an
-- operator. They run at commit, which makes its row the last lock taken.

-- Rebuilds the row. origin_ms is the base time to which the current segment's stored times are
-- relative. filter_ids are the Bloom filters of the segments and archives. When an operator deletes
-- all keys of a topic or group, dedup.floors gets the lowest fence (fencing token) that is still
-- valid there, and floor_fence is the highest of those. version_table reveals that a dump has
-- copied the version into a new table. direct_segment is the segment that instances may write to
-- with their own statements (api/direct.sql), which neither a rotation nor a reshard allows.
CREATE OR REPLACE FUNCTION dedup.refresh_layout_summary() RETURNS void LANGUAGE plpgsql
  SET jit = off AS $$
BEGIN
  -- Lock first, so that the next statement sees every change that refreshed the row earlier.
  PERFORM FROM dedup.layout_summary FOR UPDATE;
  WITH segments AS (
    SELECT * FROM dedup.segments s WHERE s.state IN ('open', 'next', 'sealed', 'frozen')),
  archives AS (
    SELECT * FROM dedup.archives a WHERE a.state = 'live')
  UPDATE dedup.layout_summary SET
    version = gen_random_uuid(),
    version_table = layout_summary.tableoid,
    current_segment = l.current_segment,
    next_segment = l.next_segment,
    direct_segment = CASE WHEN l.next_segment IS NULL AND NOT EXISTS (
      SELECT FROM pg_trigger WHERE tgrelid = 'dedup.claims'::regclass AND tgname = 'log_move_change')
      THEN l.current_segment END,
    origin_ms = (SELECT s.origin_ms FROM segments s WHERE s.segment_id = l.current_segment),
    segments = ARRAY(SELECT s.segment_id FROM segments s ORDER BY 1 DESC),
    archives = ARRAY(SELECT a.archive_id FROM archives a ORDER BY 1 DESC),
    filter_ids = ARRAY(
      SELECT s.filter_id FROM segments s WHERE s.segment_id <> l.current_segment
      UNION ALL
      SELECT a.filter_id FROM archives a
      ORDER BY 1),
    floor_fence = (SELECT coalesce(max(f.fence), 0) FROM dedup.floors f)
  FROM dedup.layout l;
END $$;

-- The deferred trigger on each table that the summary or its version depends on.
CREATE OR REPLACE FUNCTION dedup.state_changed() RETURNS trigger LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- The trigger's WHEN clause sets this to `outdated` as each row changes, so a commit refreshes
  -- only once.
  IF current_setting('dedup.summary') <> 'current' THEN
    PERFORM dedup.refresh_layout_summary(), set_config('dedup.summary', 'current', true);
  END IF;
  RETURN NULL;
END $$;

-- Creates the triggers if they are missing (health/schema.sql).
SELECT dedup.repair_triggers();
