-- Decides one state machine event for plan.sql, and writes nothing. An event is two operations: a
-- check or claim of its id, which stores a deduplication record, and a compare-and-set of its
-- entity, such as an order. This file tests, in this order, whether the id is a duplicate, whether
-- the entity has the expected version, and whether the machine allows the transition. An event that
-- is not accepted changes nothing.
--
-- An entity's history is its latest events, and a decision is the stored transition of one event
-- (decisions.sql). A machine orders events by arrival, or by their event time (event_time.sql).

-- Builds the request that stores an event's record: a claim if it has a lease, and otherwise a
-- check. Claim lists show its key as `entity#event_id`.
CREATE OR REPLACE FUNCTION dedup.record_request(p_event dedup.incoming_event, p_window_ms bigint,
    p_lease_ms bigint) RETURNS dedup.request LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_event.record, p_event.request_hash, p_window_ms, p_event.fingerprint, p_event.machine,
          p_lease_ms, /* first_until: */ NULL, /* keep_until: */ NULL,
          CASE WHEN p_lease_ms IS NOT NULL THEN 'default' END,
          CASE WHEN p_lease_ms IS NOT NULL
               THEN p_event.entity_name || coalesce('#' || p_event.event_id, '') END,
          p_event.owner)::dedup.request $$;

CREATE OR REPLACE FUNCTION dedup.history_row(p_event dedup.incoming_event,
    p_result dedup.event_result)
  RETURNS dedup.entity_events LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_event.entity, p_result.version, p_event.record, p_result.at_ms, p_event.occurred_ms,
          p_event.event, p_result.from_state, p_result.to_state, p_event.event_id,
          p_result.compensate)::dedup.entity_events $$;

-- Decides an event whose record has expired, but which is still in its entity's history. If the
-- machine orders by event time, such an event remains a duplicate.
CREATE OR REPLACE FUNCTION dedup.event_in_history(p_event dedup.incoming_event)
  RETURNS dedup.event_result LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_decision dedup.event_decisions :=
    (SELECT lookup.decision FROM dedup.find_decision(p_event.entity, p_event.record) lookup);
  v_result   dedup.event_result;
BEGIN
  v_result.verdict := CASE v_decision.event WHEN p_event.event THEN 'duplicate' ELSE 'mismatch' END;
  IF v_result.verdict = 'duplicate' THEN
    v_result.from_state := v_decision.from_state;
    v_result.to_state := v_decision.to_state;
    v_result.version := v_decision.version;
    v_result.at_ms := v_decision.at_ms;
    v_result.compensate := v_decision.compensate;
    v_result.changes := v_decision.changes;
  END IF;
  RETURN v_result;
END $$;

-- Decides an event that has no record. p_entity is null for a new entity, and p_history is null if
-- the machine orders by arrival.
CREATE OR REPLACE FUNCTION dedup.decide_new_event(p_definition jsonb, p_entity dedup.entities,
    p_history dedup.entity_events[], p_event dedup.incoming_event, p_now bigint)
  RETURNS dedup.event_result LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_result dedup.event_result;
BEGIN
  IF p_event.expected_version <> coalesce(p_entity.version, 0) THEN
    v_result.verdict := 'conflict';
  ELSIF p_history IS NULL THEN
    v_result.from_state := dedup.source_state(p_definition, p_entity.state, p_event.event);
    v_result.to_state := dedup.target_state(p_definition, v_result.from_state, p_event.event);
    v_result.verdict := CASE WHEN v_result.to_state IS NULL THEN 'rejected' ELSE 'applied' END;
  ELSIF p_event.occurred_ms > p_now + 86400000 THEN
    -- Over a day in the future: every event until then would sort before it.
    v_result.verdict := 'ahead';
  ELSE
    v_result := dedup.decide_at_time(p_definition, p_entity, p_history, p_event);
  END IF;
  IF v_result.verdict IN ('applied', 'skipped') THEN
    v_result.replayed := false;
    v_result.version := coalesce(p_entity.version, 0) + 1;
    v_result.at_ms := p_now;
    v_result.compensate := dedup.compensation(p_definition, v_result.from_state, p_event.event);
  ELSE
    v_result.from_state := NULL;
    v_result.version := coalesce(p_entity.version, 0);
    v_result.state := CASE WHEN p_entity.state IS NOT NULL
                           THEN dedup.source_state(p_definition, p_entity.state, p_event.event) END;
  END IF;
  RETURN v_result;
END $$;

-- Decides an event that already has a record, p_found, and a stored decision. A new attempt follows
-- a release or an expired lease (lapsed). If the machine orders by event time, it gets the
-- transition that the event makes now, which late events may have changed.
CREATE OR REPLACE FUNCTION dedup.decide_known_event(p_definition jsonb, p_entity dedup.entities,
    p_history dedup.entity_events[], p_event dedup.incoming_event, p_found dedup.found_record,
    p_decision dedup.event_decisions) RETURNS dedup.event_result LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_result dedup.event_result;
BEGIN
  IF p_history IS NOT NULL AND p_found.verdict IN ('released', 'lapsed')
    AND p_decision.to_state IS NOT NULL THEN
    p_decision := dedup.current_decision(p_definition, p_entity, p_history, p_decision);
  END IF;
  v_result := dedup.recorded_event(p_found, p_decision, p_event);
  IF v_result.verdict = 'skipped' THEN v_result.state := p_entity.state; END IF;
  RETURN v_result;
END $$;

-- Returns the digest of the event claim that GET /v1/claims lists with this key, so that an
-- operator can act on it. Events without an id share the key of their entity. Of those, it returns
-- the oldest open claim, or else the oldest released one.
CREATE OR REPLACE FUNCTION dedup.event_claim_v1(p_machine text, p_key text)
  RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_context dedup.context := dedup.read_layout();
BEGIN
  RETURN (SELECT texts.digest
    FROM dedup.topics t JOIN dedup.claim_texts texts USING (topic_id)
    CROSS JOIN LATERAL dedup.operator_state(
      v_context, texts.digest, dedup.segment_record(v_context, texts.digest)) claim(state)
   WHERE t.name = p_machine AND texts.key = p_key
   ORDER BY claim.state = 'open' DESC, claim.state = 'released' DESC, texts.fence
   LIMIT 1);
END $$;
GRANT EXECUTE ON FUNCTION dedup.event_claim_v1(text, text) TO dedup_service;
