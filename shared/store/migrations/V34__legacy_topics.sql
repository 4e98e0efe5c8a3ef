-- Only the programs of release 0.4.0 used these.
DROP TABLE dedup.import_rows;
DROP SEQUENCE dedup.look_up_until;

-- The topics that can hold HTTP keys in the formats of releases up to 0.4.0. A home does not know
-- when its topics were created, so all existing ones count.
CREATE TABLE dedup.legacy_topics (name text PRIMARY KEY);
INSERT INTO dedup.legacy_topics SELECT name FROM dedup.topics WHERE NOT deleted;
