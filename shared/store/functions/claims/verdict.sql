-- The rules that give a request its verdict when its key already has a record. judge.sql applies
-- them to requests. Claim lists and fallback/reconcile.sql use them too. A dedup.fact is a key's
-- stored record in decoded form. base/record.sql decodes `meta` (a record's state bits) and `rules`
-- (a topic's policy bits).

-- Returns the verdict as one of these numbers, which verdict_name names. `dedup_core::judge` is the
-- same table in Rust, and a test compares the two.
--
--    1 first: the window has ended    5 first again, for a retry         8 in_progress
--    2 first: released                6 the same, with a renewed lease   9 in_doubt
--    3 first: the lease has expired   7 duplicate                       10 exhausted
--    4 mismatch
--
-- The record has meta, expires (the end of its window), ends (the end of its lease), rec_request
-- and rec_fingerprint. The request has claim (false for a check), request (the hash of its id) and
-- fp (its fingerprint, or 0). It is a retry if request equals rec_request.
--
-- A fingerprint identifies a message's content, and a different one is a mismatch. But a released
-- key may be claimed with another fingerprint. A released state machine event may not, because it
-- has already changed its entity.
CREATE OR REPLACE FUNCTION dedup.judge_v2(meta int, expires bigint, ends bigint, rec_request bigint,
    rec_fingerprint int, now bigint, claim boolean, request bigint, fp int, rules int)
  RETURNS int LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE
    WHEN now >= dedup.present_until(meta, expires, ends) THEN 1
    WHEN rec_fingerprint <> 0 AND fp <> 0 AND rec_fingerprint <> fp
      AND (dedup.is_machine(rules) OR NOT dedup.is_released(meta)) THEN 4
    WHEN dedup.is_released(meta)
      THEN CASE WHEN dedup.is_last_attempt(meta, rules) THEN 10 ELSE 2 END
    WHEN rec_request = request AND dedup.is_done(meta) AND dedup.is_check(meta) AND NOT claim THEN 5
    WHEN dedup.is_done(meta) THEN 7
    WHEN rec_request = request AND claim AND dedup.is_running(meta)
      THEN CASE WHEN now < ends THEN 5 ELSE 6 END
    WHEN now < ends AND dedup.is_running(meta) THEN 8
    WHEN dedup.has_hold_policy(rules) THEN 9
    WHEN dedup.is_last_attempt(meta, rules) THEN 10
    ELSE 3 END $$;
GRANT EXECUTE ON FUNCTION
  dedup.judge_v2(int, bigint, bigint, bigint, int, bigint, boolean, bigint, int, int)
  TO dedup_service;

-- The state of a record for a new request without a fingerprint. It is derived from judge_v2, so
-- that a listed state cannot disagree with a verdict.
CREATE OR REPLACE FUNCTION dedup.record_state(meta int, expires bigint, ends bigint, now bigint,
    rules int) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE dedup.judge_v2(meta, expires, ends, NULL, 0, now, true, NULL, 0, rules)
    WHEN 1 THEN 'expired'
    WHEN 2 THEN 'released'
    WHEN 3 THEN 'lapsed'
    WHEN 7 THEN 'done'
    WHEN 8 THEN 'in_progress'
    WHEN 9 THEN 'in_doubt'
    WHEN 10 THEN 'exhausted' END $$;

-- Ranks a record by how strongly it restricts a new request. When records from another database are
-- merged or restored, and a key has two, the higher rank wins. A null meta stands for no record.
CREATE OR REPLACE FUNCTION dedup.strength(meta int, expires bigint, ends bigint, now bigint,
    rules int) RETURNS int LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN meta IS NULL THEN 0 ELSE
    CASE dedup.record_state(meta, expires, ends, now, rules)
      WHEN 'done' THEN 5
      WHEN 'in_progress' THEN 3
      -- A running claim must not replace a failure that `on_failure: hold` keeps in doubt, because
      -- the running claim's owner could still free the key.
      WHEN 'in_doubt' THEN CASE WHEN dedup.is_held_failure(meta) THEN 4 ELSE 3 END
      WHEN 'exhausted' THEN 2
      WHEN 'expired' THEN 0
      ELSE 1 END END $$;

-- Returns the time until which a check or claim keeps other workers from getting its key: the end
-- of its window if it is done or would be in doubt, and otherwise the end of its lease or the time
-- of its release.
CREATE OR REPLACE FUNCTION dedup.exclusive_until(meta int, expires bigint, ends bigint, rules int)
  RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE
    WHEN dedup.is_done(meta) OR dedup.record_state(meta, expires, ends, ends, rules) = 'in_doubt'
      THEN expires
    ELSE ends END $$;

CREATE OR REPLACE FUNCTION dedup.verdict_name(verdict int) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT (ARRAY['expired', 'released', 'lapsed', 'mismatch', 'replay', 'renew', 'duplicate',
                'in_progress', 'in_doubt', 'exhausted'])[verdict] $$;

-- Returns the name of the request's verdict, as of the time at which the record was read.
CREATE OR REPLACE FUNCTION dedup.verdict_of(p_record dedup.fact, p_request dedup.request,
    p_rules int) RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT dedup.verdict_name(
    dedup.judge_v2(p_record.meta, p_record.expires, p_record.ends, p_record.request_hash,
                   p_record.fingerprint, p_record.at_ms, p_request.lease_ms IS NOT NULL,
                   p_request.request_hash, p_request.fingerprint, p_rules)) $$;

-- Returns the verdict for an archived record: `archived`, which is a duplicate, or `mismatch`. An
-- archive keeps no request id, so it cannot recognize a retry.
CREATE OR REPLACE FUNCTION dedup.archived_verdict(p_record dedup.fact, p_request dedup.request)
  RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN p_record.fingerprint <> 0 AND p_request.fingerprint <> 0
               AND p_record.fingerprint <> p_request.fingerprint
              THEN 'mismatch' ELSE 'archived' END $$;

-- Returns what to write for a request, given its verdict, which is null if the key has no record:
--   grant    a new record, with the verdict `first`
--   replace  the same, after deleting the old record
--   renew    a new lease for the same claim
--   keep     nothing
--   absent   nothing: the key has no unexpired record, but from first_until on, the message is too
--            old to be `first` (outside_window)
CREATE OR REPLACE FUNCTION dedup.action_for(verdict text, first_until bigint, now bigint)
  RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN verdict IN ('released', 'lapsed') THEN 'replace'
              WHEN verdict = 'renew' THEN 'renew'
              WHEN verdict <> 'expired' THEN 'keep'
              WHEN now >= first_until THEN 'absent'
              WHEN verdict = 'expired' THEN 'replace'
              ELSE 'grant' END $$;
