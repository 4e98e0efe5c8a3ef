-- The homes that an instance expects for each prefix that is about to move; null if there is none.
ALTER TABLE dedup.feeds ADD COLUMN planned_shards jsonb;
