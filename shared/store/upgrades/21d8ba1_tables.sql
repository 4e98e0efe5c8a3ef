-- Converts the schema of release 21d8ba1 to the schema of migrations/V1__baseline.sql.
--
-- `dedup migrate` runs this file, the later migrations, the functions and 21d8ba1_data.sql in one
-- transaction. Claims, results, blocks and filters have the same format in both schemas, so they
-- are neither scanned nor rewritten.
--
-- Nothing is dropped with CASCADE. If an application object depends on an internal one, the
-- upgrade fails and rolls back.

-- Another role would own the new objects, and PUBLIC could execute its functions.
DO $$
DECLARE
  v_owner name := (SELECT pg_get_userbyid(relowner) FROM pg_class
                    WHERE oid = 'dedup.home'::regclass);
BEGIN
  IF v_owner <> current_user THEN
    RAISE EXCEPTION 'the upgrade must run as the owner of the dedup tables; pass --owner %', v_owner
      USING ERRCODE = 'insufficient_privilege';
  END IF;
END $$;

-- Every transaction that reads or writes a key shares the rotation lock. Wait for all of them.
SELECT pg_advisory_xact_lock(1684366453, 1);

-- Take the table locks before doing any work, so that a retry after a lock timeout is cheap.
LOCK TABLE dedup.home, dedup.layout, dedup.segments, dedup.archives, dedup.topics,
  dedup.forget_position, dedup.forget_log IN ACCESS EXCLUSIVE MODE;

-- Drop the internal view and functions. The view segment_list and the functions that dedup_app can
-- execute are replaced in place later, which preserves the grants and views that refer to them.
-- pad and derived are part of the baseline.
DROP VIEW dedup.desk;
DROP FUNCTION
  dedup.after, dedup.archive_unreadable, dedup.ask_one, dedup.at, dedup.audit_v1, dedup.carry_one,
  dedup.carry_results_v1, dedup.carry_v1, dedup.changed, dedup.claim_token, dedup.confirm_v1,
  dedup.confirmed_for, dedup.confirmed_v1, dedup.decide_alone, dedup.decide_one,
  dedup.decide_rows, dedup.decide_v1, dedup.digest_message, dedup.digest_of, dedup.digest_v1,
  dedup.doubt_v1, dedup.drop_archive_v1, dedup.end_one, dedup.feed_gone_v1, dedup.feed_seen_v1,
  dedup.feeds_v1, dedup.fence_base, dedup.fence_text, dedup.filter_chunk_v1, dedup.filters_v1,
  dedup.fingerprint_of, dedup.finish_alone, dedup.finish_one, dedup.finish_rows, dedup.finish_v1,
  dedup.force_release_v1, dedup.forget_one, dedup.forget_v1, dedup.forgets_v1, dedup.freeze_v1,
  dedup.full_key, dedup.gauges_v1, dedup.grant_new, dedup.guard_snapshot, dedup.headers_text,
  dedup.heartbeat_v1, dedup.hello_v1, dedup.higher_generations, dedup.hold_back, dedup.home_v1,
  dedup.import_topics_v1, dedup.import_used_v1, dedup.import_warm_v1, dedup.incarnation,
  dedup.init_home, dedup.is_floored, dedup.job_step_v1, dedup.job_v1, dedup.judge_v1,
  dedup.keep_texts, dedup.key_busy, dedup.live_archives, dedup.live_segments, dedup.load_one,
  dedup.look, dedup.look_cold, dedup.lookup_v1, dedup.need_common, dedup.need_text,
  dedup.not_granted, dedup.open_claims_v1, dedup.part, dedup.prepare_segment_v1, dedup.publish_v1,
  dedup.pulse_v1, dedup.purge_results_v1, dedup.put_topic_v1, dedup.raise_epoch_v1,
  dedup.raise_generation_v1, dedup.read_token, dedup.refuse, dedup.request_none, dedup.request_of,
  dedup.result_hash, dedup.result_of, dedup.retire_v1, dedup.rotate_v1, dedup.segments_v1,
  dedup.shape, dedup.start_job_v1, dedup.steady, dedup.take_rotation, dedup.timeline,
  dedup.topic_in_use_v1, dedup.topic_used, dedup.topics_v1, dedup.with_result;

ALTER TYPE dedup.ask ADD ATTRIBUTE grants boolean;

-- The generated columns are recreated to get the baseline's column order. init_home sets
-- `functions` at the end of the upgrade.
ALTER TABLE dedup.home
  DROP COLUMN token_inner,
  DROP COLUMN token_outer,
  DROP COLUMN request_inner,
  DROP COLUMN request_outer,
  DROP COLUMN fingerprint_inner,
  DROP COLUMN fingerprint_outer,
  ADD COLUMN functions text NOT NULL DEFAULT '',
  ADD COLUMN token_inner bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup claim token v1'), 54)) STORED,
  ADD COLUMN token_outer bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup claim token v1'), 92)) STORED,
  ADD COLUMN request_inner bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup request id v1'), 54)) STORED,
  ADD COLUMN request_outer bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup request id v1'), 92)) STORED,
  ADD COLUMN fingerprint_inner bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup fingerprint v1'), 54)) STORED,
  ADD COLUMN fingerprint_outer bytea NOT NULL
    GENERATED ALWAYS AS (dedup.pad(dedup.derived(secret, 'dedup fingerprint v1'), 92)) STORED;
ALTER TABLE dedup.home ALTER COLUMN functions DROP DEFAULT;

-- 21d8ba1 changed the layout under an exclusive lock, so every segment and archive is settled. The
-- janitor resumes unfinished work: missing filters, frozen segments, unpublished archives and
-- partly detached partitions.
ALTER TABLE dedup.segments
  ADD COLUMN settled boolean NOT NULL DEFAULT true,
  ADD COLUMN waits_for text[],
  DROP CONSTRAINT segments_state_check,
  ADD CONSTRAINT segments_state_check
    CHECK (state IN ('prepared', 'next', 'open', 'sealed', 'frozen', 'cold', 'dropped'));

ALTER TABLE dedup.archives
  ADD COLUMN settled boolean NOT NULL DEFAULT true,
  ADD COLUMN waits_for text[],
  ADD COLUMN swept boolean NOT NULL DEFAULT false;

-- A dead archive may have lost some blocks already. `swept` keeps lookups away from it.
UPDATE dedup.archives SET swept = true WHERE state = 'dead';

-- `generation` is recreated to get the baseline's column order.
ALTER TABLE dedup.layout RENAME COLUMN generation TO old_generation;
ALTER TABLE dedup.layout
  ADD COLUMN next_segment int REFERENCES dedup.segments,
  ADD COLUMN generation bigint;
UPDATE dedup.layout SET generation = old_generation + 1;
ALTER TABLE dedup.layout
  DROP COLUMN old_generation,
  ALTER COLUMN generation SET NOT NULL;

CREATE TABLE dedup.layout_wait (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  since_ms bigint  NOT NULL,
  who      text[]  NOT NULL
);

CREATE TABLE dedup.janitor_clock (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  ahead_ms bigint  NOT NULL
);
GRANT SELECT, INSERT, UPDATE ON dedup.janitor_clock TO dedup_janitor;

ALTER TABLE dedup.topics
  ADD COLUMN closing uuid,
  ADD COLUMN closing_deletes boolean NOT NULL DEFAULT false,
  ADD COLUMN closed_until_ms bigint NOT NULL DEFAULT 0;

CREATE SEQUENCE dedup.forgotten AS bigint CYCLE;
SELECT setval('dedup.forgotten', 1);

-- Readers of the forget log skip entries unless at_ms rises with pos. 21d8ba1 read the clock before
-- it took a position, so concurrent forgets can be out of order.
UPDATE dedup.forget_log entry
   SET at_ms = ordered.at_ms
  FROM (SELECT pos, max(at_ms) OVER (ORDER BY pos) AS at_ms FROM dedup.forget_log) ordered
 WHERE entry.pos = ordered.pos
   AND entry.at_ms < ordered.at_ms;
CREATE INDEX ON dedup.forget_log (at_ms, pos);

ALTER TABLE dedup.forget_position ADD COLUMN at_ms bigint;
UPDATE dedup.forget_position SET at_ms = (SELECT coalesce(max(at_ms), 0) FROM dedup.forget_log);
ALTER TABLE dedup.forget_position ALTER COLUMN at_ms SET NOT NULL;
