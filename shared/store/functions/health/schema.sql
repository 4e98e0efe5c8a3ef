-- Compares the Postgres catalog with dedup.required_objects, and repairs the differences. A missing
-- or invalid object is called a fault. A partial restore can cause one, and without a unique index
-- a key could be accepted twice. Instances and the janitor call verify_schema_v1 in the background,
-- and only `dedup recover` calls repair_schema_v1. `dedup migrate` must not, because it runs
-- unattended: if it built the indexes of a half-loaded dump, the home would look complete although
-- rows were missing.

-- Returns one row: the names of a table's columns with these numbers, separated by commas.
CREATE OR REPLACE FUNCTION dedup.column_names(p_table oid, p_numbers int2[]) RETURNS SETOF text
  LANGUAGE sql STABLE AS $$
  SELECT string_agg((SELECT a.attname FROM pg_attribute a
                      WHERE a.attrelid = p_table AND a.attnum = listed.number), ', ')
    FROM (SELECT unnest(p_numbers) AS number) listed $$;

-- Returns the missing and invalid objects, or without p_all only those that verdicts depend on.
-- `kind` is that of the object, or else `table` or `WAL logging` if its table is missing or
-- unlogged. It reads pg_class by name, so that the list of partitions (dedup.segments) and their
-- tables come from one snapshot. The first OFFSET 0 keeps that an index probe, and the second
-- evaluates the CASE only once per object.
CREATE OR REPLACE FUNCTION dedup.schema_faults(p_all boolean)
  RETURNS TABLE (relation text, kind text, columns text, detail text, is_essential boolean)
  LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
  RETURN QUERY
  SELECT required.relation, fault.kind, required.columns, required.detail, required.is_essential
    FROM dedup.required_objects() required
    LEFT JOIN LATERAL (
      SELECT c.oid, c.relpersistence, c.relispartition, c.relreplident FROM pg_class c
       WHERE c.relname = required.relation::name AND c.relnamespace = 'dedup'::regnamespace
      OFFSET 0) rel ON true
   CROSS JOIN LATERAL (SELECT CASE
      WHEN rel.oid IS NULL THEN 'table'
      -- A crash would empty an unlogged table. The listed ones are unlogged on purpose.
      WHEN rel.relpersistence = 'u'
        AND required.relation
          NOT IN ('confirmed', 'doubt', 'imports', 'reconciled', 'stats_sql_current')
        THEN 'WAL logging'
      WHEN NOT CASE required.kind
        WHEN 'partition' THEN rel.relispartition
        WHEN 'sequence value' THEN NOT EXISTS (
          SELECT FROM dedup.ownership own WHERE own.issued > dedup.issued_count())
        WHEN 'replica identity' THEN rel.relreplident = 'f'
          OR EXISTS (SELECT FROM pg_index idx WHERE idx.indrelid = rel.oid AND idx.indisreplident)
        -- Only with ENABLE ALWAYS ('A') does a trigger fire under
        -- `session_replication_role = replica`. The default ('O') is a fault, but an essential one
        -- only in such a session.
        WHEN 'trigger' THEN EXISTS (
          SELECT FROM pg_trigger trg
           WHERE trg.tgrelid = rel.oid AND trg.tgname = required.detail::name
             AND (trg.tgenabled = 'A' OR trg.tgenabled = 'O' AND NOT p_all
                  AND current_setting('session_replication_role') <> 'replica'))
        WHEN 'constraint' THEN EXISTS (
          SELECT FROM pg_constraint con, dedup.column_names(con.conrelid, con.conkey) column_list
           WHERE con.conrelid = rel.oid AND con.contype IN ('c', 'f')
             AND column_list = required.columns)
        ELSE EXISTS (
          SELECT FROM pg_index idx, dedup.column_names(idx.indrelid, idx.indkey::int2[]) column_list
           WHERE idx.indrelid = rel.oid AND idx.indisvalid AND idx.indimmediate
             AND idx.indisunique = (required.kind <> 'index')
             AND (idx.indpred IS NULL) = (required.detail IS NULL)
             AND column_list = required.columns) END
      THEN required.kind END AS kind OFFSET 0) fault
   WHERE (p_all OR required.is_essential) AND fault.kind IS NOT NULL;
END $$;

-- Returns schema_faults as sorted phrases for error messages.
CREATE OR REPLACE FUNCTION dedup.describe_faults(p_all boolean) RETURNS SETOF text
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN QUERY
  SELECT DISTINCT CASE fault.kind
           WHEN 'table' THEN 'table dedup.' || fault.relation
           WHEN 'partition' THEN 'partition dedup.' || fault.relation
           WHEN 'WAL logging' THEN 'WAL logging of dedup.' || fault.relation
           WHEN 'sequence value' THEN 'value of sequence dedup.' || fault.relation
           WHEN 'trigger' THEN format('trigger %s on dedup.%s', fault.detail, fault.relation)
           ELSE format('%s on dedup.%s (%s)', fault.kind, fault.relation, fault.columns) END
    FROM dedup.schema_faults(p_all) fault ORDER BY 1;
END $$;

-- Returns an error message if an object that verdicts depend on is missing or invalid, or else
-- null.
CREATE OR REPLACE FUNCTION dedup.schema_problem() RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_faults text[] := ARRAY(SELECT dedup.describe_faults(false));
BEGIN
  IF v_faults = '{}' THEN RETURN NULL; END IF;
  RETURN format('the schema is incomplete (missing or invalid: %s%s); wait for any running restore to end, '
                'or else run `dedup recover --home %s`', v_faults[1],
    CASE WHEN cardinality(v_faults) > 1 THEN format(', and %s more', cardinality(v_faults) - 1) END,
    coalesce((SELECT h.name FROM dedup.home h LIMIT 1), 'NAME'));
END $$;

-- Whether an instance or janitor has found the schema complete since this database was last
-- restarted or restored. The arguments come from dedup.home, and a restore changes its OID or the
-- server's start time. Requests test only this, because reading the catalog is slow.
CREATE OR REPLACE FUNCTION dedup.is_verified(home_table oid, verified_table oid,
    verified_start timestamptz)
  RETURNS boolean LANGUAGE sql STABLE AS $$
  SELECT verified_table = home_table AND verified_start = pg_postmaster_start_time() $$;

-- Checks the schema and records the result for requests. Returns the problem, or null.
-- Applications that call the SQL functions never record it, because their open transaction would
-- keep dedup.home locked.
CREATE OR REPLACE FUNCTION dedup.verify_schema_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_problem text := dedup.schema_problem();
BEGIN
  PERFORM dedup.require_supported_program();
  IF (v_problem IS NULL) <> EXISTS (
    SELECT FROM dedup.home h WHERE dedup.is_verified(h.tableoid, h.verified_table, h.verified_start))
  THEN
    PERFORM dedup.record_verified(v_problem IS NULL);
  END IF;
  IF v_problem IS NULL THEN PERFORM dedup.try_sample_rows(); END IF;
  RETURN v_problem;
END $$;
GRANT EXECUTE ON FUNCTION dedup.verify_schema_v1 TO dedup_service, dedup_janitor;

-- Sets or clears the mark that is_verified tests. If it cannot write, the next check tries again.
CREATE OR REPLACE FUNCTION dedup.record_verified(p_is_complete boolean) RETURNS void LANGUAGE plpgsql
  SET lock_timeout = '100ms' AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'local', true);
  UPDATE dedup.home h SET
    verified_table = CASE WHEN p_is_complete THEN h.tableoid ELSE h.verified_table END,
    verified_start = CASE WHEN p_is_complete THEN pg_postmaster_start_time() END;
  -- An instance that has verified the home tests only the version in dedup.layout_summary, so
  -- replace that version to make it verify again.
  PERFORM dedup.refresh_layout_summary();
EXCEPTION WHEN lock_not_available OR disk_full OR read_only_sql_transaction THEN NULL;
END $$;

-- Creates the missing triggers, and makes all fire in every session. The WHEN clause of
-- state_changed is always true. It marks the summary as outdated, so that a commit rebuilds it only
-- once (base/summary.sql).
CREATE OR REPLACE FUNCTION dedup.repair_triggers() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_fault record;
BEGIN
  FOR v_fault IN SELECT * FROM dedup.schema_faults(true) WHERE kind = 'trigger' LOOP
    IF NOT EXISTS (SELECT FROM pg_trigger
                    WHERE tgrelid = ('dedup.' || v_fault.relation)::regclass
                      AND tgname = v_fault.detail) THEN
      EXECUTE format(CASE v_fault.detail
        WHEN 'state_changed' THEN
          'CREATE CONSTRAINT TRIGGER state_changed AFTER INSERT OR DELETE OR UPDATE %2$s ON dedup.%1$I
             INITIALLY DEFERRED FOR EACH ROW WHEN (set_config(''dedup.summary'', ''outdated'', true) IS NOT NULL)
             EXECUTE FUNCTION dedup.state_changed()'
        WHEN 'create_sql_counters' THEN
          'CREATE TRIGGER create_sql_counters AFTER INSERT ON dedup.%1$I FOR EACH ROW EXECUTE FUNCTION dedup.topic_inserted()'
        WHEN 'claims_truncated' THEN
          'CREATE TRIGGER claims_truncated AFTER TRUNCATE ON dedup.%1$I EXECUTE FUNCTION dedup.claims_truncated()' END,
        v_fault.relation, 'OF ' || v_fault.columns);
    END IF;
    EXECUTE format('ALTER TABLE ONLY dedup.%I ENABLE ALWAYS TRIGGER %I',
                   v_fault.relation, v_fault.detail);
  END LOOP;
  PERFORM dedup.refresh_layout_summary();
END $$;

-- Deletes repeated rows, so that a unique index can be built. A partition of dedup.claims keeps one
-- row per digest (the key's hash), preferring done to open to released (row_precedence), and other
-- tables lose only exact copies. Returns how many keys were accepted twice, which shows as rows
-- with different fences.
CREATE OR REPLACE FUNCTION dedup.delete_repeated_rows(p_relation text)
  RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  v_is_claims boolean := starts_with(p_relation, 'claims_s');
  v_keys      bigint;
BEGIN
  EXECUTE format(
    'WITH ranked AS (SELECT ctid AS row, row_number() OVER (%2$s) AS rank, %3$s AS is_other_grant FROM dedup.%1$I x),
          deleted AS (DELETE FROM dedup.%4$I WHERE tableoid = ''dedup.%1$I''::regclass
                         AND ctid = ANY (ARRAY(SELECT row FROM ranked WHERE rank > 1)))
     SELECT count(*) FROM ranked WHERE rank = 2 AND is_other_grant', p_relation,
    CASE WHEN v_is_claims
         THEN 'PARTITION BY digest ORDER BY dedup.row_precedence(meta), expires DESC, fence DESC'
         ELSE 'PARTITION BY x::text' END,
    CASE WHEN v_is_claims
         THEN 'min(fence) OVER (PARTITION BY digest) <> max(fence) OVER (PARTITION BY digest)'
         ELSE 'false' END,
    -- With separate roles, the owner may change a partition only through its parent.
    regexp_replace(p_relation, '_s[0-9]+$', ''))
    INTO v_keys;
  RETURN v_keys;
END $$;

-- Moves each sequence past the values that are in use.
CREATE OR REPLACE FUNCTION dedup.advance_sequences() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_sequence record;
BEGIN
  FOR v_sequence IN
    SELECT pg_get_serial_sequence(a.attrelid::regclass::text, a.attname) AS name,
           a.attrelid::regclass AS used_in, a.attname
      FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
     WHERE c.relnamespace = 'dedup'::regnamespace AND c.relkind = 'r' AND a.attidentity <> ''
    UNION ALL VALUES ('dedup.archive_counter', 'dedup.archives'::regclass, 'archive_id'::name),
                     ('dedup.fence_counter', 'dedup.ownership', 'issued')
  LOOP
    EXECUTE format('SELECT setval(%L, greatest(max(abs(%I)), pg_sequence_last_value(%1$L))) FROM %3$s',
                   v_sequence.name, v_sequence.attname, v_sequence.used_in);
  END LOOP;
END $$;

-- Whether the database was restored and has not been complete since, so that any row may be
-- missing.
CREATE OR REPLACE FUNCTION dedup.is_partly_restored() RETURNS boolean LANGUAGE sql STABLE AS $$
  SELECT EXISTS (SELECT FROM dedup.home h WHERE h.verified_table IS DISTINCT FROM h.tableoid)
     AND dedup.schema_problem() IS NOT NULL $$;

-- Repairs every fault, for `dedup recover`. Returns how many keys were accepted twice while a
-- unique index was missing.
CREATE OR REPLACE FUNCTION dedup.repair_schema_v1() RETURNS bigint LANGUAGE plpgsql
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  v_is_partial boolean := dedup.is_partly_restored();
  v_keys       bigint := 0;
  v_fault      record;
BEGIN
  -- A table without logging hides its other faults, so it comes first.
  FOR v_fault IN
    SELECT DISTINCT relation, kind FROM dedup.schema_faults(true)
     WHERE kind IN ('table', 'WAL logging')
  LOOP
    IF v_fault.kind = 'table' THEN
      RAISE EXCEPTION 'table dedup.% is missing; restore the whole database from a backup',
        v_fault.relation;
    END IF;
    EXECUTE format('ALTER TABLE dedup.%I SET LOGGED', v_fault.relation);
  END LOOP;
  -- Partitions come first, because rows are deleted through their parent. Constraints come last,
  -- because a foreign key needs its primary key.
  FOR v_fault IN
    SELECT * FROM dedup.schema_faults(true)
     WHERE kind NOT IN ('trigger', 'replica identity')
     ORDER BY kind <> 'partition', kind = 'constraint'
  LOOP
    IF v_fault.kind IN ('primary key', 'unique key', 'unique index') THEN
      v_keys := v_keys + dedup.delete_repeated_rows(v_fault.relation);
    END IF;
    EXECUTE format(CASE v_fault.kind
      WHEN 'primary key' THEN 'ALTER TABLE dedup.%1$I ADD PRIMARY KEY (%2$s)'
      WHEN 'unique key' THEN 'ALTER TABLE dedup.%1$I ADD UNIQUE (%2$s)'
      WHEN 'unique index' THEN 'CREATE UNIQUE INDEX ON dedup.%1$I (%2$s)'
      WHEN 'index' THEN 'CREATE INDEX ON dedup.%1$I (%2$s)'
        || CASE WHEN v_fault.detail IS NULL THEN '' ELSE ' WHERE %3$s' END
      WHEN 'sequence value' THEN 'SELECT dedup.advance_sequences()'
      WHEN 'constraint' THEN 'ALTER TABLE dedup.%1$I ADD %3$s'
      WHEN 'partition'
        THEN 'ALTER TABLE dedup.%3$I ATTACH PARTITION dedup.%1$I FOR VALUES IN (%4$s)' END,
      v_fault.relation, v_fault.columns, v_fault.detail, substring(v_fault.relation FROM '[0-9]+$'));
  END LOOP;
  PERFORM dedup.set_replica_identities(), dedup.repair_triggers();
  IF v_is_partial THEN PERFORM dedup.record_loss(0, 0); END IF;   -- any key may be missing
  PERFORM dedup.sample_rows();
  RETURN v_keys;
END $$;
