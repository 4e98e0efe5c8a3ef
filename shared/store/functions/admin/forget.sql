-- Forgets one key for an operator: deletes its record, so that the key is `first` again. Service
-- instances call preview_forget_v1 and forget_v1, and forget_one (records.sql) does the deleting.
--
-- A record is what the home stores under a key's digest (its hash), and dedup.fact is its decoded
-- form; see base/record.sql. Each grant (`first` verdict) of a key has a new fence, so an operator
-- can pass the fence that they saw, to avoid forgetting a later grant.

-- Whether a claim in this state (see dedup.record_state) keeps other workers from getting its key.
-- Forgetting such a claim would let the work run again.
CREATE OR REPLACE FUNCTION dedup.is_blocking(state text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT state IN ('in_progress', 'in_doubt', 'exhausted') $$;

-- Returns a key's state, which is `absent` or a value of dedup.record_state, and its fence. An
-- archived record has the fence 0.
CREATE OR REPLACE FUNCTION dedup.key_state(p_topic text, p_digest uuid, OUT state text, OUT fence bigint)
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_context dedup.context := dedup.read_layout();
  v_found   dedup.found_record := dedup.segment_record(v_context, p_digest);
  v_record  dedup.fact := v_found.fact;
BEGIN
  IF dedup.is_present(v_record) THEN
    SELECT dedup.record_state(v_record.meta, v_record.expires, v_record.ends, v_context.now_ms,
                              coalesce(min(t.rules), 0)),
           v_record.fence
      INTO state, fence
      FROM dedup.topics t WHERE t.name = p_topic;
  ELSIF dedup.operator_state(v_context, p_digest, v_found) = 'done' THEN
    SELECT 'done', 0 INTO state, fence;
  ELSE
    state := 'absent';
  END IF;
END $$;

-- Returns why a key with p_state and the fence p_current must not be forgotten, or null. p_fence is
-- the fence that the operator expects, if any.
--   replayed                          the record with p_fence has already been forgotten
--   changed                           the key has another fence, or no record
--   in_progress, in_doubt, exhausted  its state, unless p_force is set
CREATE OR REPLACE FUNCTION dedup.forget_obstacle(p_topic text, p_digest uuid, p_state text, p_current bigint,
    p_fence bigint, p_force boolean) RETURNS text LANGUAGE sql STABLE AS $$
  SELECT CASE
    WHEN p_fence IS NOT NULL AND p_current IS DISTINCT FROM p_fence
    THEN CASE WHEN dedup.applied_action(p_topic, p_digest, 'forget', p_fence) IS NULL
              THEN 'changed' ELSE 'replayed' END
    WHEN dedup.is_blocking(p_state) AND NOT p_force THEN p_state END $$;

-- Returns the state and fence that a forget would find, without changing anything.
CREATE OR REPLACE FUNCTION dedup.preview_forget_v1(p_home uuid, p_secret bytea, p_digest uuid, p_topic text,
    p_fence bigint, OUT state text, OUT fence bigint, OUT is_replayed boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  PERFORM dedup.lock_layout(), dedup.require_primary(p_home, p_secret);
  SELECT existing.state, existing.fence,
         dedup.applied_action(p_topic, p_digest, 'forget', p_fence) IS NOT NULL
    INTO state, fence, is_replayed
    FROM dedup.key_state(p_topic, p_digest) existing;
END $$;

-- Forgets a key unless it has a forget_obstacle. `fence` is that of its old record, `removed` says
-- whether it had one, and `pos` is the position in the forget log, which instances follow to evict
-- their caches.
CREATE OR REPLACE FUNCTION dedup.forget_if_allowed(p_topic text, p_digest uuid, p_fence bigint,
    p_force boolean, OUT obstacle text, OUT fence bigint, OUT removed boolean, OUT pos bigint)
  LANGUAGE plpgsql AS $$
DECLARE
  v_fences bigint[];
BEGIN
  PERFORM dedup.lock_forget(p_digest);
  FOR round IN 1..5 LOOP
    BEGIN
      -- Read the fences before the state, so that forget_one notices a grant in between.
      v_fences := ARRAY(
        SELECT stored.fence FROM dedup.segment_rows(dedup.read_layout(), ARRAY[p_digest]) stored);
      SELECT dedup.forget_obstacle(p_topic, p_digest, existing.state, existing.fence, p_fence, p_force),
             existing.fence
        INTO obstacle, fence
        FROM dedup.key_state(p_topic, p_digest) existing;
      IF obstacle IS NULL THEN
        SELECT forgotten.removed, forgotten.pos INTO removed, pos
          FROM dedup.forget_one(p_digest, dedup.now_ms(), v_fences) forgotten;
      END IF;
      RETURN;
    EXCEPTION WHEN SQLSTATE 'DD998' THEN NULL;   -- the record changed concurrently: try again
    END;
  END LOOP;
  RAISE lock_not_available USING MESSAGE = 'the record kept changing concurrently; gave up after 5 attempts';
END $$;

CREATE OR REPLACE FUNCTION dedup.audit_forget(p_topic text, p_group text, p_digest uuid, p_fence bigint,
    p_actor text, p_reason text) RETURNS void LANGUAGE sql AS $$
  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason, details)
    VALUES (dedup.now_ms(), p_actor, 'forget', p_topic, p_group, p_digest, p_reason,
      CASE WHEN p_fence IS NOT NULL THEN jsonb_build_object('fence', p_fence) END) $$;

-- Forgets a key in its own home. The status is ok, wrong-home or a forget_obstacle.
CREATE OR REPLACE FUNCTION dedup.forget_v1(p_home uuid, p_secret bytea, p_digest uuid, p_actor text,
    p_topic text, p_group text, p_reason text, p_fence bigint, p_force boolean,
    OUT status text, OUT removed boolean, OUT pos bigint, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' AS $$
DECLARE
  v_result record;
BEGIN
  -- Block deliveries from the homes that accept keys on this home's behalf
  -- (fallback/reconcile.sql). A concurrent one could miss this forget and store the key again.
  PERFORM dedup.exclude_reconciliation();
  PERFORM dedup.lock_layout();
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  v_result := dedup.forget_if_allowed(p_topic, p_digest, p_fence, p_force);
  SELECT coalesce(v_result.obstacle, 'ok'), v_result.removed, v_result.pos, dedup.now_ms()
    INTO status, removed, pos, home_ms;
  IF status <> 'ok' THEN RETURN; END IF;
  PERFORM dedup.note_forgotten(p_digest, home_ms);   -- for clients; see forgotten_keys.sql
  PERFORM dedup.audit_forget(p_topic, p_group, p_digest, v_result.fence, p_actor, p_reason);
  PERFORM pg_notify('dedup_forget', pos::text);
END $$;

GRANT EXECUTE ON FUNCTION dedup.preview_forget_v1,
  dedup.forget_v1(uuid, bytea, uuid, text, text, text, text, bigint, boolean) TO dedup_service;
