-- Machines ordered by event time. An entity's state is the fold of its history, sorted by
-- (occurred_ms, event_id), over the state that older events have settled.

CREATE OR REPLACE FUNCTION dedup.sorted_history(p_entity uuid, p_limit int)
  RETURNS dedup.entity_events[] LANGUAGE plpgsql AS $$
BEGIN
  RETURN ARRAY(SELECT h FROM dedup.entity_events h WHERE h.entity = p_entity
                ORDER BY h.occurred_ms, h.event_id COLLATE "C" LIMIT p_limit);
END $$;

CREATE OR REPLACE FUNCTION dedup.event_names(p_events dedup.entity_events[]) RETURNS text[]
  LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN ARRAY(SELECT h.event FROM unnest(p_events) h);
END $$;

-- What changes for p_later if they start from p_after and no longer from p_before.
CREATE OR REPLACE FUNCTION dedup.late_changes(m jsonb, p_later dedup.entity_events[], p_before text,
    p_after text, OUT changes jsonb, OUT state text) LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_names text[] := dedup.event_names(p_later);
  v_old   record;
  v_new   record;
BEGIN
  v_new := dedup.fold(m, p_after, v_names);
  IF p_before IS DISTINCT FROM p_after THEN v_old := dedup.fold(m, p_before, v_names);
  ELSE v_old := v_new;
  END IF;
  state := v_new.state;
  SELECT jsonb_build_object(
           'overturned', coalesce(jsonb_agg(x.event) FILTER (WHERE x.held AND NOT x.holds), '[]'),
           'now_applied', coalesce(jsonb_agg(x.event) FILTER (WHERE x.holds AND NOT x.held), '[]'),
           'changed', coalesce(jsonb_agg(x.event) FILTER (WHERE x.holds = x.held), '[]'))
    INTO changes
    FROM (SELECT jsonb_strip_nulls(jsonb_build_object('event_id', s.event_id, 'event', s.event,
                   'compensate', nullif(dedup.compensation(m, s.new_from, s.event), ''))) AS event,
                 s.old_to IS NOT NULL AS held, s.new_to IS NOT NULL AS holds
            FROM unnest(ARRAY(SELECT h.event_id FROM unnest(p_later) h), v_names, v_old.from_states,
                        v_old.to_states, v_new.from_states, v_new.to_states)
                   WITH ORDINALITY s(event_id, event, old_from, old_to, new_from, new_to, n)
           WHERE (s.old_from, s.old_to) IS DISTINCT FROM (s.new_from, s.new_to)
           ORDER BY s.n) x;
END $$;

-- Decides a new event at its place in the history. The result's state is the entity's afterwards.
CREATE OR REPLACE FUNCTION dedup.decide_by_time(m jsonb, e dedup.entities, v dedup.event)
  RETURNS dedup.event_result LANGUAGE plpgsql AS $$
DECLARE
  r         dedup.event_result;
  v_later   int;
  v_history dedup.entity_events[];
  v_earlier int;
  v_before  text := e.state;
  v_rest    record;
BEGIN
  IF (v.occurred_ms, v.event_id COLLATE "C") <= (e.settled_ms, e.settled_id) THEN
    r.verdict := 'stale';
    RETURN r;
  END IF;
  SELECT count(*) INTO v_later FROM dedup.entity_events h
   WHERE h.entity = e.digest AND (h.occurred_ms, h.event_id COLLATE "C") > (v.occurred_ms, v.event_id);
  -- The latest event needs no fold, unless `initial` may mean that the entity has not begun yet.
  IF v_later > 0 OR e.state = m ->> 'initial' AND e.settled_state IS NULL AND m ? 'begins_with' THEN
    v_history := dedup.sorted_history(e.digest, NULL);
    v_earlier := cardinality(v_history) - v_later;
    v_before := (dedup.fold(m, e.settled_state, dedup.event_names(v_history[:v_earlier]))).state;
  END IF;
  r.from_state := dedup.stands_in(m, v_before, v.event);
  r.to_state := dedup.leads_to(m, r.from_state, v.event);
  r.from_state := coalesce(r.from_state, m ->> 'initial');
  r.verdict := CASE WHEN r.to_state IS NULL THEN 'skipped' ELSE 'applied' END;
  r.state := coalesce(r.to_state, v_before);
  IF v_later > 0 THEN
    v_rest := dedup.late_changes(m, v_history[v_earlier + 1:], v_before, r.state);
    r.changes := v_rest.changes;
    r.state := v_rest.state;
  END IF;
  r.state := coalesce(r.state, m ->> 'initial');
  RETURN r;
END $$;

-- Moves all but the latest p_keep events out of the history, into the entity's settled state.
CREATE OR REPLACE FUNCTION dedup.settle_history(m jsonb, e dedup.entities, p_keep int)
  RETURNS dedup.entities LANGUAGE plpgsql AS $$
DECLARE
  v_count  int := (SELECT count(*) FROM dedup.entity_events h WHERE h.entity = e.digest) - p_keep;
  v_oldest dedup.entity_events[];
  v_fold   record;
BEGIN
  IF v_count <= 0 THEN RETURN e; END IF;
  v_oldest := dedup.sorted_history(e.digest, v_count);
  v_fold := dedup.fold(m, e.settled_state, dedup.event_names(v_oldest));
  PERFORM dedup.keep_decisions(v_oldest, v_fold.from_states, v_fold.to_states);
  DELETE FROM dedup.entity_events h
   WHERE h.entity = e.digest AND h.version = ANY (ARRAY(SELECT o.version FROM unnest(v_oldest) o));
  e.settled_ms := v_oldest[v_count].occurred_ms;
  e.settled_id := v_oldest[v_count].event_id;
  e.settled_state := v_fold.state;
  RETURN e;
END $$;

-- A decision with the transition that its event makes now. Late events may have changed it.
CREATE OR REPLACE FUNCTION dedup.revised_decision(m jsonb, e dedup.entities, d dedup.event_decisions,
    p_in_history boolean) RETURNS dedup.event_decisions LANGUAGE plpgsql AS $$
DECLARE
  v_from    text := d.final_from;
  v_to      text := d.final_to;
  v_history dedup.entity_events[];
  v_fold    record;
  v_at      int;
BEGIN
  IF p_in_history THEN
    v_history := dedup.sorted_history(e.digest, NULL);
    v_fold := dedup.fold(m, e.settled_state, dedup.event_names(v_history));
    v_at := array_position(ARRAY(SELECT h.version FROM unnest(v_history) h), d.version);
    v_from := v_fold.from_states[v_at];
    v_to := v_fold.to_states[v_at];
  END IF;
  IF v_from IS NULL THEN RETURN d; END IF;
  IF v_from <> d.from_state THEN d.compensate := dedup.compensation(m, v_from, d.event); END IF;
  d.from_state := v_from;
  d.to_state := v_to;
  RETURN d;
END $$;
