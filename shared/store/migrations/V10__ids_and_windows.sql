-- Each call for ids inserts and deletes a row here, so that its commit flushes the write-ahead log.
CREATE TABLE dedup.id_flushes (id bigint PRIMARY KEY);

-- The windows that a topic had before it was given a longer one, as [[changed_ms, window_ms], ...].
ALTER TABLE dedup.topics ADD COLUMN shorter_windows jsonb NOT NULL DEFAULT '[]';
