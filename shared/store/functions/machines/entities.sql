-- Two entry points for state machines. Applications call dedup.apply_event to apply an event in
-- their own transaction (see api/callers.sql), and the service calls dedup.entity_v1 to look up an
-- entity. An entity is one object, such as an order, whose state a machine tracks. A machine is
-- stored as the topic `machine/<name>`, whose policies contain its JSON definition.

-- Builds the public response to an event, as `services/region/src/wire/events.rs` does for REST.
-- p_machine is the machine's topic, and p_lease is true if the caller requested a lease. p_result.f
-- is the decoded record that deduplicates the event's id.
CREATE OR REPLACE FUNCTION dedup.event_response(p_result dedup.event_result, p_definition jsonb,
    p_machine text, p_entity text, p_event text, p_lease boolean)
  RETURNS dedup.event_answer LANGUAGE plpgsql AS $$
DECLARE
  v_response dedup.event_answer;
  v_record   dedup.fact := p_result.f;
BEGIN
  v_response.verdict := p_result.verdict;
  v_response.replayed := p_result.replayed;
  v_response.entity := p_entity;
  v_response.from_state := p_result.from_state;
  v_response.to_state := p_result.to_state;
  v_response.version := p_result.version;
  v_response.state := p_result.state;
  v_response.at := dedup.as_timestamp(p_result.at_ms);
  v_response.owner := p_result.owner;
  IF p_result.verdict NOT IN ('applied', 'skipped') THEN v_response.replayed := NULL; END IF;
  IF p_result.verdict IN ('applied', 'rejected', 'skipped', 'duplicate') THEN
    v_response.compensate := nullif(
      coalesce(p_result.compensate, dedup.compensation(
        p_definition, coalesce(p_result.from_state, p_result.state), p_event)),
      '');
  END IF;
  IF p_result.changes IS NOT NULL THEN
    v_response.late := true;
    v_response.overturned := p_result.changes -> 'overturned';
    v_response.now_applied := p_result.changes -> 'now_applied';
    v_response.changed := p_result.changes -> 'changed';
  END IF;
  IF p_lease AND p_result.verdict IN ('applied', 'in_progress')
    AND NOT dedup.is_check(v_record.meta) THEN
    v_response.fence := dedup.fence_text(v_record.fence);
    v_response.attempt := dedup.attempt_of(v_record.meta);
    v_response.lease_expires_at := dedup.as_timestamp(v_record.ends);
    IF p_result.verdict = 'applied' THEN
      v_response.claim_token :=
        dedup.claim_token(p_machine, 'default', v_record.digest, v_record.fence);
    END IF;
  END IF;
  IF p_result.previous IS NOT NULL THEN
    v_response.previous := dedup.public_attempt(p_result.previous);
  END IF;
  RETURN v_response;
END $$;

-- Applies one validated event, and raises an error if its entity or record is locked or unreadable.
-- The entity stays locked until the caller's transaction ends, whatever the verdict.
CREATE OR REPLACE FUNCTION dedup.apply_for_caller(p_context dedup.context, p_definition jsonb,
    p_topic dedup.topic_state, p_window bigint, p_event dedup.incoming_event)
  RETURNS dedup.event_result LANGUAGE plpgsql SET lock_timeout = '100ms'
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_applied dedup.applied_events := dedup.try_events(
    p_context, (ARRAY[p_topic], ARRAY[p_window], ARRAY[p_definition])::dedup.machines,
    ARRAY[p_event], NULL, NULL, p_locks => true);
  v_result  dedup.event_result := v_applied.results[1];
BEGIN
  IF v_result.verdict IS NULL THEN PERFORM dedup.raise_key_busy(); END IF;
  IF v_result.verdict = 'unreadable' THEN PERFORM dedup.raise_archive_unreadable(); END IF;
  v_result.f :=
    dedup.event_fact(p_event, v_result, v_applied.fences[1], p_window, p_context.origin_ms);
  RETURN v_result;
END $$;

-- Applies an event in the caller's transaction, so that the state, the event and its effect commit
-- together. event_id is required, and has a default only so that omitting it gives a clear error.
CREATE OR REPLACE FUNCTION dedup.apply_event(machine text, entity text, event text,
    event_id text DEFAULT NULL, occurred_at timestamptz DEFAULT NULL,
    expected_version bigint DEFAULT NULL, lease_ms bigint DEFAULT NULL, owner text DEFAULT NULL,
    request_id text DEFAULT NULL) RETURNS dedup.event_answer
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_variable
DECLARE
  v_context    dedup.context := dedup.read_caller_context();
  v_scope      dedup.caller_scope;
  v_definition jsonb;
  v_event      dedup.incoming_event;
  v_result     dedup.event_result;
  v_topic      text := 'machine/' || machine;
  v_request_id text := coalesce(request_id, gen_random_uuid()::text);
  v_is_known   boolean;
  v_revision   bigint;
BEGIN
  SELECT topic_row.policies -> 'machine', topic_row.revision INTO v_definition, v_revision
    FROM dedup.topics topic_row WHERE topic_row.name = v_topic AND NOT topic_row.deleted;
  IF v_definition IS NULL THEN
    IF machine IS NULL THEN PERFORM dedup.reject_argument('machine', 'is missing'); END IF;
    RAISE EXCEPTION USING ERRCODE = 'DD010', COLUMN = 'machine',
      MESSAGE = format('state machine "%s" does not exist in this home', left(machine, 249)),
      HINT = 'Create it with PUT /v1/machines/{machine}.';
  END IF;
  v_scope := dedup.read_scope(v_topic, 'default', NULL, true);
  PERFORM dedup.validate_scope((v_scope.topic).topic_id, v_revision, v_topic, 'default', NULL);
  entity := dedup.stored_key('entity', entity, NULL, v_scope.pinned_region, v_scope.prefixes);
  IF v_scope.shards IS NOT NULL THEN
    PERFORM dedup.require_shard(
      'entity', dedup.shard_of(v_scope.shards, entity, v_scope.pinned_region), v_scope.home);
  END IF;
  IF event IS NULL THEN PERFORM dedup.reject_argument('event', 'is missing'); END IF;
  -- An event that the machine does not know may have been accepted under an earlier definition. It
  -- is submitted with an impossible expected version, so that it can be a duplicate but is never
  -- applied.
  v_is_known := dedup.knows_event(v_definition, event);
  IF NOT v_is_known AND event COLLATE "C" !~ '^[A-Za-z0-9._-]{1,64}$' THEN
    PERFORM dedup.reject_argument('event', 'is not an event of this machine');
  END IF;
  IF coalesce(event_id, '') = '' THEN
    PERFORM dedup.reject_argument('event_id',
      'is required, and must be the same for every delivery of the event; use the message''s id');
  END IF;
  PERFORM dedup.validate_text('event_id', event_id, 256, false);
  PERFORM dedup.validate_text('owner', owner, 128, false);
  IF v_definition ->> 'order' = 'event_time' AND occurred_at IS NULL THEN
    PERFORM dedup.reject_argument('occurred_at',
      'is required because the machine orders events by event time');
  END IF;
  IF expected_version < 0 THEN
    PERFORM dedup.reject_argument('expected_version', 'must be at least 0');
  END IF;
  PERFORM dedup.validate_lease(lease_ms, v_scope.lease_max_ms);

  -- The scope's *_outer and *_inner fields are the HMAC pads for each kind of hash.
  v_event.request_hash :=
    dedup.request_of(v_scope.request_outer, v_scope.request_inner, v_request_id);
  v_event.record := dedup.digest_in_scope(
    v_scope.digest_outer, v_scope.digest_inner, dedup.event_key(entity, event_id));
  v_event.event := event;
  v_event.event_id := event_id;
  v_event.lease_ms := lease_ms;
  v_event.expected_version := CASE WHEN v_is_known THEN expected_version ELSE -1 END;
  v_event.owner := nullif(owner, '');
  v_event.fingerprint :=
    dedup.fingerprint_of(v_scope.fingerprint_outer, v_scope.fingerprint_inner, event);
  v_event.occurred_ms := floor(date_part('epoch', occurred_at) * 1000)::bigint;
  v_event.entity := dedup.digest_in_scope(v_scope.digest_outer, v_scope.digest_inner, entity);
  v_event.entity_name := entity;
  v_event.machine := 1;   -- a position in apply_for_caller's list, which has one machine
  v_result :=
    dedup.apply_for_caller(v_context, v_definition, v_scope.topic, v_scope.window_ms, v_event);
  IF v_result.verdict = 'conflict' AND NOT v_is_known THEN
    PERFORM dedup.reject_argument('event', 'is not an event of this machine');
  END IF;
  IF v_result.verdict = 'ahead' THEN
    PERFORM dedup.reject_argument('occurred_at', 'is more than one day ahead of the database clock');
  END IF;
  RETURN dedup.event_response(v_result, v_definition, v_topic, entity, event, lease_ms IS NOT NULL);
END $$;
GRANT EXECUTE ON FUNCTION
  dedup.apply_event(text, text, text, text, timestamptz, bigint, bigint, text, text) TO dedup_app;

-- Returns the entity with the digest p_entity, and its latest events as parallel arrays, sorted by
-- version. settled_state is the state before those events. status is `ok`, or `wrong-home` if
-- p_home and p_secret are not the ids of this home and its secret. `incarnation` rises with every
-- failover or restore, and is 0 on a standby.
CREATE OR REPLACE FUNCTION dedup.entity_v1(p_home uuid, p_secret bytea, p_entity uuid,
    OUT status text, OUT incarnation int, OUT entity_version bigint, OUT state text,
    OUT changed_ms bigint, OUT settled_state text, OUT version bigint[], OUT event text[],
    OUT event_id text[], OUT from_state text[], OUT to_state text[], OUT applied_ms bigint[],
    OUT occurred_ms bigint[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
  v_home record;
BEGIN
  SELECT history.home_id, history.secret_id INTO v_home FROM dedup.home history;
  home_ms := dedup.now_ms();
  incarnation := dedup.incarnation();
  IF v_home.home_id <> p_home OR v_home.secret_id <> p_secret THEN
    status := 'wrong-home';
    RETURN;
  END IF;
  IF incarnation = 0 THEN
    RAISE EXCEPTION 'this server is a standby; connect to the primary' USING ERRCODE = '25006';
  END IF;
  status := 'ok';
  SELECT e.version, e.state, e.changed_ms, e.settled_state,
         array_agg(history.version ORDER BY history.version),
         array_agg(history.event ORDER BY history.version),
         array_agg(history.event_id ORDER BY history.version),
         array_agg(history.from_state ORDER BY history.version),
         array_agg(history.to_state ORDER BY history.version),
         array_agg(history.at_ms ORDER BY history.version),
         array_agg(history.occurred_ms ORDER BY history.version)
    INTO entity_version, state, changed_ms, settled_state, version, event, event_id, from_state,
         to_state, applied_ms, occurred_ms
    FROM dedup.entities e
    LEFT JOIN dedup.entity_events history
      ON history.entity = e.digest
     AND history.version > dedup.trimmed_until(
           (SELECT t.policies -> 'machine' FROM dedup.topics t WHERE t.topic_id = e.topic_id),
           e.version)
   WHERE e.digest = p_entity
   GROUP BY e.digest;
END $$;
GRANT EXECUTE ON FUNCTION dedup.entity_v1(uuid, bytea, uuid) TO dedup_service;
