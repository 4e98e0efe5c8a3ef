-- Applies state machine events, for the service (api/events.sql) and for SQL callers
-- (entities.sql). plan.sql decides the events without locks, and this file writes that plan. It
-- writes the entities, such as orders, their event histories, and each event's record: the row of
-- dedup.claims that deduplicates its event id.
--
-- If an entity or record has changed since the plan read it, the write is rolled back and planned
-- again. To avoid deadlocks, every caller locks in the same order: the shared lock of
-- dedup.lock_layout, entities, records.

-- Replaces the entities p_old with p_new, or raises DD998 if one no longer equals its p_old. The
-- arrays are parallel and sorted by digest. An element of p_old is null for a new entity. The
-- settled_* columns summarize the events that have left an entity's history (event_time.sql).
CREATE OR REPLACE FUNCTION dedup.write_entities(p_digests uuid[], p_old dedup.entities[],
    p_new dedup.entities[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_new     int[] := array_positions(p_old, NULL);
  v_updated int;
BEGIN
  IF cardinality(v_new) < cardinality(p_digests) THEN
    -- width_bucket finds a row's position in the sorted arrays without a join (see
    -- claims/rows.sql). OFFSET 0 makes it run once per row, not once per column.
    UPDATE dedup.entities existing
       SET (version, changed_ms, final_ms, state, settled_ms, settled_id, settled_state) = (
             SELECT (replacement.entity).version, (replacement.entity).changed_ms,
                    (replacement.entity).final_ms, (replacement.entity).state,
                    (replacement.entity).settled_ms, (replacement.entity).settled_id,
                    (replacement.entity).settled_state
               FROM (SELECT p_new[width_bucket(existing.digest, p_digests)] AS entity
                     OFFSET 0) replacement)
     WHERE existing.digest = ANY (p_digests)
       AND existing = p_old[width_bucket(existing.digest, p_digests)];
    GET DIAGNOSTICS v_updated = ROW_COUNT;
    IF v_updated + cardinality(v_new) < cardinality(p_digests) THEN
      PERFORM dedup.raise_record_changed();
    END IF;
  END IF;
  IF v_new <> '{}' THEN
    INSERT INTO dedup.entities
      SELECT (added.entity).* FROM (SELECT p_new[unnest(v_new)] AS entity) added;
  END IF;
END $$;

-- Appends p_accepted to the entities' histories. Removes p_settled, the old events that leave those
-- histories, but keeps their decisions: the transitions that retries must get again
-- (decisions.sql). Queues p_untrimmed, whose histories the janitor must shorten.
CREATE OR REPLACE FUNCTION dedup.write_history(p_accepted dedup.entity_events[],
    p_settled dedup.settled_event[], p_untrimmed dedup.untrimmed_entities[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.entity_events SELECT * FROM unnest(p_accepted);
  IF p_untrimmed IS NOT NULL THEN
    INSERT INTO dedup.untrimmed_entities SELECT * FROM unnest(p_untrimmed) ON CONFLICT DO NOTHING;
  END IF;
  IF p_settled IS NOT NULL THEN
    DELETE FROM dedup.entity_events history WHERE history.ctid = ANY (ARRAY(
      SELECT (SELECT lookup.ctid FROM dedup.entity_events lookup
               WHERE lookup.entity = (settled.event).entity
                 AND lookup.version = (settled.event).version)
        FROM unnest(p_settled) settled));
    PERFORM dedup.keep_settled(p_settled);
  END IF;
END $$;

-- Plans and writes events that are sorted by entity. Raises unique_violation or DD998 if the plan
-- is outdated. p_candidates and p_locations are the caller's Bloom filter hits (claims/lookup.sql).
-- An event that repeats an earlier one of the call is applied in a second, recursive pass.
CREATE OR REPLACE FUNCTION dedup.apply_events(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[], p_candidates uuid[], p_locations int[])
  RETURNS dedup.applied_events LANGUAGE plpgsql AS $$
DECLARE
  v_plan      dedup.event_plan :=
    dedup.plan_events(p_context, p_machines, p_events, p_candidates, p_locations);
  v_results   dedup.event_result[] := v_plan.results;
  v_fences    bigint[] := array_fill(NULL::bigint, ARRAY[cardinality(p_events)]);
  v_repeats   int[] := array_positions(v_results, NULL);
  v_decisions dedup.decisions;
  v_decision  dedup.decision;
  v_result    dedup.event_result;
BEGIN
  IF v_plan.items IS NULL THEN RETURN (v_results, v_fences)::dedup.applied_events; END IF;
  IF v_plan.changed IS NOT NULL THEN
    PERFORM dedup.write_entities(v_plan.changed, v_plan.old_entities, v_plan.new_entities);
  END IF;
  -- Write the events' records, in the same way as those of checks and claims. These `decisions` are
  -- the outcomes of those writes, unlike v_plan.decisions, which are transitions.
  v_decisions := dedup.write_decisions(
    p_context, p_machines.topics, v_plan.requests, v_plan.records, v_plan.stored);
  IF v_plan.decisions IS NOT NULL THEN PERFORM dedup.store_decisions(v_plan.decisions); END IF;
  IF v_plan.changed IS NOT NULL THEN
    PERFORM dedup.write_history(v_plan.accepted, v_plan.settled, v_plan.untrimmed);
  END IF;
  FOR v_item IN 1 .. cardinality(v_plan.items) LOOP
    v_fences[v_plan.items[v_item]] := v_decisions.fences[v_item];
  END LOOP;
  -- A new record returns only its fence. Copy each other record (the field `f`) into its result.
  FOREACH v_decision IN ARRAY coalesce(v_decisions.others, '{}') LOOP
    v_result := v_results[v_plan.items[v_decision.item]];
    v_result.f := v_decision.fact;
    v_result.previous := coalesce(v_decision.previous, v_result.previous);
    v_results[v_plan.items[v_decision.item]] := v_result;
  END LOOP;
  IF v_repeats = '{}' THEN RETURN (v_results, v_fences)::dedup.applied_events; END IF;
  RETURN dedup.merge_applied((v_results, v_fences)::dedup.applied_events, v_repeats,
    dedup.apply_events(p_context, p_machines, ARRAY(SELECT p_events[unnest(v_repeats)]),
                       p_candidates, p_locations));
END $$;

-- Returns p_all, with the results and fences at the positions p_items replaced by those of p_part.
CREATE OR REPLACE FUNCTION dedup.merge_applied(p_all dedup.applied_events, p_items int[],
    p_part dedup.applied_events) RETURNS dedup.applied_events LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_results dedup.event_result[] := p_all.results;
  v_fences  bigint[] := p_all.fences;
  v_part    dedup.event_result[] := p_part.results;
BEGIN
  FOR v_index IN 1 .. cardinality(p_items) LOOP
    v_results[p_items[v_index]] := v_part[v_index];
    v_fences[p_items[v_index]] := p_part.fences[v_index];
  END LOOP;
  RETURN (v_results, v_fences)::dedup.applied_events;
END $$;

-- Calls apply_events, up to four times if it loses a race. A retry locks the entities before it
-- plans, and with p_locks so does the first attempt. Returns null, and changes nothing, if an
-- entity or record is locked or keeps changing.
CREATE OR REPLACE FUNCTION dedup.try_events(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[], p_candidates uuid[], p_locations int[], p_locks boolean)
  RETURNS dedup.applied_events LANGUAGE plpgsql AS $$
BEGIN
  FOR v_attempt IN 1..4 LOOP
    BEGIN
      IF p_locks OR v_attempt > 1 THEN
        PERFORM FROM dedup.entities e
          WHERE e.digest = ANY (ARRAY(SELECT (unnest(p_events)).entity))
          ORDER BY e.digest FOR UPDATE;
      END IF;
      p_context.now_ms := dedup.now_ms();
      RETURN dedup.apply_events(p_context, p_machines, p_events, p_candidates, p_locations);
    EXCEPTION
      WHEN unique_violation OR SQLSTATE 'DD998' THEN PERFORM dedup.require_fresh_snapshots();
      WHEN lock_not_available THEN EXIT;
    END;
  END LOOP;
  RETURN NULL;
END $$;

-- The fallback for a batch that try_events could not apply. Each entity gets its own
-- subtransaction, so that a locked entity fails alone. Its events get the verdict `busy` if a SQL
-- caller's open transaction may hold the lock, and otherwise `contended`.
CREATE OR REPLACE FUNCTION dedup.apply_separately(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[]) RETURNS dedup.applied_events LANGUAGE plpgsql
  SET lock_timeout = '3ms' AS $$
DECLARE
  v_locked  dedup.event_result;
  v_entity  record;
  v_applied dedup.applied_events;
  v_part    dedup.applied_events;
BEGIN
  v_locked.verdict := CASE WHEN dedup.is_sql_caller_open() THEN 'busy' ELSE 'contended' END;
  v_applied := (array_fill(v_locked, ARRAY[cardinality(p_events)]),
                array_fill(NULL::bigint, ARRAY[cardinality(p_events)]));
  FOR v_entity IN
    SELECT array_agg(item ORDER BY item) AS items,
           array_agg(p_events[item] ORDER BY item) AS events
      FROM generate_subscripts(p_events, 1) item
     GROUP BY p_events[item].entity
     ORDER BY p_events[item].entity
  LOOP
    v_part := dedup.try_events(p_context, p_machines, v_entity.events, NULL, NULL, p_locks => false);
    IF v_part.results IS NOT NULL THEN
      v_applied := dedup.merge_applied(v_applied, v_entity.items, v_part);
    END IF;
  END LOOP;
  RETURN v_applied;
END $$;

-- Returns an event's record in decoded form (dedup.fact). apply_events returns only p_fence for a
-- new record, so this builds it, as attempt 1. Any other record is already in p_result. p_origin is
-- the base time to which the record's stored times are relative.
CREATE OR REPLACE FUNCTION dedup.event_fact(p_event dedup.incoming_event, p_result dedup.event_result,
    p_fence bigint, p_window bigint, p_origin bigint) RETURNS dedup.fact LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN p_fence IS NULL THEN p_result.f ELSE dedup.granted_fact(
    dedup.record_request(p_event, p_window,
                         CASE p_result.verdict WHEN 'applied' THEN p_event.lease_ms END),
    p_fence, 1, p_result.at_ms, p_origin) END $$;
