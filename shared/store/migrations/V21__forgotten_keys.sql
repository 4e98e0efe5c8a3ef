-- When an operator last forgot each key. The forget log cannot say, because it also lists cache
-- evictions, and its times change when keys move to another home.
CREATE TABLE dedup.forgotten_keys (
  digest uuid PRIMARY KEY,
  at_ms  bigint NOT NULL
);
CREATE INDEX ON dedup.forgotten_keys (at_ms);
