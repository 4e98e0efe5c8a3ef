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

-- The exact look into the cold tier: one indexed read per archive. hit: 0 nothing that still counts · 1 found · 2 not found, and an
-- archive cannot be read, so nothing can be said. A key found is found, whatever the state of other archives.
CREATE OR REPLACE FUNCTION dedup.look_cold(p_digest uuid, p_archives int[], p_now bigint, OUT hit int, OUT archive int, OUT expires bigint, OUT flags int, OUT from_ms bigint, OUT to_ms bigint)
  LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  b       record;
  a       record;
  v_key   bytea := substring(uuid_send(p_digest) FOR 9);
  v_tail  bytea;
  v_skip  int;
  v_width int;
  v_len   int;
  v_n     int;
  v_low   int;
  v_high  int;
  v_mid   int;
  v_seen  bytea;
  v_at    int;
  v_class int;
  v_bad   boolean := false;
  i       int;
BEGIN
  hit := 0;
  FOREACH i IN ARRAY p_archives LOOP
    SELECT x.* INTO b FROM dedup.blocks x WHERE x.archive_id = i AND x.first <= p_digest ORDER BY x.first DESC LIMIT 1;
    -- The first block's `first` is zero, so there is always one; a digest beyond its end means that the next one is missing.
    IF NOT FOUND OR p_digest >= b.until
       OR b.sum <> substring(sha256(int4send(i) || uuid_send(b.first) || coalesce(uuid_send(b.until), ''::bytea) || b.data) FOR 8) THEN
      v_bad := true;
      CONTINUE;
    END IF;
    v_skip := get_byte(b.data, 1);
    v_width := get_byte(b.data, 2);
    v_len := 9 - v_skip;
    v_n := (octet_length(b.data) - 4 - v_skip) / (v_len + v_width);
    IF get_byte(b.data, 0) <> 1 THEN
      v_bad := true;
      CONTINUE;
    END IF;
    CONTINUE WHEN substring(b.data FROM 5 FOR v_skip) <> substring(v_key FOR v_skip);
    v_tail := substring(v_key FROM v_skip + 1);
    v_low := 0;
    v_high := v_n;
    WHILE v_low < v_high LOOP
      v_mid := (v_low + v_high) / 2;
      IF substring(b.data FROM 5 + v_skip + v_mid * v_len FOR v_len) < v_tail THEN v_low := v_mid + 1; ELSE v_high := v_mid; END IF;
    END LOOP;
    CONTINUE WHEN v_low = v_n OR substring(b.data FROM 5 + v_skip + v_low * v_len FOR v_len) <> v_tail;
    v_at := 4 + v_skip + v_n * v_len + v_low * v_width;
    v_class := CASE v_width WHEN 1 THEN get_byte(b.data, v_at) ELSE get_byte(b.data, v_at) * 256 + get_byte(b.data, v_at + 1) END;
    SELECT x.class_expires[v_class + 1] AS expires, x.class_flags[v_class + 1] AS flags, x.from_ms, x.to_ms,
           CASE WHEN x.level = 0 THEN x.inputs[1] END AS segment INTO a FROM dedup.archives x WHERE x.archive_id = i;
    IF a.expires IS NULL THEN
      v_bad := true;
      CONTINUE;
    END IF;
    -- (What was forgotten of the segment that it was made of is forgotten here, too, until those tombstones have moved on.)
    CONTINUE WHEN p_now >= a.expires OR EXISTS (SELECT 1 FROM dedup.tombstones t WHERE t.digest = p_digest AND t.place IN (-i, a.segment));
    IF hit = 0 OR a.expires > expires THEN
      hit := 1; archive := i; expires := a.expires; flags := a.flags; from_ms := a.from_ms; to_ms := a.to_ms;
    END IF;
  END LOOP;
  IF hit = 0 AND v_bad THEN hit := 2; END IF;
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

GRANT EXECUTE ON FUNCTION dedup.look_cold(uuid, int[], bigint) TO dedup_janitor;
