-- An event is a check or claim of its id and a compare-and-set of its entity, in one transaction.
--
-- The event's record is judged first, then the expected version, then the machine. An event that is
-- not accepted writes nothing. The entity's row lock keeps an event's record unique, so every caller
-- locks in the same order: ROTATION, entities, records.

-- The response to an event that has a record, f. A new attempt at an event that was overturned
-- since has nothing to do, so its record is done at once.
CREATE OR REPLACE FUNCTION dedup.known_event(m jsonb, e dedup.entities, p_entity uuid, v dedup.event,
    f dedup.fact, previous jsonb, p_current int, p_origin bigint)
  RETURNS dedup.event_result LANGUAGE plpgsql AS $$
DECLARE
  k record := dedup.decision_of(p_entity, v.record);
  d dedup.event_decisions := k.d;
  r dedup.event_result;
BEGIN
  IF f.kind = 1 AND m ->> 'order' = 'event_time' AND d.to_state IS NOT NULL THEN
    d := dedup.revised_decision(m, e, d, k.in_history);
    PERFORM dedup.store_decision(d, f);
    IF d.to_state IS NULL THEN
      f.meta := dedup.with_attempt(dedup.check_meta(), dedup.attempt_of(f.meta));
      f.ends := f.at_ms;
      UPDATE dedup.claims c SET meta = f.meta, ends = dedup.t_in(p_origin, f.ends)
       WHERE c.segment_id = p_current AND c.digest = v.record AND c.fence = f.fence;
    END IF;
  END IF;
  r := dedup.repeated_event(f, previous, d, v.request, v.fp);
  IF r.verdict = 'skipped' THEN r.state := e.state; END IF;
  RETURN r;
END $$;

-- Decides an event that has no record, and writes nothing. e is null for a new entity.
CREATE OR REPLACE FUNCTION dedup.decide_event(m jsonb, e dedup.entities, v dedup.event, p_now bigint)
  RETURNS dedup.event_result LANGUAGE plpgsql AS $$
DECLARE
  v_by_time boolean := m ->> 'order' = 'event_time';
  k         record;
  d         dedup.event_decisions;
  r         dedup.event_result;
BEGIN
  IF v_by_time THEN
    -- An event counts once while it is in the history, even after its window.
    k := dedup.decision_of(e.digest, v.record);
    d := k.d;
    IF k.in_history AND d.event <> v.event THEN
      r.verdict := 'mismatch';
      RETURN r;
    ELSIF k.in_history THEN
      r.verdict := 'duplicate';
      r.from_state := d.from_state;
      r.to_state := d.to_state;
      r.version := d.version;
      r.at_ms := d.at_ms;
      RETURN r;
    END IF;
  END IF;
  IF v.expected <> coalesce(e.version, 0) THEN
    r.verdict := 'conflict';
  ELSIF v_by_time AND v.occurred_ms > p_now + 86400000 THEN
    r.verdict := 'ahead';   -- every event until then would be late
  ELSIF v_by_time THEN
    r := dedup.decide_by_time(m, e, v);
  ELSE
    r.from_state := dedup.stands_in(m, e.state, v.event);
    r.to_state := dedup.leads_to(m, r.from_state, v.event);
    r.verdict := CASE WHEN r.to_state IS NULL THEN 'rejected' ELSE 'applied' END;
  END IF;
  IF r.verdict IN ('applied', 'skipped') THEN
    r.replayed := false;
    r.version := coalesce(e.version, 0) + 1;
    r.at_ms := p_now;
    r.compensate := dedup.compensation(m, r.from_state, v.event);
  ELSE
    r.from_state := NULL;
    r.version := coalesce(e.version, 0);
    r.state := CASE WHEN e.state IS NOT NULL THEN dedup.stands_in(m, e.state, v.event) END;
  END IF;
  RETURN r;
END $$;

-- Writes an accepted event to its entity and history. Returns the entity.
CREATE OR REPLACE FUNCTION dedup.store_event(m jsonb, e dedup.entities, v dedup.event,
    r dedup.event_result) RETURNS dedup.entities LANGUAGE plpgsql AS $$
DECLARE
  v_keep    int := m ->> 'history';
  v_trimmed dedup.entity_events[];
BEGIN
  INSERT INTO dedup.entity_events (entity, version, record, at_ms, occurred_ms, event, from_state,
      to_state, event_id, compensate)
    VALUES (e.digest, r.version, v.record, r.at_ms, v.occurred_ms, v.event, r.from_state, r.to_state,
      v.event_id, r.compensate);
  IF r.changes IS NOT NULL THEN
    PERFORM dedup.store_decision((v.record, r.version, r.at_ms, 0, v.event, r.from_state, r.to_state,
      r.compensate, r.changes, NULL, NULL), r.f);
  END IF;
  IF m ->> 'order' = 'event_time' THEN
    e := dedup.settle_history(m, e, v_keep);
  ELSIF r.version > v_keep THEN
    WITH trimmed AS (
      DELETE FROM dedup.entity_events h WHERE h.entity = e.digest AND h.version <= r.version - v_keep
      RETURNING h)
    SELECT array_agg(t.h) INTO v_trimmed FROM trimmed t;
    PERFORM dedup.keep_decisions(v_trimmed, NULL, NULL);
  END IF;
  e.state := coalesce(r.state, r.to_state);
  UPDATE dedup.entities x SET
    version = r.version, state = e.state, changed_ms = r.at_ms,
    final_ms = CASE WHEN dedup.is_final(m, e.state) THEN r.at_ms END,
    settled_ms = e.settled_ms, settled_id = e.settled_id, settled_state = e.settled_state
   WHERE x.digest = e.digest RETURNING x.* INTO e;
  RETURN e;
END $$;

-- The request for an event's record. Its claim is listed as `entity#event_id`.
CREATE OR REPLACE FUNCTION dedup.event_request(digest uuid, request_hash bigint, window_ms bigint,
    fingerprint int, topic int, lease_ms bigint, first_until bigint, entity text, event_id text,
    owner text) RETURNS dedup.request LANGUAGE sql IMMUTABLE AS $$
  SELECT (digest, request_hash, window_ms, fingerprint, topic, lease_ms, first_until, NULL,
          CASE WHEN lease_ms IS NOT NULL THEN 'default' END,
          CASE WHEN lease_ms IS NOT NULL THEN entity || coalesce('#' || event_id, '') END,
          owner)::dedup.request $$;

-- Applies the events of one entity in order. The caller holds ROTATION and sets the lock_timeout.
CREATE OR REPLACE FUNCTION dedup.apply_to_entity(c dedup.context, m jsonb, t dedup.topic_state,
    p_window bigint, p_entity uuid, p_name text, p_events dedup.event[],
    OUT results dedup.event_result[]) LANGUAGE plpgsql AS $$
DECLARE
  e          dedup.entities;
  v          dedup.event;
  q          dedup.request;
  r          dedup.event_result;
  k          dedup.decision;
  v_accepted boolean;
BEGIN
  results := '{}';
  SELECT x.* INTO e FROM dedup.entities x WHERE x.digest = p_entity FOR UPDATE;
  FOREACH v IN ARRAY p_events LOOP
    -- With first_until 0 this finds or takes over a record, and never creates one.
    q := dedup.event_request(v.record, v.request, p_window, v.fp, 1, v.lease_ms, 0, p_name,
                             v.event_id, v.owner);
    LOOP
      k := dedup.decide_key(c, ARRAY[t], q, 1);
      v_accepted := false;
      IF (k.fact).kind <> 7 THEN
        r := dedup.known_event(m, e, p_entity, v, k.fact, k.previous, c.current_segment, c.origin_ms);
      ELSE
        r := dedup.decide_event(m, e, v, (k.fact).at_ms);
        v_accepted := r.verdict IN ('applied', 'skipped');
      END IF;
      EXIT WHEN NOT v_accepted OR e.digest IS NOT NULL;
      -- Nothing was locked. If another transaction creates the entity first, decide again.
      INSERT INTO dedup.entities (digest, topic_id, version, changed_ms, state, name)
        VALUES (p_entity, t.topic_id, 0, 0, m ->> 'initial', p_name)
        ON CONFLICT DO NOTHING RETURNING * INTO e;
      EXIT WHEN FOUND;
      SELECT x.* INTO e FROM dedup.entities x WHERE x.digest = p_entity FOR UPDATE;
    END LOOP;
    IF v_accepted THEN
      q.first_until := NULL;
      IF r.to_state IS NULL THEN q.lease_ms := NULL; END IF;   -- a skipped event leaves no work to claim
      r.f := (dedup.decide_key(c, ARRAY[t], q, 1)).fact;
      IF (r.f).kind <> 1 THEN PERFORM dedup.changed_too_often(); END IF;
      e := dedup.store_event(m, e, v, r);
    END IF;
    results := results || r;
  END LOOP;
END $$;

-- The digest of the event claim that GET /v1/claims lists with this key. Events without an id
-- share the key of their entity: then it is the oldest open one, or else the oldest released one.
CREATE OR REPLACE FUNCTION dedup.event_claim_v1(p_machine text, p_key text)
  RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);   -- ROTATION
  RETURN (SELECT x.digest
    FROM dedup.topics t JOIN dedup.claim_texts x USING (topic_id)
    CROSS JOIN LATERAL dedup.latest(x.digest, dedup.now_ms()) l
   WHERE t.name = p_machine AND x.key = p_key
   ORDER BY l.state = 'open' DESC, l.state = 'released' DESC, x.fence
   LIMIT 1);
END $$;
GRANT EXECUTE ON FUNCTION dedup.event_claim_v1(text, text) TO dedup_service;
