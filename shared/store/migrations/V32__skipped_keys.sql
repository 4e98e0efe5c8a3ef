-- The keys that a forget job has left alone. Null means none.
ALTER TABLE dedup.jobs
  ADD COLUMN unfinished bigint,   -- in progress, in doubt or exhausted
  ADD COLUMN undated    bigint;   -- archived with a period that only overlaps the job's range
