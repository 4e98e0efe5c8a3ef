-- Sharded prefixes, and the state of `dedup reshard`.

ALTER TABLE dedup.home
  -- The names of the homes of each prefix that this home shares or has handed over; null if there is none.
  ADD COLUMN shards jsonb,
  -- A hand-over replaces home_id, to reject calls that were routed before it. Filters keep the first id.
  ADD COLUMN first_home_id uuid;

-- A prefix that moves, or has moved, from or to this home.
CREATE TABLE dedup.moves (
  prefix     text   NOT NULL,
  source     text   NOT NULL,
  homes      text[] NOT NULL,
  run        uuid   NOT NULL,   -- identifies one copy, in the source and in its targets
  -- In the source: copying, copied, switched, done. In a target: receiving, received.
  state      text   NOT NULL,
  epoch      int,               -- the source's last epoch before the switch
  touched_ms bigint NOT NULL,
  PRIMARY KEY (prefix, source)
);

-- Records and entities that have changed in the source since the copy began.
CREATE TABLE dedup.move_changes (
  id       bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  digest   uuid   NOT NULL,
  in_table text   NOT NULL
);
