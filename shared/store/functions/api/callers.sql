-- The entry points of the SQL API for one key: dedup.check, dedup.is_first and dedup.claim. An
-- application calls them inside its own transaction, so that the key commits or rolls back with its
-- work (docs/guides/sql-transactions.md). A dedup.answer is the verdict row that the application
-- receives, and its fence is a fencing token. A dedup.context is the state of the home, and a
-- dedup.caller_scope has the topic's settings and hash keys (caller_scope.sql).
--
-- The role dedup_app may call check, is_first, check_many, claim, complete, release, extend,
-- apply_event, issue_tokens, next_ids and forever. Their result columns may be added to, never
-- removed. check, is_first, check_many and claim have a separate overload with sent_at, because a
-- default would make calls ambiguous. The SET clauses force index scans, because a plan that is
-- cached while a partition is empty would later read all of it. They disable JIT, which inflated
-- cost estimates would trigger.
--
-- Every error aborts the caller's transaction, so nothing is half done:
--   DD002  the home is suspended, its schema is incomplete, or its Postgres timeline is unusable
--   DD003  no synchronous standby has confirmed this primary lately, as after a failover: try again
--   DD010  there is no such topic in this home
--   DD011  an argument is missing or not valid (COLUMN names it)
--   DD012  the key or claim token belongs to another home or shard (DETAIL names the shard)
--   DD013  is_first only: mismatch, the key was used with another fingerprint
--   DD014  is_first only: in_progress, a claim holds the key; try again later
--   DD015  is_first only: outside_window
--   DD016  is_first only: exhausted
--   DD017  is_first only: in_doubt
--   DD018  token-unknown: the topic accepts only issued keys, and this key is not one
--   DD019  keys-not-issued: the topic does not use issued keys
--   DD020  lease-lost: the claim token no longer owns the key
--   DD021  already-completed, with another outcome or result
--   55P03  key-busy: another open transaction has locked this key, or the home is overloaded:
--          roll back and try again
--   40001  the transaction's snapshot is too old (only at REPEATABLE READ or SERIALIZABLE):
--          roll back and try again
--   25006  this is a standby
--   XX001  an archive of this home cannot be read: no verdict for this key

-- Decides one check or claim. It validates all arguments before it writes anything. p_window
-- overrides the topic's window, and p_sent is the time at which the message was sent.
CREATE OR REPLACE FUNCTION dedup.decide_single(p_is_claim boolean, p_topic text, p_key text,
    p_group text, p_fingerprint text, p_window bigint, p_sent timestamptz,
    p_request_id text DEFAULT NULL, p_owner text DEFAULT NULL, p_lease bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  v_context  dedup.context := dedup.read_caller_context();
  v_scope    dedup.caller_scope := dedup.read_scope(p_topic, p_group, p_window, false);
  v_key      text := dedup.stored_key('key', p_key, v_scope.default_region, v_scope.pinned_region,
                                      v_scope.prefixes);
  v_request  dedup.request;
  v_decided  dedup.decisions;
  v_response dedup.answer;
BEGIN
  IF v_scope.shards IS NOT NULL THEN
    PERFORM dedup.require_shard('key',
      dedup.shard_of(v_scope.shards, v_key, v_scope.pinned_region), v_scope.home);
  END IF;
  v_request := (
    dedup.digest_in_scope(v_scope.digest_outer, v_scope.digest_inner, v_key),
    CASE WHEN p_request_id IS NULL THEN dedup.random_request_hash()
         ELSE dedup.request_of(v_scope.request_outer, v_scope.request_inner, p_request_id) END,
    v_scope.window_ms,
    dedup.fingerprint_of(v_scope.fingerprint_outer, v_scope.fingerprint_inner, p_fingerprint),
    /* topic: */ 1, NULL, NULL, NULL, p_group, v_key, NULL)::dedup.request;
  -- This topic accepts only keys that dedup has issued (tokens.sql). The record must last as long
  -- as the key is valid.
  IF dedup.takes_issued_keys((v_scope.topic).rules) THEN
    v_request.keep_until := dedup.issued_until(p_topic, v_scope.generation, v_key);
  END IF;
  -- From first_until on, a key without a record is outside_window instead of first.
  v_request.first_until := least(v_request.keep_until,
    dedup.too_old_at(p_sent, v_scope.window_ms, v_scope.shorter_windows, v_context.now_ms));
  IF p_is_claim THEN
    PERFORM dedup.validate_text('owner', p_owner, 128, false),
            dedup.validate_lease(p_lease, v_scope.lease_max_ms);
    v_request.lease_ms := coalesce(p_lease, v_scope.lease_ms);
  END IF;
  v_decided := dedup.decide_for_caller(v_context, v_scope, p_group,
    ARRAY[v_request.digest], ARRAY[v_request.request_hash], ARRAY[v_request.fingerprint],
    CASE WHEN p_is_claim THEN ARRAY[v_request.lease_ms] END, ARRAY[v_request.first_until],
    CASE WHEN v_request.keep_until IS NOT NULL THEN ARRAY[v_request.keep_until] END,
    ARRAY[v_key], ARRAY[nullif(p_owner, '')]);
  v_response := dedup.respond(v_context, v_scope.topic, v_request, v_decided.fences[1],
                              v_decided.others[1]);
  IF p_is_claim AND v_response.verdict = 'first' THEN
    -- In observe mode, every verdict is `first`, and would_be has the real one. A caller that would
    -- not have been first gets a token with fence 0, which finishes nothing.
    v_response.claim_token := dedup.claim_token(p_topic, p_group, v_request.digest,
      CASE WHEN v_response.would_be <> 'first' THEN 0
           ELSE coalesce(v_decided.fences[1], (v_decided.others[1].fact).fence) END);
  END IF;
  RETURN v_response;
END $$;

-- Marks the key as done when the transaction commits. Leave out request_id if the effect is in this
-- transaction, so that a retry is a duplicate. It first tries the fast path in check_new_key.sql.
CREATE OR REPLACE FUNCTION dedup.check(topic text, key text,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL,
    window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_grant record;
BEGIN
  IF window_ms IS NULL AND request_id IS NULL THEN
    v_grant := dedup.check_new_key(topic, key, grp, fingerprint, NULL);
    IF v_grant.fence > 0 THEN
      RETURN dedup.first_response(v_grant.key, v_grant.fence, v_grant.now, v_grant.window_ms,
                                  v_grant.origin);
    END IF;
  END IF;
  RETURN dedup.decide_single(false, topic, key, grp, fingerprint, window_ms, NULL, request_id);
END $$;

CREATE OR REPLACE FUNCTION dedup.check(topic text, key text, sent_at timestamptz,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL,
    window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_grant record;
BEGIN
  IF window_ms IS NULL AND request_id IS NULL THEN
    v_grant := dedup.check_new_key(topic, key, grp, fingerprint, sent_at);
    IF v_grant.fence > 0 THEN
      RETURN dedup.first_response(v_grant.key, v_grant.fence, v_grant.now, v_grant.window_ms,
                                  v_grant.origin);
    END IF;
  END IF;
  RETURN dedup.decide_single(false, topic, key, grp, fingerprint, window_ms, sent_at, request_id);
END $$;

-- A check as a boolean. Verdicts other than first and duplicate are errors, because a caller that
-- acknowledged the message on false would lose it.
CREATE OR REPLACE FUNCTION dedup.is_first(topic text, key text,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  IF window_ms IS NULL AND (dedup.check_new_key(topic, key, grp, fingerprint, NULL)).fence > 0 THEN
    RETURN true;
  END IF;
  RETURN dedup.verdict_as_boolean(
    dedup.decide_single(false, topic, key, grp, fingerprint, window_ms, NULL));
END $$;

CREATE OR REPLACE FUNCTION dedup.is_first(topic text, key text, sent_at timestamptz,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  IF window_ms IS NULL AND (dedup.check_new_key(topic, key, grp, fingerprint, sent_at)).fence > 0 THEN
    RETURN true;
  END IF;
  RETURN dedup.verdict_as_boolean(
    dedup.decide_single(false, topic, key, grp, fingerprint, window_ms, sent_at));
END $$;

-- Claims the key for the time of a lease. The verdict `first` comes with a claim token, which the
-- functions in callers_finish.sql and the REST API both accept.
CREATE OR REPLACE FUNCTION dedup.claim(topic text, key text,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL,
    owner text DEFAULT NULL, lease_ms bigint DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN dedup.decide_single(true, topic, key, grp, fingerprint, window_ms, NULL, request_id,
                             owner, lease_ms);
END $$;

CREATE OR REPLACE FUNCTION dedup.claim(topic text, key text, sent_at timestamptz,
    grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL,
    owner text DEFAULT NULL, lease_ms bigint DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN dedup.decide_single(true, topic, key, grp, fingerprint, window_ms, sent_at, request_id,
                             owner, lease_ms);
END $$;

GRANT EXECUTE ON FUNCTION
  dedup.check(text, text, text, text, text, bigint),
  dedup.check(text, text, timestamptz, text, text, text, bigint),
  dedup.is_first(text, text, text, text, bigint),
  dedup.is_first(text, text, timestamptz, text, text, bigint),
  dedup.claim(text, text, text, text, text, text, bigint, bigint),
  dedup.claim(text, text, timestamptz, text, text, text, text, bigint, bigint),
  dedup.forever() TO dedup_app;
