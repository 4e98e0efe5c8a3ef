-- Completes the upgrade from release 21d8ba1. Runs after all migrations and functions, in the same
-- transaction as 21d8ba1_tables.sql.

-- 21d8ba1 stored a key with an unknown prefix, such as `order:1`, as `<default_region>:order:1`.
-- `legacy_keys` keeps that rule for the topics that could have used it.
--
-- Every home makes this change to its own copy of a topic, so version and stamp stay the same. The
-- new revision invalidates cached copies.
UPDATE dedup.topics
   SET policies = policies || '{"legacy_keys": true}',
       revision = dedup.changed('topics')
 WHERE default_region IS NOT NULL
   AND NOT deleted;
