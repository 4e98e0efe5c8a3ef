-- The transition rules of a state machine, as pure functions that the other files in machines/
-- call. A machine tracks the state of entities, such as orders, and events move them between
-- states. p_definition is the JSON of PUT /v1/machines/{machine} (docs/guides/state-machines.md).
-- `dedup_core::Machine` is the Rust implementation, and both are tested against the same cases.

-- Returns the state from which an event starts: the entity's state, renamed by the definition's
-- `migrate` map, or the initial state for a new entity, whose p_state is null. Returns null if the
-- entity is new and `begins_with` does not let this event create it.
CREATE OR REPLACE FUNCTION dedup.source_state(p_definition jsonb, p_state text, p_event text)
  RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN p_state IS NOT NULL THEN coalesce(p_definition -> 'migrate' ->> p_state, p_state)
              WHEN coalesce(p_definition -> 'begins_with' ? p_event, true)
              THEN p_definition ->> 'initial' END $$;

-- The state after an event, or null if the transition is not allowed.
CREATE OR REPLACE FUNCTION dedup.target_state(p_definition jsonb, p_state text, p_event text)
  RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT p_definition -> 'transitions' -> p_state ->> p_event $$;

CREATE OR REPLACE FUNCTION dedup.is_final(p_definition jsonb, p_state text) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT coalesce(p_definition -> 'final' ? p_state, false) $$;

-- Applies events in order, starting from p_state, which is null if no event has been applied yet.
-- An event that its state does not allow is skipped. Returns the transition of each event, with a
-- null in to_states if it was skipped, and the resulting state.
CREATE OR REPLACE FUNCTION dedup.fold(p_definition jsonb, p_state text, p_events text[],
    OUT from_states text[], OUT to_states text[], OUT state text)
  LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  v_from text;
  v_to   text;
BEGIN
  state := p_state;
  FOR v_index IN 1 .. cardinality(p_events) LOOP
    v_from := dedup.source_state(p_definition, state, p_events[v_index]);
    v_to := dedup.target_state(p_definition, v_from, p_events[v_index]);
    from_states[v_index] := coalesce(v_from, p_definition ->> 'initial');
    to_states[v_index] := v_to;
    state := coalesce(v_to, state);
  END LOOP;
END $$;
GRANT EXECUTE ON FUNCTION dedup.fold(jsonb, text, text[]) TO dedup_service;

-- Whether any state has a transition for this event.
CREATE OR REPLACE FUNCTION dedup.knows_event(p_definition jsonb, p_event text) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT EXISTS (SELECT 1 FROM jsonb_each(p_definition -> 'transitions') transition
                  WHERE transition.value ? p_event) $$;

-- Returns the key under which an event is deduplicated: its entity and its event id, or its request
-- id if it has no event id. The separator cannot occur in any of them.
CREATE OR REPLACE FUNCTION dedup.event_key(entity text, event_id text) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT entity || E'\x1f' || event_id $$;
