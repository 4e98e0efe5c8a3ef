-- A page of claims that are not done, by (topic_id, digest), after a position. p_states: values of dedup.record_state. Looks at no more than p_scan texts, so that a topic with many others costs many short calls, not a long
-- one. at_topic, at_digest: where it stopped; null: there is nothing more. status: ok · wrong-home.
CREATE OR REPLACE FUNCTION dedup.open_claims_v1(p_home uuid, p_secret bytea, p_topics text[], p_states text[], p_after_topic int, p_after_digest uuid, p_limit int, p_scan int,
    OUT status text, OUT incarnation int, OUT at_topic int, OUT at_digest uuid, OUT topic text[], OUT grp text[], OUT key text[], OUT owner text[], OUT note text[],
    OUT state text[], OUT fence bigint[], OUT first_seen bigint[], OUT expires bigint[], OUT ends bigint[], OUT meta int[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
  v_segments int[];
  v_topic    record;
  v_page     record;
  v_after    uuid;
  v_left     int := p_limit;
  v_scan     int := p_scan;
  v_step     int;
  v_packed   dedup.claim_texts[];
BEGIN
  PERFORM dedup.lock_layout();
  home_ms := dedup.now_ms();
  incarnation := dedup.incarnation();
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  IF incarnation = 0 THEN RAISE EXCEPTION 'this server is a standby; connect to the primary' USING ERRCODE = '25006'; END IF;
  status := 'ok';
  v_segments := (dedup.read_layout()).segments;
  -- Read first, so that a text that is unpacked meanwhile is seen twice rather than never.
  v_packed := ARRAY(
    SELECT x FROM dedup.packed_texts p, dedup.current_texts(p) x
     WHERE p.first_fence > 0 AND p.topic_id >= p_after_topic
       AND p.topic_id = ANY (ARRAY(SELECT t.topic_id FROM dedup.topics t WHERE t.name = ANY (p_topics)))
       AND (p.topic_id = p_after_topic AND x.digest <= p_after_digest) IS NOT TRUE
     ORDER BY x.topic_id, x.digest
     LIMIT p_scan);
  FOR v_topic IN SELECT t.topic_id, t.name, t.rules FROM dedup.topics t WHERE t.name = ANY (p_topics) AND t.topic_id >= p_after_topic ORDER BY t.topic_id LOOP
    v_after := CASE WHEN v_topic.topic_id = p_after_topic THEN p_after_digest END;
    LOOP
      v_step := least(v_scan, 200);
      -- One probe per text and segment; a text whose record has gone or changed hands shows nothing.
      WITH page AS MATERIALIZED (
        SELECT DISTINCT ON (x.digest) x.*
          FROM ((SELECT x.*, false AS is_packed FROM dedup.claim_texts x
                  WHERE x.topic_id = v_topic.topic_id
                    AND x.digest > coalesce(v_after, '00000000-0000-0000-0000-000000000000')
                  ORDER BY x.digest LIMIT v_step)
                UNION ALL
                SELECT x.*, true FROM unnest(v_packed) x
                 WHERE x.topic_id = v_topic.topic_id AND (x.digest <= v_after) IS NOT TRUE) x
         ORDER BY x.digest, x.fence DESC, x.is_packed LIMIT v_step),
      seen AS (
        SELECT p.*, c.meta, dedup.t_out(s.origin_ms, c.first_seen) AS first_seen, dedup.t_out(s.origin_ms, c.expires) AS expires, dedup.t_out(s.origin_ms, c.ends) AS ends
          FROM page p CROSS JOIN unnest(v_segments) g(segment_id)
          CROSS JOIN LATERAL (SELECT * FROM dedup.claims c WHERE c.segment_id = g.segment_id AND c.digest = p.digest LIMIT 1) c
          JOIN dedup.segments s ON s.segment_id = c.segment_id
          WHERE c.fence = p.fence AND NOT EXISTS (SELECT 1 FROM dedup.floors o WHERE o.topic_id = p.topic_id AND o.grp IN ('', p.grp) AND p.fence < o.fence)),
      named AS (
        SELECT n.*, dedup.record_state(n.meta, n.expires, n.ends, home_ms, v_topic.rules) AS state FROM seen n),
      wanted AS (SELECT * FROM named w WHERE w.state = ANY (p_states)
                    AND (w.key IS NOT NULL OR NOT dedup.is_unlisted_copy(w.fence, w.state)) ORDER BY w.digest LIMIT v_left)
      SELECT (SELECT count(*) FROM page) AS looked, (SELECT p.digest FROM page p ORDER BY p.digest DESC LIMIT 1) AS page_end,
             count(*) AS found, (array_agg(w.digest ORDER BY w.digest DESC))[1] AS found_end,
             array_agg(w.grp ORDER BY w.digest) AS grp, array_agg(w.key ORDER BY w.digest) AS key, array_agg(w.owner ORDER BY w.digest) AS owner,
             array_agg(w.note ORDER BY w.digest) AS note, array_agg(w.state ORDER BY w.digest) AS state, array_agg(w.fence ORDER BY w.digest) AS fence,
             array_agg(w.first_seen ORDER BY w.digest) AS first_seen, array_agg(w.expires ORDER BY w.digest) AS expires,
             array_agg(w.ends ORDER BY w.digest) AS ends, array_agg(w.meta ORDER BY w.digest) AS meta
        INTO v_page FROM wanted w;
      IF v_page.found > 0 THEN
        topic := topic || array_fill(v_topic.name, ARRAY[v_page.found::int]);
        grp := grp || v_page.grp; key := key || v_page.key; owner := owner || v_page.owner; note := note || v_page.note; state := state || v_page.state;
        fence := fence || v_page.fence; first_seen := first_seen || v_page.first_seen; expires := expires || v_page.expires;
        ends := ends || v_page.ends; meta := meta || v_page.meta;
        v_left := v_left - v_page.found;
      END IF;
      v_scan := v_scan - v_page.looked;
      IF v_left = 0 OR v_scan <= 0 THEN
        at_topic := v_topic.topic_id;
        at_digest := CASE WHEN v_left = 0 THEN v_page.found_end ELSE v_page.page_end END;
        RETURN;
      END IF;
      EXIT WHEN v_page.looked < v_step;
      v_after := v_page.page_end;
    END LOOP;
  END LOOP;
END $$;

-- The record that an operator wants to end.
-- state: open (even if its lease has expired), absent, expired, done, released or issued.
CREATE OR REPLACE FUNCTION dedup.latest(p_digest uuid, p_now bigint, OUT state text,
    OUT segment_id int, OUT fence bigint, OUT meta int, OUT expires bigint) LANGUAGE plpgsql AS $$
DECLARE
  c dedup.context := dedup.read_layout();
  r dedup.found_record;
BEGIN
  c.now_ms := p_now;
  r := dedup.segment_record(c, p_digest);
  SELECT (r.stored).segment_id, (r.fact).fence, (r.fact).meta, (r.fact).expires
    INTO segment_id, fence, meta, expires;
  state := CASE
    WHEN dedup.is_present(r.fact) AND dedup.is_open(meta) THEN 'open'
    WHEN dedup.is_present(r.fact) THEN dedup.state_name(meta)
    WHEN fence IS NOT NULL THEN 'expired'
    WHEN EXISTS (SELECT FROM dedup.archived_facts(ARRAY[p_digest], c.archives, p_now) f
                  WHERE f.kind = dedup.kind_archived()) THEN 'done'
    ELSE 'absent' END;
END $$;

-- Ends an open claim (its lease alive or lapsed) of whoever holds it. The row gets a fence of its own, so that nothing the former owner
-- still sends is current, a late release no less than a late completion. outcome: released · not-open (state tells what there is).
CREATE OR REPLACE FUNCTION dedup.force_release_v1(p_home uuid, p_secret bytea, p_digest uuid, p_actor text, p_topic text, p_group text, p_reason text,
    OUT status text, OUT outcome text, OUT state text, OUT attempt int, OUT fence bigint, OUT owner text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '1s' AS $$
#variable_conflict use_column
DECLARE
  r       record;
  v_fence bigint;
BEGIN
  PERFORM dedup.lock_layout();
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  PERFORM dedup.lock_entries(p_digest);
  FOR round IN 1..5 LOOP
    home_ms := dedup.now_ms();
    SELECT o.* INTO r FROM dedup.latest(p_digest, home_ms) o;
    attempt := dedup.attempt_of(r.meta);
    fence := r.fence;
    IF r.state <> 'open' THEN outcome := 'not-open'; state := r.state; RETURN; END IF;
    v_fence := dedup.fence_base() | nextval('dedup.fence_counter');
    UPDATE dedup.claims c SET meta = dedup.released_meta(r.meta), fence = v_fence,
        ends = dedup.t_in((SELECT origin_ms FROM dedup.segments WHERE segment_id = r.segment_id), home_ms)
      WHERE c.segment_id = r.segment_id AND c.digest = p_digest AND c.fence = r.fence AND c.meta = r.meta;
    CONTINUE WHEN NOT FOUND;
    PERFORM dedup.unpack_texts(ARRAY[p_digest], ARRAY[r.fence]);
    UPDATE dedup.claim_texts t SET fence = v_fence WHERE t.digest = p_digest AND t.fence = r.fence RETURNING t.owner INTO owner;
    PERFORM dedup.journal_operator_action(p_digest, r.fence, v_fence, dedup.released_meta(r.meta), home_ms, NULL);
    INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason) VALUES (home_ms, p_actor, 'force-release', p_topic, p_group, p_digest, p_reason);
    outcome := 'released'; state := 'released';
    RETURN;
  END LOOP;
  RAISE EXCEPTION 'the record kept changing concurrently; gave up after 5 attempts' USING ERRCODE = '55P03';
END $$;

-- Says what became of work that nobody can or may end any more: done, with an outcome and a result, or free again with its attempts from 1 (p_as: succeeded · failed ·
-- retry). Whatever is not done can be resolved, its lease alive or lapsed, given back or exhausted. The row gets a fence of its own, as above. outcome: resolved ·
-- not-open (state tells what there is).
CREATE OR REPLACE FUNCTION dedup.resolve_v1(p_home uuid, p_secret bytea, p_digest uuid, p_as text, p_hash uuid, p_status int, p_omitted boolean, p_media text, p_headers text, p_body bytea,
    p_actor text, p_topic text, p_group text, p_reason text,
    OUT status text, OUT outcome text, OUT state text, OUT attempt int, OUT fence bigint, OUT owner text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '1s' AS $$
#variable_conflict use_column
DECLARE
  r        record;
  k        record;
  v_fence  bigint;
  v_meta   int;
  v_keep   bigint;
BEGIN
  PERFORM dedup.lock_layout();
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  PERFORM dedup.lock_entries(p_digest);
  FOR round IN 1..5 LOOP
    home_ms := dedup.now_ms();
    SELECT o.* INTO r FROM dedup.latest(p_digest, home_ms) o;
    attempt := dedup.attempt_of(r.meta);
    fence := r.fence;
    IF r.state IN ('absent', 'expired', 'done') THEN outcome := 'not-open'; state := r.state; RETURN; END IF;
    v_fence := dedup.fence_base() | nextval('dedup.fence_counter');
    v_meta := CASE p_as WHEN 'retry' THEN dedup.reset_meta() ELSE dedup.completed_meta(r.meta, p_as = 'failed', p_hash IS NOT NULL) END;
    UPDATE dedup.claims c SET meta = v_meta, fence = v_fence, ends = dedup.t_in((SELECT origin_ms FROM dedup.segments WHERE segment_id = r.segment_id), home_ms)
      WHERE c.segment_id = r.segment_id AND c.digest = p_digest AND c.fence = r.fence AND c.meta = r.meta;
    CONTINUE WHEN NOT FOUND;
    PERFORM dedup.journal_operator_action(p_digest, r.fence, v_fence, v_meta, home_ms, p_reason);
    PERFORM dedup.unpack_texts(ARRAY[p_digest], ARRAY[r.fence]);
    SELECT t.owner, o.keep_key, o.keep_results_ms INTO k FROM dedup.topics o LEFT JOIN dedup.claim_texts t ON t.digest = p_digest AND t.fence = r.fence WHERE o.name = p_topic;
    owner := k.owner;
    IF p_as = 'retry' OR k.keep_key = 'always' THEN
      UPDATE dedup.claim_texts t SET fence = v_fence, note = p_reason WHERE t.digest = p_digest AND t.fence = r.fence;
    ELSE
      DELETE FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = r.fence;
    END IF;
    IF p_as <> 'retry' AND p_hash IS NOT NULL THEN
      v_keep := k.keep_results_ms;   -- as of a completion: -1 as long as the record is warm, 0 never
      INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash, media_type, headers, body)
        SELECT p_digest, v_fence, l.current_segment, CASE v_keep WHEN 0 THEN NULL ELSE p_status END, CASE WHEN v_keep >= 0 THEN least(home_ms + v_keep, r.expires) ELSE 0 END,
               p_omitted OR v_keep = 0, p_hash, CASE v_keep WHEN 0 THEN NULL ELSE p_media END, CASE v_keep WHEN 0 THEN '{}' ELSE p_headers END, CASE v_keep WHEN 0 THEN NULL ELSE p_body END
          FROM dedup.layout l;
    END IF;
    INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason) VALUES (home_ms, p_actor, 'resolve-' || p_as, p_topic, p_group, p_digest, p_reason);
    outcome := 'resolved';
    state := CASE p_as WHEN 'retry' THEN 'released' ELSE 'done' END;
    RETURN;
  END LOOP;
  RAISE EXCEPTION 'the record kept changing concurrently; gave up after 5 attempts' USING ERRCODE = '55P03';
END $$;
GRANT EXECUTE ON FUNCTION dedup.resolve_v1(uuid, bytea, uuid, text, uuid, int, boolean, text, text, bytea, text, text, text, text) TO dedup_service;

-- Forgets a whole topic, or one of its groups, at once: the generation, part of every digest of its keys, is raised to at least the given
-- one, so that what was remembered is never found again; it goes when its time comes. The topic must have been closed for p_closing, and those who read it
-- before must have ended (`await_closed_v1`): no claim of the old generation comes after the floor is drawn, and none of the new one before. This opens
-- it. p_generation, p_groups: the topic's and its groups' as they are to be at least.
-- status: ok · wrong-home · not-closed (any more: try again). pos: in the forget log, for how far it has spread.
CREATE OR REPLACE FUNCTION dedup.raise_generation_v1(p_home uuid, p_secret bytea, p_topic text, p_closing uuid, p_generation bigint, p_groups text, p_actor text, p_group text, p_reason text,
    OUT status text, OUT pos bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
  t        dedup.topics;
  v_groups jsonb;
  v_floor  bigint;
  v_now    bigint;
  v_revision bigint;
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  v_revision := dedup.changed('topics');   -- before the topic's row, as put_topic_v2 does
  SELECT o.* INTO t FROM dedup.topics o WHERE o.name = p_topic AND o.closing = p_closing AND o.revision < 0 FOR UPDATE;
  IF NOT FOUND THEN status := 'not-closed'; RETURN; END IF;
  status := 'ok';
  v_now := dedup.now_ms();
  v_groups := dedup.higher_generations(t.groups, p_groups::jsonb);
  IF t.generation >= p_generation AND v_groups = t.groups THEN
    UPDATE dedup.topics o SET revision = v_revision, closing = NULL, closed_until_ms = 0 WHERE o.topic_id = t.topic_id;
    SELECT p.pos INTO pos FROM dedup.forget_position p;
    RETURN;
  END IF;
  v_floor := dedup.fence_base() | nextval('dedup.fence_counter');
  INSERT INTO dedup.floors AS f (topic_id, grp, fence, conflict_id)
    SELECT t.topic_id, x.grp, v_floor, (SELECT coalesce(max(c.id), 0) FROM dedup.conflicts c) FROM (
      SELECT '' WHERE t.generation < p_generation
      UNION ALL SELECT g.key FROM jsonb_each_text(v_groups) g WHERE g.value::bigint > coalesce((t.groups ->> g.key)::bigint, 0)) x(grp)
    ON CONFLICT ON CONSTRAINT floors_pkey DO UPDATE SET fence = excluded.fence, conflict_id = excluded.conflict_id;
  UPDATE dedup.topics o SET generation = greatest(o.generation, p_generation), groups = v_groups, revision = v_revision, changed_ms = v_now,
    closing = NULL, closed_until_ms = 0
    WHERE o.topic_id = t.topic_id;
  UPDATE dedup.layout SET generation = generation + 1;   -- a caller with an older snapshot must not go on with the old generation
  pos := dedup.log_forget('00000000-0000-0000-0000-000000000000', v_now);
  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason)
    VALUES (v_now, p_actor, CASE p_group WHEN '' THEN 'forget-topic' ELSE 'forget-group' END, p_topic, p_group, '00000000-0000-0000-0000-000000000000', p_reason);
  PERFORM pg_notify('dedup_forget', pos::text);
END $$;
GRANT EXECUTE ON FUNCTION dedup.raise_generation_v1(uuid, bytea, text, uuid, bigint, text, text, text, text) TO dedup_service;

-- Deeds before an id, newest first.
CREATE OR REPLACE FUNCTION dedup.audit_v1(p_home uuid, p_secret bytea, p_topic text, p_before bigint, p_limit int)
  RETURNS TABLE (id bigint, at_ms bigint, actor text, action text, topic text, grp text, digest uuid, reason text)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    RAISE EXCEPTION 'wrong home: the home ID or secret does not match this database' USING ERRCODE = 'DD001';
  END IF;
  IF p_topic IS NULL THEN
    RETURN QUERY SELECT a.id, a.at_ms, a.actor, a.action, a.topic, a.grp, a.digest, a.reason FROM dedup.audit a
      WHERE a.id < p_before ORDER BY a.id DESC LIMIT p_limit;
  ELSE
    RETURN QUERY SELECT a.id, a.at_ms, a.actor, a.action, a.topic, a.grp, a.digest, a.reason FROM dedup.audit a
      WHERE a.topic = p_topic AND a.id < p_before ORDER BY a.id DESC LIMIT p_limit;
  END IF;
END $$;

CREATE OR REPLACE FUNCTION dedup.feed_seen_v1(p_process uuid, p_instance text, p_region text, p_incarnation int, p_pos bigint) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- Said again in seconds: it must not wait for a standby, whose absence is no reason to call the home down.
  PERFORM set_config('synchronous_commit', 'off', true);
  UPDATE dedup.feeds SET incarnation = p_incarnation, pos = p_pos, heard_ms = dedup.now_ms() WHERE process = p_process;
  IF NOT FOUND THEN
    INSERT INTO dedup.feeds VALUES (p_process, p_instance, p_region, p_incarnation, p_pos, dedup.now_ms()) ON CONFLICT (process) DO NOTHING;
    -- Processes of this region that died long ago. Only when one of its region comes: the last ones of a region are never lost.
    DELETE FROM dedup.feeds WHERE region = p_region AND heard_ms < dedup.now_ms() - 86400000;
  END IF;
END $$;

CREATE OR REPLACE FUNCTION dedup.feed_gone_v1(p_process uuid) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM dedup.feeds WHERE process = p_process $$;

-- Who has read as far as p_pos. live: heard of within 10 s.
CREATE OR REPLACE FUNCTION dedup.feeds_v1(p_pos bigint) RETURNS TABLE (region text, instance text, live boolean, passed boolean) LANGUAGE sql VOLATILE SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
  SELECT f.region, f.instance, f.heard_ms > dedup.now_ms() - 10000, f.incarnation = i AND f.pos >= p_pos FROM dedup.feeds f CROSS JOIN dedup.incarnation() i $$;

GRANT EXECUTE ON FUNCTION dedup.open_claims_v1(uuid, bytea, text[], text[], int, uuid, int, int),
  dedup.force_release_v1(uuid, bytea, uuid, text, text, text, text), dedup.audit_v1(uuid, bytea, text, bigint, int),
  dedup.feed_seen_v1(uuid, text, text, int, bigint), dedup.feed_gone_v1(uuid), dedup.feeds_v1(bigint) TO dedup_service;

-- What gauges show of this home. Looks at no more than p_scan claim texts, so that a home with many is not read through every few
-- seconds; beyond that the open claims are counted too low.
CREATE OR REPLACE FUNCTION dedup.gauges_v3(p_home uuid, p_secret bytea, p_scan int,
    OUT status text, OUT database_bytes bigint, OUT state text[], OUT segments bigint[], OUT seg_rows bigint[], OUT seg_bytes bigint[], OUT open_segment_ms bigint, OUT layout_wait_ms bigint,
    OUT in_progress bigint, OUT lapsed bigint, OUT in_doubt bigint, OUT exhausted bigint, OUT oldest_ms bigint, OUT by_topic text)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
  v_now      bigint := dedup.now_ms();
  v_segments int[];
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  database_bytes := pg_database_size(current_database());
  WITH tables AS (
    SELECT CASE s.state WHEN 'next' THEN 'prepared' ELSE s.state END AS state, to_regclass('dedup.claims_s' || s.segment_id) AS claims, to_regclass('dedup.results_s' || s.segment_id) AS results
      FROM dedup.segments s WHERE s.state <> 'dropped'),
  sized AS (
    SELECT t.state, coalesce((SELECT greatest(c.reltuples, 0)::bigint FROM pg_class c WHERE c.oid = t.claims), 0) AS n,
           coalesce(pg_total_relation_size(t.claims), 0) + coalesce(pg_total_relation_size(t.results), 0) AS b FROM tables t),
  summed AS (
    SELECT w.word, count(z.state) AS k, coalesce(sum(z.n), 0)::bigint AS n, coalesce(sum(z.b), 0)::bigint AS b
      FROM unnest(ARRAY['prepared', 'open', 'sealed', 'frozen', 'cold']) w(word) LEFT JOIN sized z ON z.state = w.word GROUP BY w.word)
  SELECT array_agg(m.word ORDER BY m.word), array_agg(m.k ORDER BY m.word), array_agg(m.n ORDER BY m.word), array_agg(m.b ORDER BY m.word)
    INTO state, segments, seg_rows, seg_bytes FROM summed m;
  SELECT greatest(v_now - s.opened_at_ms, 0) INTO open_segment_ms FROM dedup.segments s WHERE s.state = 'open';
  layout_wait_ms := (SELECT greatest(v_now - w.since_ms, 0) FROM dedup.layout_wait w);
  v_segments := (dedup.read_layout()).segments;
  -- Postgres inlines record_state only if its arguments are cheap, so they are computed first.
  WITH records AS MATERIALIZED (
    SELECT x.topic_id, x.key, x.fence, c.meta,
           dedup.t_out(s.origin_ms, c.first_seen) AS first_seen,
           dedup.t_out(s.origin_ms, c.expires) AS expires,
           dedup.t_out(s.origin_ms, c.ends) AS ends,
           (SELECT o.rules FROM dedup.topics o WHERE o.topic_id = x.topic_id) AS rules
      FROM ((SELECT * FROM dedup.claim_texts t ORDER BY t.digest LIMIT p_scan)
            UNION ALL
            -- The latest packed texts, because most of the earlier ones have ended.
            SELECT t.*
              FROM (SELECT p AS packed, sum(cardinality(p.fences)) OVER (ORDER BY p.first_fence DESC) AS texts
                      FROM dedup.packed_texts p ORDER BY p.first_fence DESC LIMIT p_scan) p,
                   dedup.current_texts(p.packed) t
             WHERE p.texts <= p_scan) x
     CROSS JOIN unnest(v_segments) g(segment_id)
     CROSS JOIN LATERAL (
       SELECT * FROM dedup.claims c WHERE c.segment_id = g.segment_id AND c.digest = x.digest LIMIT 1) c
      JOIN dedup.segments s ON s.segment_id = c.segment_id
     WHERE c.fence = x.fence
       AND NOT EXISTS (SELECT FROM dedup.floors o
                        WHERE o.topic_id = x.topic_id AND o.grp IN ('', x.grp) AND x.fence < o.fence)),
  counts AS (
  SELECT f.topic_id, v_now - min(f.first_seen) AS oldest_ms,
         count(*) FILTER (WHERE f.stands = 'in_progress') AS in_progress, count(*) FILTER (WHERE f.stands = 'lapsed') AS lapsed,
         count(*) FILTER (WHERE f.stands = 'in_doubt') AS in_doubt, count(*) FILTER (WHERE f.stands = 'exhausted') AS exhausted
    FROM (SELECT r.*, dedup.record_state(r.meta, r.expires, r.ends, v_now, r.rules) AS stands
            FROM records r OFFSET 0) f
   WHERE f.stands IN ('in_progress', 'lapsed', 'in_doubt', 'exhausted')
     AND (f.key IS NOT NULL OR NOT dedup.is_unlisted_copy(f.fence, f.stands)) GROUP BY f.topic_id)
  SELECT coalesce(sum(c.in_progress), 0), coalesce(sum(c.lapsed), 0), coalesce(sum(c.in_doubt), 0), coalesce(sum(c.exhausted), 0),
         coalesce(max(c.oldest_ms), 0), coalesce(jsonb_agg(jsonb_build_array(t.name, to_jsonb(c))), '[]')
    INTO in_progress, lapsed, in_doubt, exhausted, oldest_ms, by_topic
    FROM counts c JOIN dedup.topics t USING (topic_id);
END $$;

GRANT EXECUTE ON FUNCTION dedup.gauges_v3(uuid, bytea, int) TO dedup_service;
