-- Loads the records and state machine entities of a full export for `dedup import`; restore.sql
-- describes the whole process. A record (dedup.fact) is what a home stores for one key, and a
-- dedup.found_record is a record together with its row. A mark (dedup.imported) is the hash of a
-- row as an import wrote it, and shows whether the row has changed here since. p_source is the
-- exported home's number in dedup.import_sources.

-- The hash in a record's mark. It changes whenever a claim is extended or ended, or the key is
-- accepted again.
CREATE OR REPLACE FUNCTION dedup.record_hash(fence bigint, meta int, ends bigint) RETURNS uuid
  LANGUAGE sql STABLE AS $$
  SELECT dedup.json_hash(
    jsonb_build_array(fence, meta, CASE WHEN dedup.is_open(meta) THEN ends END)) $$;

-- Removes a record that an import replaces. A completed one may be cached, so it is also evicted.
CREATE OR REPLACE FUNCTION dedup.remove_and_evict(p_found dedup.found_record, p_exported_ms bigint)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.remove_found(p_found);
  -- The eviction enters the log of deleted keys (dedup.forget_log), whose times must not decrease.
  -- It gets the export's time, so that the entries of a still newer export can be appended after
  -- it.
  PERFORM dedup.evict_from_caches((p_found.fact).digest, p_exported_ms)
    WHERE dedup.is_done((p_found.fact).meta);
END $$;

-- Imports the record of a key that may already have a row here, and returns whether it wrote. It
-- replaces a row that still matches its mark or has expired (dedup.strength 0). A claim that may be
-- retried (strength 1) is also replaced by a completed, unexpired record. Any other row stays.
CREATE OR REPLACE FUNCTION dedup.restore_known_key(p_context dedup.context, p_source int,
    p_incoming dedup.fact)
  RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_now         bigint := dedup.now_ms();
  v_reservation bigint := dedup.reservation_of(p_incoming.digest);
  v_found       dedup.found_record := dedup.segment_record(p_context, p_incoming.digest);
  v_existing    dedup.fact := v_found.fact;
  v_strength    int :=
    dedup.strength(v_existing.meta, v_existing.expires, v_existing.ends, v_now, 0);
BEGIN
  IF v_strength > 0
    AND NOT (v_strength = 1 AND dedup.is_done(p_incoming.meta) AND v_now < p_incoming.expires)
    AND dedup.record_hash(v_existing.fence, v_existing.meta, v_existing.ends)
        IS DISTINCT FROM dedup.imported_hash(p_source, 'claims', p_incoming.digest)
  THEN
    RETURN false;
  END IF;
  PERFORM dedup.remove_and_evict(v_found,
    (SELECT s.exported_ms FROM dedup.import_sources s WHERE s.number = p_source));
  -- Make room for the imported claim's texts (its key, group and owner): a claim without them
  -- cannot be held in doubt (claims/holds.sql).
  DELETE FROM dedup.claim_texts texts
   WHERE texts.digest = p_incoming.digest AND texts.fence <> p_incoming.fence
     AND dedup.is_open(p_incoming.meta);
  PERFORM dedup.insert_copy(p_context, p_incoming, v_reservation);
  RETURN true;
END $$;

-- Imports a JSON array of records, with their fences. Returns how many of them the home holds now.
-- The caller holds the shared lock of dedup.lock_layout, which keeps the list of segments
-- (partitions of dedup.claims) valid.
CREATE OR REPLACE FUNCTION dedup.restore_records(p_source int, p_rows jsonb) RETURNS int
  LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  v_context  dedup.context := dedup.read_layout();
  v_records  dedup.fact[] := ARRAY(
    SELECT incoming FROM jsonb_populate_recordset(NULL::dedup.fact, p_rows) incoming
     ORDER BY incoming.digest);
  v_found    dedup.found := dedup.search(
    ARRAY(SELECT incoming.digest FROM unnest(v_records) incoming),
    v_context.segments, '{}', v_context.now_ms);
  v_new      dedup.fact[];   -- the records whose keys have no row here
  v_imported uuid[];         -- the keys whose records now match the file
  v_marks    record;
  v_record   dedup.fact;
BEGIN
  SELECT array_agg(incoming) FILTER (WHERE (existing).digest IS NULL),
         array_agg((incoming).digest) FILTER (
           WHERE dedup.record_hash((existing).fence, (existing).meta, (existing).ends)
                   = dedup.record_hash((incoming).fence, (incoming).meta, (incoming).ends)
             -- A row stores distant times rounded up to a second.
             AND (existing).expires - (incoming).expires BETWEEN 0 AND 999)
    INTO v_new, v_imported
    FROM (SELECT unnest(v_records) AS incoming,
                 dedup.stored_fact(unnest(v_found.records)) AS existing) pair;
  -- Insert in bulk, except during a rotation to the next segment. Import the rest one by one.
  IF v_context.next_segment IS NULL THEN
    v_imported := v_imported || ARRAY(SELECT dedup.insert_copies(v_context, v_new));
  END IF;
  FOR v_record IN
    SELECT * FROM unnest(v_records) incoming
     WHERE incoming.digest NOT IN (SELECT unnest(v_imported))
  LOOP
    IF dedup.restore_known_key(v_context, p_source, v_record) THEN
      v_imported := v_imported || v_record.digest;
    END IF;
  END LOOP;

  SELECT array_agg(incoming.digest) AS ids,
         array_agg(dedup.record_hash(incoming.fence, incoming.meta, incoming.ends)) AS hashes,
         count(*) AS count
    INTO v_marks
    FROM unnest(v_records) incoming WHERE incoming.digest = ANY (v_imported);
  PERFORM dedup.mark_imported(p_source, 'claims', v_marks.ids, v_marks.hashes, NULL);
  RETURN v_marks.count;
END $$;

-- Removes a record of an earlier import if it still matches its mark. Returns whether it did.
CREATE OR REPLACE FUNCTION dedup.remove_imported_record(p_mark dedup.imported, p_exported_ms bigint)
  RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_found  dedup.found_record := dedup.segment_record(dedup.read_layout(), p_mark.id);
  v_record dedup.fact := v_found.fact;
BEGIN
  IF dedup.record_hash(v_record.fence, v_record.meta, v_record.ends) <> p_mark.hash THEN
    RETURN false;
  END IF;
  PERFORM dedup.remove_and_evict(v_found, p_exported_ms);
  RETURN true;
END $$;

-- The hash in an entity's mark.
CREATE OR REPLACE FUNCTION dedup.entity_hash(p_entity dedup.entities) RETURNS uuid
  LANGUAGE sql STABLE AS $$
  SELECT dedup.json_hash(
    jsonb_build_array(p_entity.version, p_entity.changed_ms, p_entity.state)) $$;

-- Imports entity lines, each with its machine's topic id, and replaces their events. An entity that
-- was changed here stays, unless the line has a later version. p_source is null if there are no
-- marks to keep, as in a reshard or an export of format 1. Returns how many it wrote.
CREATE OR REPLACE FUNCTION dedup.import_entities_v2(p_source int, p_topic int[], p_line text[])
  RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off SET jit = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_lines    jsonb[] := p_line;
  v_entities dedup.entities[] := ARRAY(
    SELECT jsonb_populate_record(NULL::dedup.entities,
             item.line -> 'entity' || jsonb_build_object('topic_id', item.topic))
      FROM unnest(p_topic, v_lines) item(topic, line));
  v_written  uuid[];
BEGIN
  WITH written AS (
    INSERT INTO dedup.entities AS existing
      SELECT * FROM unnest(v_entities) incoming ORDER BY incoming.digest
      -- The settled_* columns summarize the events that have left the entity's history
      -- (machines/event_time.sql).
      ON CONFLICT (digest) DO UPDATE SET
        version = excluded.version, changed_ms = excluded.changed_ms, final_ms = excluded.final_ms,
        state = excluded.state, settled_ms = excluded.settled_ms, settled_id = excluded.settled_id,
        settled_state = excluded.settled_state
      WHERE existing.version < excluded.version
         OR dedup.entity_hash(existing) <> dedup.entity_hash(excluded)
            AND dedup.entity_hash(existing)
                = dedup.imported_hash(p_source, 'entities', existing.digest)
      RETURNING existing.digest)
  SELECT coalesce(array_agg(w.digest), '{}') INTO v_written FROM written w;
  DELETE FROM dedup.entity_events history WHERE history.entity = ANY (v_written);
  INSERT INTO dedup.entity_events
    SELECT history.* FROM unnest(v_lines) item(line)
      CROSS JOIN LATERAL jsonb_populate_recordset(NULL::dedup.entity_events,
                                                  nullif(item.line -> 'events', 'null')) history
     WHERE history.entity = ANY (v_written);
  PERFORM dedup.mark_imported(p_source, 'entities', array_agg(incoming.digest),
                              array_agg(dedup.entity_hash(incoming)), NULL)
    FROM unnest(v_entities) incoming JOIN dedup.entities existing USING (digest)
   WHERE dedup.entity_hash(existing) = dedup.entity_hash(incoming);
  -- Restart the janitor's pass over the entities: the machine may have other final states here, and
  -- a prefix that was moved away may be coming back.
  UPDATE dedup.entity_pass SET inputs = '', prefixes_ms = dedup.now_ms();
  RETURN cardinality(v_written);
END $$;
GRANT EXECUTE ON FUNCTION dedup.import_entities_v2(int, int[], text[]) TO dedup_janitor;

-- Deletes the entities of earlier imports that still match their marks, and returns their number.
-- If the export is of another home (not p_same_name), entities of this home's prefixes stay: a home
-- deletes its entities after it has handed their prefix over, so their absence means nothing.
CREATE OR REPLACE FUNCTION dedup.remove_imported_entities(p_marks dedup.imported[],
    p_same_name boolean)
  RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  v_unchanged uuid[] := ARRAY(
    SELECT entity.digest
      FROM dedup.home h, unnest(p_marks) mark
      JOIN dedup.entities entity ON entity.digest = mark.id
      JOIN dedup.topics t USING (topic_id)
     WHERE dedup.entity_hash(entity) = mark.hash
       AND (p_same_name OR NOT dedup.owns_entity(h.prefixes, t.policies, entity.name))
       FOR UPDATE OF entity);
BEGIN
  PERFORM dedup.delete_entities(v_unchanged);
  RETURN cardinality(v_unchanged);
END $$;
