-- What requests need from layout, segments, archives and floors, in one row. Triggers keep it
-- current; see functions/base/summary.sql.
CREATE TABLE dedup.layout_summary (
  one             boolean PRIMARY KEY DEFAULT true CHECK (one),
  version         uuid,     -- replaced by every change that a decision depends on
  current_segment int,
  next_segment    int,
  origin_ms       bigint,
  segments        int[],
  archives        int[],
  filter_ids      uuid[],   -- of all archives and all but the current segment; null if missing
  floor_fence     bigint    -- no claim with this fence or a higher one was forgotten in bulk
);
INSERT INTO dedup.layout_summary DEFAULT VALUES;

-- A chunk is split into small pages with a checksum each, so that SQL can probe a filter.
-- A row without a checksum is a whole chunk.
ALTER TABLE dedup.filter_chunks
  ADD COLUMN page smallint NOT NULL DEFAULT 0,
  ADD COLUMN checksum int,
  DROP CONSTRAINT filter_chunks_pkey,
  ADD PRIMARY KEY (filter_id, n, page);

CREATE INDEX topics_keeping_keys ON dedup.topics (name) WHERE keep_key = 'always';

-- A value of dedup.fence_counter; see dedup.expects_new_keys. A sequence is not locked or rolled back.
CREATE SEQUENCE dedup.look_up_until;

-- The state of the home for one call.
CREATE TYPE dedup.context AS (
  home_id         uuid,
  secret_id       bytea,
  epoch           int,
  timeline        int,
  now_ms          bigint,
  forget_pos      bigint,
  forget_count    bigint,   -- the sequence dedup.forgotten, which rises before a forget commits
  current_segment int,
  next_segment    int,      -- set during a rotation
  origin_ms       bigint,
  segments        int[],    -- to search for every key
  archives        int[],    -- likewise
  filter_ids      uuid[],
  floor_fence     bigint,
  version         uuid
);

CREATE TYPE dedup.topic_state AS (
  topic_id   int,
  rules      int,
  keep_key   text,
  used_until bigint         -- the topic's latest row in dedup.topic_use
);

-- A check or claim.
CREATE TYPE dedup.request AS (
  digest       uuid,
  request_hash bigint,
  window_ms    bigint,
  fingerprint  int,
  topic        int,         -- position in the call's topics, from 1
  lease_ms     bigint,      -- null for a check
  first_until  bigint,      -- if set, a key without a record is granted only before this time
  keep_until   bigint,      -- if set, the record does not expire before this time
  grp          text,        -- if set, these three are stored in dedup.claim_texts
  key          text,
  owner        text
);

-- The columns of a new row in dedup.claims that do not depend on its key.
CREATE TYPE dedup.row_terms AS (first_seen int, expires int, ends int, meta int);

-- The result of a request for a key that was not simply new.
CREATE TYPE dedup.decision AS (
  item     int,             -- position in the call's requests, from 1
  fact     dedup.fact,
  previous jsonb            -- the attempt that a grant replaced
);

CREATE TYPE dedup.decisions AS (
  fences bigint[],          -- by request: the fence of a new key, or null
  others dedup.decision[]   -- one for each null in fences; null if there is none
);

-- A completion, release or extension.
CREATE TYPE dedup.finish_request AS (
  digest      uuid,
  fence       bigint,
  failed      boolean,
  topic       text,
  grp         text,
  lease_ms    bigint,
  note        text,
  result_hash uuid,         -- if set, the remaining fields are the result
  status      int,
  omitted     boolean,
  media_type  text,
  headers     text,
  body        bytea
);

-- A row of dedup.decide_v3: that of an item, or the last row, which describes the call.
CREATE TYPE dedup.decide_row AS (
  item          int,
  kind          int,
  fence         bigint,
  request_hash  bigint,
  fingerprint   int,
  first_seen    bigint,
  expires       bigint,
  ends          bigint,
  meta          int,
  at_ms         bigint,
  owner         text,
  previous      text,
  result_status int,
  omitted       boolean,
  keep_until_ms bigint,
  media_type    text,
  headers       text,
  body          bytea,
  status        text,
  as_of         bigint,
  incarnation   int,
  home_ms       bigint,
  confirmed     boolean,
  origin_ms     bigint,
  fences        bigint[],
  version       uuid,       -- if set, these four may be passed to dedup.decide_new_v1
  server_start  timestamptz,
  topic_id      int,
  used_until    bigint
);

-- A row of dedup.finish_v2, likewise.
CREATE TYPE dedup.finish_row AS (
  item         int,
  status       text,
  fence        bigint,
  request_hash bigint,
  fingerprint  int,
  first_seen   bigint,
  expires      bigint,
  ends         bigint,
  meta         int,
  at_ms        bigint,
  result_kept  text,        -- 'limited' (until some time), 'no', or null (with the record)
  as_of        bigint,
  incarnation  int,
  home_ms      bigint,
  confirmed    boolean
);

-- What an SQL caller's check or claim needs from its home and topic.
CREATE TYPE dedup.caller_scope AS (
  topic             dedup.topic_state,
  revision          bigint,
  generation        bigint,
  window_ms         bigint,
  shorter_windows   jsonb,
  lease_ms          bigint,
  lease_max_ms      bigint,
  default_region    text,
  pinned_region     text,
  home              text,
  prefixes          text[],
  shards            jsonb,
  digest_outer      bytea,
  digest_inner      bytea,  -- includes the topic and group
  fingerprint_outer bytea,
  fingerprint_inner bytea,
  request_outer     bytea,
  request_inner     bytea
);
