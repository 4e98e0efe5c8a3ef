-- dedup.complete, dedup.release and dedup.extend, which an application calls with a claim token
-- inside its own transaction. "Finish" stands for any of the three. A dedup.finish_item is the
-- request, a dedup.finish_row is its outcome from claims/finish.sql, and a dedup.settled is the row
-- that the application receives. A token names its claim by the key's digest (hash) and a fence
-- (fencing token). callers.sql lists the SQLSTATEs.

-- Validates a result and adds it to a request. One above 64 KiB is omitted, and the claim is still
-- completed. As in REST, its size excludes JSON punctuation.
CREATE OR REPLACE FUNCTION dedup.with_valid_result(p_request dedup.finish_item, p_status int,
    p_media_type text, p_headers jsonb, p_body bytea)
  RETURNS dedup.finish_item LANGUAGE plpgsql AS $$
BEGIN
  IF p_status NOT BETWEEN 100 AND 599 THEN
    PERFORM dedup.reject_argument('result_status', 'must be between 100 and 599');
  END IF;
  PERFORM dedup.validate_text('result_media_type', p_media_type, 1048576, false);
  p_request.status := p_status;
  p_request.headers := dedup.headers_text(p_headers);
  p_request.result_hash := dedup.result_hash(p_status, p_media_type, p_request.headers, p_body);
  p_request.omitted := 65536 < coalesce(octet_length(p_body), 0)
    + coalesce(octet_length(p_media_type), 0)
    + (SELECT coalesce(sum(octet_length(header.key) + octet_length(header.value)), 0)
         FROM jsonb_each_text(p_headers) header);
  IF p_request.omitted THEN
    p_request.headers := '{}';
  ELSE
    p_request.media_type := p_media_type;
    p_request.body := p_body;
  END IF;
  RETURN p_request;
END $$;

-- Applies the operation with a lock timeout that does not leak into the caller's transaction. The
-- status is `busy` if the claim is locked or keeps changing.
CREATE OR REPLACE FUNCTION dedup.finish_for_caller(p_context dedup.context, p_operation text,
    p_request dedup.finish_item) RETURNS dedup.finish_row LANGUAGE plpgsql
  SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN coalesce((dedup.try_finish(p_context, p_operation, ARRAY[p_request]))[1],
                  dedup.row_without_record(1, 'busy'));
END $$;

-- Raises the error for an operation that was not applied. An error aborts the caller's transaction,
-- so the effect in it cannot commit.
CREATE OR REPLACE FUNCTION dedup.raise_finish_error(p_row dedup.finish_row, p_token_fence bigint)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_row.status = 'busy' THEN
    PERFORM dedup.raise_key_busy();
  ELSIF p_row.status = 'already-completed' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD021',
      MESSAGE = 'already-completed: the claim was already completed with a different outcome or '
                'result; nothing was changed',
      DETAIL = format('outcome %s, fence %s',
                      dedup.outcome_name(p_row.meta), dedup.fence_text(p_row.fence));
  END IF;
  RAISE EXCEPTION USING ERRCODE = 'DD020',
    MESSAGE = format('lease-lost: %s; nothing was changed', CASE
      WHEN p_row.fence IS NULL THEN 'the key no longer has a record'
      WHEN p_row.fence <> p_token_fence THEN 'the fence of this claim token is outdated'
      WHEN dedup.is_done(p_row.meta)
        THEN 'the claim is already completed and cannot be released or extended'
      ELSE 'the claim was released and cannot be completed or extended' END),
    DETAIL = CASE
      WHEN p_row.status = 'forgotten' THEN 'state forgotten'
      WHEN p_row.fence IS NULL THEN 'state expired'
      ELSE format('state %s, attempt %s, fence %s', dedup.state_name(p_row.meta),
                  dedup.attempt_of(p_row.meta), dedup.fence_text(p_row.fence)) END,
    HINT = CASE WHEN p_row.fence = p_token_fence AND dedup.is_done(p_row.meta)
      THEN 'Roll back. The completed claim needs no further action.'
      ELSE 'Roll back: you no longer own this key. Claim it again and act on the new verdict.' END;
END $$;

-- Completes, releases or extends one claim. p_operation is complete, extend, release, or the kind
-- of a release (no_effect or not_started).
CREATE OR REPLACE FUNCTION dedup.finish_single(p_operation text, p_token text, p_failed boolean,
    p_lease bigint, p_note text, p_status int, p_media text, p_headers jsonb, p_body bytea)
  RETURNS dedup.settled LANGUAGE plpgsql AS $$
DECLARE
  v_context  dedup.context;
  v_request  dedup.finish_item;
  v_row      dedup.finish_row;
  v_response dedup.settled;
  v_settings record;
BEGIN
  SELECT token.*, p_failed, p_note
    INTO v_request.topic, v_request.grp, v_request.digest, v_request.fence,
         v_request.failed, v_request.note
    FROM dedup.read_token(p_token) token;
  -- In a topic in observe mode, every claim gets `first`. If its real verdict was another one, its
  -- token has fence 0, and this call must succeed without changing anything. Prepare that response
  -- first. A lost lease in such a topic gets it too.
  v_response.enforced := false;
  v_response.replayed := false;
  v_response.state := CASE p_operation WHEN 'complete' THEN 'done' WHEN 'extend' THEN 'in_progress'
                                       ELSE 'released' END;
  IF v_request.fence = 0 THEN RETURN v_response; END IF;
  v_context := dedup.read_caller_context();
  SELECT h.shards, topic_row.rules, topic_row.lease_ms, topic_row.lease_max_ms,
         topic_row.keep_results_ms
    INTO v_settings
    FROM dedup.home h
    LEFT JOIN dedup.topics topic_row ON topic_row.name = v_request.topic AND NOT topic_row.deleted;
  IF v_settings.shards IS NOT NULL THEN
    PERFORM dedup.require_unmoved_claim(v_request.digest, v_request.fence);
  END IF;
  PERFORM dedup.validate_text('note', p_note, 4096, true);
  IF p_operation = 'extend' THEN
    -- The limit is at most a day, even if the topic was deleted.
    PERFORM dedup.validate_lease(p_lease, least(v_settings.lease_max_ms, 86400000));
    v_request.lease_ms := coalesce(p_lease, v_settings.lease_ms);
    IF v_request.lease_ms IS NULL THEN
      PERFORM dedup.reject_argument('lease_ms', 'is required because the claim''s topic was deleted');
    END IF;
  ELSIF num_nonnulls(p_status, p_media, p_headers, p_body) > 0 THEN
    v_request := dedup.with_valid_result(v_request, p_status, p_media, p_headers, p_body);
  END IF;
  v_row := dedup.finish_for_caller(v_context, p_operation, v_request);
  -- These statuses are successes. The last two end a verification (claims/verify.sql).
  IF v_row.status NOT IN ('done', 'released', 'extended', 'replayed', 'happened', 'unverified') THEN
    IF dedup.is_observed(v_settings.rules) THEN RETURN v_response; END IF;
    PERFORM dedup.raise_finish_error(v_row, v_request.fence);
  END IF;
  v_response.enforced := NULL;
  v_response.replayed := v_row.status = 'replayed';
  v_response.expires_at := dedup.as_timestamp(v_row.expires);
  IF p_operation = 'complete' THEN
    v_response.result_stored := v_request.omitted IS FALSE
      AND v_settings.keep_results_ms IS DISTINCT FROM 0
      AND v_row.at_ms < v_row.expires;
  ELSIF p_operation = 'extend' THEN
    v_response.lease_expires_at := dedup.as_timestamp(v_row.ends);
    v_response.state := dedup.state_name(v_row.meta);
  ELSIF dedup.is_held_failure(v_row.meta)
    OR dedup.is_open(v_row.meta) AND dedup.has_hold_policy(v_settings.rules) THEN
    v_response.state := 'in_doubt';
    v_response.expires_at := NULL;
  END IF;
  RETURN v_response;
END $$;

-- Completes a claim. If the effect is in the same transaction, call this first, and skip the effect
-- if the response has `replayed` set.
CREATE OR REPLACE FUNCTION dedup.complete(claim_token text, outcome text DEFAULT 'succeeded',
    result_text text DEFAULT NULL, result_media_type text DEFAULT NULL,
    result_status int DEFAULT NULL, result_headers jsonb DEFAULT NULL, result_body bytea DEFAULT NULL)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off AS $$
BEGIN
  IF outcome IS NULL OR outcome NOT IN ('succeeded', 'failed') THEN
    PERFORM dedup.reject_argument('outcome', 'must be succeeded or failed');
  END IF;
  IF result_text IS NOT NULL AND result_body IS NOT NULL THEN
    PERFORM dedup.reject_argument('result_body', 'must not be given together with result_text');
  END IF;
  RETURN dedup.finish_single('complete', claim_token, outcome = 'failed', NULL, NULL,
    result_status, result_media_type, result_headers,
    coalesce(result_body, convert_to(result_text, 'UTF8')));
END $$;

-- Releases a claim after a failure. The topic's on_failure decides whether it can be claimed again.
CREATE OR REPLACE FUNCTION dedup.release(claim_token text, note text DEFAULT NULL)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off AS $$
BEGIN
  RETURN dedup.finish_single('release', claim_token, false, NULL, note, NULL, NULL, NULL, NULL);
END $$;

-- Releases a claim, and says whether the work failed, had no effect or was not started. It has no
-- defaults, because they would make a call with fewer arguments ambiguous.
CREATE OR REPLACE FUNCTION dedup.release(claim_token text, note text, kind text)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF kind NOT IN ('failed', 'no_effect', 'not_started') THEN
    PERFORM dedup.reject_argument('kind', 'must be failed, no_effect or not_started');
  END IF;
  RETURN dedup.finish_single(coalesce(nullif(kind, 'failed'), 'release'), claim_token, false, NULL,
                             note, NULL, NULL, NULL, NULL);
END $$;
GRANT EXECUTE ON FUNCTION dedup.release(text, text, text) TO dedup_app;

-- Extends a lease, counted from now.
CREATE OR REPLACE FUNCTION dedup.extend(claim_token text, lease_ms bigint DEFAULT NULL,
    note text DEFAULT NULL) RETURNS dedup.settled
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.finish_single('extend', claim_token, false, lease_ms, note, NULL, NULL, NULL, NULL);
END $$;

GRANT EXECUTE ON FUNCTION dedup.complete(text, text, text, text, int, jsonb, bytea),
  dedup.release(text, text), dedup.extend(text, bigint, text) TO dedup_app;
