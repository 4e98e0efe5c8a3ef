-- The entry point through which a service instance applies a batch of state machine events. It
-- verifies the call, and machines/apply.sql does the work. An event moves an entity, such as an
-- order, from one state to another. Each machine is stored as a row of dedup.topics, and a
-- dedup.machines holds the settings, windows and definitions of the machines in one call.

-- Loads the machines. Returns null unless each has the revision (change counter) that the instance
-- knows.
CREATE OR REPLACE FUNCTION dedup.find_machines(p_names text[], p_revisions bigint[])
  RETURNS dedup.machines LANGUAGE plpgsql AS $$
DECLARE
  v_topic    record;
  v_machines dedup.machines;
BEGIN
  FOR v_index IN 1 .. cardinality(p_names) LOOP
    SELECT topic_row.topic_id, topic_row.rules, topic_row.keep_key, topic_row.window_ms,
           topic_row.policies -> 'machine' AS definition,
           (SELECT topic_usage.live_until_ms FROM dedup.topic_use topic_usage
             WHERE topic_usage.topic_id = topic_row.topic_id ORDER BY 1 DESC LIMIT 1) AS used_until
      INTO v_topic
      FROM dedup.topics topic_row
     WHERE topic_row.name = p_names[v_index] AND topic_row.revision = p_revisions[v_index]
       AND topic_row.revision > 0 AND NOT topic_row.deleted;
    IF v_topic.definition IS NULL THEN RETURN NULL; END IF;
    v_machines := (
      v_machines.topics
        || (v_topic.topic_id, v_topic.rules, v_topic.keep_key, v_topic.used_until)::dedup.topic_state,
      v_machines.windows || v_topic.window_ms,
      v_machines.definitions || v_topic.definition)::dedup.machines;
  END LOOP;
  RETURN v_machines;
END $$;

-- Tries all events together. If that fails because of another transaction, it applies each entity's
-- events separately, so that a locked entity fails alone.
CREATE OR REPLACE FUNCTION dedup.apply_for_instance(p_context dedup.context, p_machines dedup.machines,
    p_events dedup.incoming_event[], p_candidates uuid[], p_locations int[])
  RETURNS dedup.applied_events LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
  RETURN coalesce(
    dedup.try_events(p_context, p_machines, p_events, p_candidates, p_locations, p_locks => false),
    dedup.apply_separately(dedup.with_locations(p_context, p_locations), p_machines, p_events));
END $$;

-- Applies events that are sorted by entity, and are in order within each entity. instances.sql
-- explains the first three arguments and the results up to `confirmed`. claims/decide.sql explains
-- p_filters to p_locations.
--
-- results and fences have one element per event. An event's record is the row of dedup.claims that
-- deduplicates its id. For a new record, only its fence (fencing token) is returned. The instance
-- builds the record from the fence, its result's at_ms, and origin_ms, the base time to which
-- stored times are relative.
CREATE OR REPLACE FUNCTION dedup.apply_events_v2(p_home uuid, p_secret bytea, p_not_after bigint,
    p_machines text[], p_revisions bigint[], p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_events dedup.incoming_event[], OUT status text, OUT as_of bigint, OUT incarnation int,
    OUT home_ms bigint, OUT confirmed boolean, OUT origin_ms bigint, OUT results dedup.event_result[],
    OUT fences bigint[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = 0
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_context  dedup.context := dedup.read_context(true);
  v_machines dedup.machines := dedup.find_machines(p_machines, p_revisions);
  v_applied  dedup.applied_events;
BEGIN
  status := dedup.verify_call(v_context, p_home, p_secret, p_not_after, NOT v_machines IS NULL);
  IF status = 'ok' THEN
    IF cardinality(p_filters) > 0 THEN
      p_locations := dedup.live_locations(v_context, p_filters, p_locations);
      v_context := dedup.without_filtered(v_context, p_filters);
    END IF;
    v_applied := dedup.apply_for_instance(v_context, v_machines, p_events, p_candidates, p_locations);
    results := v_applied.results;
    fences := v_applied.fences;
  END IF;
  as_of := v_context.forget_pos;
  incarnation := dedup.incarnation_of(v_context);
  origin_ms := v_context.origin_ms;
  home_ms := dedup.now_ms();
  confirmed := dedup.is_confirmed();
END $$;

GRANT EXECUTE ON FUNCTION dedup.apply_events_v2 TO dedup_service;
