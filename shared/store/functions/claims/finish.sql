-- Finishes claims, which means to complete, release or extend them, for instances, applications
-- that call the SQL API, and operators. A request (dedup.finish_item) can change a record only if
-- its claim token has the record's current fence (fencing token), which rises with each new owner.
--
-- A record is what the home stores for a key, under its digest (a hash). A dedup.fact is a decoded
-- record, in which `meta` is the state, `ends` the end of the lease and `expires` the end of the
-- window (base/record.sql). A claim's group, key, owner and note are its texts (texts.sql).
--
-- p_operation is complete, extend, one of the releases in release.sql, or not_happened. That one
-- ends a verification: a consumer's check of whether the work of a key in doubt ran (verify.sql).
-- Each request gets a dedup.finish_row as its response, with one of these statuses:
--   done, released, extended  the operation was applied
--   happened                  a completion has ended a verification; see verify.sql for others
--   replayed                  the same completion or release was applied before
--   already-completed         it was completed before, with another outcome or result
--   lease-lost                the token is no longer valid. The row has the key's record, if any
--   forgotten                 an operator has deleted the key, or all keys of its topic or group
--   busy, contended           the key is locked: possibly for long (busy), or briefly (contended)

-- Whether an operator has deleted all keys of the claim's topic or group. That leaves the rows in
-- place, and stores a floor in dedup.floors: the lowest fence that is still valid. The floor of a
-- whole topic has the group ''.
CREATE OR REPLACE FUNCTION dedup.is_floored(p_topic text, p_group text, p_fence bigint)
  RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM dedup.topics topic JOIN dedup.floors floor USING (topic_id)
     WHERE topic.name = p_topic AND floor.grp IN ('', p_group) AND p_fence < floor.fence);
END $$;

-- Calls is_floored for a claim token. A token of release 0.1.0-alpha names no group, so the claim's
-- texts supply it.
CREATE OR REPLACE FUNCTION dedup.is_claim_floored(p_topic text, p_group text, p_digest uuid,
    p_fence bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_group IS NULL THEN
    SELECT texts.grp INTO p_group FROM dedup.text_of(p_digest, p_fence, dedup.claim_meta()) texts;
  END IF;
  RETURN dedup.is_floored(p_topic, coalesce(p_group, ''), p_fence);
END $$;

-- A response with only a status. `item` is the request's position in the call.
CREATE OR REPLACE FUNCTION dedup.row_without_record(item int, status text) RETURNS dedup.finish_row
  LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_response dedup.finish_row;
BEGIN
  v_response.item := item;
  v_response.status := status;
  RETURN v_response;
END $$;

-- Returns, for each request, the record with the token's fence. If there is none, it returns the
-- key's current record in the segments (partitions of dedup.claims), or else null.
CREATE OR REPLACE FUNCTION dedup.find_claims(p_context dedup.context, p_requests dedup.finish_item[])
  RETURNS dedup.found_record[] LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_records dedup.found_record[];
  v_current dedup.found;
BEGIN
  -- The segments are sorted newest first, so the first probe usually finds the claim. OFFSET 0
  -- keeps the subquery one index probe per segment, instead of a join.
  v_records := ARRAY(
    SELECT (SELECT decoded.record
              FROM (SELECT unnest(p_context.segments) AS segment) searched,
                   LATERAL (SELECT ROW(claim.*)::dedup.claims AS stored FROM dedup.claims claim
                             WHERE claim.segment_id = searched.segment
                               AND claim.digest = (item.request).digest
                               AND claim.fence = (item.request).fence OFFSET 0) hit,
                   dedup.as_record(hit.stored, p_context.now_ms) decoded
             LIMIT 1)
      FROM (SELECT unnest(p_requests) AS request) item);
  IF array_position(v_records, NULL) IS NULL THEN RETURN v_records; END IF;
  p_context.archives := '{}';
  v_current := dedup.find_records(p_context, ARRAY(SELECT (unnest(p_requests)).digest), NULL, NULL);
  RETURN ARRAY(
    SELECT coalesce(item.own, item.other)
      FROM (SELECT unnest(v_records) AS own, unnest(v_current.records) AS other) item);
END $$;

-- Returns the record of a running claim as the operation leaves it, and writes nothing. p_topic is
-- null if the topic does not exist in this home. p_replaced describes the previous attempt, which
-- the release not_started restores.
CREATE OR REPLACE FUNCTION dedup.finished_claim(p_record dedup.fact, p_operation text,
    p_request dedup.finish_item, p_topic dedup.topics, p_replaced jsonb)
  RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_expires bigint := dedup.expiry_after_hold(p_record, p_topic);
BEGIN
  p_record.ends := p_record.at_ms;   -- at_ms is the time of the lookup
  IF p_operation = 'complete' THEN
    -- A receipt identifies the consumer's inbox table. It is stored in place of the request hash,
    -- which a completed claim no longer needs.
    p_record.meta := dedup.with_receipt(
      dedup.completed_meta(p_record.meta, p_request.failed, p_request.result_hash IS NOT NULL),
      p_request.inbox_receipt);
    p_record.request_hash := coalesce(p_request.inbox_receipt, p_record.request_hash);
  ELSIF p_operation = 'extend' THEN
    -- A lease is at most as long as the window.
    p_record.ends := p_record.at_ms + least(p_request.lease_ms, p_record.expires - p_record.first_seen);
  ELSIF p_operation = 'not_started' THEN
    p_record := dedup.restored_claim(p_record, p_replaced, p_topic.rules);
  ELSIF p_operation = 'release' AND dedup.has_hold_policy(p_topic.rules) THEN
    p_record.meta := dedup.held_failure_meta(p_record.meta);
  ELSE
    p_record.meta := dedup.released_meta(p_record.meta);
  END IF;
  IF p_operation <> 'not_started' AND NOT dedup.is_open(p_record.meta) THEN
    p_record.expires := v_expires;
  END IF;
  RETURN p_record;
END $$;

-- A response with a status and the key's record.
CREATE OR REPLACE FUNCTION dedup.row_of_record(p_item int, p_status text, p_record dedup.fact,
    p_result_kept text) RETURNS dedup.finish_row LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_item, p_status, p_record.fence, p_record.request_hash, p_record.fingerprint,
          p_record.first_seen, p_record.expires, p_record.ends, p_record.meta, p_record.at_ms,
          p_result_kept, /* the fields of the call's last row: */ NULL, NULL, NULL, NULL
         )::dedup.finish_row $$;

-- The response to a request that changes nothing, because p_record is not its running claim. It
-- distinguishes the retry of an applied request from a token that is no longer valid. A client
-- repeats a release whose response was lost, and an error would suggest that it had lost its lease.
CREATE OR REPLACE FUNCTION dedup.unchanged_row(p_item int, p_record dedup.fact, p_operation text,
    p_request dedup.finish_item) RETURNS dedup.finish_row LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_response    dedup.finish_row := dedup.row_of_record(p_item, 'lease-lost', p_record, NULL);
  v_result_hash uuid;
BEGIN
  IF p_record.fence IS NULL THEN
    IF EXISTS (SELECT FROM dedup.forget_log forget WHERE forget.digest = p_request.digest) THEN
      v_response.status := 'forgotten';
    END IF;
  ELSIF p_record.fence <> p_request.fence OR dedup.is_check(p_record.meta) THEN
    RETURN v_response;
  ELSIF NOT dedup.is_done(p_record.meta) AND dedup.is_release(p_operation) THEN
    v_response.status := 'replayed';
  ELSIF dedup.is_done(p_record.meta) AND p_operation = 'complete' THEN
    IF dedup.has_result(p_record.meta) THEN
      SELECT stored.result_hash, dedup.result_kept(stored.omitted, stored.keep_until_ms IS NOT NULL)
        INTO v_result_hash, v_response.result_kept
        FROM dedup.result_of(p_request.digest, p_request.fence, p_record.at_ms) stored;
    END IF;
    v_response.status := CASE WHEN dedup.is_failed(p_record.meta) = p_request.failed
                               AND v_result_hash IS NOT DISTINCT FROM p_request.result_hash
                              THEN 'replayed' ELSE 'already-completed' END;
  END IF;
  RETURN v_response;
END $$;

-- Stores the results of completed claims, and deletes their texts, unless the topic has
-- `keep_key = always`. The arrays have one element per claim.
CREATE OR REPLACE FUNCTION dedup.after_completions(p_context dedup.context,
    p_requests dedup.finish_item[], p_records dedup.fact[], p_keep_results_ms bigint[],
    p_keeps_key boolean[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM CASE WHEN item.keeps_key THEN dedup.index_claims(array_agg((item.request).digest))
               ELSE dedup.delete_texts(array_agg((item.request).digest)) END,
          CASE WHEN count((item.request).result_hash) > 0 THEN dedup.insert_results(
            p_segment => p_context.current_segment,
            p_now => p_context.now_ms,
            p_digests => array_agg((item.request).digest),
            p_fences => array_agg((item.request).fence),
            p_expires => array_agg((item.record).expires),
            p_keep_ms => array_agg(item.keep_ms),
            p_hashes => array_agg((item.request).result_hash),
            p_statuses => array_agg((item.request).status),
            p_omitted => array_agg((item.request).omitted),
            p_media_types => array_agg((item.request).media_type),
            p_headers => array_agg((item.request).headers),
            p_bodies => array_agg((item.request).body)) END
     FROM (SELECT unnest(p_requests) AS request, unnest(p_records) AS record,
                  unnest(p_keep_results_ms) AS keep_ms, unnest(p_keeps_key) AS keeps_key) item
    GROUP BY item.keeps_key;
END $$;

-- Stores the notes of released or extended claims. not_started restores the owner and note of the
-- previous attempt instead.
CREATE OR REPLACE FUNCTION dedup.store_notes(p_operation text, p_requests dedup.finish_item[],
    p_facts dedup.fact[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_restores boolean := p_operation = 'not_started';
BEGIN
  PERFORM dedup.save_texts(ARRAY(
    SELECT (texts.digest, texts.fence, texts.topic_id, texts.grp, texts.key,
            CASE WHEN v_restores THEN texts.replaced ->> 'owner' ELSE texts.owner END,
            CASE WHEN v_restores THEN texts.replaced ->> 'note' ELSE (item.request).note END,
            texts.replaced)::dedup.claim_texts
      FROM (SELECT unnest(p_requests) AS request, unnest(p_facts) AS record) item,
           dedup.text_of((item.record).digest, (item.record).fence, (item.record).meta) texts
     WHERE v_restores OR (item.request).note IS NOT NULL));
END $$;

-- Applies the operation to the running claims among the requests, and returns a response for each
-- request. It computes the new records in a loop, and then writes them together. Raises DD998 if
-- another transaction has changed one of these claims since it was read.
--
-- not_happened ends the verification of a key in doubt. If it is retried once the claim is running
-- again, it only extends the lease.
CREATE OR REPLACE FUNCTION dedup.finish_claims(p_context dedup.context, p_operation text,
    p_requests dedup.finish_item[]) RETURNS dedup.finish_row[] LANGUAGE plpgsql AS $$
DECLARE
  v_found               dedup.found_record[] := dedup.find_claims(p_context, p_requests);
  v_requested_operation text := p_operation;
  v_status              text := CASE WHEN p_operation = 'complete' THEN 'done'
                                     WHEN dedup.is_release(p_operation) THEN 'released'
                                     ELSE 'extended' END;
  v_previous_attempts   jsonb[];
  v_verification        jsonb;
  v_request             dedup.finish_item;
  v_record              dedup.fact;
  v_topic               dedup.topics;
  v_responses           dedup.finish_row[];
  v_has_notes           boolean := p_operation = 'not_started';
  -- One element for each request that is applied:
  v_applied             dedup.finish_item[];
  v_old_rows            dedup.claims[];
  v_new_records         dedup.fact[];
  v_keep_results_ms     bigint[];
  v_keeps_key           boolean[];
BEGIN
  IF p_operation = 'not_happened' THEN p_operation := 'extend'; END IF;
  IF p_operation = 'not_started' THEN
    v_previous_attempts := ARRAY(
      SELECT (SELECT texts.replaced
                FROM dedup.text_of((item.record).digest, (item.record).fence, (item.record).meta) texts)
        FROM (SELECT (unnest(v_found)).fact AS record) item);
  END IF;
  FOR v_item IN 1 .. cardinality(p_requests) LOOP
    v_request := p_requests[v_item];
    v_record := v_found[v_item].fact;
    v_verification := NULL;
    IF NOT dedup.is_running(v_record.meta) THEN
      v_verification := dedup.last_verification(v_record);
    END IF;
    -- A verifier's token has a fence that the record does not have yet (verify.sql).
    IF dedup.token_fence(v_verification) = v_request.fence THEN
      v_record := dedup.stored_fact(v_found[v_item]);
      v_found[v_item].fact := v_record;
      v_record.fence := v_request.fence;
    END IF;
    IF v_record.fence <> v_request.fence OR NOT (v_verification -> 'is_open')::boolean THEN
      v_verification := NULL;
    END IF;
    -- floor_fence is the home's highest floor, so most tokens need no lookup in dedup.floors. If
    -- the key's record has another fence or is a check's, the response is lease-lost instead.
    IF v_request.fence < p_context.floor_fence
      AND (v_record.fence <> v_request.fence OR dedup.is_check(v_record.meta)) IS NOT TRUE
      AND dedup.is_claim_floored(v_request.topic, v_request.grp, v_request.digest, v_request.fence) THEN
      v_responses[v_item] := dedup.row_without_record(v_item, 'forgotten');
    ELSIF v_verification IS NOT NULL AND p_operation <> 'complete' THEN
      v_responses[v_item] := dedup.finish_verification(v_item, v_requested_operation, v_request,
                                                       v_found[v_item], v_verification);
    ELSIF v_verification IS NOT NULL
      OR v_record.fence = v_request.fence AND dedup.is_running(v_record.meta) THEN
      -- The token owns the running claim, or completes a key that it is verifying.
      IF v_topic.name IS DISTINCT FROM v_request.topic THEN
        SELECT * INTO v_topic FROM dedup.topics named WHERE named.name = v_request.topic;
      END IF;
      v_record := dedup.finished_claim(v_record, p_operation, v_request, v_topic,
                                       v_previous_attempts[v_item]);
      v_responses[v_item] := dedup.row_of_record(v_item, v_status, v_record,
        CASE WHEN v_request.result_hash IS NOT NULL
             THEN dedup.result_kept(v_request.omitted OR v_topic.keep_results_ms = 0,
                                    v_topic.keep_results_ms > 0) END);
      IF v_verification IS NOT NULL THEN
        PERFORM dedup.audit_verification(v_found[v_item].fact, v_request.topic, v_verification,
                                         'happened', NULL);
        v_found[v_item] := dedup.take_token_fence(v_found[v_item], v_request.fence);
        v_responses[v_item].status := 'happened';
      END IF;
      -- A claim that is held in doubt does not expire, whatever its row says (holds.sql).
      IF dedup.is_held(v_record.meta, v_record.expires, v_record.ends, v_record.at_ms,
                       v_topic.rules, v_topic.hold_from_ms) THEN
        v_responses[v_item].expires := dedup.forever();
      END IF;
      v_applied := v_applied || v_request;
      v_old_rows := v_old_rows || v_found[v_item].stored;
      v_new_records := v_new_records || v_record;
      v_keep_results_ms := v_keep_results_ms || v_topic.keep_results_ms;
      v_keeps_key := v_keeps_key || (v_topic.keep_key = 'always' IS TRUE);
      v_has_notes := v_has_notes OR v_request.note IS NOT NULL;
      -- If the record now outlives its original window, raise the upper bound for the expiry of the
      -- topic's records (dedup.topic_use).
      IF p_operation = 'extend' AND v_record.ends > v_record.expires
        AND v_topic.topic_id IS NOT NULL THEN
        PERFORM dedup.mark_topic_used(v_topic.topic_id, v_record.ends, p_context.now_ms);
      ELSIF v_record.expires > v_found[v_item].fact.expires THEN
        PERFORM dedup.record_new_window(v_record, v_topic.topic_id);
      END IF;
    ELSE
      v_responses[v_item] := dedup.unchanged_row(v_item, v_record, p_operation, v_request);
    END IF;
  END LOOP;
  IF v_applied IS NULL THEN RETURN v_responses; END IF;
  PERFORM dedup.update_rows(v_old_rows, v_new_records, CASE
    WHEN p_operation = 'complete' AND false = ALL (v_keeps_key) THEN 'erase'
    WHEN p_operation = 'extend' AND NOT v_has_notes THEN 'keep'
    ELSE 'move' END);
  IF p_operation = 'complete' THEN
    PERFORM dedup.after_completions(p_context, v_applied, v_new_records, v_keep_results_ms, v_keeps_key);
  ELSE
    IF v_has_notes THEN PERFORM dedup.store_notes(p_operation, v_applied, v_new_records); END IF;
    PERFORM dedup.index_claims(ARRAY(SELECT claim.digest FROM unnest(v_old_rows) claim));
  END IF;
  RETURN v_responses;
END $$;

-- Calls finish_claims, and retries if a claim has changed concurrently. Returns null, and changes
-- nothing, if a claim is locked or keeps changing. The requests' digests must be distinct.
CREATE OR REPLACE FUNCTION dedup.try_finish(p_context dedup.context, p_operation text,
    p_requests dedup.finish_item[]) RETURNS dedup.finish_row[] LANGUAGE plpgsql AS $$
BEGIN
  FOR v_attempt IN 1..5 LOOP
    BEGIN
      p_context.now_ms := dedup.now_ms();
      RETURN dedup.finish_claims(p_context, p_operation, p_requests);
    EXCEPTION
      WHEN SQLSTATE 'DD998' THEN NULL;
      WHEN lock_not_available THEN EXIT;
    END;
  END LOOP;
  RETURN NULL;
END $$;

-- For calls from instances. Finishes all requests together, or one by one if a claim is locked or
-- keeps changing.
CREATE OR REPLACE FUNCTION dedup.finish(p_context dedup.context, p_operation text,
    p_requests dedup.finish_item[]) RETURNS dedup.finish_row[] LANGUAGE plpgsql
  SET lock_timeout = '25ms' AS $$
BEGIN
  RETURN coalesce(dedup.try_finish(p_context, p_operation, p_requests),
                  dedup.finish_separately(p_context, p_operation, p_requests));
END $$;

-- Gives each request its own subtransaction, so that a locked key fails alone.
CREATE OR REPLACE FUNCTION dedup.finish_separately(p_context dedup.context, p_operation text,
    p_requests dedup.finish_item[]) RETURNS dedup.finish_row[] LANGUAGE plpgsql
  SET lock_timeout = '3ms' AS $$
DECLARE
  v_locked_status text := CASE WHEN dedup.is_sql_caller_open() THEN 'busy' ELSE 'contended' END;
  v_response      dedup.finish_row;
  v_responses     dedup.finish_row[];
BEGIN
  FOR v_item IN 1 .. cardinality(p_requests) LOOP
    v_response := (dedup.try_finish(p_context, p_operation, ARRAY[p_requests[v_item]]))[1];
    v_response.item := v_item;
    v_response.status := coalesce(v_response.status, v_locked_status);
    v_responses[v_item] := v_response;
  END LOOP;
  RETURN v_responses;
END $$;
