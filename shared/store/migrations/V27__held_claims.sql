DO $$
DECLARE
  v_lock_timeout text := current_setting('lock_timeout');
BEGIN
  -- Requests do not queue behind this lock, so the wait can be long enough to cancel an autovacuum.
  PERFORM set_config('lock_timeout',
    (SELECT (setting::bigint + 1000)::text FROM pg_settings WHERE name = 'deadlock_timeout'), true);
  LOCK TABLE dedup.audit, dedup.topics IN SHARE UPDATE EXCLUSIVE MODE;
  PERFORM set_config('lock_timeout', v_lock_timeout, true);
END $$;

-- The claims that are not done and have a row in dedup.claim_texts, with the fields that decide
-- their state. See functions/claims/unfinished.sql.
CREATE TABLE dedup.unfinished_claims (
  digest     uuid    PRIMARY KEY,
  list_order uuid    NOT NULL,   -- first_seen, then the start of the digest
  fence      bigint  NOT NULL,
  first_seen bigint  NOT NULL,
  expires    bigint  NOT NULL,
  ends       bigint  NOT NULL,
  topic_id   int     NOT NULL,
  meta       int     NOT NULL,
  attempt    int     NOT NULL,
  is_open    boolean NOT NULL,
  has_key    boolean NOT NULL,
  grp        text    NOT NULL
);
-- The first predicate is always true. Like the second, it keeps lookups by digest off its index.
CREATE INDEX ON dedup.unfinished_claims (topic_id, is_open, list_order) WHERE topic_id IS NOT NULL;
CREATE INDEX ON dedup.unfinished_claims (topic_id, attempt) WHERE NOT is_open;

-- Has a row until `dedup migrate` has added the existing claims to that table.
CREATE TABLE dedup.unfinished_backfill (after uuid PRIMARY KEY);
INSERT INTO dedup.unfinished_backfill VALUES ('00000000-0000-0000-0000-000000000000');

-- The consumer groups that have used each topic. Rows may repeat, so that no writer waits for another.
CREATE TABLE dedup.topic_groups (topic_id int NOT NULL, grp text NOT NULL);
ALTER TABLE dedup.topic_groups REPLICA IDENTITY FULL;
CREATE INDEX ON dedup.topic_groups (topic_id, grp);

-- The old and new settings of a topic, or the owner, note and attempt of a claim that an operator ended.
CREATE INDEX ON dedup.audit (digest);
ALTER TABLE dedup.audit ADD COLUMN details jsonb;

-- When the topic got its hold policy in this home. Claims that had expired by then stay expired.
ALTER TABLE dedup.topics ADD COLUMN hold_from_ms bigint NOT NULL DEFAULT 0;
