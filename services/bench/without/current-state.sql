-- For `dedup bench cpu --sql`. Never run this in a real home.
-- Single SQL checks use a fixed copy of the state, so they miss topic changes, rotations and failovers.
CREATE OR REPLACE FUNCTION dedup.timeline_of(p_highest int, p_boot timestamptz, p_record boolean)
  RETURNS int LANGUAGE sql AS 'SELECT 1';
DO $$
DECLARE
  v_function regproc := 'dedup.plain_topic_state';
  v_columns  text;
BEGIN
  PERFORM dedup.is_first('bench', 'eu:marks-the-topic-as-used');
  SELECT string_agg(format('%L::%s', translate(to_jsonb(s) ->> a.name, '[]', '{}'), a.type::regtype),
                    ', ' ORDER BY a.n)
    INTO STRICT v_columns
    FROM dedup.plain_topic_state('bench', 'default', 0) s, pg_proc p,
         unnest(p.proargnames, p.proallargtypes) WITH ORDINALITY a(name, type, n)
   WHERE p.oid = v_function AND a.n > p.pronargs
  HAVING count(*) > 0;
  EXECUTE format('CREATE OR REPLACE FUNCTION %s(%s) RETURNS %s LANGUAGE sql STABLE AS %L', v_function,
    pg_get_function_arguments(v_function), pg_get_function_result(v_function), 'SELECT ' || v_columns);
END $$;
