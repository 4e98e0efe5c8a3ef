-- Console sessions that were signed out, until their cookies expire.
CREATE TABLE dedup.ended_sessions (session text PRIMARY KEY, until timestamptz NOT NULL);
CREATE INDEX ON dedup.ended_sessions (until);
