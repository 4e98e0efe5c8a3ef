-- Set by `dedup recover --as-copy`. A copy keeps the secret, because the digests of its keys depend on it.
ALTER TABLE dedup.home
  ADD COLUMN copy_id   bytea,   -- identifies the copy's deployment, as secret_id does the original's
  ADD COLUMN copy_of   bytea,   -- the deployment from which it was copied
  ADD COLUMN copied_as text;    -- dedup.opened_as() at that time

-- One row of each table that holds keys. See health/lost_rows.sql.
CREATE TABLE dedup.sampled_rows (
  relation text PRIMARY KEY,
  files    text NOT NULL,       -- changes when the table is truncated, rewritten or restored
  digest   uuid,                -- null if the table was empty
  fence    bigint,              -- only in a segment
  seen_ms  bigint NOT NULL,     -- when the row was last seen
  issued   bigint NOT NULL      -- the fence counter at that time
);
