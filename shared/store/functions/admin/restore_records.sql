-- Importing records and entities. restore.sql explains the marks.

-- Changes whenever a claim is extended, ended or granted again.
CREATE OR REPLACE FUNCTION dedup.record_hash(fence bigint, meta int, ends bigint) RETURNS uuid
  LANGUAGE sql STABLE AS $$
  SELECT dedup.json_hash(jsonb_build_array(fence, meta, CASE WHEN dedup.is_open(meta) THEN ends END)) $$;

-- Removes a record that an import wrote. Caches may hold it if it is done.
CREATE OR REPLACE FUNCTION dedup.remove_record(f dedup.fact, p_segment int, p_frozen boolean,
    p_exported_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.remove_row(f, p_segment, p_frozen);
  -- With the export's time, the forgets of a still newer export can be appended after this entry.
  IF dedup.is_done(f.meta) THEN PERFORM dedup.evict_from_caches(f.digest, p_exported_ms); END IF;
END $$;

-- Imports the record of a key that may have a row here. A row that was written here stays, unless
-- it has expired or leaves the key free while the imported one is done. Returns whether it wrote.
CREATE OR REPLACE FUNCTION dedup.restore_record(p_source int, f dedup.fact, p_segments int[],
    p_current int, p_origin bigint, p_next int) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_now         bigint := dedup.now_ms();
  v_reservation bigint := dedup.reservation_of(f.digest);
  v_found       record := dedup.find_record(f.digest, p_segments, '{}', v_now);
  o             dedup.fact := v_found.f;
  v_strength    int := dedup.strength(o.meta, o.expires, o.ends, v_now, 0);
BEGIN
  IF v_strength > 0
    AND NOT (v_strength = 1 AND dedup.is_done(f.meta) AND v_now < f.expires)
    AND dedup.record_hash(o.fence, o.meta, o.ends)
        IS DISTINCT FROM dedup.imported_hash(p_source, 'claims', f.digest)
  THEN
    RETURN false;
  END IF;
  PERFORM dedup.remove_record(o, v_found.segment_id, v_found.frozen,
    (SELECT s.exported_ms FROM dedup.import_sources s WHERE s.number = p_source));
  PERFORM dedup.insert_row(f, v_reservation, p_current, p_origin, p_next);
  RETURN true;
END $$;

-- Imports a JSON array of records, with their fences. Returns how many of them the home holds now.
-- The caller holds ROTATION.
CREATE OR REPLACE FUNCTION dedup.restore_records(p_source int, p_rows jsonb) RETURNS int
  LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  v_facts    dedup.fact[] := ARRAY(
    SELECT f FROM jsonb_populate_recordset(NULL::dedup.fact, p_rows) f ORDER BY f.digest);
  v_digests  uuid[] := ARRAY(SELECT f.digest FROM unnest(v_facts) f);
  v_segments int[] := dedup.live_segments('{}');
  v_layout   record;
  v_known    uuid[];
  v_held     uuid[];   -- the home has these exactly as the file does
  v_marks    record;
  v_fact     dedup.fact;
BEGIN
  SELECT l.current_segment AS segment, l.next_segment AS next, s.origin_ms AS origin INTO v_layout
    FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment;
  SELECT coalesce(array_agg(l.digest), '{}'), coalesce(array_agg(l.digest) FILTER (
           WHERE dedup.record_hash(l.fence, l.meta, l.ends) = dedup.record_hash(f.fence, f.meta, f.ends)
             AND l.expires - f.expires BETWEEN 0 AND 999), '{}')   -- distant times are rounded up
    INTO v_known, v_held
    FROM dedup.find_rows(v_digests, v_segments) l CROSS JOIN LATERAL (SELECT (v_facts[l.n]).*) f;

  -- New keys in one statement. During a rotation each needs a reservation, so they go one by one.
  WITH inserted AS (
    INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen,
        expires, ends, meta)
      SELECT f.digest, f.fence, f.request_hash, v_layout.segment, f.fingerprint,
             dedup.t_in(v_layout.origin, f.first_seen), dedup.t_in(v_layout.origin, f.expires),
             dedup.t_in(v_layout.origin, f.ends), f.meta
        FROM unnest(v_facts) f WHERE v_layout.next IS NULL AND NOT f.digest = ANY (v_known)
      ON CONFLICT DO NOTHING RETURNING c.digest)
  SELECT v_held || array_agg(i.digest) INTO v_held FROM inserted i;
  FOR v_fact IN SELECT * FROM unnest(v_facts) f WHERE f.digest NOT IN (SELECT unnest(v_held)) LOOP
    IF dedup.restore_record(p_source, v_fact, v_segments, v_layout.segment, v_layout.origin, v_layout.next) THEN
      v_held := v_held || v_fact.digest;
    END IF;
  END LOOP;

  SELECT array_agg(f.digest) AS ids, array_agg(dedup.record_hash(f.fence, f.meta, f.ends)) AS hashes,
         count(*) AS count
    INTO v_marks FROM unnest(v_facts) f WHERE f.digest = ANY (v_held);
  PERFORM dedup.mark_imported(p_source, 'claims', v_marks.ids, v_marks.hashes, NULL);
  RETURN v_marks.count;
END $$;

CREATE OR REPLACE FUNCTION dedup.remove_imported_record(m dedup.imported, p_exported_ms bigint)
  RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_found record := dedup.find_record(m.id, dedup.live_segments('{}'), '{}', dedup.now_ms());
  f       dedup.fact := v_found.f;
BEGIN
  IF dedup.record_hash(f.fence, f.meta, f.ends) <> m.hash THEN RETURN false; END IF;
  PERFORM dedup.remove_record(f, v_found.segment_id, v_found.frozen, p_exported_ms);
  RETURN true;
END $$;

CREATE OR REPLACE FUNCTION dedup.entity_hash(e dedup.entities) RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT dedup.json_hash(jsonb_build_array(e.version, e.changed_ms, e.state)) $$;

-- Imports entity lines, each with the number of its machine, and replaces their events. An entity that
-- was changed here stays, unless the line has a later version. p_source is null for format 1.
-- Returns how many it wrote.
CREATE OR REPLACE FUNCTION dedup.import_entities_v2(p_source int, p_topic int[], p_line text[])
  RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off SET jit = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_lines    jsonb[] := p_line;
  v_entities dedup.entities[] := ARRAY(
    SELECT jsonb_populate_record(NULL::dedup.entities,
             l.line -> 'entity' || jsonb_build_object('topic_id', l.topic))
      FROM unnest(p_topic, v_lines) l(topic, line));
  v_written  uuid[];
BEGIN
  WITH written AS (
    INSERT INTO dedup.entities AS o SELECT * FROM unnest(v_entities) e ORDER BY e.digest
      ON CONFLICT (digest) DO UPDATE SET
        version = excluded.version, changed_ms = excluded.changed_ms, final_ms = excluded.final_ms,
        state = excluded.state, settled_ms = excluded.settled_ms, settled_id = excluded.settled_id,
        settled_state = excluded.settled_state
      WHERE o.version < excluded.version
         OR dedup.entity_hash(o) <> dedup.entity_hash(excluded)
            AND dedup.entity_hash(o) = dedup.imported_hash(p_source, 'entities', o.digest)
      RETURNING o.digest)
  SELECT coalesce(array_agg(w.digest), '{}') INTO v_written FROM written w;
  DELETE FROM dedup.entity_events h WHERE h.entity = ANY (v_written);
  INSERT INTO dedup.entity_events
    SELECT h.* FROM unnest(v_lines) l(line)
      CROSS JOIN LATERAL jsonb_populate_recordset(NULL::dedup.entity_events, nullif(l.line -> 'events', 'null')) h
     WHERE h.entity = ANY (v_written);
  PERFORM dedup.mark_imported(p_source, 'entities', array_agg(e.digest), array_agg(dedup.entity_hash(e)), NULL)
    FROM unnest(v_entities) e JOIN dedup.entities o USING (digest)
   WHERE dedup.entity_hash(o) = dedup.entity_hash(e);
  -- The machine may have other final states here, and a prefix that left may be coming back.
  UPDATE dedup.entity_pass SET inputs = '', prefixes_ms = dedup.now_ms();
  RETURN cardinality(v_written);
END $$;
GRANT EXECUTE ON FUNCTION dedup.import_entities_v2(int, int[], text[]) TO dedup_janitor;

-- The old home of a prefix deletes its entities after a move. So once this home owns the prefix,
-- their absence from that home's export means nothing.
CREATE OR REPLACE FUNCTION dedup.remove_imported_entities(p_marks dedup.imported[], p_same_name boolean)
  RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  v_unchanged uuid[] := ARRAY(
    SELECT e.digest
      FROM dedup.home h, unnest(p_marks) m
      JOIN dedup.entities e ON e.digest = m.id JOIN dedup.topics t USING (topic_id)
     WHERE dedup.entity_hash(e) = m.hash
       AND (p_same_name OR NOT dedup.owns_entity(h.prefixes, t.policies, e.name))
       FOR UPDATE OF e);
BEGIN
  PERFORM dedup.delete_entities(v_unchanged);
  RETURN cardinality(v_unchanged);
END $$;
