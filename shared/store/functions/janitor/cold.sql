-- The life of segments after they were sealed: what the janitor calls. Every step is one short transaction, a compare-and-set on the row it
-- changes, and stops nobody (see `dedup.layout`): what would be wrong while somebody who read the layout before is still under way waits
-- until the step before it is settled.

-- Takes one record that is not done out of a sealed segment: into the current one, unchanged, or away if it is past its time.
-- The caller holds the layout lock. true: there is nothing left of it in the segment that is not done.
CREATE OR REPLACE FUNCTION dedup.carry_one(p_segment int, p_digest uuid, p_current int, p_origin bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  r        dedup.claims;
  o        dedup.claims;
  v_now    bigint;
  v_from   bigint;
  v_past   boolean;
  v_expires bigint;
  v_ends   bigint;
BEGIN
  SELECT c.* INTO r FROM dedup.claims c WHERE c.segment_id = p_segment AND c.digest = p_digest FOR UPDATE;
  IF NOT FOUND OR dedup.is_done(r.meta) THEN RETURN true; END IF;
  SELECT s.origin_ms INTO v_from FROM dedup.segments s WHERE s.segment_id = p_segment;
  v_now := dedup.now_ms();
  v_expires := dedup.t_out(v_from, r.expires);
  v_ends := dedup.t_out(v_from, r.ends);
  v_past := v_now >= dedup.present_until(r.meta, v_expires, v_ends) AND NOT dedup.is_held_row(r, v_now);
  -- Delete and then insert: an UPDATE that moves a row is refused by whoever waits for it.
  DELETE FROM dedup.claims c WHERE c.segment_id = p_segment AND c.digest = p_digest AND c.fence = r.fence;
  IF v_past THEN
    PERFORM dedup.retire_grant(dedup.grant_of(
        (0, r.digest, r.fence, r.request_hash, r.fingerprint, dedup.t_out(v_from, r.first_seen),
         v_expires, v_ends, r.meta, v_now), t.rules))
      FROM dedup.text_of(p_digest, r.fence, r.meta) x JOIN dedup.topics t USING (topic_id)
     WHERE NOT dedup.is_machine(t.rules)
       AND greatest(v_expires, v_ends) > dedup.reconciled_until();
    DELETE FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = r.fence;
    PERFORM dedup.index_claims(ARRAY[p_digest]);
    RETURN true;
  END IF;
  FOR round IN 1..3 LOOP
    INSERT INTO dedup.claims (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
      VALUES (r.digest, r.fence, r.request_hash, p_current, r.fingerprint, dedup.t_in(p_origin, dedup.t_out(v_from, r.first_seen)),
              dedup.t_in(p_origin, v_expires), dedup.t_in(p_origin, v_ends), r.meta)
      ON CONFLICT DO NOTHING;
    IF FOUND THEN RETURN true; END IF;
    -- The current segment has a row of the key already (which only memory loaded from elsewhere can cause): the one that every look would
    -- take stays.
    SELECT c.* INTO o FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = p_digest FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    v_past := v_now >= dedup.present_until(o.meta, dedup.t_out(p_origin, o.expires), dedup.t_out(p_origin, o.ends))
      AND NOT dedup.is_held_row(o, v_now);
    IF NOT v_past AND (dedup.row_precedence(o.meta), r.fence) < (dedup.row_precedence(r.meta), o.fence) THEN
      PERFORM dedup.index_claims(ARRAY[p_digest]);
      RETURN true;
    END IF;
    DELETE FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = p_digest AND c.fence = o.fence;
    DELETE FROM dedup.unfinished_claims u WHERE u.digest = p_digest AND u.fence = o.fence AND o.fence <> r.fence;
  END LOOP;
  RAISE EXCEPTION 'the record kept changing concurrently; gave up after 3 attempts' USING ERRCODE = 'lock_not_available';
END $$;

-- Carries records of a sealed segment on, as any claimer would change them. held: left where they are, since somebody has them locked.
CREATE OR REPLACE FUNCTION dedup.carry_v1(p_segment int, p_digests uuid[], OUT carried int, OUT held int) LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_layout record;
  v_digest uuid;
BEGIN
  carried := 0;
  held := 0;
  PERFORM dedup.lock_layout();
  SELECT l.current_segment, s.origin_ms INTO v_layout FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment;
  IF NOT EXISTS (SELECT 1 FROM dedup.segments s WHERE s.segment_id = p_segment AND s.state = 'sealed') THEN RETURN; END IF;
  PERFORM set_config('lock_timeout', '5ms', true);
  FOREACH v_digest IN ARRAY p_digests LOOP
    BEGIN
      PERFORM dedup.carry_one(p_segment, v_digest, v_layout.current_segment, v_layout.origin_ms);
      carried := carried + 1;
    EXCEPTION WHEN lock_not_available THEN
      held := held + 1;
    END;
  END LOOP;
END $$;

-- Closes a segment for good, once a look found nothing in it that is not done: since it is sealed and settled, nothing like that can come back.
-- (Until this is settled, those who read of it before may still take done records out.) Answers frozen | not-sealed.
CREATE OR REPLACE FUNCTION dedup.freeze_v1(p_segment int) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
BEGIN
  UPDATE dedup.segments s SET state = 'frozen', settled = false, waits_for = NULL WHERE s.segment_id = p_segment AND s.state = 'sealed' AND s.settled
    AND NOT dedup.is_moving_v1();
  IF NOT FOUND THEN RETURN 'not-sealed'; END IF;
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM dedup.changed('segments');
  RETURN 'frozen';
END $$;

-- Results that are kept for longer than their partition go on to the current one before it is removed. Answers how many went, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.carry_results_v1(p_segment int, p_limit int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  v_current int;
  v_moved   int;
  v_now     bigint := dedup.now_ms();
BEGIN
  PERFORM dedup.lock_layout();
  SELECT l.current_segment INTO v_current FROM dedup.layout l;
  IF v_current = p_segment THEN RETURN 0; END IF;
  WITH moved AS (
    DELETE FROM dedup.results r WHERE r.segment_id = p_segment AND (r.digest, r.fence) IN (
      SELECT x.digest, x.fence FROM dedup.results x WHERE x.segment_id = p_segment AND x.keep_until_ms > v_now LIMIT p_limit) RETURNING r.*)
  INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash, media_type, headers, body)
    SELECT digest, fence, v_current, status, keep_until_ms, omitted, result_hash, media_type, headers, body FROM moved;
  GET DIAGNOSTICS v_moved = ROW_COUNT;
  RETURN v_moved;
END $$;

-- What is not told any more is not kept either: the hash stays, which tells a repetition of the same completion. Answers how many, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.purge_results_v1(p_limit int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  v_purged int;
  v_now    bigint := dedup.now_ms();   -- a volatile call in the query could not use the index
BEGIN
  PERFORM dedup.lock_layout();
  UPDATE dedup.results r SET status = NULL, omitted = true, media_type = NULL, headers = '{}', body = NULL
    FROM (SELECT x.segment_id, x.digest, x.fence FROM dedup.results x WHERE x.keep_until_ms > 0 AND NOT x.omitted AND x.keep_until_ms <= v_now LIMIT p_limit) o
    WHERE r.segment_id = o.segment_id AND r.digest = o.digest AND r.fence = o.fence;
  GET DIAGNOSTICS v_purged = ROW_COUNT;
  RETURN v_purged;
END $$;
GRANT EXECUTE ON FUNCTION dedup.carry_results_v1(int, int), dedup.purge_results_v1(int) TO dedup_janitor;

-- A frozen segment in which nothing counts any more needs no archive. Answers retired | not-frozen.
CREATE OR REPLACE FUNCTION dedup.retire_v1(p_segment int) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
BEGIN
  UPDATE dedup.segments SET state = 'dropped', settled = false, waits_for = NULL WHERE segment_id = p_segment AND state = 'frozen' AND settled;
  IF NOT FOUND THEN RETURN 'not-frozen'; END IF;
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM dedup.changed('segments');
  RETURN 'retired';
END $$;

-- Makes a built archive count, and what it was built of count no more for those who read that: who read the layout before goes on with the old
-- one, which is the same memory and does not change; it is removed once this is settled. What was forgotten of a segment meanwhile is
-- forgotten in its archive, by the segment's own tombstones; what was forgotten of merged archives moves along here. Answers published |
-- not-built | stale | forgets (too many: to be built again) | busy (somebody is forgetting something of an input: try again).
CREATE OR REPLACE FUNCTION dedup.publish_v1(p_archive int) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET lock_timeout = '50ms' AS $$
DECLARE
  a      dedup.archives;
  v_late uuid[];
  v_stay uuid[];
BEGIN
  SELECT x.* INTO a FROM dedup.archives x WHERE x.archive_id = p_archive AND x.state = 'built' FOR UPDATE;
  IF NOT FOUND THEN RETURN 'not-built'; END IF;
  IF a.level = 0 AND cardinality(a.inputs) = 1 THEN
    UPDATE dedup.segments s SET state = 'cold', archive_id = p_archive, settled = false, waits_for = NULL
      WHERE s.segment_id = a.inputs[1] AND s.state = 'frozen' AND s.settled;
    IF NOT FOUND THEN RETURN 'stale'; END IF;
  ELSIF cardinality(a.inputs) > 0 THEN
    -- Who forgets something of an input holds its row; behind this, all that was forgotten is seen.
    IF (SELECT count(*) FROM (SELECT FROM dedup.archives x WHERE x.archive_id = ANY (a.inputs) AND x.state = 'live' FOR UPDATE) x) <> cardinality(a.inputs) THEN RETURN 'stale'; END IF;
    SELECT array_agg(l.digest) INTO v_late FROM (SELECT DISTINCT t.digest FROM unnest(a.inputs) i(archive)
      JOIN dedup.tombstones t ON t.place = -i.archive AND t.seen_by IS DISTINCT FROM p_archive LIMIT 201) l;
    IF cardinality(v_late) > 200 THEN RETURN 'forgets'; END IF;
    -- A key that was forgotten in one of the old archives and lives on in another was claimed anew since: it must not be forgotten here.
    SELECT array_agg(l.digest) INTO v_stay FROM unnest(v_late) l(digest)
      CROSS JOIN LATERAL (SELECT ARRAY(SELECT i.archive FROM unnest(a.inputs) i(archive)
        WHERE NOT EXISTS (SELECT 1 FROM dedup.tombstones t WHERE t.digest = l.digest AND dedup.unindexed(t.place = -i.archive))) AS others) w
      WHERE EXISTS (SELECT FROM dedup.archived_facts(ARRAY[l.digest], w.others, dedup.now_ms()));
    INSERT INTO dedup.tombstones (digest, place)
      SELECT l.digest, -p_archive FROM unnest(v_late) l(digest) WHERE v_stay IS NULL OR NOT l.digest = ANY (v_stay);
    UPDATE dedup.archives x SET state = 'dead', settled = false, waits_for = NULL WHERE x.archive_id = ANY (a.inputs);
    UPDATE dedup.segments s SET archive_id = p_archive WHERE s.archive_id = ANY (a.inputs);
  END IF;
  UPDATE dedup.archives x SET state = 'live' WHERE x.archive_id = p_archive;
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM dedup.changed('segments');
  RETURN 'published';
EXCEPTION WHEN lock_not_available THEN
  RETURN 'busy';
END $$;

-- An archive whose last class passed before p_past counts no more. Answers dropped | not-past.
CREATE OR REPLACE FUNCTION dedup.drop_archive_v1(p_archive int, p_past bigint) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
BEGIN
  UPDATE dedup.archives SET state = 'dead', settled = false, waits_for = NULL WHERE archive_id = p_archive AND state = 'live' AND expires_ms <= least(p_past, dedup.now_ms());
  IF NOT FOUND THEN RETURN 'not-past'; END IF;
  UPDATE dedup.segments SET state = 'dropped' WHERE archive_id = p_archive;
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM dedup.changed('segments');
  RETURN 'dropped';
END $$;

-- What was forgotten of a segment whose tables are gone belongs to its archive from now on, some at a time; of one that is gone itself, to nobody.
-- Answers how many were moved or removed, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.move_tombstones_v1(p_limit int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  s       record;
  v_moved int := 0;
  v_some  int;
BEGIN
  FOR s IN SELECT g.segment_id, g.archive_id, g.state FROM dedup.segments g WHERE g.state IN ('cold', 'dropped') AND NOT g.parted AND g.settled
             AND EXISTS (SELECT 1 FROM dedup.tombstones t WHERE t.place = g.segment_id) LOOP
    WITH gone AS (
      DELETE FROM dedup.tombstones t WHERE t.place = s.segment_id AND t.digest IN (
        SELECT x.digest FROM dedup.tombstones x WHERE x.place = s.segment_id LIMIT p_limit - v_moved) RETURNING t.digest),
    kept AS (
      INSERT INTO dedup.tombstones (digest, place) SELECT g.digest, -s.archive_id FROM gone g WHERE s.state = 'cold' ON CONFLICT DO NOTHING)
    SELECT count(*) INTO v_some FROM gone;
    v_moved := v_moved + v_some;
    EXIT WHEN v_moved >= p_limit;
  END LOOP;
  RETURN v_moved;
END $$;
GRANT EXECUTE ON FUNCTION dedup.move_tombstones_v1(int) TO dedup_janitor;

-- The filters that count: of sealed and frozen segments and of live archives.
CREATE OR REPLACE FUNCTION dedup.filters_v1() RETURNS TABLE (filter_id uuid, place int, bytes bigint, chunks int, head bytea) LANGUAGE sql STABLE SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
  SELECT f.filter_id, f.place, f.bytes, f.chunks, f.head FROM dedup.filters f
  WHERE EXISTS (SELECT 1 FROM dedup.segments s WHERE s.segment_id = f.place AND s.filter_id = f.filter_id AND s.state IN ('sealed', 'frozen'))
     OR EXISTS (SELECT 1 FROM dedup.archives a WHERE a.archive_id = -f.place AND a.filter_id = f.filter_id AND a.state = 'live') $$;

CREATE OR REPLACE FUNCTION dedup.filter_chunk_v1(p_filter uuid, p_n int) RETURNS bytea LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT string_agg(data, '' ORDER BY page) FROM dedup.filter_chunks WHERE filter_id = p_filter AND n = p_n $$;

-- Segments and archives for people. keys of a segment without a filter: estimated from its size. partition: its tables exist.
CREATE OR REPLACE FUNCTION dedup.segments_v1(OUT place int, OUT state text, OUT from_ms bigint, OUT to_ms bigint, OUT keys bigint, OUT bytes bigint, OUT filter_id uuid,
    OUT filter_bytes bigint, OUT filter_keys bigint, OUT level int, OUT expires_ms bigint, OUT partition boolean)
  RETURNS SETOF record LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT s.segment_id, CASE s.state WHEN 'next' THEN 'prepared' ELSE s.state END, coalesce(s.opened_at_ms, s.origin_ms), s.sealed_at_ms, coalesce(f.keys, pg_relation_size(r.heap) / 8192 * 97),
         pg_total_relation_size(r.heap), f.filter_id, f.bytes, f.keys, NULL::int, NULL::bigint, s.parted
    FROM dedup.segments s LEFT JOIN dedup.filters f ON f.filter_id = s.filter_id CROSS JOIN LATERAL (SELECT to_regclass('dedup.claims_s' || s.segment_id) AS heap) r
    WHERE s.state IN ('prepared', 'next', 'open', 'sealed', 'frozen') OR s.parted
  UNION ALL
  SELECT -a.archive_id, CASE a.state WHEN 'live' THEN 'cold' ELSE a.state END, a.from_ms, a.to_ms, a.keys, a.blocks::bigint * 8192, f.filter_id, f.bytes, f.keys,
         a.level, a.expires_ms, false
    FROM dedup.archives a LEFT JOIN dedup.filters f ON f.filter_id = a.filter_id $$;

GRANT EXECUTE ON FUNCTION dedup.filters_v1(), dedup.filter_chunk_v1(uuid, int), dedup.segments_v1() TO dedup_service, dedup_janitor;
GRANT EXECUTE ON FUNCTION dedup.carry_v1(int, uuid[]), dedup.freeze_v1(int), dedup.retire_v1(int), dedup.publish_v1(int), dedup.drop_archive_v1(int, bigint) TO dedup_janitor;

-- How many of these different digests a request would find in an archive, even an unpublished one.
CREATE OR REPLACE FUNCTION dedup.count_archived_v1(p_digests uuid[], p_archive int, p_now bigint)
  RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(*) FROM dedup.archived_facts(p_digests, ARRAY[p_archive], p_now) f
   WHERE f.kind = dedup.kind_archived() $$;
GRANT EXECUTE ON FUNCTION dedup.count_archived_v1 TO dedup_janitor;
