-- Generates unique ids that increase over time, for service instances (ids_v1) and for applications
-- that use the SQL API (next_ids). An id has 25 digits: the home's epoch (3), the Postgres timeline
-- (4), a counter that increases with each call (14), and the position within the call (4).
--
-- A crash skips counter values but repeats none. A standby's promotion raises the timeline, and a
-- restore raises the epoch (base/home.sql), so ids keep increasing after both.

-- Reserves a block of 10,000 ids for each of p_calls calls, and returns the first id of each block.
CREATE OR REPLACE FUNCTION dedup.reserve_id_blocks(p_calls int) RETURNS text[]
  LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  v_fence_prefix bigint := dedup.fence_base();   -- raises an error on a standby
  v_dummy_row    tid;
BEGIN
  PERFORM dedup.require_unsuspended();
  -- Write a dummy row, so that the commit flushes the WAL and a crash cannot repeat these ids. A
  -- sequence writes WAL only once in 32 calls, perhaps in another transaction that is still open.
  INSERT INTO dedup.id_flushes VALUES (pg_current_xact_id()::text::bigint)
    RETURNING ctid INTO v_dummy_row;
  -- Delete by ctid, because an index scan would conflict under SERIALIZABLE.
  DELETE FROM dedup.id_flushes WHERE ctid = v_dummy_row;
  RETURN ARRAY(
    SELECT lpad(dedup.fence_epoch(v_fence_prefix)::text, 3, '0')
        || lpad(dedup.fence_timeline(v_fence_prefix)::text, 4, '0')
        || lpad(nextval('dedup.id_counter')::text, 14, '0') || '0000'
      FROM generate_series(1, p_calls));
END $$;

-- Reserves blocks of ids for an instance. status: ok, or wrong-home if this is not the home p_home.
CREATE OR REPLACE FUNCTION dedup.ids_v1(p_home uuid, p_secret bytea, p_calls int, OUT status text,
    OUT first text[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    status := 'wrong-home';
    RETURN;
  END IF;
  first := dedup.reserve_id_blocks(p_calls);
  status := 'ok';
END $$;
GRANT EXECUTE ON FUNCTION dedup.ids_v1(uuid, bytea, int) TO dedup_service;

-- For SQL callers: returns n ascending ids. Each has the home's prefix, so it can be used as a key.
CREATE OR REPLACE FUNCTION dedup.next_ids(n int DEFAULT 1) RETURNS SETOF text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_first_id text;
  v_home     dedup.home := (SELECT home_row FROM dedup.home home_row);
BEGIN
  PERFORM dedup.require_unsuspended(), dedup.require_durability(dedup.timeline());
  IF n IS NULL OR n NOT BETWEEN 1 AND 10000 THEN
    PERFORM dedup.reject_argument('n', 'must be between 1 and 10000');
  END IF;
  -- Ids must be unique and rise across all shards, so only the first shard issues them.
  PERFORM dedup.require_shard('id sequence',
    v_home.shards -> dedup.first_prefix(v_home.prefixes) ->> 0, v_home.name);
  v_first_id := (dedup.reserve_id_blocks(1))[1];
  RETURN QUERY
  SELECT v_home.prefixes[1] || ':' || left(v_first_id, 21) || lpad(id_index::text, 4, '0')
    FROM generate_series(0, n - 1) id_index;
END $$;
GRANT EXECUTE ON FUNCTION dedup.next_ids(int) TO dedup_app;
