-- Events of machines: a check (or claim) of the event's id and a compare-and-set of its entity, in one transaction.
--
-- The order of judgement: the event's record first (mismatch, duplicate, in_progress, the own grant again), then the expected version, then the machine.
-- Whatever is not taken in (rejected, conflict, stale, ahead) writes nothing and is judged anew when it comes again. An event's record is made under the lock of its entity only:
-- that, not the index of a segment, keeps it one; so all take locks in one order: ROTATION, entities, records.

-- What an event is told whose record was there, or was granted again. h: what it did (its entity may know it no more). Its lease, or that it has none, is the record's matter.
CREATE OR REPLACE FUNCTION dedup.told_again(f dedup.fact, previous jsonb, h dedup.entity_events, p_request bigint, p_fp int) RETURNS dedup.told LANGUAGE plpgsql AS $$
DECLARE
  t       dedup.told;
  v_judge int := CASE f.kind WHEN 0 THEN dedup.judge_v2(f.meta, f.expires, f.ends, f.request_hash, f.fingerprint, f.at_ms, NOT dedup.is_check(f.meta), p_request, p_fp, 0) END;
BEGIN
  t.f := f;
  t.verdict := CASE WHEN f.kind = 3 THEN 'busy' WHEN f.kind = 5 THEN 'unreadable' WHEN f.kind = 6 OR v_judge = 7 THEN 'duplicate' WHEN v_judge = 4 THEN 'mismatch'
                    WHEN v_judge = 8 THEN 'in_progress' WHEN h.version IS NOT NULL AND h.to_state IS NULL THEN 'skipped' ELSE 'applied' END;
  IF t.verdict IN ('busy', 'unreadable', 'mismatch') THEN RETURN t; END IF;
  t.from_state := h.from_state; t.to_state := h.to_state; t.version := h.version; t.at_ms := coalesce(h.at_ms, CASE WHEN f.kind <> 6 THEN f.first_seen END);
  t.replayed := f.kind <> 1;
  t.previous := previous;
  IF v_judge = 8 THEN SELECT x.owner INTO t.owner FROM dedup.claim_texts x WHERE x.digest = f.digest AND x.fence = f.fence; END IF;
  RETURN t;
END $$;

-- By event time: where a new event stands among those that are kept, and what becomes of these. Answers what it is told, the entity as it is then, and how many
-- of them all, the oldest, are settled with it.
CREATE OR REPLACE FUNCTION dedup.place_event(m jsonb, e dedup.entities, v dedup.event, OUT t dedup.told, OUT o dedup.entities) LANGUAGE plpgsql AS $$
DECLARE
  k        record;
  v_at     int;
  v_before record;
  v_after  record;
  v_over   int;
BEGIN
  o := e;
  t.version := coalesce(e.version, 0);
  t.state := e.state;
  IF (v.occurred_ms, v.event_id COLLATE "C") <= (e.settled_ms, e.settled_id) THEN t.verdict := 'stale'; RETURN; END IF;
  SELECT array_agg(h.event ORDER BY h.occurred_ms, h.event_id COLLATE "C") AS events, array_agg(h.event_id ORDER BY h.occurred_ms, h.event_id COLLATE "C") AS ids,
         array_agg(h.occurred_ms ORDER BY h.occurred_ms, h.event_id COLLATE "C") AS times, count(*) FILTER (WHERE (h.occurred_ms, h.event_id COLLATE "C") < (v.occurred_ms, v.event_id)) + 1 AS place
    INTO k FROM dedup.entity_events h WHERE h.entity = e.digest;
  v_at := k.place;
  SELECT x.* INTO v_before FROM dedup.fold(m, e.settled_state, coalesce(k.events, '{}')) x;
  k.events := k.events[:v_at - 1] || v.event || k.events[v_at:];
  k.ids := k.ids[:v_at - 1] || v.event_id || k.ids[v_at:];
  k.times := k.times[:v_at - 1] || v.occurred_ms || k.times[v_at:];
  SELECT x.* INTO v_after FROM dedup.fold(m, e.settled_state, k.events) x;
  t.from_state := v_after.from_states[v_at];
  t.to_state := v_after.to_states[v_at];
  t.verdict := CASE WHEN t.to_state IS NULL THEN 'skipped' ELSE 'applied' END;
  t.version := t.version + 1;
  o.state := coalesce(v_after.state, m ->> 'initial');
  t.state := o.state;
  IF v_at < cardinality(k.events) THEN
    SELECT jsonb_build_object('overturned', coalesce(jsonb_agg(x.event) FILTER (WHERE x.held AND NOT x.holds), '[]'), 'now_applied', coalesce(jsonb_agg(x.event) FILTER (WHERE x.holds AND NOT x.held), '[]'),
                              'changed', coalesce(jsonb_agg(x.event) FILTER (WHERE x.holds = x.held), '[]'))
      INTO t.changes
      FROM (SELECT jsonb_strip_nulls(jsonb_build_object('event_id', k.ids[i], 'event', k.events[i], 'compensate', m #>> ARRAY['compensate', v_after.from_states[i], k.events[i]])) AS event,
                   v_before.to_states[i - 1] IS NOT NULL AS held, v_after.to_states[i] IS NOT NULL AS holds
              FROM generate_series(v_at + 1, cardinality(k.events)) i
             WHERE (v_before.from_states[i - 1], v_before.to_states[i - 1]) IS DISTINCT FROM (v_after.from_states[i], v_after.to_states[i]) ORDER BY i) x;
  END IF;
  v_over := cardinality(k.events) - (m ->> 'history')::int;
  IF v_over > 0 THEN
    o.settled_ms := k.times[v_over];
    o.settled_id := k.ids[v_over];
    o.settled_state := coalesce((SELECT s.state FROM unnest(v_after.to_states[:v_over]) WITH ORDINALITY s(state, i) WHERE s.state IS NOT NULL ORDER BY i DESC LIMIT 1), e.settled_state);
  END IF;
END $$;

-- By event time: an event that is kept as it stands among the others now. What came since may have changed that.
CREATE OR REPLACE FUNCTION dedup.stands_now(m jsonb, e dedup.entities, h dedup.entity_events) RETURNS dedup.entity_events LANGUAGE plpgsql AS $$
DECLARE
  k      record;
  v_fold record;
  v_at   int;
BEGIN
  SELECT array_agg(x.event ORDER BY x.occurred_ms, x.event_id COLLATE "C") AS events, array_agg(x.version ORDER BY x.occurred_ms, x.event_id COLLATE "C") AS versions
    INTO k FROM dedup.entity_events x WHERE x.entity = e.digest;
  SELECT x.* INTO v_fold FROM dedup.fold(m, e.settled_state, k.events) x;
  v_at := array_position(k.versions, h.version);
  h.from_state := v_fold.from_states[v_at];
  h.to_state := v_fold.to_states[v_at];
  RETURN h;
END $$;

-- Events of one entity, in their order. Waits for whoever has it, as long as the lock_timeout allows. The caller holds ROTATION.
CREATE OR REPLACE FUNCTION dedup.apply_entity(m jsonb, p_topic int, p_window bigint, p_entity uuid, p_name text, p_events dedup.event[], p_segments int[], p_archives int[],
    p_current int, p_origin bigint, p_next int, OUT told dedup.told[]) LANGUAGE plpgsql AS $$
DECLARE
  v_timed boolean := m ->> 'order' = 'event_time';
  e dedup.entities;
  o dedup.entities;
  h dedup.entity_events;
  v dedup.event;
  q dedup.question;
  f dedup.fact;
  t dedup.told;
  r record;
  p record;
  v_taken boolean;
BEGIN
  told := '{}';
  SELECT x.* INTO e FROM dedup.entities x WHERE x.digest = p_entity FOR UPDATE;
  FOREACH v IN ARRAY p_events LOOP
    q := (1, v.record, 1, v.lease_ms IS NOT NULL, v.request, v.fp, p_window, coalesce(v.lease_ms, 0), 0, 0);
    LOOP
      t := NULL;
      o := e;
      h := NULL;
      v_taken := false;
      SELECT x.f, x.previous INTO r FROM dedup.decide_one(q, p_segments, p_archives, coalesce(v.maybe, '{}'), p_current, p_origin, p_next) x;
      f := r.f;
      -- (By event time an event counts once as long as it is kept, however long ago its record went.)
      IF f.kind <> 7 OR v_timed THEN
        SELECT x.* INTO h FROM dedup.entity_events x WHERE x.entity = p_entity AND x.record = v.record ORDER BY x.version DESC LIMIT 1;
      END IF;
      IF f.kind <> 7 THEN
        -- The work after it is given out again, for what the event does by now. What was overturned since leaves nothing to do, so that is no claim.
        IF f.kind = 1 AND v_timed AND h.to_state IS NOT NULL THEN
          h := dedup.stands_now(m, e, h);
          UPDATE dedup.entity_events x SET from_state = h.from_state, to_state = h.to_state WHERE x.entity = p_entity AND x.version = h.version;
          IF h.to_state IS NULL THEN
            f.meta := dedup.with_attempt(dedup.check_meta(), dedup.attempt_of(f.meta));
            f.ends := f.at_ms;
            UPDATE dedup.claims c SET meta = f.meta, ends = dedup.t_in(p_origin, f.ends) WHERE c.segment_id = p_current AND c.digest = v.record AND c.fence = f.fence;
          END IF;
        END IF;
        t := dedup.told_again(f, r.previous, h, v.request, v.fp);
        IF t.verdict = 'skipped' THEN t.state := e.state; END IF;
      ELSIF v_timed AND h.version IS NOT NULL THEN
        t.verdict := CASE WHEN h.event = v.event THEN 'duplicate' ELSE 'mismatch' END;
        IF h.event = v.event THEN t.from_state := h.from_state; t.to_state := h.to_state; t.version := h.version; t.at_ms := h.at_ms; END IF;
      ELSIF v.expected <> coalesce(e.version, 0) THEN
        t.verdict := 'conflict';
      ELSIF v_timed AND v.occurred_ms > f.at_ms + 86400000 THEN
        t.verdict := 'ahead';   -- else whatever happens until then would come late
      ELSE
        IF v_timed THEN
          SELECT x.t, x.o INTO p FROM dedup.place_event(m, e, v) x;
          t := p.t;
          o := p.o;
        ELSE
          t.from_state := dedup.stands_in(m, e.state, v.event);
          t.to_state := dedup.leads_to(m, t.from_state, v.event);
          t.verdict := CASE WHEN t.to_state IS NULL THEN 'rejected' ELSE 'applied' END;
          t.version := coalesce(e.version, 0) + 1;
          o.state := t.to_state;
        END IF;
        v_taken := t.verdict IN ('applied', 'skipped');
      END IF;
      EXIT WHEN NOT v_taken OR e.digest IS NOT NULL;
      -- It begins with this one, unless somebody else was faster (nothing was locked before): then all of it is judged again.
      INSERT INTO dedup.entities (digest, topic_id, version, changed_ms, state, name) VALUES (p_entity, p_topic, 0, 0, m ->> 'initial', p_name) ON CONFLICT DO NOTHING;
      EXIT WHEN FOUND;
      SELECT x.* INTO e FROM dedup.entities x WHERE x.digest = p_entity FOR UPDATE;
    END LOOP;
    IF t.verdict IN ('rejected', 'conflict', 'stale') THEN
      t.from_state := NULL;
      t.version := coalesce(e.version, 0);
      t.state := CASE WHEN e.state IS NOT NULL THEN dedup.stands_in(m, e.state, v.event) END;
    END IF;
    IF NOT v_taken THEN
      told := told || t;
      CONTINUE;
    END IF;
    t.replayed := false;
    t.at_ms := f.at_ms;
    UPDATE dedup.entities x SET version = t.version, state = o.state, changed_ms = t.at_ms, final_ms = CASE WHEN dedup.is_final(m, o.state) THEN t.at_ms END,
        settled_ms = o.settled_ms, settled_id = o.settled_id, settled_state = o.settled_state WHERE x.digest = p_entity RETURNING x.* INTO e;
    INSERT INTO dedup.entity_events (entity, version, record, at_ms, occurred_ms, event, from_state, to_state, event_id)
      VALUES (p_entity, t.version, v.record, t.at_ms, v.occurred_ms, v.event, t.from_state, t.to_state, v.event_id);
    IF v_timed THEN
      DELETE FROM dedup.entity_events x WHERE x.entity = p_entity AND (x.occurred_ms, x.event_id COLLATE "C") <= (e.settled_ms, e.settled_id);
    ELSIF t.version > (m ->> 'history')::int THEN
      DELETE FROM dedup.entity_events x WHERE x.entity = p_entity AND x.version <= t.version - (m ->> 'history')::int;
    END IF;
    -- What was skipped leaves nothing to do, so nothing is claimed.
    q.until_ms := 9223372036854775807;
    q.claim := q.claim AND t.to_state IS NOT NULL;
    SELECT x.f INTO r FROM dedup.decide_one(q, p_segments, p_archives, coalesce(v.maybe, '{}'), p_current, p_origin, p_next) x;
    t.f := r.f;
    IF (t.f).kind <> 1 THEN PERFORM dedup.changed_too_often(); END IF;
    told := told || t;
  END LOOP;
END $$;
