-- One index probe per (segment, digest) pair, whatever the planner believes about the sizes of segments. The pairs: every digest in
-- each of `segments`, and the named ones in `maybe_segment` (archives, which have negative numbers there, match nothing here). Inlined
-- into the calling statement, so it shares that statement's snapshot; OFFSET 0 keeps the times from being computed anew wherever they are
-- mentioned. In a frozen segment only what is done counts: everything else was carried on before. Nothing is ever changed there (`frozen`
-- says so); what was forgotten of it has a tombstone. A segment that is cold by now is still what it was, for those who read of it before: its
-- tables go when none of them is left.
CREATE OR REPLACE FUNCTION dedup.look(p_digest uuid[], segments int[], maybe_item int[], maybe_segment int[])
  RETURNS TABLE (n bigint, segment_id int, digest uuid, fence bigint, request_hash bigint, fingerprint int, first_seen bigint, expires bigint, ends bigint, meta int, frozen boolean)
  LANGUAGE sql STABLE AS $$
  SELECT p.n, c.segment_id, c.digest, c.fence, c.request_hash, c.fingerprint, dedup.t_out(s.origin_ms, c.first_seen),
         dedup.t_out(s.origin_ms, c.expires), dedup.t_out(s.origin_ms, c.ends), c.meta, s.state IN ('frozen', 'cold')
  FROM (SELECT i.n, i.digest, g.segment_id FROM unnest(p_digest) WITH ORDINALITY i(digest, n) CROSS JOIN unnest(segments) g(segment_id)
        UNION ALL
        SELECT m.item, p_digest[m.item], m.segment FROM unnest(maybe_item, maybe_segment) m(item, segment)) p
  CROSS JOIN LATERAL (SELECT * FROM dedup.claims c WHERE c.segment_id = p.segment_id AND c.digest = p.digest LIMIT 1) c
  JOIN dedup.segments s ON s.segment_id = c.segment_id
  WHERE s.state IN ('open', 'next', 'sealed')
     OR s.state IN ('frozen', 'cold') AND dedup.is_done(c.meta) AND NOT EXISTS (SELECT 1 FROM dedup.tombstones t WHERE t.digest = c.digest AND t.place = c.segment_id)
  OFFSET 0 $$;

-- Returns the class of a digest in an intact block, -1 if the block does not hold the digest, or
-- null if the format is unknown. `dedup_core::cold::block` describes the bytes.
CREATE OR REPLACE FUNCTION dedup.class_in_block(p_data bytea, p_digest uuid) RETURNS int
  LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
  v_skip  int := get_byte(p_data, 1);
  v_len   int := 9 - v_skip;
  v_count int := (octet_length(p_data) - 4 - v_skip) / (v_len + get_byte(p_data, 2));
  v_tail  bytea := substring(uuid_send(p_digest) FROM v_skip + 1 FOR v_len);
  v_low   int := 0;
  v_size  int := v_count;
  v_at    int;
BEGIN
  IF get_byte(p_data, 0) <> 1 THEN RETURN NULL; END IF;
  -- Bisect only until position() is cheaper than another interpreted step.
  WHILE v_size > 128 LOOP
    v_size := (v_size + 1) / 2;
    IF substring(p_data FROM 5 + v_skip + (v_low + v_size - 1) * v_len FOR v_len) < v_tail THEN
      v_low := least(v_low + v_size, v_count - v_size);
    END IF;
  END LOOP;
  LOOP
    v_at := position(v_tail IN substring(p_data FROM 5 + v_skip + v_low * v_len FOR v_size * v_len));
    IF v_at = 0 THEN RETURN -1; END IF;
    EXIT WHEN (v_at - 1) % v_len = 0;
    -- The match straddles two entries, so resume at the second one.
    v_low := v_low + (v_at - 1) / v_len + 1;
    v_size := v_size - (v_at - 1) / v_len - 1;
  END LOOP;
  IF substring(p_data FROM 5 FOR v_skip) <> substring(uuid_send(p_digest) FOR v_skip) THEN
    RETURN -1;
  END IF;
  v_at := 4 + v_skip + v_count * v_len + (v_low + (v_at - 1) / v_len) * get_byte(p_data, 2);
  IF get_byte(p_data, 2) = 1 THEN RETURN get_byte(p_data, v_at); END IF;
  RETURN get_byte(p_data, v_at) * 256 + get_byte(p_data, v_at + 1);
END $$;

-- Reads one block. Returns no row if the archive does not hold the digest, and a null class if the
-- block is damaged or missing. The first block starts at zero, so a digest beyond the end of the
-- nearest block means that a block is missing.
--
-- This function and archived_record are inlined, so their callers must disable sequential and
-- bitmap scans. OFFSET 0 keeps the planner from repeating the lookup wherever `class` is used.
CREATE OR REPLACE FUNCTION dedup.archived_class(p_digest uuid, p_archive int)
  RETURNS TABLE (class int) LANGUAGE sql STABLE AS $$
  SELECT k.class
    FROM (SELECT (
            SELECT CASE WHEN (b.until IS NULL OR p_digest < b.until)
                         AND b.sum = substring(sha256(int4send(p_archive) || uuid_send(b.first)
                               || coalesce(uuid_send(b.until), ''::bytea) || b.data) FOR 8)
                        THEN dedup.class_in_block(b.data, p_digest) END
              FROM dedup.blocks b
             WHERE b.archive_id = p_archive AND b.first <= p_digest
             ORDER BY b.first DESC
             LIMIT 1) AS class
          OFFSET 0) k
   WHERE k.class IS DISTINCT FROM -1 $$;

-- Turns a row of archived_class into a record, with `hit` as in look_cold. Returns no row if the
-- record has expired or was forgotten. The tombstones of an archive's source segment also apply,
-- until the janitor has moved them.
CREATE OR REPLACE FUNCTION dedup.archived_record(p_digest uuid, p_archive int, p_class int,
    p_now bigint)
  RETURNS TABLE (hit int, expires bigint, flags int, from_ms bigint, to_ms bigint)
  LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN a.expires IS NULL THEN 2 ELSE 1 END, a.expires, a.flags, a.from_ms, a.to_ms
    FROM (SELECT) one
    LEFT JOIN (SELECT x.class_expires[p_class + 1] AS expires, x.class_flags[p_class + 1] AS flags,
                      x.from_ms, x.to_ms, CASE WHEN x.level = 0 THEN x.inputs[1] END AS segment
                 FROM dedup.archives x
                WHERE x.archive_id = p_archive
                LIMIT 1) a ON true
   WHERE a.expires IS NULL
      OR p_now < a.expires AND NOT EXISTS (
           SELECT FROM dedup.tombstones t
            WHERE t.digest = p_digest AND (t.place = -p_archive OR t.place = a.segment)) $$;

-- The exact look into the cold tier: one indexed read per archive. hit: 0 nothing that still counts · 1 found · 2 not found, and an
-- archive cannot be read, so nothing can be said. A key found is found, whatever the state of other archives.
CREATE OR REPLACE FUNCTION dedup.look_cold(p_digest uuid, p_archives int[], p_now bigint, OUT hit int, OUT archive int, OUT expires bigint, OUT flags int, OUT from_ms bigint, OUT to_ms bigint)
  LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  a       record;
  v_class int;
  v_bad   boolean := false;
  i       int;
BEGIN
  hit := 0;
  FOREACH i IN ARRAY p_archives LOOP
    SELECT k.class INTO v_class FROM dedup.archived_class(p_digest, i) k;
    CONTINUE WHEN NOT FOUND;
    SELECT r.* INTO a FROM dedup.archived_record(p_digest, i, v_class, p_now) r;
    CONTINUE WHEN NOT FOUND;
    IF a.hit = 2 THEN
      v_bad := true;
    ELSIF hit = 0 OR a.expires > expires THEN
      hit := 1; archive := i; expires := a.expires; flags := a.flags; from_ms := a.from_ms; to_ms := a.to_ms;
    END IF;
  END LOOP;
  IF hit = 0 AND v_bad THEN hit := 2; END IF;
END $$;

-- The archives that a filter's "maybe" can refer to. A merged archive stays readable until it is
-- swept, for callers that read the layout before the merge.
CREATE OR REPLACE FUNCTION dedup.readable_archives() RETURNS TABLE (archive_id int)
  LANGUAGE sql STABLE AS $$
  SELECT x.archive_id
    FROM dedup.archives x
   WHERE x.state IN ('live', 'dead') AND NOT x.swept
     AND x.archive_id > 0 $$;   -- always true, but allows an index scan where others are disabled

-- Checks the (item, place) pairs for which a Bloom filter said "maybe". Items count from 1.
--   unresolved  items that need decide_rows: they may have a row, or a block is unreadable
--   archived    items that are duplicates by an archive alone; the other arrays describe them
-- Any other item is a false positive. The function is STABLE, so that all of its statements share
-- one snapshot and cannot miss a record that moves between two places.
CREATE OR REPLACE FUNCTION dedup.resolve_maybes(p_digest uuid[], p_item int[], p_place int[],
    p_current int, p_now bigint,
    OUT unresolved int[], OUT archived int[], OUT digest uuid[], OUT from_ms bigint[],
    OUT expires bigint[], OUT to_ms bigint[], OUT meta int[], OUT has_results boolean)
  LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_segment int[];
  v_item    int[];
  v_archive int[];
  v_class   int[];
BEGIN
  IF 0 < ANY (p_place) THEN
    SELECT array_agg(m.item), array_agg(m.place)
      INTO unresolved, v_segment
      FROM (SELECT unnest(p_item) AS item, unnest(p_place) AS place) m
     WHERE m.place > 0;
    -- If a third of the keys have a "maybe", most are duplicates, which decide_rows reads anyway.
    IF cardinality(unresolved) * 3 < cardinality(p_digest) THEN
      unresolved := ARRAY(
        SELECT m.item
          FROM (SELECT unnest(unresolved) AS item, unnest(v_segment) AS segment) m
         CROSS JOIN LATERAL (SELECT FROM dedup.claims c
                              WHERE c.segment_id = m.segment AND c.digest = p_digest[m.item]
                              LIMIT 1) c);
    END IF;
  END IF;
  IF 0 > ANY (p_place) THEN
    SELECT array_agg(m.item), array_agg(-m.place), array_agg(k.class)
      INTO v_item, v_archive, v_class
      FROM (SELECT unnest(p_item) AS item, unnest(p_place) AS place) m
     CROSS JOIN LATERAL dedup.archived_class(p_digest[m.item], -m.place) k
     WHERE m.place < 0;
  END IF;
  -- False positives end here, without the start-up cost of the larger statement below.
  IF v_item IS NULL THEN RETURN; END IF;
  -- A row takes precedence over an archive, and the open segment has no filter.
  SELECT unresolved || array_agg(h.item) FILTER (WHERE NOT h.final),
         array_agg(h.item) FILTER (WHERE h.final),
         array_agg(p_digest[h.item]) FILTER (WHERE h.final),
         array_agg(h.from_ms) FILTER (WHERE h.final),
         array_agg(h.expires) FILTER (WHERE h.final),
         array_agg(h.to_ms) FILTER (WHERE h.final),
         array_agg(dedup.archived_meta(h.flags)) FILTER (WHERE h.final),
         bool_or(dedup.has_result(dedup.archived_meta(h.flags))) FILTER (WHERE h.final)
    INTO unresolved, archived, digest, from_ms, expires, to_ms, meta, has_results
    FROM (SELECT DISTINCT ON (m.item) m.item, r.*,
                 r.hit = 1 AND m.item NOT IN (SELECT unnest(unresolved))
                   AND (SELECT true FROM dedup.claims c
                         WHERE c.segment_id = p_current AND c.digest = p_digest[m.item]) IS NULL
                   AS final
            FROM unnest(v_item, v_archive, v_class) WITH ORDINALITY m(item, archive, class, n)
           CROSS JOIN LATERAL dedup.archived_record(p_digest[m.item], m.archive, m.class, p_now) r
           WHERE m.archive = ANY (ARRAY(SELECT a.archive_id FROM dedup.readable_archives() a))
           ORDER BY m.item, r.hit, r.expires DESC, m.n) h;
END $$;

-- Archives to look into: those whose filter the caller did not use; null: none.
CREATE OR REPLACE FUNCTION dedup.live_archives(p_skip uuid[]) RETURNS int[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT array_agg(archive_id ORDER BY to_ms DESC) FROM dedup.archives WHERE state = 'live' AND NOT filter_id = ANY (p_skip));
END $$;

-- Where to look: every live segment whose filter the caller did not use. The open one always. (plpgsql, as keep_texts below: a function in
-- plain SQL that cannot be inlined is parsed and planned anew in each call.)
CREATE OR REPLACE FUNCTION dedup.live_segments(p_skip uuid[]) RETURNS int[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT array_agg(segment_id ORDER BY segment_id DESC) FROM dedup.segments
    WHERE state IN ('open', 'next') OR (state IN ('sealed', 'frozen') AND (filter_id IS NULL OR NOT filter_id = ANY (p_skip))));
END $$;

-- The stored result of one grant. The partition is the one current at completion, so it is looked for in all; few are warm. keep_until_ms:
-- null, where there is no such end or it is past; then it is told no more. Of an archived record (p_fence = 0) the one that was kept for it: no
-- result is kept for longer than its record's window, so one of an earlier window is past.
CREATE OR REPLACE FUNCTION dedup.result_of(p_digest uuid, p_fence bigint, p_now bigint, OUT status int, OUT omitted boolean, OUT keep_until_ms bigint, OUT media_type text, OUT headers text,
    OUT body bytea, OUT result_hash uuid) RETURNS SETOF record LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN g.gone THEN NULL ELSE r.status::int END, r.omitted OR g.gone, CASE WHEN NOT g.gone THEN nullif(r.keep_until_ms, 0) END,
         CASE WHEN NOT g.gone THEN r.media_type END, CASE WHEN g.gone THEN '{}' ELSE r.headers END, CASE WHEN NOT g.gone THEN r.body END, r.result_hash
    FROM dedup.results r CROSS JOIN LATERAL (SELECT r.keep_until_ms > 0 AND p_now >= r.keep_until_ms AS gone) g
    WHERE r.digest = p_digest AND (r.fence = p_fence OR p_fence = 0 AND r.keep_until_ms > p_now) ORDER BY r.fence DESC LIMIT 1 $$;

-- Which of the digests, by their index from 1, have a row in a segment already. Asked before fences are drawn: refusing duplicates must not write.
CREATE OR REPLACE FUNCTION dedup.known_in(p_segment int, p_digest uuid[]) RETURNS int[] LANGUAGE plpgsql STABLE
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
  RETURN ARRAY(SELECT i.n::int FROM unnest(p_digest) WITH ORDINALITY i(digest, n)
    WHERE EXISTS (SELECT 1 FROM dedup.claims c WHERE c.segment_id = p_segment AND c.digest = i.digest));
END $$;

-- What the archive holds cannot be read, so nobody can say whether the key was there.
CREATE OR REPLACE FUNCTION dedup.archive_unreadable() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'data_corrupted', MESSAGE = 'cannot check this key: an archive in this home is unreadable',
    HINT = 'Nothing was changed. Roll back and contact the operator of this database.';
END $$;

-- Undoes what was done for a key that cannot be decided now: what was removed to make room for a new owner must not stay removed without one.
CREATE OR REPLACE FUNCTION dedup.changed_too_often() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'the record kept changing concurrently; retry the call' USING ERRCODE = 'lock_not_available';
END $$;

GRANT EXECUTE ON FUNCTION dedup.look_cold(uuid, int[], bigint), dedup.class_in_block(bytea, uuid),
  dedup.archived_class(uuid, int), dedup.archived_record(uuid, int, int, bigint) TO dedup_janitor;
