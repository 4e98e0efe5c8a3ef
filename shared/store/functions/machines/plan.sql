-- Decides all state machine events of a call from one snapshot, and writes nothing. apply.sql calls
-- plan_events and writes the plan, and events.sql has the rules for one event.
--
-- An entity is the object, such as an order, whose state an event changes. An event's record is the
-- row of dedup.claims that deduplicates its id, and its decision is the stored transition
-- (decisions.sql). p_candidates and p_locations are the caller's Bloom filter hits for those
-- records (claims/lookup.sql).
--
-- An entity's history is its latest events. Events that leave it are called settled. A machine
-- orders events by arrival, or by their event time (event_time.sql).

-- Reads what the plan depends on. `entities` are those that exist, sorted by digest. `records`,
-- with their verdicts, and `decisions` have one element per event, or are null if no record was
-- found. `stored` has all rows of dedup.claims that the lookup read.
--
-- STABLE gives all reads one snapshot. With two, an event could be found to be a duplicate, while
-- the next event was judged against the entity's state from before it.
CREATE OR REPLACE FUNCTION dedup.read_event_state(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[], p_candidates uuid[], p_locations int[],
    OUT entities dedup.entities[], OUT records dedup.found_record[], OUT stored dedup.claims[],
    OUT decisions dedup.event_decisions[]) LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_entities uuid[];
  v_records  uuid[];
  v_found    dedup.found;
BEGIN
  FOR v_index IN 1 .. cardinality(p_events) LOOP
    v_entities[v_index] := p_events[v_index].entity;
    v_records[v_index] := p_events[v_index].record;
  END LOOP;
  entities := ARRAY(SELECT e FROM dedup.entities e
                     WHERE e.digest = ANY (v_entities)
                     ORDER BY e.digest);
  v_found := dedup.find_records(p_context, v_records, p_candidates, p_locations);
  IF v_found IS NULL THEN RETURN; END IF;
  stored := v_found.stored;
  records := dedup.judge_records(p_machines.topics,
    ARRAY(SELECT dedup.record_request(item.event, NULL, (item.event).lease_ms)
            FROM (SELECT unnest(p_events) AS event) item),
    v_found);
  decisions := ARRAY(
    SELECT CASE WHEN (item.existing).verdict <> 'expired'
                THEN (SELECT lookup.decision
                        FROM dedup.find_decision((item.event).entity, (item.event).record) lookup) END
      FROM (SELECT unnest(p_events) AS event, unnest(records) AS existing) item);
END $$;

-- Decides events that are sorted by entity, each against the state that the one before it left.
-- An event that repeats an earlier one of the call gets a null result. dedup.apply_events decides
-- it in a second pass, once the earlier one's record is stored.
--
-- This is one loop, because a function per step would copy the growing arrays for every event.
CREATE OR REPLACE FUNCTION dedup.plan_events(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[], p_candidates uuid[], p_locations int[])
  RETURNS dedup.event_plan LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_state           record :=
    dedup.read_event_state(p_context, p_machines, p_events, p_candidates, p_locations);
  v_entities        dedup.entities[] := v_state.entities;
  v_found           dedup.found_record[] := v_state.records;
  v_known_decisions dedup.event_decisions[] := v_state.decisions;
  -- The fields of the plan
  v_results         dedup.event_result[];
  v_changed         uuid[];
  v_old             dedup.entities[];
  v_new             dedup.entities[];
  v_items           int[];
  v_requests        dedup.request[];
  v_records         dedup.found_record[];
  v_accepted        dedup.entity_events[];
  v_settled         dedup.settled_event[];
  v_untrimmed       dedup.untrimmed_entities[];
  v_decisions       dedup.event_decisions[];
  -- The current machine and entity
  v_machine         int;
  v_definition      jsonb;
  v_topic           int;
  v_window          bigint;
  v_by_time         boolean;
  v_digest          uuid;
  v_next_entity     int := 1;                -- position in v_entities
  v_last_changed    int := 0;                -- position in v_changed
  v_entity          dedup.entities;
  v_history         dedup.entity_events[];   -- null if the machine orders by arrival
  v_in_history      uuid[];                  -- the records of v_history, when it was read
  v_left_history    uuid[];                  -- those that have left it since
  v_written         uuid[];                  -- the entity's records that this plan writes
  v_step            record;
  v_settled_event   dedup.settled_event;
  -- The current event
  v_event           dedup.incoming_event;
  v_verdict         text;                    -- the verdict on its record; null if it has none
  v_result          dedup.event_result;
BEGIN
  FOR v_index IN 1 .. cardinality(p_events) LOOP
    v_event := p_events[v_index];
    -- The first event of an entity loads that entity and its machine.
    IF v_event.entity IS DISTINCT FROM v_digest THEN
      IF v_event.machine IS DISTINCT FROM v_machine THEN
        v_machine := v_event.machine;
        v_definition := p_machines.definitions[v_machine];
        v_topic := p_machines.topics[v_machine].topic_id;
        v_window := p_machines.windows[v_machine];
        v_by_time := v_definition ->> 'order' = 'event_time';
        v_history := NULL;
      END IF;
      v_digest := v_event.entity;
      v_written := NULL;
      v_entity := v_entities[v_next_entity];
      IF v_entity.digest = v_digest THEN v_next_entity := v_next_entity + 1;
      ELSE v_entity := NULL;
      END IF;
      IF v_by_time THEN
        v_step := dedup.read_history(v_digest);
        v_history := v_step.events;
        v_in_history := v_step.records;
        v_left_history := NULL;
      END IF;
    END IF;

    -- 1. Decide. Only an accepted event, a new attempt or a renewed lease has anything to write. A
    -- new attempt follows the verdict `released` or `lapsed` (the lease expired). `renew` is a
    -- retry of the request whose own lease expired.
    v_verdict := nullif(v_found[v_index].verdict, 'expired');
    IF v_event.record = ANY (v_written)
      OR v_event.record = ANY (v_left_history) AND v_verdict IN ('released', 'lapsed') THEN
      v_result := NULL;   -- left for the second pass
    ELSIF v_verdict IS NOT NULL THEN
      v_result := dedup.decide_known_event(
        v_definition, v_entity, v_history, v_event, v_found[v_index], v_known_decisions[v_index]);
    ELSIF v_event.record = ANY (v_in_history)
      AND (v_event.record = ANY (v_left_history)) IS NOT TRUE THEN
      v_result := dedup.event_in_history(v_event);
    ELSE
      v_result := dedup.decide_new_event(
        v_definition, v_entity, v_history, v_event, p_context.now_ms);
    END IF;
    v_results[v_index] := v_result;
    CONTINUE WHEN (v_result.verdict IN ('applied', 'skipped')
                   AND (NOT v_result.replayed OR v_verdict = 'renew')) IS NOT TRUE;

    -- 2. Plan to write its record. A skipped event leaves no work to claim, so its record is done
    -- at once.
    v_written := v_written || v_event.record;
    v_items := v_items || v_index;
    v_requests := v_requests || dedup.record_request(
      v_event, v_window, CASE v_result.verdict WHEN 'applied' THEN v_event.lease_ms END);
    IF v_found IS NOT NULL THEN v_records := v_records || v_found[v_index]; END IF;
    IF v_by_time AND NOT v_result.replayed AND v_result.version IS NOT NULL THEN
      IF v_verdict IS NOT NULL OR v_result.changes IS NOT NULL THEN
        v_decisions := v_decisions
          || dedup.granted_decision(v_event, v_result, p_context.now_ms, v_window);
      END IF;
    END IF;

    -- 3. Change its entity. A new attempt at a known event does not change it. But if the machine
    -- orders by event time, the result depends on the history, so list the entity anyway: the write
    -- then fails if it has changed.
    IF v_changed[v_last_changed] IS DISTINCT FROM v_digest
      AND (v_verdict IS NULL OR v_by_time AND v_entity.digest IS NOT NULL) THEN
      v_last_changed := v_last_changed + 1;
      v_changed[v_last_changed] := v_digest;
      v_old[v_last_changed] := v_entity;
      v_new[v_last_changed] := v_entity;
    END IF;
    CONTINUE WHEN v_verdict IS NOT NULL;
    v_accepted := v_accepted || dedup.history_row(v_event, v_result);
    v_result.state := coalesce(v_result.state, v_result.to_state);
    v_entity := (v_digest, v_topic, v_result.version, v_result.at_ms,
                 CASE WHEN dedup.is_final(v_definition, v_result.state) THEN v_result.at_ms END,
                 v_result.state, v_event.entity_name,
                 v_entity.settled_ms, v_entity.settled_id, v_entity.settled_state)::dedup.entities;
    IF v_by_time THEN
      IF v_result.changes IS NULL THEN
        v_history := v_history || dedup.history_row(v_event, v_result);   -- not late: in place
      ELSE
        v_history := dedup.with_event(v_history, dedup.history_row(v_event, v_result));
      END IF;
      IF cardinality(v_history) > (v_definition ->> 'history')::int THEN
        v_step := dedup.settle_history(
          v_definition, (v_definition ->> 'history')::int, v_entity, v_history);
        v_entity := v_step.entity;
        v_history := v_history[cardinality(v_step.records) + 1:];
        FOREACH v_settled_event IN ARRAY v_step.settled LOOP
          v_settled := v_settled || v_settled_event;   -- in place; joining two arrays would copy
        END LOOP;
        v_left_history := v_left_history || v_step.records;
      END IF;
    ELSIF dedup.is_trim_due(v_definition, v_result.version) THEN
      v_untrimmed := v_untrimmed || (v_digest, v_result.version)::dedup.untrimmed_entities;
    END IF;
    v_new[v_last_changed] := v_entity;
  END LOOP;
  RETURN (v_results, v_changed, v_old, v_new, v_items, v_requests, v_records, v_state.stored,
          v_accepted, v_settled, v_untrimmed, v_decisions)::dedup.event_plan;
END $$;
