-- Stores and finds the decision about each state machine event, so that retries and duplicates get
-- the original response. A decision is the event's transition and its compensation: the action,
-- such as a refund, that the machine's definition names for it. The event's record, the row of
-- dedup.claims that deduplicates its id, has no room for these. The janitor calls the clean-ups.
--
-- A decision starts in its entity's history of recent events (dedup.entity_events). It gets a row
-- in dedup.event_decisions when it leaves the history, which is called settling, or if it has
-- `changes`: the later events that a late one affects (event_time.sql).

-- Returns the action that the `compensate` map names for this state and event, or '' if there is
-- none.
CREATE OR REPLACE FUNCTION dedup.compensation(p_definition jsonb, p_state text, p_event text)
  RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT coalesce(p_definition -> 'compensate' -> p_state ->> p_event, '') $$;

-- Converts a row of the history to a row of dedup.event_decisions. p_final_from and p_final_to are
-- the event's transition when it settles, which late events may have changed.
CREATE OR REPLACE FUNCTION dedup.as_decision(p_event dedup.entity_events, p_check_ms bigint,
    p_final_from text, p_final_to text)
  RETURNS dedup.event_decisions LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_event.record, p_event.version, p_event.at_ms, p_check_ms, p_event.event,
          p_event.from_state, p_event.to_state, p_event.compensate,
          /* changes: */ NULL, p_final_from, p_final_to)::dedup.event_decisions $$;

-- Looks up an event's decision in both tables, by the digests of its entity and its record. Always
-- returns one row, whose decision is null if the event is unknown.
CREATE OR REPLACE FUNCTION dedup.find_decision(p_entity uuid, p_record uuid)
  RETURNS TABLE (decision dedup.event_decisions, in_history boolean) LANGUAGE sql STABLE AS $$
  -- A kept row with another version is from an earlier window of the same event id. OFFSET 0 runs
  -- its lookup once, not at each use of kept.stored.
  SELECT CASE WHEN history.version IS NULL
                OR ((kept.stored).version, (kept.stored).at_ms) = (history.version, history.at_ms)
              THEN kept.stored
              ELSE dedup.as_decision(history, 0, NULL, NULL) END,
         history.version IS NOT NULL
    FROM (SELECT (SELECT candidate FROM dedup.event_decisions candidate
                   WHERE candidate.record = p_record) AS stored
          OFFSET 0) kept
    LEFT JOIN (SELECT * FROM dedup.entity_events candidate
                WHERE candidate.entity = p_entity AND candidate.record = p_record
                ORDER BY candidate.version DESC LIMIT 1) history ON true $$;

-- Returns when sweep_decisions_v2 next checks a decision whose record expires at p_until. Records
-- are archived after some days, so it checks at least daily. The margin of ten minutes covers a new
-- attempt that has not committed yet.
CREATE OR REPLACE FUNCTION dedup.next_decision_check(p_until bigint, p_now bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$ SELECT least(p_until, p_now + 86400000) + 600000 $$;

-- Builds the decision to store for an event whose record is being written now.
CREATE OR REPLACE FUNCTION dedup.granted_decision(p_event dedup.incoming_event,
    p_result dedup.event_result, p_now bigint, p_window_ms bigint)
  RETURNS dedup.event_decisions LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_event.record, p_result.version, p_result.at_ms,
          dedup.next_decision_check(dedup.after(p_now, p_window_ms), p_now),
          p_event.event, p_result.from_state, p_result.to_state, p_result.compensate,
          p_result.changes, /* final_from: */ NULL,
          /* final_to: */ NULL)::dedup.event_decisions $$;

-- Stores or replaces decisions that cannot be rebuilt from the entity's history: those of late
-- events and of new attempts. Each must belong to a different event record.
CREATE OR REPLACE FUNCTION dedup.store_decisions(p_decisions dedup.event_decisions[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.event_decisions d
   WHERE d.record = ANY (ARRAY(SELECT (unnest(p_decisions)).record));
  INSERT INTO dedup.event_decisions SELECT * FROM unnest(p_decisions);
END $$;

-- Prepares an event for keep_settled, if its machine applies events in the order of their arrival,
-- not of their event time. Its transition can never change, so it needs no separate final one.
CREATE OR REPLACE FUNCTION dedup.as_settled(p_event dedup.entity_events) RETURNS dedup.settled_event
  LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_event, /* final_from: */ NULL, /* final_to: */ NULL)::dedup.settled_event $$;

-- Copies the decisions of events that leave the history to dedup.event_decisions.
CREATE OR REPLACE FUNCTION dedup.keep_settled(p_events dedup.settled_event[]) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_now   bigint := dedup.now_ms();
  v_check bigint := dedup.next_decision_check(v_now, v_now);
BEGIN
  -- Replace the rows of earlier windows of an event id, and keep the `changes` of the others.
  INSERT INTO dedup.event_decisions AS existing
    SELECT (latest.decision).*
      FROM (SELECT DISTINCT ON ((settled.event).record)
                   dedup.as_decision(settled.event, v_check, settled.final_from, settled.final_to)
                     AS decision
              FROM unnest(p_events) settled
             ORDER BY (settled.event).record, (settled.event).version DESC) latest
    ON CONFLICT (record) DO UPDATE SET
      (version, at_ms, check_ms, event, from_state, to_state, compensate, changes) = (
        SELECT chosen.version, chosen.at_ms, chosen.check_ms, chosen.event, chosen.from_state,
               chosen.to_state, chosen.compensate, chosen.changes
          FROM (SELECT (CASE WHEN (existing.version, existing.at_ms)
                                = (excluded.version, excluded.at_ms)
                             THEN existing ELSE excluded END).*) chosen),
      final_from = excluded.final_from,
      final_to = excluded.final_to
      WHERE existing.at_ms <= excluded.at_ms;
END $$;

-- If a machine orders by arrival, no verdict depends on the history, so the janitor trims it later
-- and in bulk. An entity requests a trim once per this many events. Readers skip the events that
-- are due to be trimmed. Raising a machine's `history` can therefore bring back up to seven events.
-- With event time, the history decides which events are stale, so the request itself trims it.
CREATE OR REPLACE FUNCTION dedup.events_per_trim() RETURNS int
  LANGUAGE sql IMMUTABLE AS $$ SELECT 8 $$;

-- Whether an entity that has reached p_version must request a trim. The definition's `history` is
-- the number of events to keep.
CREATE OR REPLACE FUNCTION dedup.is_trim_due(p_definition jsonb, p_version bigint) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT p_version % dedup.events_per_trim() = 0
     AND p_version > (p_definition ->> 'history')::int $$;

-- Returns the last version that is no longer part of the history of an entity at p_version. It is 0
-- if the machine orders by event time, because such a history is shortened as it is written.
CREATE OR REPLACE FUNCTION dedup.trimmed_until(p_definition jsonb, p_version bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN p_definition ->> 'order' = 'event_time' THEN 0
              ELSE p_version - (p_definition ->> 'history')::int END $$;

-- Takes trim requests for about p_limit events from dedup.untrimmed_entities, and settles the old
-- events of those entities. Returns the number of events that the requests stand for.
CREATE OR REPLACE FUNCTION dedup.trim_histories_v1(p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_entities uuid[];
  v_trimmed  dedup.settled_event[];
BEGIN
  WITH due AS (
    DELETE FROM dedup.untrimmed_entities untrimmed WHERE untrimmed.ctid = ANY (ARRAY(
      SELECT queued.ctid FROM dedup.untrimmed_entities queued ORDER BY queued.digest
       LIMIT (p_limit - 1) / dedup.events_per_trim() + 1))
    RETURNING untrimmed.digest)
  SELECT array_agg(d.digest) INTO v_entities FROM due d;
  IF v_entities IS NULL THEN RETURN 0; END IF;
  WITH trimmed AS (
    DELETE FROM dedup.entity_events history WHERE history.ctid = ANY (ARRAY(
      SELECT oldest.ctid
        FROM dedup.entities e JOIN dedup.topics t USING (topic_id),
             LATERAL (SELECT oldest.ctid FROM dedup.entity_events oldest
                       WHERE oldest.entity = e.digest
                         AND oldest.version <= dedup.trimmed_until(t.policies -> 'machine', e.version)
                       ORDER BY oldest.version LIMIT p_limit) oldest
       WHERE e.digest = ANY (v_entities)))
    RETURNING dedup.as_settled(history) AS event)
  SELECT array_agg(t.event) INTO v_trimmed FROM trimmed t;
  PERFORM dedup.keep_settled(v_trimmed);
  RETURN cardinality(v_entities) * dedup.events_per_trim();
END $$;

-- Checks up to p_limit decisions that are due, and removes those whose records have expired. If a
-- record is archived, its decision is kept only if it requires an action. Returns how many it
-- checked.
CREATE OR REPLACE FUNCTION dedup.sweep_decisions_v2(p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_now bigint := dedup.now_ms();
  v_due uuid[];
BEGIN
  v_due := ARRAY(SELECT d.record FROM dedup.event_decisions d WHERE d.check_ms < v_now
                  ORDER BY d.check_ms LIMIT p_limit FOR UPDATE SKIP LOCKED);
  IF v_due = '{}' THEN RETURN 0; END IF;
  PERFORM dedup.lock_layout();
  -- Postpone the check of every decision that is still needed, and then delete the rest.
  -- dedup.unindexed keeps the planner off the index on check_ms.
  UPDATE dedup.event_decisions d SET check_ms = next_check.check_ms
    FROM (SELECT stored.digest,
                 dedup.next_decision_check(
                   max(dedup.present_until(stored.meta, stored.expires, stored.ends)),
                   v_now) AS check_ms
            FROM dedup.segment_rows(dedup.read_layout(), v_due) stored
           GROUP BY stored.digest) next_check
   WHERE d.record = next_check.digest AND next_check.check_ms >= v_now;
  UPDATE dedup.event_decisions d SET check_ms = dedup.next_decision_check(archived.expires, v_now)
    FROM dedup.archived_facts(ARRAY(
           SELECT actionable.record FROM dedup.event_decisions actionable
            WHERE actionable.record = ANY (v_due)
              AND (actionable.compensate <> '' OR actionable.changes IS NOT NULL)),
         (dedup.read_layout()).archives, v_now) archived
   WHERE d.record = archived.digest AND dedup.unindexed(d.check_ms < v_now);
  DELETE FROM dedup.event_decisions d
   WHERE d.record = ANY (v_due) AND dedup.unindexed(d.check_ms < v_now);
  RETURN cardinality(v_due);
END $$;
GRANT EXECUTE ON FUNCTION dedup.trim_histories_v1, dedup.sweep_decisions_v2 TO dedup_janitor;

-- Builds the result for an event that already has a record. p_found has that record, decoded, and
-- its verdict (claims/verdict.sql). A duplicate also gets the compensation and `changes`, because
-- the consumer may have crashed before it acted on them.
CREATE OR REPLACE FUNCTION dedup.recorded_event(p_found dedup.found_record,
    p_decision dedup.event_decisions, p_event dedup.incoming_event)
  RETURNS dedup.event_result LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_record  dedup.fact := p_found.fact;
  v_verdict text := p_found.verdict;
  v_result  dedup.event_result;
BEGIN
  v_result.f := v_record;
  IF v_record.kind = dedup.kind_unreadable() OR v_verdict = 'mismatch' THEN
    v_result.verdict := CASE v_verdict WHEN 'mismatch' THEN 'mismatch' ELSE 'unreadable' END;
    RETURN v_result;
  ELSIF v_verdict IN ('duplicate', 'in_progress') THEN
    -- A retry is a replay whether or not it requests a lease again.
    v_verdict := dedup.verdict_name(dedup.judge_v2(
      v_record.meta, v_record.expires, v_record.ends, v_record.request_hash, v_record.fingerprint,
      v_record.at_ms, NOT dedup.is_check(v_record.meta), p_event.request_hash, p_event.fingerprint,
      dedup.machine_rules()));
  END IF;
  v_result.verdict := CASE
    WHEN v_verdict IN ('duplicate', 'archived') THEN 'duplicate'
    WHEN v_verdict = 'in_progress' THEN 'in_progress'
    WHEN p_decision.version IS NOT NULL AND p_decision.to_state IS NULL THEN 'skipped'
    ELSE 'applied' END;
  v_result.from_state := p_decision.from_state;
  v_result.to_state := p_decision.to_state;
  v_result.version := p_decision.version;
  v_result.at_ms := coalesce(p_decision.at_ms,
                             CASE WHEN v_verdict <> 'archived' THEN v_record.first_seen END);
  -- After a release or an expired lease (lapsed), this is a new attempt and not a replay.
  v_result.replayed := v_verdict NOT IN ('released', 'lapsed');
  IF v_result.verdict IN ('applied', 'skipped', 'duplicate') THEN
    IF v_result.replayed THEN v_result.previous := dedup.previous_of_claim(v_record); END IF;
    v_result.compensate := p_decision.compensate;
    v_result.changes := p_decision.changes;
  ELSIF v_result.verdict = 'in_progress' THEN
    v_result.owner := (dedup.read_text(v_record)).owner;
  END IF;
  RETURN v_result;
END $$;
