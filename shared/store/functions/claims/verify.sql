-- Starts and ends verifications. A consumer verifies a key in doubt by checking whether the work
-- happened, for example with its payment provider. An instance starts the verification after a
-- claim has returned in_doubt, and finish.sql extends or ends it. A dedup.fact is a decoded record,
-- and a dedup.found_record adds its row as it was read.
--
-- The key stays in doubt meanwhile, and its record keeps its attempt and times, so verdicts and
-- alerts need no special case. A verification takes two fences (fencing tokens). The record gets
-- the first, which invalidates every earlier claim token. The verifier's token has the second, and
-- the record takes that one only with the verifier's result. An operator who saw the record during
-- the verification therefore cannot reach the next attempt.
--
-- The verifier's lease is in the record's text: the row of dedup.claim_texts that has its readable
-- group, key, owner and note. It borrows the column `replaced`, which otherwise holds the previous
-- attempt of a running claim:
--   {"verification": {"fence", "token_fence", "request", "caller", "owner", "is_open", "ends"}}

-- Returns the record's latest verification, or null. p_replaced is from the record's text.
CREATE OR REPLACE FUNCTION dedup.verification_in(p_replaced jsonb, p_record dedup.fact)
  RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN dedup.is_open(p_record.meta) AND NOT dedup.is_running(p_record.meta)
               AND (p_replaced #>> '{verification,fence}')::bigint = p_record.fence
              THEN p_replaced -> 'verification' END $$;

CREATE OR REPLACE FUNCTION dedup.last_verification(p_record dedup.fact) RETURNS jsonb
  LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN dedup.is_open(p_record.meta) AND NOT dedup.is_running(p_record.meta)
              THEN dedup.verification_in((dedup.read_text(p_record)).replaced, p_record) END $$;

-- The fence in the verifier's token. A verification that release 0.5.0 stored has only one fence.
CREATE OR REPLACE FUNCTION dedup.token_fence(verification jsonb) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT coalesce(verification -> 'token_fence', verification -> 'fence')::bigint $$;

-- Returns the verification of the record with this fence while the verifier's lease is active, or
-- null.
CREATE OR REPLACE FUNCTION dedup.active_verification_v1(p_digest uuid, p_fence bigint) RETURNS text
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off AS $$
DECLARE
  v_verification jsonb := (
    SELECT texts.replaced -> 'verification' FROM dedup.claim_texts texts
     WHERE texts.digest = p_digest AND texts.fence = p_fence);
BEGIN
  RETURN CASE WHEN (v_verification -> 'fence')::bigint = p_fence
               AND (v_verification -> 'is_open')::boolean
               AND dedup.now_ms() < (v_verification -> 'ends')::bigint
              THEN v_verification END;
END $$;
GRANT EXECUTE ON FUNCTION dedup.active_verification_v1 TO dedup_service;

-- Adds the end of a verification to the audit log. p_result is happened, not-happened or failed.
CREATE OR REPLACE FUNCTION dedup.audit_verification(p_record dedup.fact, p_topic text,
    p_verification jsonb, p_result text, p_note text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason, details)
    VALUES (p_record.at_ms, p_verification ->> 'caller', 'verify-' || p_result, p_topic,
            (dedup.read_text(p_record)).grp, p_record.digest, '',
            jsonb_strip_nulls(jsonb_build_object(
              'owner', p_verification -> 'owner', 'note', p_note,
              'attempt', dedup.attempt_of(p_record.meta), 'fence', p_record.fence)));
END $$;

-- Replaces the found record and its text. Raises SQLSTATE DD998 (rows.sql) if either has changed
-- since it was read. The text needs its own check, because a verification can change it alone.
CREATE OR REPLACE FUNCTION dedup.save_verification(p_found dedup.found_record,
    p_old_text dedup.claim_texts, p_new_record dedup.fact, p_new_text dedup.claim_texts)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.update_rows(ARRAY[p_found.stored], ARRAY[p_new_record], 'move');
  IF (dedup.read_text(p_found.fact)).replaced IS DISTINCT FROM p_old_text.replaced THEN
    PERFORM dedup.raise_record_changed();
  END IF;
  PERFORM dedup.save_texts(ARRAY[p_new_text]);
  PERFORM dedup.index_claims(ARRAY[p_new_record.digest]);
END $$;

-- Gives a verified record the fence of its verifier's token, so that the token can complete it.
CREATE OR REPLACE FUNCTION dedup.take_token_fence(p_found dedup.found_record, p_fence bigint)
  RETURNS dedup.found_record LANGUAGE plpgsql AS $$
DECLARE
  v_record   dedup.fact := p_found.fact;
  v_row      dedup.claims := p_found.stored;
  v_old_text dedup.claim_texts := dedup.read_text(v_record);
  v_new_text dedup.claim_texts := v_old_text;
BEGIN
  v_record.fence := p_fence;
  v_row.fence := p_fence;
  v_new_text.fence := p_fence;
  v_new_text.replaced := NULL;
  PERFORM dedup.save_verification(p_found, v_old_text, v_record, v_new_text);
  p_found.fact := v_record;
  p_found.stored := v_row;
  RETURN p_found;
END $$;

-- Starts to verify a key that has been in doubt, and unverified, for p_after_ms. p_request is the
-- hash of the request id, and p_item the request's position in its batch. The status of the
-- returned row is one of:
--   verifying    the row has the fence of the verifier's token, and the end of the lease
--   reverifying  as verifying, but the lease of the previous verification had expired
--   replayed     this request has already started the verification
--   lease-lost   the key has another state, or p_after_ms has not passed yet
CREATE OR REPLACE FUNCTION dedup.start_verification(p_context dedup.context, p_item int,
    p_digest uuid, p_topic text, p_group text, p_request bigint, p_after_ms bigint,
    p_lease_ms bigint, p_caller text, p_owner text)
  RETURNS dedup.finish_row LANGUAGE plpgsql SET lock_timeout = '3ms' AS $$
DECLARE
  v_topic             dedup.topics :=
    (SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.name = p_topic);
  v_found             dedup.found_record := dedup.segment_record(p_context, p_digest);
  v_record            dedup.fact := v_found.fact;
  v_old_text          dedup.claim_texts := dedup.read_text(v_record);
  v_new_text          dedup.claim_texts := v_old_text;
  v_last_verification jsonb := dedup.verification_in(v_old_text.replaced, v_record);
  v_was_open          boolean := (v_last_verification -> 'is_open')::boolean IS TRUE;
  v_ends              bigint := (v_last_verification -> 'ends')::bigint;
  v_token_fence       bigint := dedup.token_fence(v_last_verification);
  v_response          dedup.finish_row;
BEGIN
  IF dedup.record_state(v_record.meta, v_record.expires, v_record.ends, p_context.now_ms,
                        v_topic.rules) IS DISTINCT FROM 'in_doubt'
    OR v_record.fence IS NULL THEN
    RETURN dedup.row_without_record(p_item, 'lease-lost');
  ELSIF v_was_open AND (v_last_verification -> 'request')::bigint = p_request
    AND p_context.now_ms < v_ends THEN
    v_response := dedup.row_of_record(p_item, 'replayed', v_record, NULL);
  ELSIF p_context.now_ms < greatest(v_record.ends, v_ends) + p_after_ms THEN
    RETURN dedup.row_without_record(p_item, 'lease-lost');
  ELSE
    IF v_was_open THEN
      PERFORM dedup.audit_verification(v_record, p_topic, v_last_verification, 'failed',
                                       'its lease expired');
    END IF;
    v_record := dedup.stored_fact(v_found);
    v_record.fence := dedup.fence_base() | nextval('dedup.fence_counter');
    v_token_fence := dedup.fence_base() | nextval('dedup.fence_counter');
    -- Store an expired lease as ended, so that the new token cannot pass for the claim's owner.
    IF dedup.is_running(v_record.meta) THEN
      v_record.meta := dedup.lapsed_meta(v_record.meta);
    END IF;
    -- A lease is at most as long as the window.
    v_ends := p_context.now_ms + least(p_lease_ms, v_record.expires - v_record.first_seen);
    v_new_text := (
      p_digest, v_record.fence, v_topic.topic_id, p_group,
      v_new_text.key, v_new_text.owner, v_new_text.note,
      jsonb_build_object('verification', jsonb_build_object(
        'fence', v_record.fence, 'token_fence', v_token_fence, 'request', p_request,
        'caller', p_caller, 'owner', p_owner, 'is_open', true, 'ends', v_ends)));
    PERFORM dedup.save_verification(v_found, v_old_text, v_record, v_new_text);
    v_response := dedup.row_of_record(
      p_item, CASE WHEN v_was_open THEN 'reverifying' ELSE 'verifying' END, v_record, NULL);
    v_response.expires := (v_found.fact).expires;
  END IF;
  v_response.fence := v_token_fence;
  v_response.ends := v_ends;
  RETURN v_response;
END $$;

-- Calls start_verification for each element of the arrays. A key that is locked, or changes
-- meanwhile, gets the status `busy`. api/instances.sql describes the first three arguments and the
-- rows.
CREATE OR REPLACE FUNCTION dedup.start_verifications_v1(p_home uuid, p_secret bytea,
    p_not_after bigint, p_digests uuid[], p_topics text[], p_groups text[], p_requests bigint[],
    p_after_ms bigint[], p_leases bigint[], p_callers text[], p_owners text[])
  RETURNS dedup.finish_row[] LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_context dedup.context := dedup.read_context(true);
  v_status  text := coalesce(dedup.rejection(v_context, p_home, p_secret, p_not_after), 'ok');
  v_rows    dedup.finish_row[];
BEGIN
  FOR v_item IN 1 .. cardinality(p_digests) LOOP
    EXIT WHEN v_status <> 'ok';
    BEGIN
      v_rows[v_item] := dedup.start_verification(
        v_context, v_item, p_digests[v_item], p_topics[v_item], p_groups[v_item],
        p_requests[v_item], p_after_ms[v_item], p_leases[v_item], p_callers[v_item],
        p_owners[v_item]);
    EXCEPTION WHEN SQLSTATE 'DD998' OR lock_not_available THEN
      v_rows[v_item] := dedup.row_without_record(v_item, 'busy');
    END;
  END LOOP;
  RETURN v_rows || dedup.finish_call_row(v_context, v_status);
END $$;
GRANT EXECUTE ON FUNCTION dedup.start_verifications_v1 TO dedup_service;

-- Applies any operation but a completion to the record's open verification. The status is one of:
--   extended      the verifier's lease was extended
--   unverified    after a release of any kind; the key stays in doubt
--   not-happened  the next attempt is running under the token's fence. If no attempt is left, the
--                 key is released and exhausted instead
CREATE OR REPLACE FUNCTION dedup.finish_verification(p_item int, p_operation text,
    p_request dedup.finish_item, p_found dedup.found_record, p_verification jsonb)
  RETURNS dedup.finish_row LANGUAGE plpgsql AS $$
DECLARE
  v_topic    dedup.topics :=
    (SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.name = p_request.topic);
  v_record   dedup.fact := p_found.fact;
  v_old_text dedup.claim_texts := dedup.read_text(v_record);
  v_new_text dedup.claim_texts := v_old_text;
  v_ends     bigint :=
    v_record.at_ms + least(coalesce(p_request.lease_ms, 0), v_record.expires - v_record.first_seen);
  v_status   text := CASE p_operation WHEN 'extend' THEN 'extended'
                                      WHEN 'not_happened' THEN 'not-happened'
                                      ELSE 'unverified' END;
  v_response dedup.finish_row;
BEGIN
  IF v_status <> 'extended' THEN
    PERFORM dedup.audit_verification(v_record, p_request.topic, p_verification,
                                     replace(v_status, 'unverified', 'failed'), p_request.note);
  END IF;
  IF v_status <> 'not-happened' THEN
    v_new_text.replaced := jsonb_build_object('verification',
      p_verification || jsonb_build_object('is_open', v_status = 'extended', 'ends', v_ends));
  ELSIF dedup.is_last_attempt(v_record.meta, v_topic.rules) THEN
    v_record.meta := dedup.released_meta(v_record.meta);
    v_new_text.replaced := NULL;
  ELSE
    v_record.meta := dedup.with_attempt(dedup.claim_meta(), dedup.attempt_of(v_record.meta) + 1);
    v_record.request_hash := (p_verification -> 'request')::bigint;
    v_record.ends := v_ends;
    v_new_text.replaced := dedup.attempt_json(p_found.fact, v_new_text.owner, v_new_text.note);
    v_new_text.owner := p_verification ->> 'owner';
    v_new_text.note := p_request.note;
  END IF;
  IF v_status = 'not-happened' THEN
    v_record.fence := p_request.fence;
    v_new_text.fence := p_request.fence;
    v_record.expires := dedup.expiry_after_hold(p_found.fact, v_topic);
  END IF;
  IF dedup.is_running(v_record.meta) THEN
    v_record.first_seen := v_record.at_ms;
    v_record.expires := greatest(v_record.expires, dedup.after(v_record.at_ms, v_topic.window_ms));
  END IF;
  PERFORM dedup.save_verification(p_found, v_old_text, v_record, v_new_text);
  IF v_record.expires > (p_found.fact).expires THEN
    PERFORM dedup.record_new_window(v_record, v_topic.topic_id);
  END IF;
  v_response := dedup.row_of_record(p_item, v_status, v_record, NULL);
  v_response.fence := p_request.fence;
  v_response.ends := v_ends;
  -- A claim that is held in doubt does not expire, whatever its row says (holds.sql).
  IF dedup.is_held(v_record.meta, v_record.expires, v_record.ends, v_record.at_ms,
                   v_topic.rules, v_topic.hold_from_ms) THEN
    v_response.expires := dedup.forever();
  END IF;
  RETURN v_response;
END $$;
