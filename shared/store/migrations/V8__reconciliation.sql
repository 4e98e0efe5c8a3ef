-- Keeps enough about each grant to list every conflict, however late a journal arrives.

-- until_ms: until when the grant excluded other owners. functions/released.sql fills it in.
-- The names are set for a grant that lost a conflict, because a later grant can still overlap it.
ALTER TABLE dedup.past_grants
  ADD COLUMN until_ms    bigint NOT NULL DEFAULT 0,
  ADD COLUMN fingerprint int    NOT NULL DEFAULT 0,
  ADD COLUMN topic       text,
  ADD COLUMN grp         text,
  ADD COLUMN key         text;
DROP INDEX dedup.past_grants_expires_ms_idx, dedup.past_grants_digest_idx;
CREATE INDEX ON dedup.past_grants (digest, until_ms);
CREATE INDEX ON dedup.past_grants (until_ms);

-- first_seen_ms and expires_ms are the grant's own, and null in rows from earlier versions.
-- origin_until_ms: until when the key's record stems from this grant; 0 if it does not.
ALTER TABLE dedup.taken
  ADD COLUMN first_seen_ms   bigint,
  ADD COLUMN expires_ms      bigint,
  ADD COLUMN origin_until_ms bigint NOT NULL DEFAULT 0;
CREATE INDEX ON dedup.taken (digest) WHERE origin_until_ms > 0 OR first_seen_ms IS NULL;

-- Other homes have delivered every grant that they made for this home before until_ms.
-- Instances report it every few seconds, so it need not survive a crash.
CREATE UNLOGGED TABLE dedup.reconciled (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  until_ms bigint  NOT NULL
);

-- The keys of conflicts up to this id were forgotten with their topic or group.
ALTER TABLE dedup.floors ADD COLUMN conflict_id bigint NOT NULL DEFAULT 0;

CREATE INDEX ON dedup.journal (for_home, first_seen_ms);
CREATE INDEX ON dedup.journal (for_home, topic, ends_ms) WHERE id < 0;
CREATE INDEX ON dedup.conflicts (topic, id);
CREATE INDEX ON dedup.conflicts (topic, id) WHERE acknowledged_ms IS NULL;
CREATE INDEX ON dedup.conflicts (acknowledged_ms) WHERE acknowledged_ms IS NOT NULL;
