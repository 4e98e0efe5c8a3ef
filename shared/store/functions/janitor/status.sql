-- Reports on segments (partitions of dedup.claims), archives and the janitor's failing tasks.
-- Instances, operators and the janitor read these reports. A `place` is a segment's id or an
-- archive's negated id. A segment has these states, in order:
--   prepared  it is empty, and was created in advance
--   next      it is about to open (rotate.sql)
--   open      it receives new keys
--   sealed    it receives no new keys, but its rows can still change
--   frozen    it is read-only, and is ready to be archived (freeze.sql)
--   cold      an archive has replaced it (publish.sql)
--   dropped   its keys have expired

-- origin_ms is the base time to which the times in a segment's rows are relative.
CREATE OR REPLACE VIEW dedup.segment_list AS
  SELECT segment_id, state, origin_ms, opened_at_ms, sealed_at_ms, filter_id FROM dedup.segments;
GRANT SELECT ON dedup.segment_list TO dedup_service, dedup_janitor;

-- Lists the Bloom filters that lookups use: those of sealed and frozen segments, and of live
-- archives. `head` is the filter's header.
CREATE OR REPLACE FUNCTION dedup.filters_v1()
  RETURNS TABLE (filter_id uuid, place int, bytes bigint, chunks int, head bytea)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT f.filter_id, f.place, f.bytes, f.chunks, f.head FROM dedup.filters f
   WHERE EXISTS (SELECT FROM dedup.segments s
                  WHERE s.segment_id = f.place AND s.filter_id = f.filter_id
                    AND s.state IN ('sealed', 'frozen'))
      OR EXISTS (SELECT FROM dedup.archives a
                  WHERE a.archive_id = -f.place AND a.filter_id = f.filter_id
                    AND a.state = 'live') $$;

-- Returns chunk number p_n of a Bloom filter, which is stored as several rows.
CREATE OR REPLACE FUNCTION dedup.filter_chunk_v1(p_filter uuid, p_n int) RETURNS bytea
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT string_agg(data, '' ORDER BY page) FROM dedup.filter_chunks
   WHERE filter_id = p_filter AND n = p_n $$;

-- The size of an archive. Each of its blocks fills one Postgres page.
CREATE OR REPLACE FUNCTION dedup.archive_bytes(p_archive dedup.archives) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_archive.blocks::bigint * 8192 $$;

-- Segments and archives, for operators. `partition` (the column `parted`) says whether a segment's
-- tables exist, and `level` how often an archive was merged. The keys of a segment without a filter
-- are an estimate, at 88 rows per page.
CREATE OR REPLACE FUNCTION dedup.segments_v1(OUT place int, OUT state text, OUT from_ms bigint,
    OUT to_ms bigint, OUT keys bigint, OUT bytes bigint, OUT filter_id uuid, OUT filter_bytes bigint,
    OUT filter_keys bigint, OUT level int, OUT expires_ms bigint, OUT partition boolean)
  RETURNS SETOF record LANGUAGE sql VOLATILE SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
  SELECT s.segment_id, CASE s.state WHEN 'next' THEN 'prepared' ELSE s.state END,
         coalesce(s.opened_at_ms, s.origin_ms), s.sealed_at_ms,
         coalesce(f.keys, pg_relation_size(claims_table.heap) / 8192 * 88),
         pg_total_relation_size(claims_table.heap),
         f.filter_id, f.bytes, f.keys, NULL::int, NULL::bigint, s.parted
    FROM dedup.segments s
    LEFT JOIN dedup.filters f ON f.filter_id = s.filter_id
   CROSS JOIN LATERAL (SELECT to_regclass('dedup.claims_s' || s.segment_id) AS heap) claims_table
   WHERE s.state IN ('prepared', 'next', 'open', 'sealed', 'frozen') OR s.parted
  UNION ALL
  SELECT -a.archive_id, CASE a.state WHEN 'live' THEN 'cold' ELSE a.state END, a.from_ms, a.to_ms,
         a.keys, dedup.archive_bytes(a), f.filter_id, f.bytes, f.keys, a.level, a.expires_ms, false
    FROM dedup.archives a
    LEFT JOIN dedup.filters f ON f.filter_id = a.filter_id $$;

-- Returns the values of the gauges for each state of a segment. A cold segment and its keys are
-- counted as its archive, and the keys of other segments are Postgres's estimate.
CREATE OR REPLACE FUNCTION dedup.sizes_by_state()
  RETURNS TABLE (state text, segments bigint, keys bigint, bytes bigint) LANGUAGE sql AS $$
  WITH parts (state, segments, keys, bytes) AS (
    SELECT CASE s.state WHEN 'next' THEN 'prepared' ELSE s.state END, (s.state <> 'cold')::int,
           (SELECT greatest(c.reltuples, 0)::bigint FROM pg_class c
             WHERE c.oid = tables.claims AND s.state <> 'cold'),
           coalesce(pg_total_relation_size(tables.claims), 0)
             + coalesce(pg_total_relation_size(tables.results), 0)
      FROM dedup.segments s,
           LATERAL (SELECT to_regclass('dedup.claims_s' || s.segment_id) AS claims,
                           to_regclass('dedup.results_s' || s.segment_id) AS results) tables
    UNION ALL
    SELECT 'cold', 1, a.keys, dedup.archive_bytes(a) FROM dedup.archives a WHERE a.state = 'live')
  SELECT listed.state, coalesce(sum(part.segments), 0), coalesce(sum(part.keys), 0)::bigint,
         coalesce(sum(part.bytes), 0)::bigint
    FROM unnest(ARRAY['prepared', 'open', 'sealed', 'frozen', 'cold']) listed(state)
    LEFT JOIN parts part USING (state)
   GROUP BY listed.state $$;

-- Records that a janitor task has failed, or with a null error that it has succeeded again.
-- Repeated failures keep the time of the first.
CREATE OR REPLACE FUNCTION dedup.report_task_v1(p_task text, p_error text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF p_error IS NULL THEN
    DELETE FROM dedup.janitor_failures f WHERE f.task = p_task;
  ELSE
    INSERT INTO dedup.janitor_failures VALUES (p_task, dedup.now_ms(), left(p_error, 500))
      ON CONFLICT (task) DO UPDATE SET error = excluded.error;
  END IF;
END $$;
GRANT EXECUTE ON FUNCTION dedup.report_task_v1 TO dedup_janitor;

CREATE OR REPLACE FUNCTION dedup.failing_tasks_v1()
  RETURNS TABLE (task text, failing_ms bigint, error text)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT f.task, greatest(dedup.now_ms() - f.since_ms, 0), f.error
    FROM dedup.janitor_failures f ORDER BY f.task $$;

GRANT EXECUTE ON FUNCTION dedup.filters_v1(), dedup.filter_chunk_v1(uuid, int), dedup.segments_v1(),
  dedup.failing_tasks_v1 TO dedup_service, dedup_janitor;
