-- What others decided in place of this home, and what came of it: the home's side of `journal.sql`.

-- Remembers a grant that is no record any more, as long as another home may still tell of one that met it.
CREATE OR REPLACE FUNCTION dedup.keep_grant(p_digest uuid, p_fence bigint, p_request bigint, p_first_seen bigint, p_expires bigint, p_ends bigint, p_meta int) RETURNS void LANGUAGE sql VOLATILE AS $$
  INSERT INTO dedup.past_grants (digest, fence, decided_in, request_hash, first_seen_ms, expires_ms, ends_ms, meta, owner)
    SELECT p_digest, coalesce(t.fence, p_fence), coalesce(t.decided_in, h.name), p_request, p_first_seen, p_expires, p_ends, p_meta,
           (SELECT x.owner FROM dedup.claim_texts x WHERE x.digest = p_digest AND x.fence = p_fence)
      FROM dedup.home h LEFT JOIN dedup.taken t ON t.digest = p_digest AND t.home_fence = p_fence LIMIT 1 $$;

-- Until when a grant kept others out: what is done for its window, a claim until its lease ended or it was given back. (With `on_lapse: hold` a lapsed one still does.)
CREATE OR REPLACE FUNCTION dedup.own_until(meta int, expires bigint, ends bigint, rules int) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN dedup.is_done(meta) OR dedup.is_open(meta) AND dedup.holds_on_lapse(rules) THEN expires ELSE ends END $$;

-- How much a grant weighs now: 3 done · 2 its lease is alive · 1 remembered · 0 past its window.
CREATE OR REPLACE FUNCTION dedup.weight(meta int, expires bigint, ends bigint, now bigint) RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN meta IS NULL OR now >= dedup.present_until(meta, expires, ends) THEN 0 WHEN dedup.is_done(meta) THEN 3 WHEN NOT dedup.is_released(meta) AND now < ends THEN 2 ELSE 1 END $$;

-- How long a grant of another home is remembered as such, ms. Its repetition is to be noticed, which comes soon where the line breaks; a claim may be ended by its token, and a
-- conflict is not to be listed twice.
CREATE OR REPLACE FUNCTION dedup.taken_for(meta int, conflict bigint, rules int) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN NOT dedup.is_done(meta) OR conflict IS NOT NULL THEN 2592000000 WHEN dedup.is_eventual(rules) THEN 3600000 ELSE 86400000 END $$;

-- One side of a conflict, for people. Times in ms.
CREATE OR REPLACE FUNCTION dedup.conflict_side(p_in text, p_fence bigint, p_first_seen bigint, p_ends bigint, p_meta int, p_owner text) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
  SELECT jsonb_build_object('decided_in', p_in, 'fence', p_fence, 'state', dedup.state_name(p_meta),
    'failed', dedup.is_failed(p_meta), 'first_seen', p_first_seen, 'ends', p_ends, 'owner', p_owner) $$;

-- Takes in one grant of another home, as if it had been asked for here then. Every grant of the key that met it, neither having ended when the other was given, is a conflict.
-- The record is whichever weighs more now, this home's own where they weigh the same: what is done beats what is not, and what this home said to be done stands.
CREATE OR REPLACE FUNCTION dedup.take_one(p_from text, e dedup.journal, p_result jsonb, p_topic int, p_keep text, p_segments int[], p_archives int[], p_current int, p_origin bigint, p_next int)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  r          record;
  k          record;
  v_now      bigint;
  v_rules    int := coalesce((SELECT t.rules FROM dedup.topics t WHERE t.topic_id = p_topic), 0);
  v_until    bigint := dedup.own_until(e.meta, e.expires_ms, e.ends_ms, v_rules);
  v_reserved bigint;
  v_fence    bigint;
  v_conflict bigint;
  v_own      int;
  v_weight   int;
  v_same     boolean;
  v_stands   boolean;
  v_done     boolean := false;
  -- Whoever always decides remembers what it granted: an earlier grant of its own had ended, if only by being forgotten.
  v_keeps    boolean := v_dedup.is_eventual(rules);
  v_mine     jsonb := dedup.conflict_side(p_from, e.fence, e.first_seen_ms, e.ends_ms, e.meta, e.owner);
BEGIN
  IF EXISTS (SELECT 1 FROM dedup.taken t WHERE t.decided_in = p_from AND t.fence = e.fence) THEN RETURN; END IF;
  FOR round IN 1..5 LOOP
    v_now := dedup.now_ms();
    v_own := dedup.weight(e.meta, e.expires_ms, e.ends_ms, v_now);
    v_reserved := (SELECT c.fence FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = e.digest AND dedup.is_reservation(c.fence));
    SELECT l.segment_id, l.fence, l.request_hash, l.first_seen, l.expires, l.ends, l.meta, l.frozen INTO r FROM dedup.look(ARRAY[e.digest], p_segments, '{}', '{}') l
      WHERE NOT dedup.is_reservation(l.fence)
      ORDER BY v_now >= dedup.present_until(l.meta, l.expires, l.ends), dedup.row_precedence(l.meta), l.fence DESC LIMIT 1;
    IF dedup.weight(r.meta, r.expires, r.ends, v_now) = 0 AND cardinality(p_archives) > 0 THEN
      SELECT z.* INTO k FROM dedup.look_cold(e.digest, p_archives, v_now) z;
      IF k.hit = 2 THEN PERFORM dedup.archive_unreadable(); END IF;
      IF k.hit = 1 THEN
        SELECT -k.archive AS segment_id, 0::bigint AS fence, 0::bigint AS request_hash, k.from_ms AS first_seen, k.expires, k.to_ms AS ends, dedup.archived_meta(k.flags) AS meta, true AS frozen INTO r;
      END IF;
    END IF;
    v_weight := dedup.weight(r.meta, r.expires, r.ends, v_now);
    v_stands := v_own > v_weight OR v_own = 1 AND v_weight = 1 AND e.first_seen_ms > r.first_seen;
    -- The very request had reached this home, too: one grant, known in two places, and either token ends it.
    v_same := v_weight > 0 AND r.request_hash = e.request_hash;
    v_fence := CASE WHEN v_same THEN r.fence END;
    IF v_stands THEN
      IF r.fence IS NOT NULL THEN
        DELETE FROM dedup.claims c WHERE c.segment_id = r.segment_id AND c.digest = e.digest AND c.fence = r.fence AND c.meta = r.meta AND NOT r.frozen;
        CONTINUE WHEN NOT FOUND AND NOT r.frozen;
        IF r.frozen AND r.segment_id > 0 THEN INSERT INTO dedup.tombstones (digest, place) VALUES (e.digest, r.segment_id) ON CONFLICT DO NOTHING; END IF;
        IF NOT v_same THEN PERFORM dedup.keep_grant(e.digest, r.fence, r.request_hash, r.first_seen, r.expires, r.ends, r.meta); END IF;
      END IF;
      IF p_next IS NOT NULL THEN
        CONTINUE WHEN NOT dedup.reserve(e.digest, p_next);
      END IF;
      IF v_reserved IS NOT NULL THEN
        DELETE FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = e.digest AND c.fence = v_reserved;
        CONTINUE WHEN NOT FOUND;
      END IF;
      INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
        VALUES (e.digest, coalesce(v_fence, dedup.fence_base() | nextval('dedup.fence_counter')), e.request_hash, p_current, e.fingerprint, dedup.t_in(p_origin, e.first_seen_ms),
                dedup.t_in(p_origin, e.expires_ms), dedup.t_in(p_origin, e.ends_ms), e.meta)
        ON CONFLICT DO NOTHING RETURNING c.fence INTO v_fence;
      CONTINUE WHEN NOT FOUND;
      IF p_result IS NOT NULL AND p_result <> 'null' THEN
        INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash, media_type, headers, body)
          SELECT e.digest, v_fence, p_current, x.status, x.keep_until_ms, x.omitted, x.result_hash, x.media_type, x.headers, x.body FROM jsonb_populate_record(NULL::dedup.results, p_result) x;
      END IF;
      IF p_keep = 'always' OR NOT dedup.is_done(e.meta) THEN
        INSERT INTO dedup.claim_texts AS t (digest, fence, topic_id, grp, key, owner, note) VALUES (e.digest, v_fence, p_topic, e.grp, e.key, e.owner, e.note)
          ON CONFLICT ON CONSTRAINT claim_texts_pkey DO UPDATE SET fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
            owner = excluded.owner, note = excluded.note;
      END IF;
    ELSIF NOT v_same THEN
      INSERT INTO dedup.past_grants (digest, fence, decided_in, request_hash, first_seen_ms, expires_ms, ends_ms, meta, owner)
        VALUES (e.digest, e.fence, p_from, e.request_hash, e.first_seen_ms, e.expires_ms, e.ends_ms, e.meta, e.owner);
    END IF;
    v_done := true;
    EXIT;
  END LOOP;
  IF NOT v_done THEN PERFORM dedup.changed_too_often(); END IF;
  IF NOT v_stands AND NOT v_same AND r.first_seen < v_until AND e.first_seen_ms < dedup.own_until(r.meta, r.expires, r.ends, v_rules) THEN
    -- (One that had to make room stands among the past ones by now.)
    INSERT INTO dedup.conflicts (found_ms, digest, topic, grp, key, sides)
      SELECT v_now, e.digest, e.topic, e.grp, e.key, jsonb_build_array(dedup.conflict_side(coalesce(t.decided_in, h.name), coalesce(t.fence, r.fence), r.first_seen, r.ends, r.meta, x.owner), v_mine)
        FROM dedup.home h LEFT JOIN dedup.taken t ON t.digest = e.digest AND t.home_fence = r.fence LEFT JOIN dedup.claim_texts x ON x.digest = e.digest AND x.fence = r.fence
        WHERE NOT (v_keeps AND t.decided_in IS NOT DISTINCT FROM p_from)
        LIMIT 1 RETURNING id INTO v_conflict;
  END IF;
  FOR k IN SELECT g.* FROM dedup.past_grants g WHERE g.digest = e.digest AND NOT (g.decided_in = p_from AND (v_keeps OR g.fence = e.fence)) AND g.request_hash <> e.request_hash
      AND g.first_seen_ms < v_until AND e.first_seen_ms < dedup.own_until(g.meta, g.expires_ms, g.ends_ms, v_rules)
      -- (The record may have been taken over since it was compared above.)
      AND (v_stands OR g.request_hash IS DISTINCT FROM r.request_hash OR g.first_seen_ms IS DISTINCT FROM r.first_seen) LOOP
    INSERT INTO dedup.conflicts (found_ms, digest, topic, grp, key, sides)
      VALUES (v_now, e.digest, e.topic, e.grp, e.key, jsonb_build_array(v_mine, dedup.conflict_side(k.decided_in, k.fence, k.first_seen_ms, k.ends_ms, k.meta, k.owner)))
      RETURNING id INTO v_conflict;
  END LOOP;
  INSERT INTO dedup.taken (decided_in, fence, digest, home_fence, conflict, until_ms)
    SELECT p_from, e.fence, e.digest, v_fence, v_conflict, v_now + dedup.taken_for(e.meta, v_conflict, t.rules) FROM dedup.topics t WHERE t.topic_id = p_topic;
END $$;

-- The usual entries, all in a few statements: keys of which this home has never heard, each there once. Answers their indexes; all others are left to `take_one`. (Of topic 0 are
-- those that were forgotten.)
CREATE OR REPLACE FUNCTION dedup.take_new(p_from text, e dedup.journal[], p_results jsonb[], p_topic int[], p_keep text[], p_segments int[], p_archives int[], p_current int, p_origin bigint)
  RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
  v_now    bigint := dedup.now_ms();
  v_digest uuid[] := ARRAY(SELECT x.digest FROM unnest(e) x);
  v_seen   int[];
  v_fence  bigint[];
  v_base   bigint := dedup.fence_base();
BEGIN
  v_seen := ARRAY(SELECT l.n::int FROM dedup.look(v_digest, p_segments, '{}', '{}') l)
    || ARRAY(SELECT x.n::int FROM unnest(e) WITH ORDINALITY x(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, n)
               WHERE p_topic[x.n] = 0 OR dedup.weight(x.meta, x.expires_ms, x.ends_ms, v_now) = 0 OR EXISTS (SELECT 1 FROM dedup.past_grants g WHERE g.digest = x.digest)
                 OR EXISTS (SELECT 1 FROM dedup.taken t WHERE t.decided_in = p_from AND t.fence = x.fence))
    || ARRAY(SELECT unnest(array_agg(i.n::int)) FROM unnest(v_digest) WITH ORDINALITY i(digest, n) GROUP BY i.digest HAVING count(*) > 1);
  IF cardinality(p_archives) > 0 THEN
    v_seen := v_seen || ARRAY(SELECT i.n::int FROM unnest(v_digest) WITH ORDINALITY i(digest, n) CROSS JOIN LATERAL dedup.look_cold(i.digest, p_archives, v_now) k WHERE k.hit > 0);
  END IF;
  IF NOT EXISTS (SELECT 1 FROM generate_series(1, cardinality(e)) n WHERE NOT n = ANY (v_seen)) THEN RETURN '{}'; END IF;
  v_fence := ARRAY(SELECT v_base | nextval('dedup.fence_counter') FROM generate_series(1, cardinality(e)));
  INSERT INTO dedup.claims (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT x.digest, v_fence[x.n], x.request_hash, p_current, x.fingerprint, dedup.t_in(p_origin, x.first_seen_ms), dedup.t_in(p_origin, x.expires_ms), dedup.t_in(p_origin, x.ends_ms), x.meta
      FROM unnest(e) WITH ORDINALITY x(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, n) WHERE NOT x.n = ANY (v_seen) ORDER BY x.digest
    ON CONFLICT DO NOTHING;
  -- (Somebody committed one of them meanwhile: then its place is another's.)
  v_seen := dedup.not_granted(p_current, v_digest, v_fence);
  INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash, media_type, headers, body)
    SELECT v_digest[i.n], v_fence[i.n], p_current, x.status, x.keep_until_ms, x.omitted, x.result_hash, x.media_type, x.headers, x.body
      FROM unnest(p_results) WITH ORDINALITY i(result, n) CROSS JOIN LATERAL jsonb_populate_record(NULL::dedup.results, i.result) x
      WHERE jsonb_typeof(i.result) = 'object' AND NOT i.n = ANY (v_seen);
  INSERT INTO dedup.claim_texts AS t (digest, fence, topic_id, grp, key, owner, note)
    SELECT x.digest, v_fence[x.n], x.topic_id, x.grp, x.key, x.owner, x.note FROM unnest(e, p_topic, p_keep) WITH ORDINALITY x(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, topic_id, keep, n)
      WHERE (x.keep = 'always' OR NOT dedup.is_done(x.meta)) AND NOT x.n = ANY (v_seen)
    ON CONFLICT ON CONSTRAINT claim_texts_pkey DO UPDATE SET fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key, owner = excluded.owner,
      note = excluded.note;
  INSERT INTO dedup.taken (decided_in, fence, digest, home_fence, until_ms)
    SELECT p_from, x.fence, x.digest, v_fence[x.n], v_now + dedup.taken_for(x.meta, NULL, t.rules)
      FROM unnest(e) WITH ORDINALITY x(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, n) JOIN dedup.topics t ON t.topic_id = p_topic[x.n] WHERE NOT x.n = ANY (v_seen);
  RETURN ARRAY(SELECT n FROM generate_series(1, cardinality(e)) n WHERE NOT n = ANY (v_seen));
END $$;

-- Takes in entries of another home's journal, oldest first. done: their indexes from 1; the others wait for somebody's transaction. status: ok · wrong-home · later: a topic is not
-- here yet, or is about to change.
CREATE OR REPLACE FUNCTION dedup.take_in_v1(p_home uuid, p_secret bytea, p_from text, p_entries text[], OUT status text, OUT done int[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '25ms' SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  v_layout   record;
  v_segments int[];
  v_archives int[];
  v_all      dedup.journal[];
  v_results  jsonb[];
  v_topics   int[];
  v_keep     text[];
  v_new      int[] := '{}';
  v_here     int;
  v_alone    boolean := false;
  i          int;
BEGIN
  -- TAKING: homes that tell something take turns, since two that tell of the same key would not see what the other is about to add.
  PERFORM set_config('lock_timeout', '2s', true);
  PERFORM pg_advisory_xact_lock(1684366453, 21);
  PERFORM set_config('lock_timeout', '25ms', true);
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);   -- ROTATION, in a statement of its own
  SELECT l.current_segment AS segment, l.next_segment AS next, s.origin_ms AS origin, h.home_id, h.secret_id INTO v_layout
    FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment CROSS JOIN dedup.home h;
  IF v_layout.home_id <> p_home OR v_layout.secret_id <> p_secret THEN status := 'wrong-home'; RETURN; END IF;
  v_segments := dedup.live_segments('{}');
  v_archives := coalesce(dedup.live_archives('{}'), '{}');
  SELECT array_agg(jsonb_populate_record(NULL::dedup.journal, i.line) ORDER BY i.n), array_agg(i.line -> 'result' ORDER BY i.n) INTO v_all, v_results
    FROM (SELECT x.n, x.line::jsonb AS line FROM unnest(p_entries) WITH ORDINALITY x(line, n)) i;
  -- Up to the first whose topic is not here or closed, or was forgotten as a whole before it was granted, which has not come here yet. What was forgotten since, so, by its
  -- key or by its time (0), is not brought back.
  SELECT array_agg(CASE WHEN t.deleted OR i.generation < t.generation OR i.group_generation < g.generation
                          OR EXISTS (SELECT 1 FROM dedup.forget_log o WHERE o.digest = i.digest AND o.at_ms >= i.first_seen_ms)
                          OR EXISTS (SELECT 1 FROM dedup.jobs j WHERE j.topic_id = t.topic_id AND NOT j.dry_run AND (j.grp IS NULL OR j.grp = i.grp)
                                       AND i.first_seen_ms >= j.from_ms AND i.first_seen_ms < j.to_ms) THEN 0 ELSE t.topic_id END ORDER BY i.n), array_agg(t.keep_key ORDER BY i.n),
         coalesce(min(i.n) FILTER (WHERE t.revision IS NULL OR t.revision < 0 OR i.generation > t.generation OR i.group_generation > g.generation) - 1, count(*))
    INTO v_topics, v_keep, v_here
    FROM unnest(v_all) WITH ORDINALITY i(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, n)
    LEFT JOIN dedup.topics t ON t.name = i.topic CROSS JOIN LATERAL (SELECT coalesce((t.groups ->> i.grp)::bigint, 0) AS generation) g;
  IF v_here = 0 THEN status := 'later'; RETURN; END IF;
  status := 'ok';
  -- All of them, or one by one if somebody's open transaction holds a key.
  LOOP
    BEGIN
      IF v_layout.next IS NULL AND NOT v_alone THEN
        v_new := dedup.take_new(p_from, v_all[1:v_here], v_results, v_topics, v_keep, v_segments, v_archives, v_layout.segment, v_layout.origin);
      END IF;
      done := v_new;
      FOREACH i IN ARRAY ARRAY(SELECT n FROM generate_series(1, v_here) n EXCEPT SELECT unnest(v_new) ORDER BY 1) LOOP
        IF v_topics[i] > 0 THEN
          IF v_alone THEN
            BEGIN
              PERFORM dedup.take_one(p_from, v_all[i], v_results[i], v_topics[i], v_keep[i], v_segments, v_archives, v_layout.segment, v_layout.origin, v_layout.next);
            EXCEPTION WHEN lock_not_available THEN
              CONTINUE;
            END;
          ELSE
            PERFORM dedup.take_one(p_from, v_all[i], v_results[i], v_topics[i], v_keep[i], v_segments, v_archives, v_layout.segment, v_layout.origin, v_layout.next);
          END IF;
        END IF;
        done := done || i;
      END LOOP;
      EXIT;
    EXCEPTION WHEN lock_not_available THEN
      v_alone := true;
      v_new := '{}';
    END;
  END LOOP;
  PERFORM dedup.topic_used(u.topic, u.until, dedup.now_ms())
    FROM (SELECT x.topic_id AS topic, max(greatest(x.expires_ms, x.ends_ms)) AS until FROM unnest(v_all, v_topics) x(digest, fence, id, request_hash, first_seen_ms, expires_ms, ends_ms, generation, group_generation, fingerprint, meta, moving, for_home, topic, grp, key, owner, note, topic_id)
            WHERE x.topic_id > 0 GROUP BY 1) u;
END $$;

-- What a grant of another home is here: the fence it has here; null: it does not count here. conflict: what it met. known: it has come here.
CREATE OR REPLACE FUNCTION dedup.taken_v1(p_home uuid, p_secret bytea, p_digest uuid, p_in text, p_fence bigint, OUT status text, OUT known boolean, OUT fence bigint, OUT conflict bigint)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  SELECT true, t.home_fence, t.conflict INTO known, fence, conflict FROM dedup.taken t WHERE t.decided_in = p_in AND t.fence = p_fence;
  known := coalesce(known, false);
END $$;

-- Conflicts before an id, newest first. p_in: a side was decided there; p_since: found since; p_open: nobody has acknowledged them.
CREATE OR REPLACE FUNCTION dedup.conflicts_v1(p_home uuid, p_secret bytea, p_topic text, p_in text, p_since bigint, p_open boolean, p_before bigint, p_limit int)
  RETURNS TABLE (id bigint, found_ms bigint, topic text, grp text, key text, sides text, acknowledged_ms bigint, acknowledged_by text, note text)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    RAISE EXCEPTION 'another home' USING ERRCODE = 'DD001';
  END IF;
  RETURN QUERY SELECT c.id, c.found_ms, c.topic, c.grp, c.key, c.sides::text, c.acknowledged_ms, c.acknowledged_by, c.note FROM dedup.conflicts c
    WHERE c.id < p_before AND (p_topic IS NULL OR c.topic = p_topic) AND c.found_ms >= p_since AND (NOT p_open OR c.acknowledged_ms IS NULL)
      AND (p_in IS NULL OR c.sides @> jsonb_build_array(jsonb_build_object('decided_in', p_in)))
    ORDER BY c.id DESC LIMIT p_limit;
END $$;

-- For callers: keys of this home that were granted in two places, newest first. sides: as of `conflict_side`, the one that counts first.
CREATE OR REPLACE FUNCTION dedup.list_conflicts(topic text, since timestamptz DEFAULT '-infinity')
  RETURNS TABLE (id text, found_at timestamptz, grp text, key text, sides jsonb, acknowledged_at timestamptz)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.name || '-' || c.id, dedup.at(c.found_ms), c.grp, c.key, c.sides, dedup.at(c.acknowledged_ms) FROM dedup.conflicts c CROSS JOIN dedup.home h
    WHERE c.topic = $1 AND dedup.at(c.found_ms) >= $2 ORDER BY c.id DESC $$;
GRANT EXECUTE ON FUNCTION dedup.list_conflicts(text, timestamptz) TO dedup_app;

-- Somebody has seen to a conflict. A repetition changes nothing. Answers its topic; null: there is no such conflict.
CREATE OR REPLACE FUNCTION dedup.acknowledge_v1(p_home uuid, p_secret bytea, p_id bigint, p_actor text, p_note text) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_topic text;
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    RAISE EXCEPTION 'another home' USING ERRCODE = 'DD001';
  END IF;
  UPDATE dedup.conflicts c SET acknowledged_ms = coalesce(c.acknowledged_ms, dedup.now_ms()), acknowledged_by = coalesce(c.acknowledged_by, p_actor), note = coalesce(c.note, p_note)
    WHERE c.id = p_id RETURNING c.topic INTO v_topic;
  RETURN v_topic;
END $$;

GRANT EXECUTE ON FUNCTION dedup.take_in_v1(uuid, bytea, text, text[]), dedup.taken_v1(uuid, bytea, uuid, text, bigint),
  dedup.conflicts_v1(uuid, bytea, text, text, bigint, boolean, bigint, int), dedup.acknowledge_v1(uuid, bytea, bigint, text, text) TO dedup_service;
