-- The inbox table of @Idempotent(mode = INBOX), for Postgres.
CREATE TABLE IF NOT EXISTS dedup_inbox (
  key_id        bytea NOT NULL PRIMARY KEY,
  attempt_id    bigint NOT NULL,
  granted_at_ms bigint NOT NULL,
  expires_at_ms bigint,
  prune_at_ms   bigint NOT NULL,
  result        bytea
);
CREATE INDEX IF NOT EXISTS dedup_inbox_prune ON dedup_inbox (prune_at_ms);
