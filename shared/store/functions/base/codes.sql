-- Names the values of dedup.fact.kind. The composite type dedup.fact is the outcome of a check or
-- claim for one key: the key's stored record, decoded (record.sql), or the reason why there is
-- none. The functions in claims/ set the kind, and the service instance derives its response from
-- it. `claims/decide_call.rs` has the same list.

-- The key has a record, which the request did not change.
CREATE OR REPLACE FUNCTION dedup.kind_found() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 0 $$;

-- The request got the verdict `first`, and a new record.
CREATE OR REPLACE FUNCTION dedup.kind_granted() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 1 $$;

-- The request is a retry by the claim's owner, whose expired lease was renewed.
CREATE OR REPLACE FUNCTION dedup.kind_renewed() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 2 $$;

-- The key is locked, possibly for long, as by an application's open transaction.
CREATE OR REPLACE FUNCTION dedup.kind_busy() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 3 $$;

-- The key is locked, probably briefly: no application's open transaction has called dedup.
CREATE OR REPLACE FUNCTION dedup.kind_contended() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 4 $$;

-- An archive (the compact, read-only form of old records) that may hold the key is damaged.
CREATE OR REPLACE FUNCTION dedup.kind_unreadable() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 5 $$;

-- An archive (claims/archives.sql) holds the key. Archives keep fewer details: the fact's
-- first_seen and `ends` are the earliest and latest time at which the key may have been first seen,
-- and its fence (fencing token) is 0. Its request_hash is 0 or an inbox receipt, which identifies
-- the consumer's inbox table.
CREATE OR REPLACE FUNCTION dedup.kind_archived() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 6 $$;

-- The key has no record, and the message is too old to be first (outside_window).
CREATE OR REPLACE FUNCTION dedup.kind_absent() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 7 $$;

-- Only from fallback/decide.sql, where this database stands in for another region's: it does not
-- decide this key, so the request must go to the key's own home.
CREATE OR REPLACE FUNCTION dedup.kind_elsewhere() RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT 8 $$;

-- Builds the fact for a request that got no record, as when its key is locked.
CREATE OR REPLACE FUNCTION dedup.fact_without_record(kind int, digest uuid, at_ms bigint)
  RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  v_record dedup.fact;
BEGIN
  v_record.kind := kind;
  v_record.digest := digest;
  v_record.at_ms := at_ms;
  RETURN v_record;
END $$;
