-- The inbox table of @Idempotent(mode = INBOX), for MySQL and MariaDB.
CREATE TABLE IF NOT EXISTS dedup_inbox (
  key_id        BINARY(16) NOT NULL PRIMARY KEY,
  attempt_id    BIGINT NOT NULL,
  granted_at_ms BIGINT NOT NULL,
  expires_at_ms BIGINT,
  prune_at_ms   BIGINT NOT NULL,
  result        MEDIUMBLOB,
  INDEX dedup_inbox_prune (prune_at_ms)
) ENGINE = InnoDB;
