-- The stored format of a record: what a home keeps for one key, as a row of dedup.claims under the
-- key's digest (a hash). To grant a key is to write its record and return `first`. Each grant gets
-- a fence, a fencing token that rises with each new owner of the key. The partitions of
-- dedup.claims are called segments. The janitor, the background maintenance process, compacts old
-- segments into read-only archives.
--
-- The functions here read and write three bit fields, which no other SQL decodes: a record's
-- `meta`, its fence, and a topic's `rules`. The planner inlines these functions, so they cost the
-- same as the expressions in them.
--
-- dedup.claims.meta     bits 0-2  state: 1 in_progress, 2 in_doubt, 3 done, 4 released, 5 issued
--                       bit 3     the work failed
--                       bit 4     written by a check, so there is no claim to finish
--                       bit 5     a result was stored
--                       bit 6     request_hash holds an inbox receipt instead; see with_receipt
--                       bits 8-30 attempt
-- dedup.claims.fence    epoch (8 bits), timeline (11 bits), counter (44 bits)
-- dedup.claims.expires  the end of the window
-- dedup.claims.ends     the end of the lease, or the time of the completion or release
-- dedup.claims.topic_id to replaced: the claim's text, or nulls; see claims/texts.sql
-- dedup.topics.rules    generated from the topic's policies; see the last section

-- The window that never ends.
CREATE OR REPLACE FUNCTION dedup.forever() RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 9223372036854775807 $$;

-- Reading meta

-- A claim that its token can still finish. Its lease may have expired.
CREATE OR REPLACE FUNCTION dedup.is_running(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 7 = 1 $$;

-- A claim whose outcome is unknown: it is running, or stored as in_doubt. That stored state is
-- judged like an expired lease: the verdict is in_doubt only under `on_failure: hold`, and
-- otherwise the next claim may take over.
CREATE OR REPLACE FUNCTION dedup.is_open(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 7 IN (1, 2) $$;

CREATE OR REPLACE FUNCTION dedup.is_done(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 7 = 3 $$;

CREATE OR REPLACE FUNCTION dedup.is_released(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 7 = 4 $$;

CREATE OR REPLACE FUNCTION dedup.is_failed(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 8 <> 0 $$;

-- A failure that was released under `on_failure: hold`. It is stored as in_doubt and failed, so
-- is_released is false for it.
CREATE OR REPLACE FUNCTION dedup.is_held_failure(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 15 = 2 | 8 $$;

CREATE OR REPLACE FUNCTION dedup.is_check(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 16 <> 0 $$;

CREATE OR REPLACE FUNCTION dedup.has_result(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 32 <> 0 $$;

CREATE OR REPLACE FUNCTION dedup.has_receipt(meta int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 64 <> 0 $$;

-- 0 after an operator has reset the attempts.
CREATE OR REPLACE FUNCTION dedup.attempt_of(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta >> 8 $$;

CREATE OR REPLACE FUNCTION dedup.state_name(meta int) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT (ARRAY['in_progress', 'in_doubt', 'done', 'released', 'issued'])[meta & 7] $$;

CREATE OR REPLACE FUNCTION dedup.outcome_name(meta int) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN dedup.is_failed(meta) THEN 'failed' ELSE 'succeeded' END $$;

-- The part of meta that an archive keeps: bits 3 (failed) and 5 (has a result).
CREATE OR REPLACE FUNCTION dedup.archive_flags(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 40 $$;

-- The time until which a record affects verdicts: the end of its window, or of an open claim's
-- lease if that is later. A held claim never expires; see claims/holds.sql.
CREATE OR REPLACE FUNCTION dedup.present_until(meta int, expires bigint, ends bigint)
  RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN dedup.is_open(meta) THEN greatest(expires, ends) ELSE expires END $$;

-- Sort key for several rows of one digest: the lowest value is the record. Done comes first, then
-- open, then released.
CREATE OR REPLACE FUNCTION dedup.row_precedence(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE meta & 7 WHEN 3 THEN 0 WHEN 4 THEN 2 ELSE 1 END $$;

-- Writing meta

-- The attempt stops at 2^23 - 1, the most that its bits can hold.
CREATE OR REPLACE FUNCTION dedup.with_attempt(meta int, attempt int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & 255 | (least(attempt, 8388607) << 8) $$;

-- The first attempt of a claim.
CREATE OR REPLACE FUNCTION dedup.claim_meta() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT dedup.with_attempt(1, 1) $$;

-- The first attempt of a check, which is done at once.
CREATE OR REPLACE FUNCTION dedup.check_meta() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT dedup.with_attempt(3 | 16, 1) $$;

CREATE OR REPLACE FUNCTION dedup.grant_meta(claim boolean) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN claim THEN dedup.claim_meta() ELSE dedup.check_meta() END $$;

-- `& -48` clears the state and bits 3 and 5.
CREATE OR REPLACE FUNCTION dedup.completed_meta(meta int, failed boolean, has_result boolean)
  RETURNS int LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT meta & -48 | 3
    | CASE WHEN failed THEN 8 ELSE 0 END
    | CASE WHEN has_result THEN 32 ELSE 0 END $$;

-- Sets bit 6 if the completion has an inbox receipt, which identifies the consumer's inbox table,
-- and otherwise clears it (`& -65`). The receipt replaces request_hash, which a completed claim no
-- longer needs.
CREATE OR REPLACE FUNCTION dedup.with_receipt(meta int, receipt bigint) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT meta & -65 | CASE WHEN receipt IS NULL THEN 0 ELSE 64 END $$;

-- `& -16` clears the state and bit 3.
CREATE OR REPLACE FUNCTION dedup.released_meta(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & -16 | 4 $$;

-- The state in_doubt: an expired claim that no token can finish or renew any more.
CREATE OR REPLACE FUNCTION dedup.lapsed_meta(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT meta & -16 | 2 $$;

CREATE OR REPLACE FUNCTION dedup.held_failure_meta(meta int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT dedup.lapsed_meta(meta) | 8 $$;

-- Released, with the attempts reset.
CREATE OR REPLACE FUNCTION dedup.reset_meta() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT dedup.released_meta(0) $$;

-- The inverse of archive_flags.
CREATE OR REPLACE FUNCTION dedup.archived_meta(flags int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 3 | flags $$;

-- The meta of a reservation: a placeholder row that prevents a double grant while the janitor
-- switches segments (dedup.reserve_keys). Its state is done, so that the janitor never moves it to
-- a newer segment.
CREATE OR REPLACE FUNCTION dedup.reservation_meta() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT dedup.with_attempt(dedup.check_meta(), 0) $$;

-- Fences. The epoch rises with a restore, import or reshard, and the timeline with a failover, so
-- that no fence is issued twice (base/home.sql).

CREATE OR REPLACE FUNCTION dedup.fence_prefix(epoch int, timeline int) RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT (epoch::bigint << 55) | (timeline::bigint << 44) $$;

CREATE OR REPLACE FUNCTION dedup.fence_epoch(fence bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT fence >> 55 $$;

CREATE OR REPLACE FUNCTION dedup.fence_timeline(fence bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT fence >> 44 & 2047 $$;

-- A fence as callers see it: epoch-timeline-counter. The mask is 2^44 - 1.
CREATE OR REPLACE FUNCTION dedup.fence_text(fence bigint) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT lpad(dedup.fence_epoch(fence)::text, 5, '0')
    || '-' || lpad(dedup.fence_timeline(fence)::text, 5, '0')
    || '-' || lpad((fence & 17592186044415)::text, 14, '0') $$;

-- fence_text, but faster for fences that share a prefix. prefix_text is fence_text(prefix), whose
-- start lpad copies to fill all 26 characters.
CREATE OR REPLACE FUNCTION dedup.fence_text_with_prefix(fence bigint, prefix bigint, prefix_text text)
  RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN fence >> 44 = prefix >> 44 THEN lpad((fence - prefix)::text, 26, prefix_text)
              ELSE dedup.fence_text(fence) END $$;

-- The fence of a reservation has no epoch and no timeline, so it is below 2^44.
CREATE OR REPLACE FUNCTION dedup.is_reservation(fence bigint) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT fence < 17592186044416 $$;

-- Topic rules

-- keys: issued
CREATE OR REPLACE FUNCTION dedup.takes_issued_keys(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & 1 <> 0 $$;

-- on_failure: hold
CREATE OR REPLACE FUNCTION dedup.has_hold_policy(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & 2 <> 0 $$;

-- mode: observe
CREATE OR REPLACE FUNCTION dedup.is_observed(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & 4 <> 0 $$;

-- The rules of every state machine's topic.
CREATE OR REPLACE FUNCTION dedup.machine_rules() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 8 $$;

CREATE OR REPLACE FUNCTION dedup.is_machine(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & dedup.machine_rules() <> 0 $$;

-- Neither issued keys, nor observe mode, nor a state machine.
CREATE OR REPLACE FUNCTION dedup.takes_any_key(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & (1 | 4 | 8) = 0 $$;

-- consistency: available or eventual
CREATE OR REPLACE FUNCTION dedup.allows_fallback(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & 16 <> 0 $$;

-- consistency: eventual
CREATE OR REPLACE FUNCTION dedup.is_eventual(rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules & 32 <> 0 $$;

-- 0 means no limit.
CREATE OR REPLACE FUNCTION dedup.max_attempts(rules int) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT rules >> 8 $$;

CREATE OR REPLACE FUNCTION dedup.is_last_attempt(meta int, rules int) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT rules >> 8 > 0 AND dedup.attempt_of(meta) >= rules >> 8 $$;

GRANT EXECUTE ON FUNCTION dedup.forever(), dedup.is_running(int), dedup.is_open(int),
  dedup.is_done(int), dedup.is_released(int), dedup.is_check(int), dedup.attempt_of(int),
  dedup.archive_flags(int), dedup.present_until(int, bigint, bigint), dedup.has_hold_policy(int),
  dedup.machine_rules(), dedup.is_machine(int), dedup.is_last_attempt(int, int),
  dedup.has_receipt(int)
  TO dedup_service, dedup_janitor;

-- The placeholder request hash of a row that fallback/reconcile.sql has copied from an archive, in
-- order to extend its window. An archive keeps no request hashes.
CREATE OR REPLACE FUNCTION dedup.request_of_copy() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT 1::bigint $$;
