-- Moves or deletes the rows that refer to a segment (a partition of dedup.claims) that the janitor
-- drops, because it was archived or has expired. Each call does one page.
--
-- A segment's state is `cold` if it was archived, and `dropped` if it has expired. Two more columns
-- of dedup.segments matter here: `settled` is true once every transaction that saw the earlier
-- state has ended (settle.sql), and `parted` is true while the segment's tables still exist.

-- Moves results that outlive the segment to the segment that receives new writes. Returns how many,
-- at most p_limit.
CREATE OR REPLACE FUNCTION dedup.carry_results_v1(p_segment int, p_limit int) RETURNS int
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_now     bigint := dedup.now_ms();
  v_current int := (SELECT l.current_segment FROM dedup.layout l);
  v_moved   int;
BEGIN
  IF v_current = p_segment THEN RETURN 0; END IF;
  WITH moved AS (
    DELETE FROM dedup.results r
     WHERE r.segment_id = p_segment AND (r.digest, r.fence) IN (
       SELECT kept.digest, kept.fence FROM dedup.results kept
        WHERE kept.segment_id = p_segment AND kept.keep_until_ms > v_now LIMIT p_limit)
    RETURNING r.*)
  INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash,
      media_type, headers, body)
    SELECT digest, fence, v_current, status, keep_until_ms, omitted, result_hash,
           media_type, headers, body
      FROM moved;
  GET DIAGNOSTICS v_moved = ROW_COUNT;
  RETURN v_moved;
END $$;

-- Deletes the readable group, key, owner and note ("texts"; see claims/texts.sql) of the segment's
-- expired or unfinished records, among the p_limit records after p_after. The segment may be
-- detached. `last_digest` is null at the end, and `locked` counts the texts that stay because they
-- are locked.
CREATE OR REPLACE FUNCTION dedup.sweep_segment_texts_v1(p_segment int, p_after uuid, p_limit int,
    OUT last_digest uuid, OUT locked int)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off
  SET enable_mergejoin = off AS $$
DECLARE
  v_table   regclass := to_regclass('dedup.claims_s' || p_segment);
  v_origin  bigint;
  v_digests uuid[];
  v_fences  bigint[];
BEGIN
  locked := 0;
  SELECT s.origin_ms INTO v_origin FROM dedup.segments s
   WHERE s.segment_id = p_segment AND s.state IN ('cold', 'dropped') AND s.settled;
  IF NOT FOUND OR v_table IS NULL THEN RETURN; END IF;
  -- The first column is the page's last digest: max() does not accept a uuid.
  EXECUTE format(
    'SELECT (array_agg(digest))[count(*)], array_agg(digest) FILTER (WHERE has_ended),
            array_agg(fence) FILTER (WHERE has_ended)
       FROM (SELECT digest, fence, NOT dedup.is_done(meta) OR dedup.t_out($1, expires) <= $2 AS has_ended
               FROM %s WHERE digest > $3 ORDER BY digest LIMIT $4) page', v_table)
    INTO last_digest, v_digests, v_fences USING v_origin, dedup.now_ms(), p_after, p_limit;
  locked := dedup.delete_unlocked_texts(v_digests, v_fences);
END $$;

-- A tombstone is a row that hides a key in a read-only segment or archive, for example after an
-- operator has deleted it. Its `place` is the segment's id or the archive's negated id. After a
-- segment's tables are dropped, this moves its tombstones to its archive, so that the keys stay
-- hidden. It deletes them if the archive has expired too. Returns how many, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.move_tombstones_v1(p_limit int) RETURNS int LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_segment dedup.segments;
  v_total   int := 0;
BEGIN
  FOR v_segment IN
    SELECT segment.* FROM dedup.segments segment
     WHERE segment.state IN ('cold', 'dropped') AND NOT segment.parted AND segment.settled
       AND EXISTS (SELECT FROM dedup.tombstones t WHERE t.place = segment.segment_id)
  LOOP
    WITH deleted AS (
      DELETE FROM dedup.tombstones t
       WHERE t.place = v_segment.segment_id AND t.digest IN (
         SELECT page.digest FROM dedup.tombstones page
          WHERE page.place = v_segment.segment_id
          LIMIT p_limit - v_total)
      RETURNING t.digest),
    inserted AS (
      INSERT INTO dedup.tombstones (digest, place)
        SELECT d.digest, -v_segment.archive_id FROM deleted d WHERE v_segment.state = 'cold'
        ON CONFLICT DO NOTHING)
    SELECT v_total + count(*) INTO v_total FROM deleted;
    EXIT WHEN v_total >= p_limit;
  END LOOP;
  -- Deleting an archived key also writes a tombstone for its segment, even if that is long gone.
  WITH deleted AS (
    DELETE FROM dedup.tombstones t WHERE t.ctid = ANY (ARRAY(
      SELECT page.ctid FROM dedup.tombstones page
       WHERE page.place > 0
         AND page.place < (SELECT min(segment.segment_id) FROM dedup.segments segment)
       LIMIT p_limit - v_total))
    RETURNING 1)
  SELECT v_total + count(*) INTO v_total FROM deleted;
  RETURN v_total;
END $$;

GRANT EXECUTE ON FUNCTION dedup.carry_results_v1(int, int), dedup.sweep_segment_texts_v1,
  dedup.move_tombstones_v1(int) TO dedup_janitor;
