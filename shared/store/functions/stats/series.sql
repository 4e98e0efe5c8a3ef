-- The stored format of the verdict counts behind the console and `dedup stats`.
--
-- A series has the counts of one topic, home of the keys and consumer group. dedup.stats_totals has
-- its running totals, and dedup.stats_minutes the totals at the start of each minute in which it
-- changed. The count of a period is the total now minus the total at the period's start. The topic
-- `*` sums all series. Summing a row per minute instead would be too slow for the console, and with
-- totals, deleting old minutes only lowers the resolution.
--
--   home    the home's name, a space and the group. The group is empty for applications that call
--           the SQL functions. The name alone stands for the groups beyond the limit (record.sql)
--   counts  13 counts of results, and then the duplicates by age, without trailing zeros.
--           `stats/counts.rs` defines their order, which begins with first and duplicate

CREATE OR REPLACE FUNCTION dedup.series_name(p_home text, p_group text) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_home || coalesce(' ' || p_group, '') $$;

CREATE OR REPLACE FUNCTION dedup.series_home(p_name text) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$ SELECT split_part(p_name, ' ', 1) $$;

CREATE OR REPLACE FUNCTION dedup.series_group(p_name text) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$ SELECT substr(p_name, nullif(strpos(p_name, ' '), 0) + 1) $$;

CREATE OR REPLACE FUNCTION dedup.add_counts(p_left bigint[], p_right bigint[]) RETURNS bigint[]
  LANGUAGE sql IMMUTABLE AS $$
  SELECT ARRAY(SELECT coalesce(pair.one, 0) + coalesce(pair.other, 0)
                 FROM unnest(p_left, p_right) pair(one, other)) $$;

-- Returns a series' totals at the start of a minute, or no row if it has not changed since.
CREATE OR REPLACE FUNCTION dedup.totals_at(p_topic text, p_name text, p_minute int)
  RETURNS SETOF bigint[] LANGUAGE sql STABLE AS $$
  SELECT m.counts FROM dedup.stats_minutes m
   WHERE (m.topic, m.home) = (p_topic, p_name) AND m.minute >= p_minute
   ORDER BY m.minute LIMIT 1 $$;
