-- Lets operators end claims, through the service. A force-release frees an open claim's key. A
-- resolve marks one or many unfinished claims as succeeded, failed or to be retried.
--
-- A record is what the home stores under a key's digest (its hash); see base/record.sql. dedup.fact
-- is a decoded record, and dedup.found_record adds the row from which it was read. A claim's texts
-- (group, key, owner and note) are stored separately; see claims/texts.sql.

-- Ends unfinished records of one topic, and audits each. Their digests are distinct. Each record gets
-- a new fence, so that its owner's token can neither complete nor release it any more.
--
-- p_action is force-release, resolve-retry, resolve-succeeded or resolve-failed. Returns the new
-- records. Raises DD998 if another transaction has changed one of them since it was read.
CREATE OR REPLACE FUNCTION dedup.operator_finish_claims(p_topic dedup.topics,
    p_records dedup.found_record[], p_action text, p_has_result boolean, p_actor text, p_group text,
    p_reason text) RETURNS dedup.fact[]
  LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_prefix  bigint := dedup.fence_base();
  v_found   dedup.found_record;
  v_old     dedup.fact;
  v_new     dedup.fact;
  v_facts   dedup.fact[];
  v_digests uuid[];
  v_fences  bigint[];
  v_stored  dedup.claims[];
BEGIN
  FOREACH v_found IN ARRAY p_records LOOP
    v_old := dedup.stored_fact(v_found);
    v_new := v_old;
    v_new.fence := v_prefix | nextval('dedup.fence_counter');
    v_new.ends := v_new.at_ms;
    v_new.expires := dedup.expiry_after_hold(v_old, p_topic);
    v_new.meta := CASE p_action
      WHEN 'force-release' THEN dedup.released_meta(v_new.meta)
      WHEN 'resolve-retry' THEN dedup.reset_meta()
      ELSE dedup.completed_meta(v_new.meta, p_action = 'resolve-failed', p_has_result) END;
    IF v_new.expires > v_old.expires THEN
      PERFORM dedup.record_new_window(v_new, p_topic.topic_id);
    END IF;
    v_facts := v_facts || v_new;
    v_digests := v_digests || v_new.digest;
    v_fences := v_fences || v_old.fence;
    v_stored := v_stored || v_found.stored;
  END LOOP;
  PERFORM dedup.update_rows(v_stored, v_facts);
  -- If this home accepted a key on behalf of another home, update its queued copy too.
  PERFORM dedup.journal_operator_actions(v_fences, v_facts);

  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason, details)
    SELECT v_new.at_ms, p_actor, p_action, p_topic.name, coalesce(claim_text.grp, p_group),
           (finished.stored).digest, p_reason,
           jsonb_strip_nulls(jsonb_build_object(
             'owner', claim_text.owner, 'note', claim_text.note,
             'attempt', dedup.attempt_of((finished.stored).meta), 'fence', (finished.stored).fence))
      FROM (SELECT unnest(v_stored) AS stored) finished
      LEFT JOIN dedup.text_of((finished.stored).digest, (finished.stored).fence,
                              (finished.stored).meta) claim_text ON true;
  -- The texts are deleted, or move to the new fences. All records got the same action, so the last
  -- one stands for all.
  IF dedup.is_done(v_new.meta) AND p_topic.keep_key <> 'always' THEN
    DELETE FROM dedup.claim_texts claim_text WHERE claim_text.digest = ANY (v_digests);
  ELSE
    PERFORM dedup.save_texts(ARRAY(
      SELECT (claim_text.digest, finished.fence, claim_text.topic_id, claim_text.grp, claim_text.key,
              claim_text.owner, claim_text.note, claim_text.replaced)::dedup.claim_texts
        FROM (SELECT (unnest(v_facts)).fence, unnest(v_stored) AS stored) finished,
             dedup.text_of((finished.stored).digest, (finished.stored).fence,
                           (finished.stored).meta) claim_text));
  END IF;
  PERFORM dedup.index_claims(v_digests);
  RETURN v_facts;
END $$;

-- The state of a key for an operator: open (even if its lease has expired), absent, expired, done,
-- released or issued. p_found is the result of dedup.segment_record.
CREATE OR REPLACE FUNCTION dedup.operator_state(p_context dedup.context, p_digest uuid,
    p_found dedup.found_record)
  RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN CASE
    WHEN dedup.is_present(p_found.fact) AND dedup.is_open((p_found.fact).meta) THEN 'open'
    WHEN dedup.is_present(p_found.fact) THEN dedup.state_name((p_found.fact).meta)
    WHEN (p_found.fact).fence IS NOT NULL THEN 'expired'
    WHEN EXISTS (SELECT
                   FROM dedup.archived_facts(ARRAY[p_digest], p_context.archives, p_context.now_ms) archived
                  WHERE archived.kind = dedup.kind_archived()) THEN 'done'
    ELSE 'absent' END;
END $$;

-- Returns the details of the audit entry that applied p_action to the attempt with this fence, or
-- null. Callers use it to recognize a retry of an operator's request.
CREATE OR REPLACE FUNCTION dedup.applied_action(p_topic text, p_digest uuid, p_action text, p_fence bigint)
  RETURNS jsonb LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
  IF p_fence IS NULL THEN RETURN NULL; END IF;
  RETURN (SELECT a.details FROM dedup.audit a
           WHERE a.digest = p_digest AND a.topic || '' = p_topic   -- keeps the plan on the digest's index
             AND a.action = p_action AND a.details -> 'fence' = to_jsonb(p_fence)
           LIMIT 1);
END $$;

-- Ends one key if its operator_state is among p_states. `ended` is the new record. The outcome is one of:
--   ended
--   replayed  this action has already ended the attempt with p_fence
--   not-open  the key has another state
--   changed   its fence is not p_fence
--   refused   its dedup.record_state is p_refused, such as in_doubt, and `state` then has that
CREATE OR REPLACE FUNCTION dedup.operator_finish_claim(p_digest uuid, p_fence bigint, p_states text[],
    p_refused text, p_action text, p_has_result boolean, p_actor text, p_topic text, p_group text,
    p_reason text, OUT outcome text, OUT state text, OUT attempt int, OUT fence bigint,
    OUT owner text, OUT home_ms bigint, OUT ended dedup.fact)
  LANGUAGE plpgsql AS $$
DECLARE
  v_topic   dedup.topics := (
    SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.name = p_topic);
  v_context dedup.context;
  v_found   dedup.found_record;
  v_record  dedup.fact;
  v_applied jsonb;
BEGIN
  -- Fails if the claim is being delivered to the key's own home (fallback/entries.sql).
  PERFORM dedup.lock_entries(p_digest);
  FOR round IN 1..5 LOOP
    BEGIN
      v_context := dedup.read_layout();
      v_found := dedup.segment_record(v_context, p_digest);
      v_record := v_found.fact;
      SELECT dedup.operator_state(v_context, p_digest, v_found), dedup.attempt_of(v_record.meta),
             v_record.fence, v_context.now_ms
        INTO state, attempt, fence, home_ms;
      v_applied := dedup.applied_action(p_topic, p_digest, p_action, p_fence);
      IF v_applied IS NOT NULL THEN
        SELECT 'replayed', v_applied ->> 'attempt', p_fence, v_applied ->> 'owner'
          INTO outcome, attempt, fence, owner;
      ELSIF state <> ALL (p_states) THEN
        outcome := 'not-open';
      ELSIF v_record.fence <> p_fence THEN
        outcome := 'changed';
      ELSIF dedup.record_state(v_record.meta, v_record.expires, v_record.ends, v_context.now_ms,
                               v_topic.rules) = p_refused THEN
        SELECT 'refused', p_refused INTO outcome, state;
      ELSE
        owner := (dedup.read_text(v_record)).owner;
        ended := (dedup.operator_finish_claims(v_topic, ARRAY[v_found], p_action, p_has_result,
                                               p_actor, p_group, p_reason))[1];
        SELECT 'ended', dedup.state_name(ended.meta) INTO outcome, state;
      END IF;
      RETURN;
    EXCEPTION WHEN SQLSTATE 'DD998' THEN NULL;   -- the record changed concurrently: try again
    END;
  END LOOP;
  RAISE lock_not_available USING MESSAGE = 'the record kept changing concurrently; gave up after 5 attempts';
END $$;

-- Releases an open claim, even if its lease is active, unless it is in doubt and p_keeps_held is set.
-- The outcome is as in operator_finish_claim.
CREATE OR REPLACE FUNCTION dedup.force_release_v1(p_home uuid, p_secret bytea, p_digest uuid,
    p_actor text, p_topic text, p_group text, p_reason text, p_fence bigint DEFAULT NULL,
    p_keeps_held boolean DEFAULT false, OUT status text, OUT outcome text, OUT state text,
    OUT attempt int, OUT fence bigint, OUT owner text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' AS $$
BEGIN
  PERFORM dedup.lock_layout();
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  SELECT 'ok', finished.outcome, finished.state, finished.attempt, finished.fence, finished.owner,
         finished.home_ms
    INTO status, outcome, state, attempt, fence, owner, home_ms
    FROM dedup.operator_finish_claim(p_digest, p_fence, '{open}',
           CASE WHEN p_keeps_held THEN 'in_doubt' END, 'force-release', false, p_actor,
           p_topic, p_group, p_reason) finished;
END $$;

-- Resolves an unfinished record, unless its lease is active and p_keeps_running is set. p_as is succeeded,
-- failed or retry, and p_hash to p_body are an optional result. The outcome is as in operator_finish_claim.
CREATE OR REPLACE FUNCTION dedup.resolve_v1(p_home uuid, p_secret bytea, p_digest uuid, p_as text,
    p_hash uuid, p_status int, p_omitted boolean, p_media text, p_headers text, p_body bytea,
    p_actor text, p_topic text, p_group text, p_reason text, p_fence bigint DEFAULT NULL,
    p_keeps_running boolean DEFAULT false, OUT status text, OUT outcome text, OUT state text,
    OUT attempt int, OUT fence bigint, OUT owner text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' AS $$
DECLARE
  v_finished record;
BEGIN
  PERFORM dedup.lock_layout();
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  v_finished := dedup.operator_finish_claim(p_digest, p_fence, '{open,released,issued}',
    CASE WHEN p_keeps_running THEN 'in_progress' END,
    'resolve-' || p_as, p_hash IS NOT NULL, p_actor, p_topic, p_group, p_reason);
  SELECT 'ok', v_finished.outcome, v_finished.state, v_finished.attempt, v_finished.fence,
         v_finished.owner, v_finished.home_ms
    INTO status, outcome, state, attempt, fence, owner, home_ms;
  PERFORM dedup.insert_results(l.current_segment, v_finished.home_ms, ARRAY[p_digest],
      ARRAY[(v_finished.ended).fence], ARRAY[(v_finished.ended).expires], ARRAY[t.keep_results_ms],
      ARRAY[p_hash], ARRAY[p_status], ARRAY[p_omitted], ARRAY[p_media], ARRAY[p_headers], ARRAY[p_body])
     FROM dedup.layout l, dedup.topics t
    WHERE t.name = p_topic AND dedup.has_result((v_finished.ended).meta);
END $$;

-- Returns the record and texts of each digest, and the status that resolve_held_v1 gives it. `item`
-- is the digest's position in p_digests.
CREATE OR REPLACE FUNCTION dedup.find_resolvable(p_topic dedup.topics, p_digests uuid[],
    p_fences bigint[])
  RETURNS TABLE (item int, status text, state text, record dedup.found_record, text dedup.claim_texts)
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_context dedup.context := dedup.read_layout();
  v_found   dedup.found := dedup.search(p_digests, v_context.segments, v_context.archives,
                                        v_context.now_ms);
BEGIN
  RETURN QUERY
  WITH found AS MATERIALIZED (
    -- A caller can name any record, but may only learn about those of its topic.
    SELECT requested.*, (requested.found_row).fact AS decoded, claim_text,
           claim_text.topic_id <> p_topic.topic_id AS is_foreign
      FROM (SELECT generate_subscripts(p_digests, 1) AS ordinal, unnest(p_fences) AS wanted_fence,
                   unnest(v_found.records) AS found_row, unnest(v_found.archived) AS archived) requested
      LEFT JOIN dedup.text_of((requested.found_row).fact.digest, (requested.found_row).fact.fence,
                              (requested.found_row).fact.meta) claim_text ON true),
  judged AS MATERIALIZED (
    SELECT candidate.*, CASE
      WHEN candidate.is_foreign THEN 'absent'
      WHEN NOT dedup.is_present(candidate.decoded)
        AND (candidate.archived).kind = dedup.kind_archived() THEN 'done'
      WHEN (candidate.decoded).digest IS NULL THEN 'absent'
      ELSE dedup.record_state((candidate.decoded).meta, (candidate.decoded).expires,
                              (candidate.decoded).ends, v_context.now_ms, p_topic.rules) END AS state
      FROM found candidate)
  SELECT checked.ordinal, CASE
           WHEN checked.state NOT IN ('in_doubt', 'exhausted') OR checked.is_foreign IS NULL
             THEN 'not_held'
           WHEN checked.wanted_fence <> (checked.decoded).fence THEN 'changed'
           WHEN EXISTS (SELECT FROM dedup.journal entry
                         WHERE entry.digest = (checked.decoded).digest
                           AND dedup.is_in_delivery(entry)) THEN 'busy'
           ELSE 'held' END,
         checked.state, checked.found_row, CASE WHEN NOT checked.is_foreign THEN checked.claim_text END
    FROM judged checked;
END $$;

-- Resolves those of the digests that are held, which here means in doubt or exhausted (out of
-- attempts). A digest with a fence in p_fences must still have it. Returns a row for each digest,
-- with its state before the call and one of these statuses:
--   held      it was resolved, or would have been without p_dry_run
--   replayed  the attempt with that fence has already been resolved in this way
--   not_held  it has another state
--   changed   a later attempt is held
--   busy      another transaction has locked it, or this home granted it as a fallback and is
--             delivering it to the key's own home
CREATE OR REPLACE FUNCTION dedup.resolve_held_v1(p_home uuid, p_secret bytea, p_topic text,
    p_digests uuid[], p_fences bigint[], p_as text, p_dry_run boolean, p_actor text, p_reason text)
  RETURNS TABLE (item int, status text, state text, grp text, key text)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
#variable_conflict use_column
DECLARE
  v_locked    boolean := dedup.lock_layout();
  v_topic     dedup.topics := (
    SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.name = p_topic);
  v_records   dedup.found_record[];
  v_candidate record;
BEGIN
  PERFORM dedup.require_primary(p_home, p_secret);
  PERFORM FROM dedup.journal j WHERE j.digest = ANY (p_digests) AND NOT p_dry_run
    ORDER BY j.digest FOR UPDATE;
  FOR v_candidate IN
    SELECT candidate.*,
           row_number() OVER (PARTITION BY candidate.status, (candidate.record).fact.digest
                              ORDER BY candidate.item) = 1 AS is_first,
           -- True if this call got the row's lock, and the row is unchanged.
           CASE WHEN candidate.status = 'held' AND NOT p_dry_run THEN EXISTS (
             SELECT FROM dedup.claims claim
              WHERE claim.segment_id = (candidate.record).stored.segment_id
                AND claim.digest = (candidate.record).stored.digest
                AND claim = (candidate.record).stored
                FOR UPDATE SKIP LOCKED) END AS is_locked
      FROM dedup.find_resolvable(v_topic, p_digests, p_fences) candidate
  LOOP
    SELECT v_candidate.item,
           CASE WHEN NOT v_candidate.is_locked THEN 'busy' ELSE v_candidate.status END,
           v_candidate.state, (v_candidate.text).grp, (v_candidate.text).key
      INTO item, status, state, grp, key;
    IF status IN ('not_held', 'changed')
      AND dedup.applied_action(p_topic, p_digests[v_candidate.item], 'resolve-' || p_as,
                               p_fences[v_candidate.item]) IS NOT NULL
    THEN
      status := 'replayed';
    END IF;
    RETURN NEXT;
    IF v_candidate.is_locked AND v_candidate.is_first THEN
      v_records := v_records || v_candidate.record;
    END IF;
  END LOOP;
  IF v_records IS NOT NULL THEN
    PERFORM dedup.operator_finish_claims(v_topic, v_records, 'resolve-' || p_as, false, p_actor, NULL,
                                         p_reason);
  END IF;
END $$;

GRANT EXECUTE ON FUNCTION dedup.resolve_held_v1,
  dedup.force_release_v1(uuid, bytea, uuid, text, text, text, text, bigint, boolean),
  dedup.resolve_v1(uuid, bytea, uuid, text, uuid, int, boolean, text, text, bytea, text, text,
                   text, text, bigint, boolean) TO dedup_service;
