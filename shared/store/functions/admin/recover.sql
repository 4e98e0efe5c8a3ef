-- `dedup recover` returns a home to service after it was restored from a backup. It calls these
-- functions in that home as the schema's owner, to catch up on the topic changes and moves (runs of
-- `dedup reshard`) that the backup missed. It then raises the epoch, the highest part of every
-- fence, so that no fence is issued twice.

-- Returns the topics as JSON. `dedup recover` calls it in another home, and passes the result to
-- recover_topics_v1.
CREATE OR REPLACE FUNCTION dedup.topic_definitions_v1() RETURNS text
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.topics FROM dedup.export_home_v1() h $$;
GRANT EXECUTE ON FUNCTION dedup.topic_definitions_v1() TO dedup_service;

-- Copies the newer topics of another home. A higher generation means that an operator has deleted
-- all keys of a topic or group, so it also stores a floor: a fence below which claims are void.
-- Instances would copy the topics too, but too late: the generation is hashed into every key, so a
-- key that is accepted before it rises would be accepted again afterwards.
CREATE OR REPLACE FUNCTION dedup.recover_topics_v1(p_topics text) RETURNS void
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  -- Locks the change counter before the topics, as put_topic_v3 does.
  v_revision bigint := dedup.changed('topics');
  v_topics   dedup.topics[] := ARRAY(
    SELECT incoming FROM jsonb_populate_recordset(NULL::dedup.topics, p_topics::jsonb) incoming);
BEGIN
  INSERT INTO dedup.floors (topic_id, grp, fence, conflict_id)
    SELECT t.topic_id, forgotten_group.name,
           dedup.fence_prefix(h.epoch, h.timeline) | nextval('dedup.fence_counter'),
           (SELECT coalesce(max(c.id), 0) FROM dedup.conflicts c)
      FROM dedup.home h,
           unnest(v_topics) incoming JOIN dedup.topics t USING (name),
           LATERAL (SELECT '' WHERE incoming.generation > t.generation   -- the whole topic
                    UNION ALL
                    SELECT pair.key FROM jsonb_each_text(incoming.groups) pair
                     WHERE pair.value::bigint > coalesce((t.groups ->> pair.key)::bigint, 0)
                   ) forgotten_group(name)
    ON CONFLICT (topic_id, grp) DO UPDATE SET
      fence = excluded.fence, conflict_id = excluded.conflict_id;
  UPDATE dedup.topics t SET
    generation = greatest(t.generation, incoming.generation),
    groups = dedup.higher_generations(t.groups, incoming.groups),
    revision = CASE WHEN t.revision < 0 THEN -v_revision ELSE v_revision END   -- negative: closed
    FROM unnest(v_topics) incoming
   WHERE t.name = incoming.name
     AND (t.generation < incoming.generation OR t.groups <> incoming.groups);
  -- restore_topic updates a topic only if it is not closed for a change and its stamp (the random
  -- id of a definition) matches, so arrange both.
  UPDATE dedup.topics t SET
    stamp = incoming.stamp, closing = NULL, closing_deletes = false, closed_until_ms = 0
    FROM unnest(v_topics) incoming
   WHERE t.name = incoming.name AND (t.version, t.stamp) < (incoming.version, incoming.stamp);
  PERFORM dedup.restore_topic(NULL, topic_json)
     FROM jsonb_array_elements(p_topics::jsonb) topic_json;
  -- A home without region prefixes may be the new home of a reshard. Its floors would void the
  -- older claims that refill_lines_v1 copies from the old home.
  DELETE FROM dedup.floors USING dedup.home h WHERE h.prefixes = '{}' AND h.shards IS NULL;
END $$;

-- Returns the rows of one table among export lines, as a JSON array, without those whose fence was
-- issued after p_move handed its prefix over.
CREATE OR REPLACE FUNCTION dedup.rows_before(p_move dedup.moves, p_lines jsonb[], p_table text)
  RETURNS jsonb LANGUAGE sql STABLE AS $$
  SELECT coalesce(jsonb_agg(row_json), '[]')
    FROM jsonb_array_elements(dedup.rows_of(p_lines, p_table)) row_json
   WHERE (dedup.fence_epoch((row_json ->> 'fence')::bigint) > p_move.epoch) IS NOT TRUE $$;

-- Refills this home from the export lines of another home that took part in p_move, a row of
-- dedup.moves as JSON. If a key has a record (dedup.fact) in both homes, a completed one wins, and
-- otherwise the one with the higher fence.
CREATE OR REPLACE FUNCTION dedup.refill_lines_v1(p_move text, p_lines text[]) RETURNS void
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_move    dedup.moves := jsonb_populate_record(NULL::dedup.moves, p_move::jsonb);
  v_lines   jsonb[] := p_lines;
  v_records dedup.fact[] := ARRAY(
    SELECT exported
      FROM jsonb_populate_recordset(NULL::dedup.fact,
                                    dedup.rows_before(v_move, v_lines, 'claims')) exported);
  v_context dedup.context := dedup.read_layout();
  v_found   dedup.found := dedup.search(
    ARRAY(SELECT exported.digest FROM unnest(v_records) exported),
    v_context.segments, '{}', v_context.now_ms);
BEGIN
  PERFORM dedup.remove_found(pair.existing),
          dedup.delete_text((pair.existing).fact.digest, (pair.existing).fact.fence)
     FROM (SELECT unnest(v_found.records) AS existing, unnest(v_records) AS incoming) pair
    WHERE (dedup.is_done((pair.existing).fact.meta), (pair.existing).fact.fence)
        < (dedup.is_done((pair.incoming).meta), (pair.incoming).fence);
  PERFORM dedup.restore_rows_v1(NULL, table_name, table_rows::text)
     FROM unnest('{claims,results,event_decisions,claim_texts,forgotten_keys}'::text[]) table_name,
          dedup.rows_before(v_move, v_lines, table_name) table_rows
    WHERE table_rows <> '[]';
  -- Remove other shards' claims, except in the move's old home (its source), which keeps them until
  -- clean_up_move_v1.
  PERFORM dedup.remove_foreign_claims(v_move, ARRAY(
    SELECT texts FROM dedup.claim_texts texts
     WHERE texts.digest = ANY (ARRAY(
       SELECT (row_json ->> 'digest')::uuid
         FROM jsonb_array_elements(dedup.rows_of(v_lines, 'claim_texts')) row_json))))
     FROM dedup.home h WHERE h.name <> v_move.source;
  PERFORM dedup.receive_entities(v_move, v_lines);
END $$;

-- Ends the recovery: stores the home's current prefixes and moves, and acknowledges that it has
-- lost the keys since p_lost_from_ms. Returns its new epoch, which is above p_epoch.
CREATE OR REPLACE FUNCTION dedup.finish_recovery_v1(p_ownership text, p_moves text, p_epoch int,
    p_lost_from_ms bigint, p_reason text) RETURNS int
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
  UPDATE dedup.ownership SET
    imported = NULL, lost_from_ms = p_lost_from_ms, loss_from_ms = NULL, loss_until_ms = NULL;
  PERFORM dedup.adopt_ownership(p_ownership::jsonb, p_moves::jsonb);
  -- Cache entries carry the home's id. Unlike the epoch, a new one cannot have been used before.
  UPDATE dedup.home h SET
    first_home_id = coalesce(h.first_home_id, h.home_id), home_id = gen_random_uuid(),
    epoch = dedup.checked_epoch(greatest(h.epoch, p_epoch));
  PERFORM pg_notify('dedup_forget', '');   -- wakes the instances
  RETURN dedup.raise_epoch_v1(p_reason);
END $$;
