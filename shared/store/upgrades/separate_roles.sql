-- The privileges on tables that an owner-only home gets when it switches to separate roles. A home
-- that began with separate roles has them from the baseline migration.
REVOKE ALL ON SCHEMA dedup FROM PUBLIC;
GRANT USAGE ON SCHEMA dedup TO dedup_service, dedup_janitor, dedup_app;

-- The janitor owns the partitioned tables, so that it can attach and detach their partitions.
GRANT CREATE ON SCHEMA dedup TO dedup_janitor;
ALTER TABLE dedup.claims OWNER TO dedup_janitor;
ALTER TABLE dedup.results OWNER TO dedup_janitor;
REVOKE CREATE ON SCHEMA dedup FROM dedup_janitor;
REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON dedup.claims, dedup.results FROM dedup_janitor;
GRANT ALL ON dedup.claims, dedup.results TO CURRENT_USER;

GRANT SELECT, INSERT, UPDATE, DELETE ON dedup.archives, dedup.blocks, dedup.tombstones, dedup.filters,
  dedup.filter_chunks, dedup.segments, dedup.claim_texts, dedup.imports TO dedup_janitor;
GRANT SELECT, INSERT, UPDATE ON dedup.janitor_clock TO dedup_janitor;
GRANT SELECT ON dedup.layout TO dedup_janitor;
GRANT USAGE ON SEQUENCE dedup.archive_counter TO dedup_janitor;
