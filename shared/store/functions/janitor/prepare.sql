-- Creates the tables of future segments. A segment is a partition of dedup.claims and one of
-- dedup.results, and takes the new keys of one period. The janitor prepares segments in advance, so
-- that a rotation (rotate.sql) only has to open one.

-- Makes each segment table's unique index its replica identity, which updates need under a
-- publication. This includes a segment whose index was replaced, or that an earlier release
-- prepared during the migration.
CREATE OR REPLACE FUNCTION dedup.set_replica_identities() RETURNS void LANGUAGE plpgsql
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
  v_table regclass;
  v_index name;
BEGIN
  FOR v_table, v_index IN
    SELECT segment_table.oid, index_class.relname
      FROM pg_class segment_table
      JOIN pg_index unique_index ON unique_index.indrelid = segment_table.oid
       AND unique_index.indisunique AND unique_index.indisvalid
      JOIN pg_class index_class ON index_class.oid = unique_index.indexrelid
     WHERE segment_table.relnamespace = 'dedup'::regnamespace
       AND segment_table.relname ~ '^(claims|results)_s[0-9]+$'
       AND segment_table.relreplident IN ('d', 'i')
       AND NOT EXISTS (SELECT FROM pg_index other_index
                        WHERE other_index.indrelid = segment_table.oid
                          AND other_index.indisreplident)
  LOOP
    BEGIN
      EXECUTE format('ALTER TABLE %s REPLICA IDENTITY USING INDEX %I', v_table, v_index);
    EXCEPTION WHEN lock_not_available THEN NULL;   -- the table is in use; the next call retries
    END;
  END LOOP;
END $$;

-- Creates a segment and returns its id. Its tables are attached after they are created, because
-- PARTITION OF would lock the parent against every request.
CREATE OR REPLACE FUNCTION dedup.prepare_segment_v1() RETURNS int LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_id     int;
  v_parent text;
  v_key    text;
  v_table  text;
BEGIN
  PERFORM dedup.lock_segment_creation();
  -- The rows of the newest segments are never deleted, so no id is used twice.
  SELECT coalesce(max(segment_id), 0) + 1 INTO v_id FROM dedup.segments;
  FOR v_parent, v_key IN VALUES ('claims', 'digest'), ('results', 'digest, fence') LOOP
    v_table := v_parent || '_s' || v_id;
    EXECUTE format('CREATE TABLE dedup.%I (LIKE dedup.%I INCLUDING DEFAULTS INCLUDING CONSTRAINTS)',
                   v_table, v_parent);
    EXECUTE format('CREATE UNIQUE INDEX ON dedup.%I (%s)', v_table, v_key);
    IF v_parent = 'results' THEN
      EXECUTE format(
        'CREATE INDEX ON dedup.%I (keep_until_ms) WHERE keep_until_ms > 0 AND NOT omitted',
        v_table);
    ELSE
      EXECUTE format('CREATE INDEX ON dedup.%I (topic_id, first_seen) WHERE topic_id IS NOT NULL',
                     v_table);
    END IF;
    EXECUTE format('ALTER TABLE dedup.%I ATTACH PARTITION dedup.%I FOR VALUES IN (%s)',
                   v_parent, v_table, v_id);
  END LOOP;
  PERFORM dedup.set_replica_identities();
  PERFORM dedup.give_segments_to_janitor();
  INSERT INTO dedup.segments (segment_id, state, origin_ms)
    VALUES (v_id, 'prepared', dedup.now_ms());
  RETURN v_id;
END $$;
GRANT EXECUTE ON FUNCTION dedup.prepare_segment_v1() TO dedup_janitor;
