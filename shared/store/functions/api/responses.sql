-- Builds the responses and errors of the SQL API (callers.sql), as `services/region/src/wire` does
-- for REST. A dedup.answer is the verdict row that the application receives. A dedup.fact is a
-- key's decoded record, and its `kind` says whether this call granted it (stored it as `first`),
-- found it as a row or in an archive, or why there is none. base/record.sql explains a record's
-- `meta`, `ends` and `expires`.

-- Converts a home time in ms to a timestamp. The greatest bigint means forever, and becomes null.
CREATE OR REPLACE FUNCTION dedup.as_timestamp(ms bigint) RETURNS timestamptz
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN ms = 9223372036854775807 THEN NULL ELSE to_timestamp(ms / 1000::float8) END $$;

CREATE OR REPLACE FUNCTION dedup.raise_key_busy() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'lock_not_available',
    MESSAGE =
      'key-busy: another open transaction has locked this key or entity, or the database is overloaded',
    HINT = 'Nothing was changed. Roll back and try again in a moment.';
END $$;

CREATE OR REPLACE FUNCTION dedup.raise_archive_unreadable() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'data_corrupted',
    MESSAGE = 'cannot check this key: an archive in this home is unreadable',
    HINT = 'Nothing was changed. Roll back and contact the operator of this database.';
END $$;

-- The response to a check of a new key. Its expiry is rounded as it is stored, relative to
-- p_origin, the base time of the row's partition (base/clock.sql).
CREATE OR REPLACE FUNCTION dedup.first_response(p_key text, p_fence bigint, p_now bigint,
    p_window bigint, p_origin bigint) RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  v_stored_expiry int := dedup.t_in(p_origin, dedup.after(p_now, p_window));
  v_expires       bigint := dedup.t_out(p_origin, v_stored_expiry);
  v_response      dedup.answer;
BEGIN
  v_response.verdict := 'first';
  v_response.replayed := false;
  v_response.key := p_key;
  v_response.fence := dedup.fence_text(p_fence);
  v_response.attempt := 1;
  v_response.first_seen_at := dedup.as_timestamp(p_now);
  v_response.expires_at := dedup.as_timestamp(v_expires);
  RETURN v_response;
END $$;

-- The response to a request whose key has a granted, found or archived record. p_rules are the
-- topic's policy bits, and p_previous describes the attempt that a new record replaced. A retry of
-- the request that got `first` gets it again, with `replayed` set.
CREATE OR REPLACE FUNCTION dedup.record_response(p_record dedup.fact, p_request dedup.request,
    p_rules int, p_previous jsonb) RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  v_response dedup.answer;
BEGIN
  IF p_record.kind = dedup.kind_archived() THEN
    v_response.verdict :=
      replace(dedup.archived_verdict(p_record, p_request), 'archived', 'duplicate');
    IF v_response.verdict = 'mismatch' THEN RETURN v_response; END IF;
  ELSE
    v_response.verdict := CASE p_record.kind
      WHEN dedup.kind_found()
        THEN replace(dedup.verdict_of(p_record, p_request, p_rules), 'replay', 'first')
      ELSE 'first' END;
    v_response.first_seen_at := dedup.as_timestamp(p_record.first_seen);
    IF v_response.verdict = 'mismatch' THEN RETURN v_response; END IF;
    v_response.fence := dedup.fence_text(p_record.fence);
    v_response.attempt := dedup.attempt_of(p_record.meta);
  END IF;
  v_response.expires_at := dedup.as_timestamp(p_record.expires);
  IF p_record.kind <> dedup.kind_granted() THEN
    v_response.fingerprint_checked := p_record.fingerprint <> 0 AND p_request.fingerprint <> 0;
  END IF;
  CASE v_response.verdict
    WHEN 'first' THEN
      v_response.replayed := p_record.kind <> dedup.kind_granted();
      IF v_response.replayed THEN p_previous := dedup.previous_of_claim(p_record); END IF;
      IF p_request.lease_ms IS NOT NULL THEN
        v_response.lease_expires_at := dedup.as_timestamp(p_record.ends);
      END IF;
    WHEN 'duplicate' THEN
      v_response.outcome := dedup.outcome_name(p_record.meta);
      IF p_record.kind = dedup.kind_found() THEN
        v_response.completed_at := dedup.as_timestamp(p_record.ends);
      END IF;
      IF dedup.has_result(p_record.meta) THEN
        SELECT result.status, result.media_type, result.headers::jsonb, result.body, result.omitted,
               dedup.as_timestamp(result.keep_until_ms)
          INTO v_response.result_status, v_response.result_media_type, v_response.result_headers,
               v_response.result_body, v_response.result_omitted, v_response.result_expires_at
          FROM dedup.result_of(p_record.digest, p_record.fence, p_record.at_ms) result;
        v_response.result_omitted := NOT FOUND OR v_response.result_omitted;
      END IF;
    WHEN 'in_progress' THEN
      v_response.lease_expires_at := dedup.as_timestamp(p_record.ends);
      v_response.owner := (dedup.read_text(p_record)).owner;
    ELSE p_previous := dedup.previous_attempt(p_record);
  END CASE;
  IF p_previous IS NOT NULL THEN
    v_response.previous := dedup.public_attempt(p_previous);
  END IF;
  RETURN v_response;
END $$;

-- In observe mode every verdict is `first`, and would_be has the real one.
CREATE OR REPLACE FUNCTION dedup.observed_response(p_actual dedup.answer) RETURNS dedup.answer
  LANGUAGE plpgsql AS $$
DECLARE
  v_observed dedup.answer;
BEGIN
  IF p_actual.verdict = 'first' THEN
    v_observed := p_actual;
  ELSE
    v_observed.verdict := 'first';
    v_observed.replayed := false;
    v_observed.fence := p_actual.fence;
    v_observed.attempt := coalesce(p_actual.attempt, 1);
  END IF;
  v_observed.enforced := false;
  v_observed.would_be := p_actual.verdict;
  RETURN v_observed;
END $$;

-- Returns the response to a request and counts its verdict, or raises its error. A new key has
-- p_fence (its fencing token), and any other has p_decision.
CREATE OR REPLACE FUNCTION dedup.respond(p_context dedup.context, p_topic dedup.topic_state,
    p_request dedup.request, p_fence bigint, p_decision dedup.decision)
  RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  v_record   dedup.fact := CASE
    WHEN p_fence IS NULL THEN p_decision.fact
    ELSE dedup.granted_fact(p_request, p_fence, 1, p_context.now_ms, p_context.origin_ms) END;
  v_response dedup.answer;
  v_count    bigint;
BEGIN
  IF v_record.fence IS NOT NULL THEN
    v_response := dedup.record_response(v_record, p_request, p_topic.rules, p_decision.previous);
  ELSIF v_record.kind = dedup.kind_absent() THEN
    v_response.verdict := 'outside_window';
    v_response.first_until := dedup.as_timestamp(p_request.first_until);
  ELSIF dedup.is_observed(p_topic.rules) THEN
    v_response.verdict := 'undecided';
  ELSIF v_record.kind = dedup.kind_unreadable() THEN
    PERFORM dedup.raise_archive_unreadable();
  ELSE
    PERFORM dedup.raise_key_busy();
  END IF;
  v_count := nextval(dedup.sql_counter(p_topic.topic_id, dedup.counted_verdict(v_response)));
  IF dedup.is_observed(p_topic.rules) THEN v_response := dedup.observed_response(v_response); END IF;
  v_response.key := p_request.key;
  RETURN v_response;
END $$;

-- The result of dedup.is_first. Raises an error for any verdict but first and duplicate.
CREATE OR REPLACE FUNCTION dedup.verdict_as_boolean(p_response dedup.answer) RETURNS boolean
  LANGUAGE plpgsql AS $$
BEGIN
  CASE p_response.verdict
    WHEN 'first' THEN RETURN true;
    WHEN 'duplicate' THEN RETURN false;
    WHEN 'mismatch' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD013',
        MESSAGE = 'mismatch: the key was already used with a different fingerprint';
    WHEN 'in_progress' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD014',
        MESSAGE = 'in_progress: a claim holds this key, and its outcome is not known yet',
        HINT = 'Roll back and try again later.';
    WHEN 'outside_window' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD015',
        MESSAGE = 'outside_window: the key has no record and is too old to be accepted as first';
    WHEN 'exhausted' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD016',
        MESSAGE = 'exhausted: the key has used all attempts that the topic allows';
    ELSE
      RAISE EXCEPTION USING ERRCODE = 'DD017',
        MESSAGE = 'in_doubt: the outcome of the last attempt is unknown; an operator must resolve the key';
  END CASE;
END $$;
