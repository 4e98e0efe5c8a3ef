-- Counts and removes entities: the objects, such as orders, whose states a state machine tracks.
-- The service counts them before it changes a machine. The janitor removes those that have been in
-- a final state for long enough, and reviews all of them after a machine has changed. A machine is
-- stored as a topic, whose `policies` contain its definition. An event's record is the row of
-- dedup.claims that deduplicates its id.

-- Whether an entity's region prefix is one of `prefixes`. `dedup reshard` can move it to another
-- home.
CREATE OR REPLACE FUNCTION dedup.owns_entity(prefixes text[], policies jsonb, entity text)
  RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT coalesce(policies ->> 'pinned_region', split_part(entity, ':', 1)) = ANY (prefixes) $$;

-- Counts a machine's entities in each of these states, leaving out those that belong to another
-- home.
CREATE OR REPLACE FUNCTION dedup.entities_in_v1(p_machine text, p_states text[])
  RETURNS TABLE (state text, entities bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT e.state, count(*)
    FROM dedup.home h, dedup.topics t JOIN dedup.entities e USING (topic_id)
   WHERE t.name = p_machine AND e.state = ANY (p_states)
     AND dedup.owns_entity(h.prefixes, t.policies, e.name)
   GROUP BY e.state ORDER BY e.state $$;
GRANT EXECUTE ON FUNCTION dedup.entities_in_v1(text, text[]) TO dedup_service;

-- Whether a state is final under the machine's current definition, after the renames in its
-- `migrate` map.
CREATE OR REPLACE FUNCTION dedup.is_final_now(policies jsonb, state text) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT dedup.is_final(policies -> 'machine',
                        dedup.source_state(policies -> 'machine', state, NULL)) $$;

CREATE OR REPLACE FUNCTION dedup.delete_entities(p_entities uuid[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.entity_events h WHERE h.entity = ANY (p_entities);
  DELETE FROM dedup.entities e WHERE e.digest = ANY (p_entities);
END $$;

-- Before entities are removed, copies the transitions in their event histories to
-- dedup.event_decisions, so that a retry still gets the original response. decisions.sql calls that
-- settling. The copy is made only for an entity with an unexpired event record, which a retry could
-- still find: an open or released claim, or a record with a longer window than the machine has now.
CREATE OR REPLACE FUNCTION dedup.keep_live_decisions(p_definition jsonb, p_entities uuid[],
    p_now bigint)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_entities uuid[];
  v_records  uuid[];
  v_live     uuid[];
  v_entity   dedup.entities;
  v_history  dedup.entity_events[];
BEGIN
  -- Test each entity's last event, and its unfinished claims, which have a row in
  -- dedup.claim_texts. OFFSET 0 and the scalar subquery keep both lookups index probes.
  SELECT array_agg(history.entity), array_agg(history.record) INTO v_entities, v_records
    FROM dedup.entities entity_row,
         LATERAL (SELECT * FROM dedup.entity_events history
                   WHERE history.entity = entity_row.digest OFFSET 0) history
   WHERE entity_row.digest = ANY (p_entities)
     AND (history.version = entity_row.version
          OR (SELECT true FROM dedup.claim_texts texts WHERE texts.digest = history.record));
  IF v_records IS NULL THEN RETURN; END IF;
  v_live := ARRAY(SELECT stored.digest FROM dedup.segment_rows(dedup.read_layout(), v_records) stored
                   WHERE p_now < dedup.present_until(stored.meta, stored.expires, stored.ends));
  FOR v_entity IN
    SELECT entity_row.* FROM dedup.entities entity_row
     WHERE entity_row.digest = ANY (ARRAY(
      SELECT candidate.entity FROM unnest(v_entities, v_records) candidate(entity, record)
       WHERE candidate.record = ANY (v_live)))
  LOOP
    v_history := (dedup.read_history(v_entity.digest)).events;
    IF p_definition ->> 'order' = 'event_time' THEN
      PERFORM dedup.keep_settled(
        (dedup.settle_history(p_definition, 0, v_entity, v_history)).settled);   -- 0: keep no event
    ELSE
      PERFORM dedup.keep_settled(ARRAY(SELECT dedup.as_settled(unnest(v_history))));
    END IF;
  END LOOP;
END $$;

-- Removes entities that have been final for keep_final_ms, and skips locked ones.
-- Returns how many it removed, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.sweep_entities_v1(p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_now   bigint := dedup.now_ms();
  v_total int := 0;
  v_due   uuid[];
  v_topic record;
BEGIN
  PERFORM dedup.lock_layout();
  -- While a reshard moves keys into this home, only their source may change them.
  IF dedup.is_receiving() THEN RETURN 0; END IF;
  FOR v_topic IN
    SELECT topic.topic_id, topic.policies, topic.policies -> 'machine' AS machine
      FROM dedup.topics topic
     WHERE dedup.is_machine(topic.rules) AND NOT topic.deleted
  LOOP
    v_due := ARRAY(
      SELECT e.digest FROM dedup.entities e
       WHERE e.topic_id = v_topic.topic_id
         AND e.final_ms < v_now - (v_topic.machine ->> 'keep_final_ms')::bigint
         AND dedup.is_final_now(v_topic.policies, e.state)
       ORDER BY e.final_ms LIMIT p_limit - v_total FOR UPDATE SKIP LOCKED);
    CONTINUE WHEN v_due = '{}';
    PERFORM dedup.keep_live_decisions(v_topic.machine, v_due, v_now);
    PERFORM dedup.delete_entities(v_due);
    v_total := v_total + cardinality(v_due);
    EXIT WHEN v_total >= p_limit;
  END LOOP;
  RETURN v_total;
END $$;

-- Returns the digest after which the janitor's pass over all entities continues, or null if no pass
-- is running. Starts a pass if drops_foreign or a machine's definition, which its topic's `stamp`
-- identifies, has changed since the last one. drops_foreign says to delete the entities of prefixes
-- that have moved to another home. It becomes true only a week after the move, which leaves time to
-- export those entities to their new home.
CREATE OR REPLACE FUNCTION dedup.current_entity_pass(OUT after uuid, OUT drops_foreign boolean)
  LANGUAGE plpgsql AS $$
DECLARE
  v_inputs text;
BEGIN
  UPDATE dedup.entity_pass pass SET
    prefixes = h.prefixes,
    prefixes_ms = dedup.now_ms(),
    departed = ARRAY(SELECT unnest(pass.departed || pass.prefixes) EXCEPT SELECT unnest(h.prefixes))
    FROM dedup.home h WHERE pass.prefixes <> h.prefixes;
  drops_foreign := (SELECT pass.departed <> '{}' AND pass.prefixes_ms < dedup.now_ms() - 604800000
                      FROM dedup.entity_pass pass);
  SELECT encode(sha256(convert_to(
           concat(drops_foreign, string_agg(t.stamp::text, '' ORDER BY t.topic_id)), 'UTF8')), 'hex')
    INTO v_inputs FROM dedup.topics t WHERE dedup.is_machine(t.rules);
  UPDATE dedup.entity_pass pass SET inputs = v_inputs, after = '00000000-0000-0000-0000-000000000000'
   WHERE pass.after IS NULL AND pass.inputs <> v_inputs;
  after := (SELECT pass.after FROM dedup.entity_pass pass);
END $$;

-- Reviews the next page of the current pass. It corrects final_ms, the time at which an entity
-- became final, because a new definition can change which states are final. If it skips a locked
-- entity, it requests another pass by clearing `inputs`. Returns how many entities it read, at most
-- p_limit.
CREATE OR REPLACE FUNCTION dedup.review_entities_v1(p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_pass     record := dedup.current_entity_pass();
  v_page     uuid[];
  v_outdated uuid[];
  v_locked   uuid[];
BEGIN
  IF v_pass.after IS NULL THEN RETURN 0; END IF;
  v_page := ARRAY(SELECT e.digest FROM dedup.entities e WHERE e.digest > v_pass.after
                   ORDER BY e.digest LIMIT p_limit);
  IF v_pass.drops_foreign THEN
    PERFORM dedup.delete_entities(ARRAY(
      SELECT e.digest
        FROM dedup.entity_pass pass, dedup.entities e JOIN dedup.topics t USING (topic_id)
       WHERE e.digest = ANY (v_page) AND dedup.owns_entity(pass.departed, t.policies, e.name)));
  END IF;
  v_outdated := ARRAY(
    SELECT e.digest FROM dedup.entities e JOIN dedup.topics t USING (topic_id)
     WHERE e.digest = ANY (v_page)
       AND (e.final_ms IS NOT NULL) <> dedup.is_final_now(t.policies, e.state));
  v_locked := ARRAY(SELECT e.digest FROM dedup.entities e WHERE e.digest = ANY (v_outdated)
                       FOR UPDATE SKIP LOCKED);
  UPDATE dedup.entities e
     SET final_ms = CASE WHEN dedup.is_final_now(t.policies, e.state) THEN e.changed_ms END
    FROM dedup.topics t WHERE t.topic_id = e.topic_id AND e.digest = ANY (v_locked);
  UPDATE dedup.entity_pass pass SET
    after = v_page[p_limit],   -- null after a short page, which ends the pass
    inputs = CASE WHEN cardinality(v_locked) = cardinality(v_outdated) THEN pass.inputs ELSE '' END;
  RETURN cardinality(v_page);
END $$;
GRANT EXECUTE ON FUNCTION dedup.sweep_entities_v1(int), dedup.review_entities_v1(int)
  TO dedup_janitor;
