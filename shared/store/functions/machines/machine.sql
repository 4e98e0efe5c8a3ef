-- The rules of a machine, as `dedup_core::Machine` has them; both are held to one table of cases. m: its definition.

-- The state in which an event meets an entity; null: there is no entity yet, and this event begins none.
CREATE OR REPLACE FUNCTION dedup.stands_in(m jsonb, state text, event text) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN state IS NOT NULL THEN coalesce(m -> 'migrate' ->> state, state)
              WHEN coalesce(m -> 'begins_with' ? event, true) THEN m ->> 'initial' END $$;

-- Where it leads from there; null: it is not allowed.
CREATE OR REPLACE FUNCTION dedup.leads_to(m jsonb, state text, event text) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT m -> 'transitions' -> state ->> event $$;

CREATE OR REPLACE FUNCTION dedup.is_final(m jsonb, state text) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT coalesce(m -> 'final' ? state, false) $$;

-- Events in the order in which they happened, from the state before them (null: nothing had led anywhere). Each is applied if it is allowed where it stands, else
-- skipped. from_states, to_states: of each; null: skipped. state: after all.
CREATE OR REPLACE FUNCTION dedup.fold(m jsonb, p_state text, p_events text[], OUT from_states text[], OUT to_states text[], OUT state text) LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  v_from text;
  v_to   text;
BEGIN
  state := p_state;
  FOR i IN 1 .. cardinality(p_events) LOOP
    v_from := dedup.stands_in(m, state, p_events[i]);
    v_to := dedup.leads_to(m, v_from, p_events[i]);
    from_states[i] := coalesce(v_from, m ->> 'initial');
    to_states[i] := v_to;
    state := coalesce(v_to, state);
  END LOOP;
END $$;
GRANT EXECUTE ON FUNCTION dedup.fold(jsonb, text, text[]) TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.knows_event(m jsonb, event text) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT EXISTS (SELECT 1 FROM jsonb_each(m -> 'transitions') t WHERE t.value ? event) $$;

-- The key of an event's record: the event's id, or where it has none its request's, behind its entity. No key, event id or request id has such a character.
CREATE OR REPLACE FUNCTION dedup.event_key(entity text, event_id text) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT entity || E'\x1f' || event_id $$;
