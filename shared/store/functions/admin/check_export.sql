-- Validates the rows of a full export. `dedup import` calls these functions before it writes
-- anything, so that a damaged file is not imported halfway. Each function raises an error of
-- SQLSTATE class 22 (bad data) or 23 (violated constraint) for a damaged row.

-- Raises an error that names the field if a value in p_rows, a JSON array of rows, has the wrong
-- type for its column or violates a CHECK constraint of the table.
CREATE OR REPLACE FUNCTION dedup.check_values(p_table text, p_rows jsonb) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_read  text :=
    format('SELECT count(*) FROM jsonb_populate_recordset(NULL::dedup.%I, $1)', p_table);
  v_field text;
  v_count bigint;
  v_check record;
BEGIN
  BEGIN
    EXECUTE v_read USING p_rows;
  EXCEPTION WHEN data_exception THEN
    -- Postgres does not name the field, so convert one field at a time to find it.
    FOR v_field IN
      SELECT DISTINCT jsonb_object_keys(row_json) FROM jsonb_array_elements(p_rows) row_json
    LOOP
      BEGIN
        EXECUTE v_read USING (SELECT jsonb_agg(jsonb_build_object(v_field, row_json -> v_field))
                                FROM jsonb_array_elements(p_rows) row_json);
      EXCEPTION WHEN data_exception THEN
        RAISE data_exception USING
          MESSAGE = format('the field %s is damaged: %s', v_field, SQLERRM);
      END;
    END LOOP;
    RAISE;
  END;
  FOR v_check IN
    SELECT pg_get_expr(con.conbin, con.conrelid, true) AS condition,
           (SELECT string_agg(col.attname, ' or ') FROM pg_attribute col
             WHERE col.attrelid = con.conrelid AND col.attnum = ANY (con.conkey)) AS field
      FROM pg_constraint con
     WHERE con.conrelid = format('dedup.%I', p_table)::regclass AND con.contype = 'c'
  LOOP
    EXECUTE format('%s WHERE NOT (%s)', v_read, v_check.condition) INTO v_count USING p_rows;
    IF v_count > 0 THEN
      RAISE check_violation USING
        MESSAGE = format('the field %s is damaged: it must satisfy %s',
                         v_check.field, replace(v_check.condition, '::text', ''));
    END IF;
  END LOOP;
END $$;

-- Runs check_values, and requires a value for each NOT NULL column that the import does not fill in
-- itself. An export has topic_name in place of topic_id.
CREATE OR REPLACE FUNCTION dedup.check_rows_v1(p_table text, p_rows text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_rows    jsonb := p_rows;
  v_missing text;
BEGIN
  PERFORM dedup.check_values(p_table, v_rows);
  SELECT required.name INTO v_missing
    FROM (SELECT CASE col.attname WHEN 'topic_id' THEN 'topic_name'
                                  ELSE col.attname::text END AS name
            FROM pg_attribute col
           WHERE col.attrelid = format('dedup.%I', p_table)::regclass
             AND col.attnum > 0 AND col.attnotnull
             AND col.attname <> 'segment_id'
             AND (p_table, col.attname) <> ('entities', 'topic_id')
             AND (p_table <> 'forget_log' OR col.attname IN ('digest', 'at_ms'))) required
   WHERE EXISTS (SELECT FROM jsonb_array_elements(v_rows) row_json
                  WHERE row_json ->> required.name IS NULL)
   LIMIT 1;
  IF FOUND THEN
    RAISE not_null_violation USING MESSAGE = format('the field %s is missing', v_missing);
  END IF;
END $$;

-- Validates a JSON array of export lines that each hold a state machine's entity and its events.
CREATE OR REPLACE FUNCTION dedup.check_entities_v1(p_lines text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_lines    jsonb := p_lines;
  v_entities jsonb := (SELECT jsonb_agg(line -> 'entity') FROM jsonb_array_elements(v_lines) line);
  v_events   jsonb := (SELECT coalesce(jsonb_agg(event), '[]')
                         FROM jsonb_array_elements(v_lines) line,
                              jsonb_array_elements(nullif(line -> 'events', 'null')) event);
BEGIN
  PERFORM dedup.check_rows_v1('entities', v_entities::text),
          dedup.check_rows_v1('entity_events', v_events::text);
  IF EXISTS (SELECT FROM jsonb_array_elements(v_entities) entity
              GROUP BY entity -> 'digest' HAVING count(*) > 1)
    OR EXISTS (SELECT FROM jsonb_array_elements(v_events) event
                GROUP BY event -> 'entity', event -> 'version' HAVING count(*) > 1)
  THEN
    RAISE unique_violation USING MESSAGE = 'the entity or one of its events appears twice';
  END IF;
END $$;
GRANT EXECUTE ON FUNCTION dedup.check_rows_v1, dedup.check_entities_v1 TO dedup_janitor;
