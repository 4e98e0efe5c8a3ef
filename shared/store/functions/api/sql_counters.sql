-- Counts the verdicts of SQL callers, who bypass the service and its metrics.
--
-- Each topic has two sequences. Unlike a row, a sequence is not locked until the commit, and keeps its
-- value when the caller rolls back, as many do after a duplicate. Topics beyond the first 300 share the
-- pair with number 0. Do not make them UNLOGGED: Postgres 15.18 can leave such a sequence corrupt on a
-- promoted standby, and every call would then fail.

-- Returns the counter of a verdict, or NULL if it is not counted or cannot be. nextval(NULL) does nothing.
CREATE OR REPLACE FUNCTION dedup.sql_counter(p_topic int, p_verdict text) RETURNS regclass LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN current_setting('transaction_read_only') = 'off' THEN
    coalesce(to_regclass('dedup.sql_' || p_verdict || '_' || p_topic::text),
             to_regclass('dedup.sql_' || p_verdict || '_0')) END $$;

-- The verdict as the service's metrics count it.
CREATE OR REPLACE FUNCTION dedup.counted_verdict(w dedup.answer) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN w.replayed THEN 'replayed' ELSE coalesce(w.would_be, w.verdict) END $$;

-- Creates the missing counters. Their number is limited, because each is a file and each read locks it.
CREATE OR REPLACE FUNCTION dedup.create_sql_counters() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_topic int;
BEGIN
  FOR v_topic IN
    SELECT 0 UNION ALL (SELECT topic_id FROM dedup.topics WHERE NOT starts_with(name, 'machine/') ORDER BY topic_id LIMIT 300)
  LOOP
    CONTINUE WHEN to_regclass('dedup.sql_first_' || v_topic) IS NOT NULL;
    EXECUTE format('CREATE SEQUENCE dedup.sql_first_%1$s; CREATE SEQUENCE dedup.sql_duplicate_%1$s', v_topic);
  END LOOP;
END $$;

-- Topics are inserted one at a time, under the lock of dedup.changed('topics').
CREATE OR REPLACE FUNCTION dedup.topic_inserted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.create_sql_counters();
  RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER create_sql_counters AFTER INSERT ON dedup.topics FOR EACH ROW EXECUTE FUNCTION dedup.topic_inserted();

-- Returns all counts in a stable order. The shared pair comes last and has no topic.
CREATE OR REPLACE FUNCTION dedup.sql_verdicts_v1() RETURNS TABLE (topic text, deleted boolean, first bigint, duplicate bigint)
  LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT t.name, t.deleted,
         coalesce(pg_sequence_last_value(dedup.sql_counter(t.topic_id, 'first')), 0),
         coalesce(pg_sequence_last_value(dedup.sql_counter(t.topic_id, 'duplicate')), 0)
    FROM (SELECT topic_id, name, deleted FROM dedup.topics UNION ALL SELECT 0, NULL, false) t
   WHERE to_regclass('dedup.sql_first_' || t.topic_id) IS NOT NULL
   ORDER BY t.topic_id = 0, t.topic_id $$;
GRANT EXECUTE ON FUNCTION dedup.sql_verdicts_v1() TO dedup_service;
