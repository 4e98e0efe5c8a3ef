-- The rules for state machines that order events by event time, which plan.sql and events.sql call.
-- An entity, such as an order, keeps its latest events as its history. Its state is their fold: the
-- result of applying them in the order of (occurred_ms, event_id). An event is late if it sorts
-- before one that arrived earlier. Events that leave the history are settled: they are folded into
-- the entity's settled_state, from which the history starts.

-- Returns an entity's history in event time order, and the digests of the records that deduplicate
-- those events.
CREATE OR REPLACE FUNCTION dedup.read_history(p_entity uuid, OUT events dedup.entity_events[],
    OUT records uuid[]) LANGUAGE plpgsql STABLE AS $$
BEGIN
  SELECT coalesce(array_agg(history.event), '{}'), array_agg(history.record) INTO events, records
    FROM (SELECT history AS event, history.record FROM dedup.entity_events history
           WHERE history.entity = p_entity
           ORDER BY history.occurred_ms, history.event_id COLLATE "C") history;
END $$;

-- Returns how many events of a sorted history precede the one with this time and id.
CREATE OR REPLACE FUNCTION dedup.count_earlier(p_history dedup.entity_events[], p_occurred_ms bigint,
    p_event_id text) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_count int := cardinality(p_history);
BEGIN
  WHILE (p_history[v_count].occurred_ms, p_history[v_count].event_id COLLATE "C")
      > (p_occurred_ms, p_event_id) LOOP
    v_count := v_count - 1;
  END LOOP;
  RETURN v_count;
END $$;

CREATE OR REPLACE FUNCTION dedup.event_names(p_events dedup.entity_events[]) RETURNS text[]
  LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN ARRAY(SELECT (unnest(p_events)).event);
END $$;

-- The resulting state of dedup.fold, without the cost of listing each transition.
CREATE OR REPLACE FUNCTION dedup.state_after(p_definition jsonb, p_state text,
    p_events dedup.entity_events[])
  RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_event dedup.entity_events;
BEGIN
  FOREACH v_event IN ARRAY p_events LOOP
    p_state := coalesce(
      dedup.target_state(
        p_definition, dedup.source_state(p_definition, p_state, v_event.event), v_event.event),
      p_state);
  END LOOP;
  RETURN p_state;
END $$;

-- Returns how a late event affects the events p_later, which now start from the state p_after
-- instead of p_before, and the state after them. `changes` lists each affected event as overturned
-- (now skipped), now_applied, or changed (same verdict, but another transition).
CREATE OR REPLACE FUNCTION dedup.late_changes(p_definition jsonb, p_later dedup.entity_events[],
    p_before text, p_after text, OUT changes jsonb, OUT state text)
  LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_names text[] := dedup.event_names(p_later);
  v_old   record;
  v_new   record;
BEGIN
  v_new := dedup.fold(p_definition, p_after, v_names);
  IF p_before IS DISTINCT FROM p_after THEN v_old := dedup.fold(p_definition, p_before, v_names);
  ELSE v_old := v_new;
  END IF;
  state := v_new.state;
  SELECT jsonb_build_object(
           'overturned',
             coalesce(jsonb_agg(affected.event)
                        FILTER (WHERE affected.was_applied AND NOT affected.is_applied), '[]'),
           'now_applied',
             coalesce(jsonb_agg(affected.event)
                        FILTER (WHERE affected.is_applied AND NOT affected.was_applied), '[]'),
           'changed',
             coalesce(jsonb_agg(affected.event)
                        FILTER (WHERE affected.is_applied = affected.was_applied), '[]'))
    INTO changes
    FROM (SELECT jsonb_strip_nulls(jsonb_build_object(
                   'event_id', later.event_id,
                   'event', later.event,
                   'compensate',
                     nullif(dedup.compensation(p_definition, later.new_from, later.event), '')
                 )) AS event,
                 later.old_to IS NOT NULL AS was_applied, later.new_to IS NOT NULL AS is_applied
            FROM unnest(ARRAY(SELECT (unnest(p_later)).event_id), v_names, v_old.from_states,
                        v_old.to_states, v_new.from_states, v_new.to_states)
                   WITH ORDINALITY later(event_id, event, old_from, old_to, new_from, new_to, place)
           WHERE (later.old_from, later.old_to) IS DISTINCT FROM (later.new_from, later.new_to)
           ORDER BY later.place) affected;
END $$;

-- Decides a new event at its position in the history. It is `stale` unless it sorts after the last
-- settled event. The result's `state` is the entity's state after the whole history.
CREATE OR REPLACE FUNCTION dedup.decide_at_time(p_definition jsonb, p_entity dedup.entities,
    p_history dedup.entity_events[], p_event dedup.incoming_event)
  RETURNS dedup.event_result LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_result  dedup.event_result;
  v_earlier int := dedup.count_earlier(p_history, p_event.occurred_ms, p_event.event_id);
  v_is_late boolean := v_earlier < cardinality(p_history);
  v_before  text := p_entity.state;
  v_rest    record;
BEGIN
  IF (p_event.occurred_ms, p_event.event_id COLLATE "C")
    <= (p_entity.settled_ms, p_entity.settled_id) THEN
    v_result.verdict := 'stale';
    RETURN v_result;
  END IF;
  -- The latest event starts from the entity's state, with one exception. If `begins_with` limits
  -- which events can create an entity, the state `initial` can also mean that every event so far
  -- was skipped, and only a fold can tell.
  IF v_is_late
    OR p_entity.state = p_definition ->> 'initial' AND p_entity.settled_state IS NULL
      AND p_definition ? 'begins_with' THEN
    v_before := dedup.state_after(p_definition, p_entity.settled_state, p_history[:v_earlier]);
  END IF;
  v_result.from_state := dedup.source_state(p_definition, v_before, p_event.event);
  v_result.to_state := dedup.target_state(p_definition, v_result.from_state, p_event.event);
  v_result.from_state := coalesce(v_result.from_state, p_definition ->> 'initial');
  v_result.verdict := CASE WHEN v_result.to_state IS NULL THEN 'skipped' ELSE 'applied' END;
  v_result.state := coalesce(v_result.to_state, v_before);
  IF v_is_late THEN
    v_rest := dedup.late_changes(p_definition, p_history[v_earlier + 1:], v_before, v_result.state);
    v_result.changes := v_rest.changes;
    v_result.state := v_rest.state;
  END IF;
  v_result.state := coalesce(v_result.state, p_definition ->> 'initial');
  RETURN v_result;
END $$;

-- Folds all but the latest p_keep events of a sorted history into the settled state of the entity.
-- Returns the updated entity, those events with their final transitions, and their records'
-- digests.
CREATE OR REPLACE FUNCTION dedup.settle_history(p_definition jsonb, p_keep int,
    INOUT entity dedup.entities, p_history dedup.entity_events[], OUT settled dedup.settled_event[],
    OUT records uuid[])
  LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_event dedup.entity_events;
  v_step  record;
BEGIN
  FOR v_index IN 1 .. cardinality(p_history) - p_keep LOOP
    v_event := p_history[v_index];
    v_step := dedup.fold(p_definition, entity.settled_state, ARRAY[v_event.event]);
    settled[v_index] := (v_event, v_step.from_states[1], v_step.to_states[1])::dedup.settled_event;
    records[v_index] := v_event.record;
    entity.settled_ms := v_event.occurred_ms;
    entity.settled_id := v_event.event_id;
    entity.settled_state := v_step.state;
  END LOOP;
END $$;

-- Returns a sorted history with p_event inserted at its position.
CREATE OR REPLACE FUNCTION dedup.with_event(p_history dedup.entity_events[],
    p_event dedup.entity_events)
  RETURNS dedup.entity_events[] LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_earlier int := dedup.count_earlier(p_history, p_event.occurred_ms, p_event.event_id);
BEGIN
  RETURN p_history[:v_earlier] || p_event || p_history[v_earlier + 1:];
END $$;

-- Returns a stored decision (decisions.sql) with the transition that its event makes now, which
-- late events may have changed. It refolds the history if the event is still in it, and otherwise
-- uses the final transition that was stored when the event settled.
CREATE OR REPLACE FUNCTION dedup.current_decision(p_definition jsonb, p_entity dedup.entities,
    p_history dedup.entity_events[], p_decision dedup.event_decisions)
  RETURNS dedup.event_decisions LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_from     text := p_decision.final_from;
  v_to       text := p_decision.final_to;
  v_position int := (
    SELECT history.ordinality FROM unnest(p_history) WITH ORDINALITY history
     WHERE history.record = p_decision.record AND history.version = p_decision.version);
  v_fold     record;
BEGIN
  IF v_position IS NOT NULL THEN
    v_fold := dedup.fold(
      p_definition, p_entity.settled_state, dedup.event_names(p_history[:v_position]));
    v_from := v_fold.from_states[v_position];
    v_to := v_fold.to_states[v_position];
  END IF;
  IF v_from IS NULL THEN RETURN p_decision; END IF;
  IF v_from <> p_decision.from_state THEN
    p_decision.compensate := dedup.compensation(p_definition, v_from, p_decision.event);
  END IF;
  p_decision.from_state := v_from;
  p_decision.to_state := v_to;
  RETURN p_decision;
END $$;
