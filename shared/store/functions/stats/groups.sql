-- Lets a busy consumer group take the name of a quiet one, once a topic has 100 named groups.
-- series.sql explains the stored format. `counts[1] + counts[2]` is first plus duplicate.

-- Moves a series' counts, with their history, into the series of its home's unnamed groups.
CREATE OR REPLACE FUNCTION dedup.unname_series(p_series dedup.stats_totals) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_home    text := dedup.series_home(p_series.home);
  v_unnamed bigint[] := (
    SELECT t.counts FROM dedup.stats_totals t WHERE (t.topic, t.home) = (p_series.topic, v_home));
BEGIN
  INSERT INTO dedup.stats_minutes
    SELECT p_series.topic, v_home, m.minute, max(m.keep_until), dedup.add_counts(
             coalesce((SELECT * FROM dedup.totals_at(p_series.topic, v_home, m.minute)), v_unnamed),
             coalesce((SELECT * FROM dedup.totals_at(p_series.topic, p_series.home, m.minute)),
                      p_series.counts))
      FROM dedup.stats_minutes m
     WHERE m.topic = p_series.topic AND m.home IN (v_home, p_series.home)
     GROUP BY m.minute
    ON CONFLICT (topic, home, minute) DO UPDATE
    SET keep_until = excluded.keep_until, counts = excluded.counts;
  INSERT INTO dedup.stats_totals AS t VALUES (p_series.topic, v_home, p_series.minute, p_series.counts)
    ON CONFLICT (topic, home) DO UPDATE
    SET minute = greatest(t.minute, excluded.minute), counts = dedup.add_counts(t.counts, excluded.counts);
  DELETE FROM dedup.stats_minutes m WHERE (m.topic, m.home) = (p_series.topic, p_series.home);
  DELETE FROM dedup.stats_totals t WHERE (t.topic, t.home) = (p_series.topic, p_series.home);
END $$;

-- Frees a name for each of a report's ten busiest new groups, if its topic has none left. The group
-- with the fewest verdicts loses its name, among those that had fewer in the last five minutes than
-- the new one has in this report alone. A group that was used once replaces none.
CREATE OR REPLACE FUNCTION dedup.make_room_for_groups(p_report json, p_minute int) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_new   record;
  v_quiet text;
BEGIN
  FOR v_new IN
    SELECT busy.*, row_number() OVER (PARTITION BY busy.topic ORDER BY busy.verdicts DESC) AS position
      FROM (SELECT r.topic, r."group" AS grp, sum(r.counts[1] + r.counts[2]) AS verdicts
              FROM json_to_recordset(p_report) r(topic text, home text, "group" text, counts bigint[])
             WHERE r."group" <> ''
               AND NOT EXISTS (SELECT FROM dedup.stats_totals t
                                WHERE (t.topic, t.home) = (r.topic, dedup.series_name(r.home, r."group"))
                               OFFSET 0)
             GROUP BY 1, 2) busy
     WHERE busy.verdicts > 1
       AND NOT EXISTS (SELECT FROM dedup.stats_totals t
                        WHERE t.topic = busy.topic AND dedup.series_group(t.home) = busy.grp OFFSET 0)
     ORDER BY busy.verdicts DESC, position LIMIT 10
  LOOP
    SELECT named.grp INTO v_quiet
      FROM (SELECT dedup.series_group(t.home) AS grp, count(*) OVER () AS groups,
                   sum(t.counts[1] + t.counts[2]) AS verdicts,
                   sum(t.counts[1] + t.counts[2] - earlier.counts[1] - earlier.counts[2]) AS recent
              FROM dedup.stats_totals t
              LEFT JOIN dedup.totals_at(t.topic, t.home, p_minute - 5) earlier(counts) ON true
             WHERE t.topic = v_new.topic AND dedup.series_group(t.home) <> ''
             GROUP BY 1) named
     WHERE named.groups + v_new.position > 100 AND coalesce(named.recent, 0) < v_new.verdicts
     ORDER BY named.verdicts, named.grp LIMIT 1;
    PERFORM dedup.unname_series(t) FROM dedup.stats_totals t
      WHERE t.topic = v_new.topic AND dedup.series_group(t.home) = v_quiet;
  END LOOP;
END $$;
