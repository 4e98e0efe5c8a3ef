-- Stores the verdict counts that instances report, for 1,455 minutes at most: a day and a quarter
-- hour. A series is the running totals of one topic, home and consumer group, and series.sql
-- explains its format.
--
-- OFFSET 0 and LIMIT 1 keep a subquery one index probe per row, instead of a join.

-- Returns the counts of verdicts since the previous call for SQL callers: applications that call
-- the SQL functions directly. api/sql_counters.sql explains their counters, and the `skipped`
-- values.
CREATE OR REPLACE FUNCTION dedup.take_sql_counts() RETURNS TABLE (topic text, counts bigint[])
  LANGUAGE sql AS $$
  WITH changed AS (
    SELECT v.*,
           greatest(v.first - coalesce(c.first, 0), 0) AS new_first,
           greatest(v.duplicate - coalesce(c.duplicate, 0), 0) AS new_duplicate
      FROM dedup.sql_counts() v
      LEFT JOIN dedup.stats_sql_counted c ON c.topic = coalesce(v.topic, '')
     WHERE (v.first_value, v.duplicate_value)
        <> (coalesce(c.first + c.first_skipped, 0), coalesce(c.duplicate + c.duplicate_skipped, 0))
  ), saved AS (
    INSERT INTO dedup.stats_sql_counted
      SELECT coalesce(c.topic, ''), c.first, c.duplicate,
             c.first_value - c.first, c.duplicate_value - c.duplicate
        FROM changed c
      ON CONFLICT (topic) DO UPDATE SET
        first = excluded.first, duplicate = excluded.duplicate,
        first_skipped = excluded.first_skipped, duplicate_skipped = excluded.duplicate_skipped
  ), marked AS (
    INSERT INTO dedup.stats_sql_current DEFAULT VALUES ON CONFLICT DO NOTHING
  )
  -- Of the 13 counters, SQL callers have only first and duplicate, so the other 11 are 0.
  SELECT coalesce(c.topic, 'other'), ARRAY[c.new_first, c.new_duplicate] || array_fill(0::bigint, '{11}')
    FROM changed c
   WHERE c.new_first + c.new_duplicate > 0 $$;

-- Turns a report, and the verdicts of SQL callers, into the amounts to add to each series in each
-- minute. The report is a JSON array of {topic, home, group, age_ms, counts, ages}, whose requests
-- were served age_ms ago. A new group loses its name beyond 100 groups in its topic (the busiest
-- new ones come first; see also groups.sql), or 10,000 series in all. A new topic counts as `other`
-- beyond 10,000 pairs of topic and home, so that groups never crowd out topics.
CREATE OR REPLACE FUNCTION dedup.reported_counts(p_report json, p_now_ms bigint)
  RETURNS SETOF dedup.stats_totals LANGUAGE plpgsql AS $$
DECLARE
  v_has_group_room boolean := (SELECT count(*) < 10000 FROM dedup.stats_totals);
  v_has_topic_room boolean := v_has_group_room OR (
    SELECT count(*) < 10000
      FROM (SELECT DISTINCT t.topic, dedup.series_home(t.home) FROM dedup.stats_totals t) pair);
BEGIN
  RETURN QUERY
  WITH reported AS (
    SELECT r.topic, r.home, r."group" AS grp, coalesce(r.age_ms, 0) AS age_ms, r.counts || r.ages AS counts
      FROM json_to_recordset(p_report)
           r(topic text, home text, "group" text, age_ms bigint, counts bigint[], ages bigint[])
    UNION ALL
    SELECT s.topic, (SELECT h.name FROM dedup.home h), '', 0, s.counts FROM dedup.take_sql_counts() s
  ), compared AS MATERIALIZED (
    SELECT r.*, stored.name IS NOT NULL AS is_stored,
           sum(r.counts[1] + r.counts[2]) OVER (PARTITION BY r.topic, r.grp) AS verdicts,
           stored.name IS NULL AND r.grp <> '' AND NOT EXISTS (
             SELECT FROM dedup.stats_totals t
              WHERE t.topic = r.topic AND dedup.series_group(t.home) = r.grp OFFSET 0) AS is_new_group
      FROM reported r
      LEFT JOIN LATERAL (
        SELECT t.home AS name FROM dedup.stats_totals t
         WHERE (t.topic, t.home) = (r.topic, dedup.series_name(r.home, r.grp)) LIMIT 1) stored ON true
  ), admitted AS (
    SELECT CASE WHEN v_has_topic_room
                  OR EXISTS (SELECT FROM dedup.stats_totals t WHERE t.topic = c.topic OFFSET 0)
                THEN c.topic ELSE 'other' END AS topic,
           dedup.series_name(c.home, CASE
             WHEN c.is_stored OR c.grp = '' THEN c.grp
             WHEN NOT v_has_group_room THEN NULL
             WHEN NOT c.is_new_group THEN c.grp
             WHEN dense_rank() OVER (PARTITION BY c.topic, c.is_new_group ORDER BY c.verdicts DESC, c.grp)
                  + (SELECT count(DISTINCT nullif(dedup.series_group(t.home), ''))
                       FROM dedup.stats_totals t WHERE t.topic = c.topic) <= 100 THEN c.grp END) AS name,
           ((p_now_ms - c.age_ms) / 60000)::int AS minute, c.counts
      FROM compared c
  ), sums AS (
    -- The empty grouping set yields the series `*`, the sum of all.
    SELECT coalesce(a.topic, '*') AS topic, coalesce(a.name, '') AS name, a.minute, counter.position,
           sum(counter.amount)::bigint AS amount
      FROM admitted a, unnest(a.counts) WITH ORDINALITY counter(amount, position)
     GROUP BY a.minute, counter.position, GROUPING SETS ((a.topic, a.name), ())
  )
  SELECT s.topic COLLATE "C", s.name COLLATE "C", s.minute, array_agg(s.amount ORDER BY s.position)
    FROM sums s GROUP BY s.topic, s.name, s.minute;
END $$;

-- Adds counts that all belong to one minute. p_minute is the current one, and is later if an outage
-- has delayed the report.
CREATE OR REPLACE FUNCTION dedup.add_to_series(p_added dedup.stats_totals[], p_minute int) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_added dedup.stats_totals;
BEGIN
  -- Save the totals at the start of that minute. The first row of each quarter hour is kept for a
  -- day (1455 minutes), and the others for 60. A new series starts with 13 counters at 0.
  INSERT INTO dedup.stats_minutes
    SELECT added.topic, added.home, added.minute,
           added.minute + CASE WHEN EXISTS (
             SELECT FROM dedup.stats_minutes m
              WHERE (m.topic, m.home) = (added.topic, added.home)
                AND m.minute BETWEEN added.minute / 15 * 15 AND added.minute OFFSET 0) THEN 60 ELSE 1455 END,
           coalesce((SELECT * FROM dedup.totals_at(added.topic, added.home, added.minute)), total.counts,
                    array_fill(0::bigint, '{13}'))
      FROM unnest(p_added) added
      LEFT JOIN LATERAL (
        SELECT * FROM dedup.stats_totals t WHERE (t.topic, t.home) = (added.topic, added.home) LIMIT 1
      ) total ON true
     WHERE total.minute IS DISTINCT FROM added.minute
    ON CONFLICT DO NOTHING;
  -- A delayed count also belongs in the totals that were saved for later minutes.
  IF p_added[1].minute < p_minute THEN
    FOREACH v_added IN ARRAY p_added LOOP
      UPDATE dedup.stats_minutes m SET counts = dedup.add_counts(m.counts, v_added.counts)
       WHERE (m.topic, m.home) = (v_added.topic, v_added.home) AND m.minute > v_added.minute;
    END LOOP;
  END IF;
  INSERT INTO dedup.stats_totals AS t SELECT * FROM unnest(p_added)
    ON CONFLICT (topic, home) DO UPDATE
    SET minute = greatest(t.minute, excluded.minute), counts = dedup.add_counts(t.counts, excluded.counts);
END $$;

-- Deletes expired rows, and those in the future after the clock was set back.
CREATE OR REPLACE FUNCTION dedup.prune_stats(p_minute int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_series record;
BEGIN
  DELETE FROM dedup.stats_minutes m
   WHERE m.ctid = ANY (ARRAY(
     SELECT o.ctid FROM dedup.stats_minutes o WHERE o.keep_until < p_minute
      ORDER BY o.keep_until LIMIT 20000));   -- bounds the work; later reports delete the rest
  -- Move a series from the future into the previous quarter hour.
  FOR v_series IN
    UPDATE dedup.stats_totals t SET minute = p_minute - 15 WHERE t.minute > p_minute RETURNING t.topic, t.home
  LOOP
    DELETE FROM dedup.stats_minutes m
     WHERE (m.topic, m.home) = (v_series.topic, v_series.home) AND m.minute > p_minute;
  END LOOP;
  DELETE FROM dedup.stats_totals t WHERE t.minute < p_minute - 1455;
  -- A report that is due over 5 minutes from now also counts as from the future.
  DELETE FROM dedup.stats_reports r WHERE r.due_ms / 60000 NOT BETWEEN p_minute - 1455 AND p_minute + 5;
END $$;

-- Stores an instance's report: its health and its new verdict counts. The next is due in
-- p_next_in_ms. A retry has the same p_number and adds nothing. Returns false if p_home and
-- p_secret are not this home's.
CREATE OR REPLACE FUNCTION dedup.record_stats_v1(p_home uuid, p_secret bytea, p_process uuid,
    p_number bigint, p_next_in_ms bigint, p_health text, p_series text) RETURNS boolean
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off SET lock_timeout = '4s' AS $$
DECLARE
  v_now_ms bigint;
  v_minute int;
  v_added  dedup.stats_totals[];
BEGIN
  IF NOT EXISTS (SELECT FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    RETURN false;
  END IF;
  -- Statistics must not hold a connection while a standby is missing.
  PERFORM set_config('synchronous_commit', 'local', true);
  -- One report at a time: they update the same rows in different orders.
  PERFORM dedup.lock_statistics();
  v_now_ms := dedup.now_ms();
  v_minute := v_now_ms / 60000;
  PERFORM dedup.prune_stats(v_minute);
  IF NOT EXISTS (SELECT FROM dedup.stats_reports r WHERE r.process = p_process AND r.number >= p_number) THEN
    PERFORM dedup.make_room_for_groups(p_series::json, v_minute);
    FOR v_added IN
      SELECT array_agg(added) FROM dedup.reported_counts(p_series::json, v_now_ms) added GROUP BY added.minute
    LOOP
      PERFORM dedup.add_to_series(v_added, v_minute);
    END LOOP;
  END IF;
  INSERT INTO dedup.stats_reports AS r
    VALUES (p_process, p_number, dedup.now_ms() + p_next_in_ms, p_health::jsonb)
    ON CONFLICT (process) DO UPDATE
    SET number = excluded.number, due_ms = excluded.due_ms, health = excluded.health
    WHERE r.number <= excluded.number;
  RETURN true;
END $$;
GRANT EXECUTE ON FUNCTION dedup.record_stats_v1 TO dedup_service;
