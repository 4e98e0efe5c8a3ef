-- Keeps the planner from using an index for a condition. No index matches the inlined `IS TRUE`. In
-- a lookup by digest (a key's hash), wrap every other indexed condition in it. All indexes of a
-- table that was analyzed while empty cost the same, and a cached plan that uses the wrong one
-- reads most of the table for each key, until autovacuum analyzes it again.
CREATE OR REPLACE FUNCTION dedup.unindexed(condition boolean) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT condition IS TRUE $$;
-- Homes of release 0.2.0 have this privilege.
REVOKE EXECUTE ON FUNCTION dedup.unindexed FROM dedup_janitor;
