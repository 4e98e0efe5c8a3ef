-- The janitor's tasks whose last run failed.
CREATE TABLE dedup.janitor_failures (
  task     text   PRIMARY KEY,
  since_ms bigint NOT NULL,   -- the first of the consecutive failures
  error    text   NOT NULL    -- of the last one
);

-- The archives in which a merge has found a damaged or missing block. Merges skip them.
CREATE TABLE dedup.damaged_archives (
  archive_id int  PRIMARY KEY,
  first      uuid NOT NULL    -- where that block should start
);

-- What a block of an archive stores for one key. The details are null if the key has none.
CREATE TYPE dedup.block_entry AS (
  class         int,          -- -1 if the block does not hold the key
  fingerprint   int,
  inbox_receipt bigint,
  first_seen    bigint        -- only with a receipt
);

-- A completion, release or extension. It replaces dedup.finish_request, which cannot gain a field
-- because instances of earlier releases construct it.
CREATE TYPE dedup.finish_item AS (
  digest        uuid,
  fence         bigint,
  failed        boolean,
  topic         text,
  grp           text,
  lease_ms      bigint,       -- of an extension
  inbox_receipt bigint,       -- of a completion
  note          text,
  result_hash   uuid,         -- if set, the remaining fields are the result
  status        int,
  omitted       boolean,
  media_type    text,
  headers       text,
  body          bytea
);
