-- Counts the verdicts `first` and `duplicate` of applications that use the SQL API (callers.sql),
-- because they bypass the service and its metrics. Their calls increment the counters, and service
-- instances read them for metrics and statistics (stats/record.sql).
--
-- Each topic has two sequences. Unlike a row, a sequence is not locked until the commit, and keeps
-- its value when the caller rolls back, as many do after a duplicate. Topics beyond the first 300
-- share the pair with number 0. Do not make them UNLOGGED: Postgres 15.18 can leave such a sequence
-- corrupt on a promoted standby, and every call would then fail.

-- Returns the sequence that counts a verdict for the topic with the id p_topic. Returns null if
-- that verdict is not counted or the transaction is read-only. nextval(NULL) does nothing.
CREATE OR REPLACE FUNCTION dedup.sql_counter(p_topic int, p_verdict text) RETURNS regclass
  LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN current_setting('transaction_read_only') = 'off' THEN
    coalesce(to_regclass('dedup.sql_' || p_verdict || '_' || p_topic::text),
             to_regclass('dedup.sql_' || p_verdict || '_0')) END $$;

-- The verdict as the service's metrics count it. In observe mode, would_be has the real one.
CREATE OR REPLACE FUNCTION dedup.counted_verdict(p_response dedup.answer) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN p_response.replayed THEN 'replayed'
              ELSE coalesce(p_response.would_be, p_response.verdict) END $$;

-- Creates the missing counters. Their number is limited, because each is a file that reads lock.
CREATE OR REPLACE FUNCTION dedup.create_sql_counters() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_topic_id int;
BEGIN
  FOR v_topic_id IN
    SELECT 0
    UNION ALL
    (SELECT topic_id FROM dedup.topics WHERE NOT starts_with(name, 'machine/')
      ORDER BY topic_id LIMIT 300)
  LOOP
    CONTINUE WHEN to_regclass('dedup.sql_first_' || v_topic_id) IS NOT NULL;
    EXECUTE format('CREATE SEQUENCE dedup.sql_first_%1$s; CREATE SEQUENCE dedup.sql_duplicate_%1$s',
                   v_topic_id);
  END LOOP;
END $$;

-- The trigger that gives a new topic its counters. It cannot race with itself, because topics are
-- inserted one at a time, under the lock of dedup.changed('topics').
CREATE OR REPLACE FUNCTION dedup.topic_inserted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.create_sql_counters();
  RETURN NULL;
END $$;

-- Converts a sequence's value to a count of verdicts. After a crash, Postgres skips up to 32 values
-- of a sequence. Subtracting all 32 may count too few verdicts, but never too many. `counted` and
-- `skipped` are the verdicts and the skipped values up to the last read (dedup.stats_sql_counted).
CREATE OR REPLACE FUNCTION dedup.sql_count(value bigint, counted bigint, skipped bigint,
    has_crashed boolean) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN has_crashed THEN greatest(value - coalesce(skipped, 0) - 32, counted, 0)
              ELSE value - coalesce(skipped, 0) END $$;

-- Returns each topic's counts and the values of its sequences, in a stable order. The shared pair
-- comes last and has no topic. dedup.stats_sql_current is unlogged, so it is empty if the server
-- has crashed since the last read.
CREATE OR REPLACE FUNCTION dedup.sql_counts()
  RETURNS TABLE (topic text, deleted boolean, first bigint, duplicate bigint, first_value bigint,
    duplicate_value bigint)
  LANGUAGE sql VOLATILE AS $$
  SELECT listed.name, listed.deleted,
         dedup.sql_count(latest.first, last_read.first, last_read.first_skipped, has_crashed),
         dedup.sql_count(latest.duplicate, last_read.duplicate, last_read.duplicate_skipped,
                         has_crashed),
         latest.first, latest.duplicate
    FROM (SELECT topic_id, name, deleted FROM dedup.topics UNION ALL SELECT 0, NULL, false) listed
    LEFT JOIN dedup.stats_sql_counted last_read ON last_read.topic = coalesce(listed.name, '')
   CROSS JOIN (SELECT NOT EXISTS (SELECT FROM dedup.stats_sql_current) AS has_crashed) crash
   CROSS JOIN LATERAL (
     SELECT coalesce(pg_sequence_last_value(dedup.sql_counter(listed.topic_id, 'first')), 0)
              AS first,
            coalesce(pg_sequence_last_value(dedup.sql_counter(listed.topic_id, 'duplicate')), 0)
              AS duplicate) latest
   WHERE to_regclass('dedup.sql_first_' || listed.topic_id) IS NOT NULL
   ORDER BY listed.topic_id = 0, listed.topic_id $$;

-- The counts, for the metrics of service instances.
CREATE OR REPLACE FUNCTION dedup.sql_verdicts_v1()
  RETURNS TABLE (topic text, deleted boolean, first bigint, duplicate bigint)
  LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT topic, deleted, first, duplicate FROM dedup.sql_counts() $$;
GRANT EXECUTE ON FUNCTION dedup.sql_verdicts_v1() TO dedup_service;
