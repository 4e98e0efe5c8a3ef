-- `dedup import` calls these functions to load the topics and table rows of a full export (format
-- 2). restore_records.sql loads its records and entities.
--
-- A later export of the same home can be imported on top, with the same result as importing only
-- the last file. For that, each import stores a mark per row in dedup.imported: the row's hash,
-- under p_source, the exported home's number in dedup.import_sources. An import replaces a row only
-- if it still matches its mark, and finally removes such rows that were not in the file.

CREATE OR REPLACE FUNCTION dedup.json_hash(p_json jsonb) RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT encode(substring(sha256(convert_to(p_json::text, 'UTF8')) FOR 16), 'hex')::uuid $$;

-- The hash in a row's mark, for a row of any table. It leaves out two kinds of column:
--   segment_id, check_ms  the janitor changes them, which must not count as a local change
--   the others            the marks that earlier releases stored do not cover them
-- `replaced` (a claim's previous attempt) is hashed after all while it records that a consumer is
-- verifying the claim (claims/verify.sql), because that can end without changing another column.
CREATE OR REPLACE FUNCTION dedup.row_hash(p_row anyelement) RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT dedup.json_hash(
    row_json - 'segment_id' - 'check_ms' - 'replaced' - 'inbox_receipt' - 'details'
    - 'unfinished' - 'undated'
    || CASE WHEN row_json -> 'replaced' ? 'verification' THEN row_json -> 'replaced' ELSE '{}' END)
    FROM to_jsonb(p_row) row_json $$;

-- The hash that an earlier import recorded for a row of the table p_kind, or null.
CREATE OR REPLACE FUNCTION dedup.imported_hash(p_source int, p_kind text, p_id uuid) RETURNS uuid
  LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
  RETURN (SELECT mark.hash FROM dedup.imported mark
           WHERE mark.source = p_source AND mark.kind = p_kind AND mark.id = p_id);
END $$;

-- Stores marks under the source's current run, which counts its imports. p_keys lets
-- restore_sweep_v1 find the rows again. Does nothing if p_source is null.
CREATE OR REPLACE FUNCTION dedup.mark_imported(p_source int, p_kind text, p_ids uuid[],
    p_hashes uuid[], p_keys jsonb[]) RETURNS void LANGUAGE sql AS $$
  INSERT INTO dedup.imported (id, hash, source, run, kind, key)
    SELECT DISTINCT ON (mark.id) mark.id, mark.hash, s.number, s.run, p_kind, mark.key
      FROM dedup.import_sources s, unnest(p_ids, p_hashes, p_keys) mark(id, hash, key)
     WHERE s.number = p_source
    ON CONFLICT (source, kind, id) DO UPDATE SET hash = excluded.hash, run = excluded.run $$;

-- Creates or updates a topic or state machine. One that was defined here independently, and so has
-- another stamp (the random id of a definition), stays as it is. A topic's mark holds its stamp.
CREATE OR REPLACE FUNCTION dedup.restore_topic(p_source int, p_topic jsonb) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_new     dedup.topics := jsonb_populate_record(NULL::dedup.topics, p_topic);
  v_mark_id uuid := dedup.json_hash(p_topic -> 'name');
BEGIN
  v_new.policies := dedup.stored_policies(v_new.policies);
  INSERT INTO dedup.topics AS t (name, version, stamp, generation, groups,
      revision, deleted, window_ms, lease_ms, lease_max_ms,
      keep_key, default_region, keep_results_ms, policies,
      changed_ms, shorter_windows, hold_from_ms)
    VALUES (v_new.name, v_new.version, v_new.stamp, v_new.generation, v_new.groups,
      dedup.changed('topics'), v_new.deleted, v_new.window_ms, v_new.lease_ms, v_new.lease_max_ms,
      v_new.keep_key, v_new.default_region, v_new.keep_results_ms, v_new.policies,
      v_new.changed_ms, v_new.shorter_windows, coalesce(v_new.hold_from_ms, 0))
    ON CONFLICT (name) DO UPDATE SET
      version = v_new.version, stamp = v_new.stamp,
      -- A generation is hashed into each key, and rises to delete them all. It must never fall.
      generation = greatest(t.generation, v_new.generation),
      groups = dedup.higher_generations(t.groups, v_new.groups),
      revision = excluded.revision, deleted = v_new.deleted,
      window_ms = v_new.window_ms, lease_ms = v_new.lease_ms, lease_max_ms = v_new.lease_max_ms,
      keep_key = v_new.keep_key, default_region = v_new.default_region,
      keep_results_ms = v_new.keep_results_ms, policies = v_new.policies,
      changed_ms = v_new.changed_ms, shorter_windows = v_new.shorter_windows,
      hold_from_ms = excluded.hold_from_ms
    WHERE t.closing IS NULL   -- no operator is deleting the topic or its keys
      AND t.stamp IN (v_new.stamp, dedup.imported_hash(p_source, 'topics', v_mark_id));
  IF FOUND THEN
    PERFORM dedup.mark_imported(p_source, 'topics', ARRAY[v_mark_id], ARRAY[v_new.stamp], NULL);
  END IF;
  PERFORM dedup.mark_topic_used(t.topic_id, (p_topic ->> 'used_until_ms')::bigint, dedup.now_ms())
    FROM dedup.topics t WHERE t.name = v_new.name AND p_topic ->> 'used_until_ms' IS NOT NULL;
END $$;

-- Begins an import and writes the topics. Each accepted key has a fence (fencing token), which must
-- always rise. This home's epoch, which forms the high bits of its new fences, is therefore raised
-- above that of the export.
--   status  ok, older (than an export that was imported before) or busy (another import is running)
--   source  the p_source for the other functions
--   kept    the topics that were defined here independently, with other settings
CREATE OR REPLACE FUNCTION dedup.restore_begin_v1(p_home uuid, p_name text, p_exported_ms bigint,
    p_epoch int, p_topics text, OUT status text, OUT source int, OUT run int, OUT kept text[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_weaker_topic text;
  v_same_name    boolean := p_name = (SELECT h.name FROM dedup.home h);
  -- When an operator deletes all keys of a topic or group, dedup.floors stores the current fence,
  -- and claims below it become invalid. Imported fences are raised above those of this home's
  -- floors. In a home of the same name they stay, because the export's claim tokens still work.
  v_epoch_shift  int := (SELECT coalesce(max(dedup.fence_epoch(f.fence)), 0) FROM dedup.floors f
                          WHERE NOT v_same_name);
BEGIN
  -- The lock is held until the session ends: a second import would remove the rows of this one.
  IF NOT dedup.try_lock_import() THEN status := 'busy'; RETURN; END IF;
  INSERT INTO dedup.import_sources AS s
      (home_id, run, same_name, fence_shift, exported_ms, imported_ms)
    VALUES
      (p_home, 1, v_same_name, dedup.fence_prefix(v_epoch_shift, 0), p_exported_ms, dedup.now_ms())
    ON CONFLICT (home_id) DO UPDATE SET
      run = s.run + 1, fence_shift = excluded.fence_shift, exported_ms = p_exported_ms,
      imported_ms = excluded.imported_ms
    WHERE s.exported_ms <= p_exported_ms
    RETURNING s.number, s.run INTO source, run;
  IF NOT FOUND THEN status := 'older'; RETURN; END IF;
  status := 'ok';
  PERFORM dedup.check_values('topics', p_topics::jsonb);
  PERFORM dedup.restore_topic(source, topic_json)
     FROM jsonb_array_elements(p_topics::jsonb) topic_json;
  kept := ARRAY(
    SELECT t.name FROM jsonb_populate_recordset(NULL::dedup.topics, p_topics::jsonb) incoming
      JOIN dedup.topics t USING (name)
     WHERE (t.deleted, t.window_ms, t.lease_ms, t.lease_max_ms,
            t.keep_key, t.keep_results_ms, t.policies)
        <> (incoming.deleted, incoming.window_ms, incoming.lease_ms, incoming.lease_max_ms,
            incoming.keep_key, incoming.keep_results_ms, dedup.stored_policies(incoming.policies)));
  -- A kept topic must not free keys that are in doubt or exhausted in the export. `mode: observe`
  -- (is_observed) would, because it lets all work run.
  SELECT t.name INTO v_weaker_topic
    FROM jsonb_populate_recordset(NULL::dedup.topics, p_topics::jsonb) incoming
    JOIN dedup.topics t USING (name),
         nullif((incoming.policies ->> 'max_attempts')::int, 0) attempts
   WHERE t.name = ANY (kept) AND NOT incoming.deleted
     AND (dedup.stored_policies(incoming.policies) ->> 'on_failure' = 'hold'
            AND NOT dedup.has_hold_policy(t.rules)
          OR dedup.max_attempts(t.rules) NOT BETWEEN 1 AND attempts AND attempts IS NOT NULL
          OR dedup.is_observed(t.rules) AND NOT incoming.policies ? 'mode')
   LIMIT 1;
  IF FOUND THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = format(
      'topic %s would run work here that the export holds, because its '
      'on_failure, max_attempts or mode differs; update or delete the topic first. Nothing was imported',
      v_weaker_topic);
  END IF;
  UPDATE dedup.home h SET epoch = dedup.checked_epoch(p_epoch + v_epoch_shift + 1)
   WHERE h.epoch <= p_epoch + v_epoch_shift
     AND p_home NOT IN (h.home_id, coalesce(h.first_home_id, h.home_id));
END $$;

-- Appends the exported forgets (operators' deletions of keys) that this home's forget log lacks.
-- Times in the log must not decrease, so forgets that are older than its end are skipped.
CREATE OR REPLACE FUNCTION dedup.restore_forgets(p_rows jsonb) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  v_forget dedup.forget_log;
BEGIN
  FOR v_forget IN SELECT * FROM jsonb_populate_recordset(NULL::dedup.forget_log, p_rows) LOOP
    CONTINUE WHEN v_forget.at_ms < (SELECT log_end.at_ms FROM dedup.forget_position log_end)
      OR EXISTS (SELECT FROM dedup.forget_log logged
                  WHERE logged.digest = v_forget.digest AND logged.at_ms = v_forget.at_ms
                    AND NOT logged.here_only);   -- such an entry only cleared caches
    PERFORM dedup.log_forget(v_forget.digest, v_forget.at_ms);
  END LOOP;
  RETURN jsonb_array_length(p_rows);
END $$;

-- Advances a table's id sequence past the absolute value of p_field in all of p_rows.
CREATE OR REPLACE FUNCTION dedup.advance_ids(p_table text, p_rows jsonb, p_field text) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_sequence regclass := pg_get_serial_sequence('dedup.' || p_table, 'id');
  v_highest  bigint := (SELECT max(abs((row_json ->> p_field)::bigint))
                          FROM jsonb_array_elements(p_rows) row_json);
BEGIN
  IF v_highest > coalesce(pg_sequence_last_value(v_sequence), 0) THEN
    PERFORM setval(v_sequence, v_highest);
  END IF;
END $$;

-- Lets imported rows keep their ids, which the API shows. A different row that has such an id here
-- gets a new one.
CREATE OR REPLACE FUNCTION dedup.make_room_for_ids(p_table text, p_rows jsonb) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_table IN ('conflicts', 'audit', 'journal') THEN
    PERFORM dedup.advance_ids(p_table, p_rows, 'id');
  ELSIF p_table = 'floors' THEN
    PERFORM dedup.advance_ids('conflicts', p_rows, 'conflict_id');
  END IF;
  IF p_table = 'conflicts' THEN
    UPDATE dedup.conflicts existing SET id = DEFAULT
      FROM jsonb_populate_recordset(NULL::dedup.conflicts, p_rows) incoming
     WHERE existing.id = incoming.id
       AND (existing.found_ms, existing.digest) <> (incoming.found_ms, incoming.digest);
  ELSIF p_table = 'audit' THEN
    UPDATE dedup.audit existing SET id = DEFAULT
      FROM jsonb_populate_recordset(NULL::dedup.audit, p_rows) incoming
     WHERE existing.id = incoming.id AND dedup.row_hash(existing) <> dedup.row_hash(incoming);
  END IF;
END $$;

-- Returns SQL fragments for the dynamic queries below, in which t is the table's row and i the
-- imported one. `matches` compares their key columns, and `object` builds t's key as JSON.
CREATE OR REPLACE FUNCTION dedup.key_sql(p_table text, OUT matches text, OUT object text)
  LANGUAGE sql STABLE AS $$
  SELECT string_agg(format('t.%1$I = i.%1$I', key_column), ' AND '),
         'jsonb_build_object(' || string_agg(format('%1$L, t.%1$I', key_column), ', ') || ')'
    FROM dedup.table_catalog_v1() listed, unnest(listed.key) key_column
   WHERE listed.name = p_table $$;

-- Imports a JSON array of rows of one table. Returns how many of them the table holds now.
CREATE OR REPLACE FUNCTION dedup.restore_rows_v1(p_source int, p_table text, p_rows text)
  RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
  SET lock_timeout = '25ms' AS $$
DECLARE
  v_key_sql record := dedup.key_sql(p_table);
  v_rows    jsonb := p_rows;
  v_shift   bigint := (SELECT s.fence_shift FROM dedup.import_sources s WHERE s.number = p_source);
  v_kept    record;
BEGIN
  PERFORM dedup.lock_layout();   -- the janitor's changes of partitions wait for this transaction
  IF v_shift > 0 THEN   -- see restore_begin_v1
    SELECT jsonb_agg(
             row_json || jsonb_build_object('fence', (row_json ->> 'fence')::bigint + v_shift))
      INTO v_rows FROM jsonb_array_elements(v_rows) row_json;
  END IF;
  IF p_table = 'claims' THEN RETURN dedup.restore_records(p_source, v_rows); END IF;
  IF p_table = 'forget_log' THEN RETURN dedup.restore_forgets(v_rows); END IF;
  IF v_key_sql.matches IS NULL THEN
    RAISE EXCEPTION 'the table % cannot be imported', p_table;
  END IF;
  -- Fill in the ids that are local to this database.
  SELECT jsonb_agg(row_json || jsonb_build_object(
           'segment_id', l.current_segment,
           'topic_id', (SELECT t.topic_id FROM dedup.topics t
                         WHERE t.name = row_json ->> 'topic_name')))
    INTO v_rows FROM dedup.layout l, jsonb_array_elements(v_rows) row_json;
  PERFORM dedup.make_room_for_ids(p_table, v_rows);
  -- Delete the rows that differ from the file but still match their marks, then insert the missing.
  -- OFFSET 0 keeps NOT EXISTS one index probe per row.
  EXECUTE format($sql$
    DELETE FROM dedup.%1$I t USING jsonb_populate_recordset(NULL::dedup.%1$I, $1) i
     WHERE %2$s AND dedup.row_hash(t) <> dedup.row_hash(i)
       AND dedup.row_hash(t) = dedup.imported_hash($2, %1$L, dedup.json_hash(%3$s)) $sql$,
    p_table, v_key_sql.matches, v_key_sql.object) USING v_rows, p_source;
  EXECUTE format($sql$
    INSERT INTO dedup.%1$I OVERRIDING SYSTEM VALUE
      SELECT i.* FROM jsonb_populate_recordset(NULL::dedup.%1$I, $1) i
       WHERE NOT EXISTS (SELECT FROM dedup.%1$I t WHERE %2$s OFFSET 0)
      ON CONFLICT DO NOTHING $sql$,
    p_table, v_key_sql.matches) USING v_rows;
  IF p_table = 'claim_texts' THEN
    PERFORM dedup.lock_and_index_claims(ARRAY(
      SELECT (row_json ->> 'digest')::uuid FROM jsonb_array_elements(v_rows) row_json));
  END IF;
  -- Mark the rows that now equal the file.
  EXECUTE format($sql$
    SELECT array_agg(dedup.json_hash(%3$s)) AS ids, array_agg(dedup.row_hash(t)) AS hashes,
           array_agg(%3$s) AS keys, count(*) AS count
      FROM jsonb_populate_recordset(NULL::dedup.%1$I, $1) i JOIN dedup.%1$I t ON %2$s
     WHERE dedup.row_hash(t) = dedup.row_hash(i) $sql$,
    p_table, v_key_sql.matches, v_key_sql.object) INTO v_kept USING v_rows;
  PERFORM dedup.mark_imported(p_source, p_table, v_kept.ids, v_kept.hashes, v_kept.keys);
  RETURN v_kept.count;
END $$;

-- Removes unchanged rows of earlier imports that the current one did not contain. Reads at most
-- p_limit marks of one table after p_after. `last` is the next p_after, or null at the end.
CREATE OR REPLACE FUNCTION dedup.restore_sweep_v1(p_source int, p_table text, p_after uuid,
    p_limit int, OUT last uuid, OUT removed int)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
  SET lock_timeout = '25ms' AS $$
DECLARE
  v_source dedup.import_sources := (
    SELECT origin FROM dedup.import_sources origin WHERE origin.number = p_source);
  v_page   dedup.imported[];
  v_stale  dedup.imported[];
BEGIN
  PERFORM dedup.lock_layout();
  v_page := ARRAY(
    SELECT mark FROM dedup.imported mark
     WHERE mark.source = p_source AND mark.kind = p_table AND mark.id > p_after
     ORDER BY mark.id LIMIT p_limit);
  last := v_page[p_limit].id;
  removed := 0;
  v_stale := ARRAY(SELECT mark FROM unnest(v_page) mark WHERE mark.run <> v_source.run);
  IF v_stale = '{}' THEN RETURN; END IF;
  IF p_table = 'claims' THEN
    SELECT count(*) FILTER (WHERE dedup.remove_imported_record(mark, v_source.exported_ms))
      INTO removed FROM unnest(v_stale) mark;
  ELSIF p_table = 'entities' THEN
    removed := dedup.remove_imported_entities(v_stale, v_source.same_name);
  ELSE
    EXECUTE format($sql$
      DELETE FROM dedup.%1$I t USING unnest($1) m, jsonb_populate_record(NULL::dedup.%1$I, m.key) i
       WHERE %2$s AND dedup.row_hash(t) = m.hash $sql$,
      p_table, (dedup.key_sql(p_table)).matches) USING v_stale;
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF p_table = 'claim_texts' THEN
      PERFORM dedup.lock_and_index_claims(ARRAY(
        SELECT (mark.key ->> 'digest')::uuid FROM unnest(v_stale) mark));
    END IF;
  END IF;
  DELETE FROM dedup.imported stored USING unnest(v_stale) mark
   WHERE stored.source = p_source AND stored.kind = p_table AND stored.id = mark.id;
END $$;

-- Ends an import: takes the archives of the source's earlier imports out of use, and notifies the
-- instances. With `settled = false`, the janitor waits for running transactions before it deletes
-- them.
CREATE OR REPLACE FUNCTION dedup.restore_end_v1(p_source int) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE dedup.archives a SET state = 'dead', settled = false, waits_for = NULL
    FROM dedup.import_sources s
   WHERE s.number = p_source AND a.import_source = p_source AND a.import_run <> s.run
     AND a.state <> 'dead';
  IF FOUND THEN
    UPDATE dedup.layout SET generation = generation + 1;   -- counts changes to the set of archives
    PERFORM dedup.changed('segments');
  END IF;
  PERFORM pg_notify('dedup_forget', '');
END $$;

-- The janitor calls this to delete a source's marks a week after its last import, at most p_limit
-- at a time. Returns how many it removed.
CREATE OR REPLACE FUNCTION dedup.trim_imported_v1(p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
  SET jit = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_source  int;
  v_removed int;
BEGIN
  SELECT s.number INTO v_source FROM dedup.import_sources s
   WHERE s.imported_ms < dedup.now_ms() - 604800000 LIMIT 1 FOR UPDATE;
  IF NOT FOUND THEN RETURN 0; END IF;
  DELETE FROM dedup.imported mark WHERE mark.ctid = ANY (ARRAY(
    SELECT page.ctid FROM dedup.imported page WHERE page.source = v_source LIMIT p_limit));
  GET DIAGNOSTICS v_removed = ROW_COUNT;
  IF v_removed < p_limit THEN
    UPDATE dedup.archives a SET import_source = NULL, import_run = NULL
     WHERE a.import_source = v_source;
    DELETE FROM dedup.import_sources s WHERE s.number = v_source;
  END IF;
  RETURN v_removed;
END $$;

GRANT EXECUTE ON FUNCTION dedup.restore_begin_v1(uuid, text, bigint, int, text),
  dedup.restore_rows_v1(int, text, text), dedup.restore_sweep_v1(int, text, uuid, int),
  dedup.restore_end_v1(int), dedup.trim_imported_v1(int) TO dedup_janitor;
