-- Reads the verdict counts behind the console and `dedup stats`. A series is the running totals of
-- one topic, home and consumer group, and series.sql explains its format. The entry points return
-- JSON, or null if p_home and p_secret do not identify this home.
--
-- In `counts`, 1 is first, 2 is duplicate, 3 to 13 are the other counters, and 14 onwards are the
-- duplicates by age. The topic `*` is the sum of all topics. Minutes are Unix time in ms / 60000.

-- The resolution at which a period is stored, in minutes.
CREATE OR REPLACE FUNCTION dedup.stats_step(p_minutes int) RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN p_minutes <= 60 THEN 1 ELSE 15 END $$;

-- The first minute of a period that ends now, rounded down to that resolution.
CREATE OR REPLACE FUNCTION dedup.stats_start(p_now int, p_minutes int) RETURNS int
  LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_now - p_minutes) / dedup.stats_step(p_minutes) * dedup.stats_step(p_minutes) $$;

-- Returns each series' totals now and at the start of each period (in minutes before now), and the
-- health that each service instance last reported (record.sql). A gap is a report that never
-- arrived, because its process crashed or lost its connection.
CREATE OR REPLACE FUNCTION dedup.stats_v1(p_home uuid, p_secret bytea, p_periods int[]) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off AS $$
DECLARE
  v_now_ms bigint := dedup.now_ms();
  v_starts int[] := ARRAY(SELECT dedup.stats_start((v_now_ms / 60000)::int, p) FROM unnest(p_periods) p);
BEGIN
  RETURN (
    SELECT json_build_object(
      'periods_ms', ARRAY(SELECT v_now_ms - s * 60000::bigint FROM unnest(v_starts) s),
      'series', ARRAY(
        SELECT json_build_object(
                 'topic', t.topic, 'home', dedup.series_home(t.home), 'group', dedup.series_group(t.home),
                 'totals', t.counts[1:13], 'totals_at_starts', ARRAY(
                   SELECT (coalesce((SELECT * FROM dedup.totals_at(t.topic, t.home, start)), t.counts))[1:13]
                     FROM unnest(v_starts) start))
          FROM dedup.stats_totals t
         WHERE t.topic <> '*' AND t.minute >= ANY (v_starts)),
      'reports', ARRAY(
        SELECT json_build_object('overdue_ms', v_now_ms - r.due_ms, 'health', r.health)
          FROM dedup.stats_reports r
         WHERE r.due_ms > v_now_ms - 600000   -- omits instances that are ten minutes overdue
         ORDER BY r.due_ms DESC LIMIT 1000),
      'last_gap_ms_ago', (
        SELECT v_now_ms - max(r.due_ms) FROM dedup.stats_reports r
         WHERE r.due_ms < v_now_ms AND r.health -> 'stopped' = 'false'),
      'conflicts', dedup.count_open_conflicts_v1(NULL))
      FROM dedup.home h
     WHERE h.home_id = p_home AND h.secret_id = p_secret);
END $$;

-- Counts the first and duplicate verdicts of p_topics (null: of all) for each step of the last
-- p_minutes. Steps without verdicts are left out.
CREATE OR REPLACE FUNCTION dedup.stats_history_v1(p_home uuid, p_secret bytea, p_topics text[], p_minutes int)
  RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_now_ms bigint := dedup.now_ms();
  v_start  int := dedup.stats_start((v_now_ms / 60000)::int, p_minutes);
  v_step   int := dedup.stats_step(p_minutes);
BEGIN
  RETURN (
    SELECT json_build_object('now_ms', v_now_ms, 'step_ms', v_step * 60000, 'points', ARRAY(
      SELECT json_build_array(d.step * v_step * 60000::bigint, sum(d.first), sum(d.duplicate))
        FROM dedup.stats_totals t
       CROSS JOIN LATERAL (
         -- A minute's count is the next saved total, or else the current one, minus its own.
         SELECT m.minute / v_step AS step,
                greatest(lead(m.counts[1], 1, t.counts[1]) OVER w - m.counts[1], 0) AS first,
                greatest(lead(m.counts[2], 1, t.counts[2]) OVER w - m.counts[2], 0) AS duplicate
           FROM dedup.stats_minutes m
          WHERE (m.topic, m.home) = (t.topic, t.home) AND m.minute >= v_start
         WINDOW w AS (ORDER BY m.minute)) d
       WHERE t.topic = ANY (coalesce(p_topics, '{*}'))
       GROUP BY d.step))
      FROM dedup.home h
     WHERE h.home_id = p_home AND h.secret_id = p_secret);
END $$;

-- Returns how many duplicates a topic had in the last p_minutes, and those of each age.
CREATE OR REPLACE FUNCTION dedup.duplicate_ages_v1(p_home uuid, p_secret bytea, p_topic text, p_minutes int)
  RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off AS $$
  SELECT json_build_object('duplicates', coalesce(period.counts[2], 0), 'by_age', period.counts[14:])::text
    FROM (SELECT ARRAY(
            SELECT sum(greatest(counter.total - coalesce(counter.at_start, 0), 0))
              FROM dedup.stats_totals t,
                   dedup.totals_at(t.topic, t.home,
                                   dedup.stats_start((dedup.now_ms() / 60000)::int, p_minutes)) start(counts),
                   unnest(t.counts, start.counts) WITH ORDINALITY counter(total, at_start, position)
             WHERE t.topic = p_topic
             GROUP BY counter.position ORDER BY counter.position)) period(counts)
   WHERE dedup.is_home(p_home, p_secret) $$;

GRANT EXECUTE ON FUNCTION dedup.stats_v1, dedup.stats_history_v1, dedup.duplicate_ages_v1 TO dedup_service;
