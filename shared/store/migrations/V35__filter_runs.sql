-- The runs of `dedup filter` that may have recorded keys whose lines they have not printed.
CREATE TABLE dedup.filter_runs (
  topic      text   NOT NULL,
  grp        text   NOT NULL,
  run        text   NOT NULL,
  generation bigint NOT NULL,   -- of the topic plus that of the group; a forget-all raises it
  input      text   NOT NULL,   -- identifies the first line that it checked
  last_line  bigint NOT NULL,   -- it has checked at least up to this line
  heard_ms   bigint NOT NULL,
  until_ms   bigint NOT NULL,   -- when the last key that the run can have recorded expires
  PRIMARY KEY (topic, grp, run)
);
