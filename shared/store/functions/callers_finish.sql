-- Completing, releasing and extending a claim in a caller's own transaction. callers.sql lists the SQLSTATEs.

CREATE OR REPLACE FUNCTION dedup.finish_alone(p_op text, p_topic text, p_group text, p_digest uuid, p_fence bigint, p_failed boolean, p_lease bigint, p_note text,
    p_hash uuid, p_status int, p_omitted boolean, p_media text, p_headers text, p_body bytea, p_segment int, p_origin bigint, p_segments int[], OUT outcome text, OUT f dedup.fact)
  LANGUAGE plpgsql SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off AS $$
DECLARE
  r record;
BEGIN
  SELECT o.outcome, o.f INTO r FROM dedup.finish_one(p_op, p_topic, p_group, p_digest, p_fence, p_failed, p_lease, p_note, p_hash, p_status, p_omitted, p_media, p_headers, p_body,
    p_segment, p_origin, p_segments) o;
  outcome := r.outcome;
  f := r.f;
EXCEPTION WHEN lock_not_available THEN
  outcome := 'busy';
END $$;

-- One end of one claim. What is not this owner's to end is an error: the effect in the same transaction must not be committed.
CREATE OR REPLACE FUNCTION dedup.end_one(p_op text, p_token text, p_failed boolean, p_lease bigint, p_note text, p_status int, p_media text, p_headers jsonb, p_body bytea)
  RETURNS dedup.settled LANGUAGE plpgsql AS $$
DECLARE
  t         record;
  d         record;
  f         dedup.fact;
  w         dedup.settled;
  r         record;
  v_headers text;
  v_hash    uuid;
  v_omitted boolean;
  v_most    bigint;
BEGIN
  SELECT x.* INTO t FROM dedup.read_token(p_token) x;
  -- What an observer is told whose end changes nothing.
  w.enforced := false;
  w.replayed := false;
  w.state := CASE p_op WHEN 'complete' THEN 'done' WHEN 'release' THEN 'released' ELSE 'in_progress' END;
  IF t.fence = 0 THEN RETURN w; END IF;   -- (he would not have been first)
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);
  SELECT k.*, o.topic_id, o.rules, o.lease_ms, o.lease_max_ms, o.keep_results_ms INTO d FROM dedup.desk k LEFT JOIN dedup.topics o ON o.name = t.topic AND NOT o.deleted;
  PERFORM dedup.steady(d.timeline);
  IF d.shards IS NOT NULL THEN PERFORM dedup.need_unmoved_claim(t.digest, t.fence); END IF;
  PERFORM dedup.need_text('note', p_note, 4096, true);
  IF p_op = 'extend' THEN
    v_most := greatest(least(coalesce(d.lease_max_ms, 86400000), 86400000), 1000);
    IF p_lease NOT BETWEEN 1000 AND v_most THEN PERFORM dedup.refuse('lease_ms', format('must be between 1000 and %s', v_most)); END IF;
    IF p_lease IS NULL AND d.topic_id IS NULL THEN PERFORM dedup.refuse('lease_ms', 'is required because the claim''s topic was deleted'); END IF;
  ELSIF p_op = 'complete' AND NOT (p_status IS NULL AND p_media IS NULL AND p_headers IS NULL AND p_body IS NULL) THEN
    IF p_status NOT BETWEEN 100 AND 599 THEN PERFORM dedup.refuse('result_status', 'must be between 100 and 599'); END IF;
    PERFORM dedup.need_text('result_media_type', p_media, 1048576, false);
    v_headers := dedup.headers_text(p_headers);
    v_hash := dedup.result_hash(p_status, p_media, v_headers, p_body);
    -- Too large to keep: the record is done all the same. Counted as by REST: what it says, without the signs that JSON puts around it.
    v_omitted := coalesce(octet_length(p_body), 0) + coalesce(octet_length(p_media), 0)
      + (SELECT coalesce(sum(octet_length(e.key) + octet_length(e.value)), 0) FROM jsonb_each_text(coalesce(p_headers, '{}')) e) > 65536;
    IF v_omitted THEN p_media := NULL; v_headers := '{}'; p_body := NULL; END IF;
  END IF;
  SELECT o.outcome, o.f INTO r FROM dedup.finish_alone(p_op, t.topic, t.grp, t.digest, t.fence, p_failed, coalesce(p_lease, d.lease_ms), p_note,
    v_hash, p_status, v_omitted, p_media, v_headers, p_body, d.segment, d.origin, dedup.live_segments('{}')) o;
  f := r.f;
  IF dedup.is_observed(d.rules) AND r.outcome IN ('busy', 'already-completed', 'lease-lost') THEN RETURN w; END IF;
  IF r.outcome = 'busy' THEN
    PERFORM dedup.key_busy();
  ELSIF r.outcome = 'already-completed' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD021', MESSAGE = 'already-completed: the claim was already completed with a different outcome or result; nothing was changed',
      DETAIL = format('outcome %s, fence %s', dedup.outcome_name(f.meta), dedup.fence_text(f.fence));
  ELSIF r.outcome = 'lease-lost' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD020', MESSAGE = 'lease-lost: ' || CASE WHEN f.digest IS NULL THEN 'the key no longer has a record; nothing was changed'
        WHEN f.fence <> t.fence THEN 'the fence of this claim token is outdated; nothing was changed'
        WHEN dedup.is_done(f.meta) THEN 'the claim is already completed and cannot be released or extended; nothing was changed'
        ELSE 'the claim was released and cannot be completed or extended; nothing was changed' END,
      DETAIL = CASE WHEN f.digest IS NULL AND (dedup.is_claim_floored(t.topic, t.grp, t.digest, t.fence) OR EXISTS (SELECT 1 FROM dedup.forget_log g WHERE g.digest = t.digest)) THEN 'state forgotten'
                    WHEN f.digest IS NULL THEN 'state expired'
                    ELSE format('state %s, attempt %s, fence %s', dedup.state_name(f.meta), dedup.attempt_of(f.meta), dedup.fence_text(f.fence)) END,
      HINT = CASE WHEN f.fence = t.fence AND dedup.is_done(f.meta) THEN 'Roll back. The completed claim needs no further action.'
                  ELSE 'Roll back: you no longer own this key. Claim it again and act on the new verdict.' END;
  END IF;
  IF p_op = 'extend' AND f.ends > f.expires AND d.topic_id IS NOT NULL THEN PERFORM dedup.topic_used(d.topic_id, f.ends, f.at_ms); END IF;
  w.state := dedup.state_name(f.meta);
  w.replayed := r.outcome = 'replayed';
  w.enforced := NULL;
  IF p_op = 'complete' THEN w.result_stored := v_hash IS NOT NULL AND NOT v_omitted AND coalesce(d.keep_results_ms, -1) <> 0 AND f.at_ms < f.expires; END IF;
  IF p_op = 'extend' THEN w.lease_expires_at := dedup.at(f.ends); END IF;
  w.expires_at := dedup.at(f.expires);
  RETURN w;
END $$;

-- Ends a claim. In the transaction of the effect: call it first, and leave the effect out if it answers `replayed`.
CREATE OR REPLACE FUNCTION dedup.complete(claim_token text, outcome text DEFAULT 'succeeded', result_text text DEFAULT NULL, result_media_type text DEFAULT NULL,
    result_status int DEFAULT NULL, result_headers jsonb DEFAULT NULL, result_body bytea DEFAULT NULL)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF outcome IS NULL OR outcome NOT IN ('succeeded', 'failed') THEN PERFORM dedup.refuse('outcome', 'must be succeeded or failed'); END IF;
  IF result_text IS NOT NULL AND result_body IS NOT NULL THEN PERFORM dedup.refuse('result_body', 'must not be given together with result_text'); END IF;
  RETURN dedup.end_one('complete', claim_token, outcome = 'failed', NULL, NULL, result_status, result_media_type, result_headers, coalesce(result_body, convert_to(result_text, 'UTF8')));
END $$;

-- Gives a claim back: with this transaction's commit the key can be claimed again.
CREATE OR REPLACE FUNCTION dedup.release(claim_token text, note text DEFAULT NULL)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.end_one('release', claim_token, false, NULL, note, NULL, NULL, NULL, NULL);
END $$;

-- Prolongs a lease, counted from now.
CREATE OR REPLACE FUNCTION dedup.extend(claim_token text, lease_ms bigint DEFAULT NULL, note text DEFAULT NULL)
  RETURNS dedup.settled LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.end_one('extend', claim_token, false, lease_ms, note, NULL, NULL, NULL, NULL);
END $$;

GRANT EXECUTE ON FUNCTION dedup.complete(text, text, text, text, int, jsonb, bytea), dedup.release(text, text), dedup.extend(text, bigint, text) TO dedup_app;
