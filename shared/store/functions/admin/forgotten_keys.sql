-- Stores when an operator last forgot each key (deleted it, so that it can be accepted again), by
-- the key's digest (its hash). Single forgets and forget jobs write the times, and clients read
-- them through the service. A client compares them with the rows of its inbox table, in which it
-- records the keys that it has processed. A row from before the forget no longer counts, so the
-- work runs again.

CREATE OR REPLACE FUNCTION dedup.note_forgotten(p_digest uuid, p_now bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.forgotten_keys (digest, at_ms) VALUES (p_digest, p_now)
    ON CONFLICT (digest) DO UPDATE SET at_ms = excluded.at_ms;
END $$;

-- Returns a time or null for each digest, in the same order. Returns null instead of the array if
-- this is not the expected home.
CREATE OR REPLACE FUNCTION dedup.last_forgotten_v1(p_home uuid, p_secret bytea, p_digests uuid[])
  RETURNS bigint[] LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off AS $$
  SELECT ARRAY(SELECT (SELECT f.at_ms FROM dedup.forgotten_keys f WHERE f.digest = wanted.digest)
                 FROM unnest(p_digests) WITH ORDINALITY wanted(digest, item)
                ORDER BY wanted.item)
    FROM dedup.home h
   WHERE h.home_id = p_home AND h.secret_id = p_secret $$;
GRANT EXECUTE ON FUNCTION dedup.last_forgotten_v1(uuid, bytea, uuid[]) TO dedup_service;
