-- An import stages its keys in a table of its own, which has no room for these totals.

-- JSON: the range of first-seen times, and until when each topic is in use.
ALTER TABLE dedup.imports ADD COLUMN summary text;
