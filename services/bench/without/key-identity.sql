-- For `dedup bench cpu --sql`. Never run this in a real home.
-- SQL callers use a plain hash of the unchecked key, so they no longer share their keys with REST.
CREATE OR REPLACE FUNCTION dedup.stored_key(argument text, k text, default_region text,
    pinned_region text, own text[]) RETURNS text LANGUAGE sql AS 'SELECT k';
CREATE OR REPLACE FUNCTION dedup.digest_scope(inner_pad bytea, topic text, generation bigint,
    grp text, group_generation bigint) RETURNS bytea LANGUAGE sql STABLE AS 'SELECT inner_pad';
CREATE OR REPLACE FUNCTION dedup.digest_in_scope(outer_pad bytea, scope bytea, full_key text)
  RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT (encode(int8send(hashtextextended(full_key, 0)), 'hex') || '0000000000000000')::uuid $$;
