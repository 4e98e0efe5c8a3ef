-- Verdict counts for the console, GET /v1/stats and dedup stats. Minutes count from 1970.

-- The running totals of each series, which is a topic and the home of its keys. The series
-- ('*', '') sums all others. The Rust type Counter defines the positions in counts.
CREATE TABLE dedup.stats_totals (
  topic  text COLLATE "C",
  home   text COLLATE "C",
  minute int NOT NULL,   -- of the latest change
  counts bigint[] NOT NULL,
  PRIMARY KEY (topic, home)
) WITH (fillfactor = 45);   -- room to update every row within its page

-- The totals at the start of each minute in which a series changed.
CREATE TABLE dedup.stats_minutes (
  topic      text COLLATE "C",
  home       text COLLATE "C",
  minute     int,
  keep_until int NOT NULL,
  counts     bigint[] NOT NULL,
  PRIMARY KEY (topic, home, minute)
);
CREATE INDEX ON dedup.stats_minutes (keep_until);

-- The latest report of each process.
CREATE TABLE dedup.stats_reports (
  process uuid PRIMARY KEY,
  number  bigint NOT NULL,
  due_ms  bigint NOT NULL,   -- of the next report
  health  jsonb NOT NULL
);

-- The values of the SQL callers' counters that the totals include.
CREATE TABLE dedup.stats_sql_counted (
  topic     text PRIMARY KEY,
  first     bigint NOT NULL,
  duplicate bigint NOT NULL
);
-- Earlier calls have no time, so they are left out.
INSERT INTO dedup.stats_sql_counted
  SELECT t.name,
         coalesce(pg_sequence_last_value(to_regclass('dedup.sql_first_' || t.topic_id)), 0),
         coalesce(pg_sequence_last_value(to_regclass('dedup.sql_duplicate_' || t.topic_id)), 0)
    FROM (SELECT topic_id, name FROM dedup.topics UNION ALL SELECT 0, '') t
   WHERE to_regclass('dedup.sql_first_' || t.topic_id) IS NOT NULL;
