-- Receives keys during a move, which is one run of `dedup reshard`. That command calls these
-- functions in each target: a new home that takes over keys of a region prefix from their old home,
-- the source (move_source.sql). A target serves no keys until the source has handed the prefix over
-- (the switch), so the source's state can replace whatever it holds. Data arrives as export lines
-- (export.sql), in which a key is identified by its digest, a hash.

-- Returns the move for which this home is receiving keys, or raises an error.
CREATE OR REPLACE FUNCTION dedup.incoming_move() RETURNS dedup.moves LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_move dedup.moves;
BEGIN
  SELECT move.* INTO v_move FROM dedup.moves move WHERE move.state = 'receiving';
  IF NOT FOUND THEN RAISE EXCEPTION 'this home is not receiving keys'; END IF;
  RETURN v_move;
END $$;

-- Discards what an earlier attempt has copied. Returns why this home cannot be a target, or null.
CREATE OR REPLACE FUNCTION dedup.reset_target_v1(p_prefix text, p_source text) RETURNS text
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
  IF EXISTS (SELECT FROM dedup.home h WHERE h.prefixes <> '{}' OR h.shards IS NOT NULL)
    OR EXISTS (SELECT FROM dedup.moves m
                WHERE (m.prefix, m.source, m.state) <> (p_prefix, p_source, 'receiving'))
    OR EXISTS (SELECT FROM dedup.journal)
  THEN
    RETURN 'it holds or has held other keys; list only new homes, without `prefixes`, as the new shards';
  END IF;
  PERFORM dedup.interrupt_autovacuum();
  -- A target that is suspended after a restore had no keys to lose, but must not repeat its fences.
  -- Raise its epoch, the counter in a fence's highest bits.
  PERFORM dedup.raise_epoch_v1('dedup reshard') FROM dedup.home h WHERE h.suspended IS NOT NULL;
  DELETE FROM dedup.moves;
  DELETE FROM dedup.imports;
  -- `settled = false` makes the janitor wait for running transactions before it deletes the
  -- archives.
  UPDATE dedup.archives a SET state = 'dead', settled = false, waits_for = NULL WHERE a.state <> 'dead';
  TRUNCATE dedup.claims, dedup.results, dedup.claim_texts, dedup.event_decisions,
    dedup.entities, dedup.entity_events, dedup.unfinished_claims;
  DELETE FROM dedup.sampled_rows;
  UPDATE dedup.ownership SET
    imported = NULL, lost_from_ms = NULL, loss_from_ms = NULL, loss_until_ms = NULL;
  PERFORM dedup.changed('segments');
  RETURN NULL;
END $$;

-- Copies the source's topics and floors. When an operator deletes all keys of a topic or group, its
-- floor is the fence below which its claims are void. p_epoch is the source's epoch, the highest
-- part of its fences. Returns the name of a topic that still differs, or null.
CREATE OR REPLACE FUNCTION dedup.receive_topics_v1(p_topics text, p_floors text, p_epoch int)
  RETURNS text
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_topics jsonb := p_topics;
BEGIN
  PERFORM dedup.incoming_move();
  PERFORM dedup.changed('topics');   -- locks the counter before the topics, as put_topic_v3 does
  -- restore_topic updates a topic only if its stamp (the random id of a definition) matches, so set
  -- the newer stamp first.
  UPDATE dedup.topics t SET stamp = incoming.stamp
    FROM jsonb_populate_recordset(NULL::dedup.topics, v_topics) incoming
   WHERE t.name = incoming.name
     AND (t.version, t.stamp) < (incoming.version, incoming.stamp)
     AND t.closing IS NULL;
  PERFORM dedup.restore_topic(NULL, topic_json) FROM jsonb_array_elements(v_topics) topic_json;
  PERFORM dedup.add_legacy_topics_v1(ARRAY(SELECT jsonb_array_elements(v_topics) ->> 'name'));
  -- Floors that were raised here lie above every fence of the source, and would void its newer
  -- claims.
  DELETE FROM dedup.floors;
  INSERT INTO dedup.floors (topic_id, grp, fence)
    SELECT t.topic_id, floor.grp, floor.fence
      FROM jsonb_to_recordset(p_floors::jsonb) floor(topic text, grp text, fence bigint)
      JOIN dedup.topics t ON t.name = floor.topic;
  -- Fences and ids must exceed those of the source, whose epoch rises once more at the switch.
  UPDATE dedup.home h SET epoch = dedup.checked_epoch(p_epoch + 2) WHERE h.epoch < p_epoch + 2;
  RETURN (
    SELECT t.name FROM jsonb_populate_recordset(NULL::dedup.topics, v_topics) incoming
      JOIN dedup.topics t USING (name)
     WHERE (t.stamp, t.generation, t.groups)
           <> (incoming.stamp, incoming.generation, incoming.groups)
        OR t.revision < 0 AND NOT t.deleted   -- closed for a change
     LIMIT 1);
END $$;

-- Returns the rows of one table among export lines, as a JSON array.
CREATE OR REPLACE FUNCTION dedup.rows_of(p_lines jsonb[], p_table text) RETURNS jsonb
  LANGUAGE sql STABLE AS $$
  SELECT coalesce(jsonb_agg(line -> 'row'), '[]') FROM unnest(p_lines) line
   WHERE line ->> 'table' = p_table $$;

-- Stores export lines in place of what this home has for the digests in p_replaced. The first three
-- arguments are `digests`, `records` and `forgotten` of take_changes_v1. Most records store only a
-- hash of their key, so their shard is unknown and every target keeps them. Unfinished claims and
-- state machine entities go to their own shard only.
CREATE OR REPLACE FUNCTION dedup.receive_lines_v1(p_replaced uuid[], p_records uuid[],
    p_forgotten uuid[], p_lines text[])
  RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
  SET enable_seqscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_move    dedup.moves := dedup.incoming_move();
  v_lines   jsonb[] := p_lines;
  v_locked  boolean := dedup.lock_layout();
  v_context dedup.context := dedup.read_layout();
  v_texts   dedup.claim_texts[];
BEGIN
  -- Repeat operators' deletions, which also hide the keys in this home's archives.
  PERFORM dedup.forget_one(forgotten_digest, v_context.now_ms, NULL)
     FROM unnest(p_forgotten) forgotten_digest;
  -- No partition of dedup.claims is frozen (read-only, to be archived) during a move, so every row
  -- can be deleted.
  DELETE FROM dedup.claims claim WHERE claim.digest = ANY (p_records);
  DELETE FROM dedup.results result WHERE result.digest = ANY (p_replaced);
  DELETE FROM dedup.claim_texts texts WHERE texts.digest = ANY (p_replaced);
  DELETE FROM dedup.event_decisions d WHERE d.record = ANY (p_replaced);
  PERFORM dedup.delete_entities(p_replaced);

  -- An open claim is kept after its window, because it may be held in doubt (claims/holds.sql).
  PERFORM dedup.insert_copies(v_context, ARRAY(
    SELECT incoming
      FROM jsonb_populate_recordset(NULL::dedup.fact, dedup.rows_of(v_lines, 'claims')) incoming
     WHERE v_context.now_ms < incoming.expires OR dedup.is_open(incoming.meta)));
  INSERT INTO dedup.results
    SELECT result.*
      FROM jsonb_array_elements(dedup.rows_of(v_lines, 'results')) row_json,
           jsonb_populate_record(NULL::dedup.results,
             row_json || jsonb_build_object('segment_id', v_context.current_segment)) result
    ON CONFLICT DO NOTHING;
  INSERT INTO dedup.event_decisions
    SELECT * FROM jsonb_populate_recordset(NULL::dedup.event_decisions,
                                           dedup.rows_of(v_lines, 'event_decisions'));
  PERFORM dedup.note_forgotten(incoming.digest, incoming.at_ms)
     FROM jsonb_populate_recordset(NULL::dedup.forgotten_keys,
                                   dedup.rows_of(v_lines, 'forgotten_keys')) incoming;
  WITH stored AS (
    INSERT INTO dedup.claim_texts
      SELECT texts.*
        FROM jsonb_array_elements(dedup.rows_of(v_lines, 'claim_texts')) row_json
        JOIN dedup.topics t ON t.name = row_json ->> 'topic_name',
             jsonb_populate_record(NULL::dedup.claim_texts,
               row_json || jsonb_build_object('topic_id', t.topic_id)) texts
      RETURNING claim_texts AS text)
  SELECT array_agg(s.text) INTO v_texts FROM stored s;
  PERFORM dedup.remove_foreign_claims(v_move, v_texts);
  PERFORM dedup.index_claims(p_replaced || ARRAY(SELECT texts.digest FROM unnest(v_texts) texts));
  PERFORM dedup.receive_entities(v_move, v_lines);
END $$;

-- Returns the export lines of the entities that belong to this home after the move.
CREATE OR REPLACE FUNCTION dedup.own_entity_lines(p_move dedup.moves, p_lines jsonb[])
  RETURNS TABLE (topic_id int, line jsonb) LANGUAGE sql STABLE AS $$
  SELECT t.topic_id, line_json
    FROM unnest(p_lines) line_json
    JOIN dedup.topics t ON t.name = 'machine/' || (line_json ->> 'machine')
   WHERE dedup.home_after(p_move, line_json -> 'entity' ->> 'name', t.policies ->> 'pinned_region')
       = (SELECT h.name FROM dedup.home h) $$;

-- Imports the entities that belong to this home after the move.
CREATE OR REPLACE FUNCTION dedup.receive_entities(p_move dedup.moves, p_lines jsonb[]) RETURNS int
  LANGUAGE sql AS $$
  SELECT dedup.import_entities_v2(NULL, array_agg(own.topic_id), array_agg(own.line::text))
    FROM dedup.own_entity_lines(p_move, p_lines) own HAVING count(*) > 0 $$;

-- Verifies the copy: returns the digests of the source's completed records and entities that this
-- home lacks. p_rows and p_archived are the digests in the source's dedup.claims and in its
-- archives at the time p_as_of, and p_entities are export lines.
CREATE OR REPLACE FUNCTION dedup.missing_records_v1(p_rows uuid[], p_archived uuid[],
    p_entities text[], p_as_of bigint) RETURNS uuid[]
  LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
  SELECT ARRAY(
    SELECT unnest(p_rows)
    EXCEPT
    SELECT stored.digest FROM dedup.segment_rows(dedup.read_layout(), p_rows) stored
     WHERE dedup.is_done(stored.meta) AND p_as_of < stored.expires
    UNION ALL
    (SELECT unnest(p_archived)
     EXCEPT
     SELECT archived.digest
       FROM dedup.archived_facts(p_archived, (dedup.read_layout()).archives, p_as_of) archived
      WHERE archived.kind = dedup.kind_archived())
    UNION ALL
    SELECT expected.digest
      FROM dedup.own_entity_lines(dedup.incoming_move(), p_entities::jsonb[]) own,
           jsonb_populate_record(NULL::dedup.entities, own.line -> 'entity') expected
     WHERE NOT EXISTS (SELECT FROM dedup.entities e
                        WHERE e.digest = expected.digest
                          AND (e.version, e.state) = (expected.version, expected.state))) $$;

-- Makes this home serve the prefix, after the source has switched. Instances notice the new epoch.
-- p_run identifies the move. Returns whether this home knows that move.
CREATE OR REPLACE FUNCTION dedup.activate_target_v1(p_run uuid) RETURNS boolean
  LANGUAGE plpgsql AS $$
DECLARE
  v_move dedup.moves;
BEGIN
  UPDATE dedup.moves move SET state = 'received', touched_ms = dedup.now_ms()
   WHERE move.run = p_run AND move.state = 'receiving'
    RETURNING move.* INTO v_move;
  IF FOUND THEN
    UPDATE dedup.home h SET
      prefixes = ARRAY[v_move.prefix], epoch = dedup.checked_epoch(h.epoch + 1);
    IF cardinality(v_move.homes) > 1 THEN
      PERFORM dedup.record_shards(jsonb_build_object(v_move.prefix, v_move.homes));
    END IF;
    PERFORM pg_notify('dedup_forget', '');   -- wakes the instances
  END IF;
  RETURN EXISTS (SELECT FROM dedup.moves move WHERE move.run = p_run);
END $$;
