-- The call of a service instance. Arrays of one length over different digests, sorted by digest.
--   p_skip          ids of the filters used for all keys; p_maybe_*: (item, segment, or minus an archive) pairs whose filter said "maybe"
--   p_topics        names with the revisions the caller knows
--   p_topic, p_claim, p_window, p_lease  the different terms that are asked for, few as a rule: index into the topics, from 1; whether it is a
--                   claim; ms, 9223372036854775807 = forever, -1 = the topic's; ms, -1 = the topic's
--   p_terms         for each digest: index into the terms, from 1
--   p_until         for each digest: a key of which no record counts is granted only before this home time; empty: each is granted
--   p_text_*        what to keep beside records (item index from 1)
-- status: ok · wrong-home · stale-topics · too-late (home time is past p_not_after: nothing was done)
-- Rows of facts come as parallel arrays. r_*: results of the done ones. home_ms is read last.
CREATE OR REPLACE FUNCTION dedup.decide_v2(p_home uuid, p_secret bytea, p_not_after bigint, p_skip uuid[], p_topics text[], p_revisions bigint[],
    p_topic int[], p_claim boolean[], p_window bigint[], p_lease bigint[], p_digest uuid[], p_terms int[], p_until bigint[], p_request bigint[], p_fp int[],
    p_maybe_item int[], p_maybe_segment int[], p_text_item int[], p_group text[], p_key text[], p_owner text[],
    OUT status text, OUT as_of bigint, OUT incarnation int,
    OUT kind int[], OUT digest uuid[], OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text,
    OUT r_digest uuid[], OUT r_status int[], OUT r_omitted boolean[], OUT r_keep bigint[], OUT r_media text[], OUT r_headers text[], OUT r_body bytea[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '25ms' AS $$
#variable_conflict use_column
DECLARE
  v_layout   record;
  v_timeline int := 0;
  v_ids      int[];
  v_windows  bigint[];
  v_leases   bigint[];
  v_keep     text[];
  v_rules    int[];
  v_asks     dedup.question[];
  v_facts    dedup.fact[];
  v_prev     jsonb;
  v_owners   jsonb;
  v_fence    bigint;
  v_held     boolean := false;
  v_rest     int[];
  v_maybe    int[];
  v_expires  int[];
  v_ends     int[];
  v_meta     int[];
  v_known    int[];   -- items that skip the direct insert, each once
  v_maybes   record;
  v_archived int[] := '{}';
  v_place    int[];
  v_until    bigint;
  v_fresh    int := 0;
  v_granted  boolean;
  v_open     boolean := false;
  v_stuck    boolean := false;
  v_results  boolean := false;
  v_asked    int := cardinality(p_digest);
  v_age      bigint;
  v_near     bigint;
  v_window   bigint;
  v_grants   bigint[];
  v_until_of bigint[];
  v_ends_of  bigint[];
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);   -- ROTATION: the layout below stays true until this transaction ends
  -- Every statement has its price to start, and so has every expression, anew in each transaction: a call of few keys feels both. So what costs
  -- little to read at once is, and what is hardly ever needed (a time far away, several topics) has a branch of its own.
  SELECT l.current_segment, l.next_segment, s.origin_ms, h.home_id, h.secret_id, h.epoch, h.timeline, h.timeline_boot, (SELECT pos FROM dedup.forget_position) AS pos,
         pg_sequence_last_value('dedup.forgotten') AS forgotten,
         ARRAY(SELECT segment_id FROM dedup.segments   -- as live_segments
           WHERE state IN ('open', 'next') OR (state IN ('sealed', 'frozen') AND (filter_id IS NULL OR NOT filter_id = ANY (p_skip)))) AS segments,
         ARRAY(SELECT archive_id FROM dedup.archives WHERE state = 'live' AND NOT filter_id = ANY (p_skip)) AS archives   -- as live_archives
    INTO v_layout FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment CROSS JOIN dedup.home h;
  IF current_setting('transaction_isolation') <> 'read committed' THEN PERFORM dedup.guard_snapshot(); END IF;
  home_ms := dedup.now_ms();
  v_timeline := dedup.timeline_of(v_layout.timeline, v_layout.timeline_boot, true);
  incarnation := CASE v_timeline WHEN 0 THEN 0 ELSE v_layout.epoch * 2048 + v_timeline END;
  IF v_layout.home_id <> p_home OR v_layout.secret_id <> p_secret THEN status := 'wrong-home'; RETURN; END IF;
  IF home_ms > p_not_after THEN status := 'too-late'; RETURN; END IF;
  IF cardinality(p_topics) = 1 THEN
    SELECT ARRAY[t.topic_id], ARRAY[t.window_ms], ARRAY[t.lease_ms], ARRAY[t.keep_key], ARRAY[t.rules] INTO v_ids, v_windows, v_leases, v_keep, v_rules
      FROM dedup.topics t WHERE t.name = p_topics[1] AND t.revision = p_revisions[1] AND NOT t.deleted AND t.revision > 0;
  ELSE
    SELECT array_agg(t.topic_id ORDER BY a.n), array_agg(t.window_ms ORDER BY a.n), array_agg(t.lease_ms ORDER BY a.n), array_agg(t.keep_key ORDER BY a.n),
           array_agg(t.rules ORDER BY a.n)
      INTO v_ids, v_windows, v_leases, v_keep, v_rules
      FROM unnest(p_topics, p_revisions) WITH ORDINALITY a(name, revision, n) JOIN dedup.topics t ON t.name = a.name AND t.revision = a.revision AND NOT t.deleted AND t.revision > 0;
  END IF;
  IF v_ids IS NULL OR cardinality(v_ids) < cardinality(p_topics) THEN status := 'stale-topics'; RETURN; END IF;
  as_of := v_layout.pos;   -- read before every look below: a later forget has a higher position
  IF v_timeline BETWEEN 1 AND 2047 THEN
    v_fence := dedup.fence_prefix(v_layout.epoch, v_timeline);
  ELSE
    v_fence := dedup.fence_base();   -- refuses
  END IF;
  FOR i IN 1 .. cardinality(p_topic) LOOP
    p_window[i] := CASE p_window[i] WHEN -1 THEN v_windows[p_topic[i]] ELSE p_window[i] END;
    p_lease[i] := CASE p_lease[i] WHEN -1 THEN v_leases[p_topic[i]] ELSE p_lease[i] END;
  END LOOP;
  -- What nobody has asked for, which is most of what is `first`, goes straight into the open segment where nothing else is live for this
  -- caller: there the unique index is the look. What it refuses, for whatever reason, is judged below.
  v_age := home_ms - v_layout.origin_ms;
  IF v_layout.archives = '{}' AND v_layout.segments = ARRAY[v_layout.current_segment] AND v_age BETWEEN 0 AND 1000000000 AND p_until = '{}' THEN
    v_near := 1073741824 - v_age;   -- as t_in and t_out: what ends before is kept to the millisecond
    FOR i IN 1 .. cardinality(p_topic) LOOP
      v_window := CASE WHEN p_claim[i] THEN least(p_lease[i], p_window[i]) ELSE 0 END;
      IF p_window[i] < v_near THEN
        v_expires[i] := v_age + p_window[i];
        v_until_of[i] := home_ms + p_window[i];
      ELSE
        v_expires[i] := dedup.t_in(v_layout.origin_ms, dedup.after(home_ms, p_window[i]));
        v_until_of[i] := dedup.t_out(v_layout.origin_ms, v_expires[i]);
      END IF;
      IF v_window < v_near THEN
        v_ends[i] := v_age + v_window;
        v_ends_of[i] := home_ms + v_window;
      ELSE
        v_ends[i] := dedup.t_in(v_layout.origin_ms, home_ms + v_window);
        v_ends_of[i] := dedup.t_out(v_layout.origin_ms, v_ends[i]);
      END IF;
      v_meta[i] := dedup.grant_meta(p_claim[i]);
    END LOOP;
    -- (A call whose first key is new writes anyway, so the others need not be looked for: six of some twenty microseconds a key.)
    v_known := dedup.known_in(v_layout.current_segment, p_digest[1:1]);
    IF v_known <> '{}' AND v_asked > 1 THEN v_known := dedup.known_in(v_layout.current_segment, p_digest); END IF;
    -- A false positive of a filter is inserted like any new key. If its record moves out of a sealed
    -- segment or an archive meanwhile, it moves into the open segment, and the insert conflicts.
    IF p_maybe_item <> '{}' AND cardinality(v_known) < v_asked THEN
      v_maybes := dedup.resolve_maybes(p_digest, p_maybe_item, p_maybe_segment,
        v_layout.current_segment, home_ms);
      v_archived := coalesce(v_maybes.archived, '{}');
      IF cardinality(v_archived) = v_asked THEN
        v_known := v_archived;
      ELSIF v_archived <> '{}' OR v_maybes.unresolved <> '{}' THEN
        v_known := ARRAY(SELECT DISTINCT unnest(v_known || v_maybes.unresolved || v_archived));
      END IF;
    END IF;
    IF cardinality(v_known) < v_asked THEN
      IF v_known = '{}' THEN
        v_grants := ARRAY(SELECT v_fence | nextval('dedup.fence_counter')
                            FROM (SELECT generate_series(1, v_asked)) i);
      ELSE
        v_grants := ARRAY(SELECT CASE WHEN i.n IN (SELECT unnest(v_known)) THEN 0
                                      ELSE v_fence | nextval('dedup.fence_counter') END
                            FROM (SELECT generate_series(1, v_asked) AS n) i);
      END IF;
      BEGIN
        -- In a select list, unnest streams its rows. In FROM, it first copies each array.
        INSERT INTO dedup.claims
            (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
          SELECT i.digest, i.fence, i.request, v_layout.current_segment, i.fp, v_age,
                 v_expires[i.terms], v_ends[i.terms], v_meta[i.terms]
            FROM (SELECT unnest(p_digest) AS digest, unnest(v_grants) AS fence,
                         unnest(p_terms) AS terms, unnest(p_request) AS request,
                         unnest(p_fp) AS fp) i
           WHERE i.fence <> 0
          ON CONFLICT DO NOTHING;
        GET DIAGNOSTICS v_fresh = ROW_COUNT;
      EXCEPTION WHEN lock_not_available THEN
        v_held := true;   -- another open transaction holds one of the keys; nothing was granted
      END;
    END IF;
    IF v_fresh = v_asked AND cardinality(p_topic) = 1 THEN
      digest := p_digest; fence := v_grants; request_hash := p_request; fingerprint := p_fp;
      expires := array_fill(v_until_of[1], ARRAY[v_fresh]);
      ends := array_fill(v_ends_of[1], ARRAY[v_fresh]);
      meta := array_fill(v_meta[1], ARRAY[v_fresh]);
      v_until := v_until_of[1];
    ELSIF v_fresh > 0 THEN
      -- Only a conflict makes it necessary to read back which rows were inserted.
      IF v_fresh + cardinality(v_known) < v_asked THEN
        v_known := dedup.not_granted(v_layout.current_segment, p_digest, v_grants);
      END IF;
      SELECT array_agg(i.digest), array_agg(i.fence), array_agg(i.request), array_agg(i.fp), array_agg(v_until_of[i.terms]), array_agg(v_ends_of[i.terms]),
             array_agg(v_meta[i.terms]), max(v_until_of[i.terms])
        INTO digest, fence, request_hash, fingerprint, expires, ends, meta, v_until
        FROM (SELECT unnest(p_digest) AS digest, unnest(v_grants) AS fence,
                     unnest(p_terms) AS terms, unnest(p_request) AS request, unnest(p_fp) AS fp,
                     generate_series(1, v_asked) AS n) i
       WHERE i.n NOT IN (SELECT unnest(v_known));
    END IF;
    kind := array_fill(1, ARRAY[v_fresh]);
    first_seen := array_fill(home_ms, ARRAY[v_fresh]);
    at_ms := first_seen;
    IF v_archived <> '{}' THEN
      kind := kind || array_fill(6, ARRAY[cardinality(v_archived)]);
      digest := digest || v_maybes.digest;
      fence := fence || array_fill(0::bigint, ARRAY[cardinality(v_archived)]);
      request_hash := request_hash || array_fill(0::bigint, ARRAY[cardinality(v_archived)]);
      fingerprint := fingerprint || array_fill(0, ARRAY[cardinality(v_archived)]);
      first_seen := first_seen || v_maybes.from_ms;
      expires := expires || v_maybes.expires;
      ends := ends || v_maybes.to_ms;
      meta := meta || v_maybes.meta;
      at_ms := array_fill(home_ms, ARRAY[cardinality(kind)]);
      v_results := v_maybes.has_results;
    END IF;
  END IF;
  v_granted := v_fresh > 0;
  IF v_fresh + cardinality(v_archived) < v_asked THEN
    v_rest := ARRAY(SELECT i.n
                      FROM generate_series(1, v_asked) i(n)
                     WHERE (v_fresh = 0 OR i.n IN (SELECT unnest(v_known)))
                       AND i.n NOT IN (SELECT unnest(v_archived)));
    -- (What was asked with an issued key is remembered until that cannot be used for the first time any more, too.)
    SELECT array_agg((r.n, p_digest[r.i], p_topic[p_terms[r.i]], p_claim[p_terms[r.i]], p_request[r.i], p_fp[r.i],
             CASE WHEN p_until <> '{}' AND dedup.takes_issued_keys(v_rules[p_topic[p_terms[r.i]]]) THEN greatest(p_window[p_terms[r.i]], p_until[r.i] - home_ms) ELSE p_window[p_terms[r.i]] END,
             p_lease[p_terms[r.i]], CASE WHEN p_until = '{}' THEN 9223372036854775807 ELSE p_until[r.i] END, v_rules[p_topic[p_terms[r.i]]])::dedup.question ORDER BY r.n)
      INTO v_asks FROM unnest(v_rest) WITH ORDINALITY r(i, n);
    v_maybe := p_maybe_item;
    v_place := p_maybe_segment;
    IF cardinality(v_rest) < v_asked AND v_maybe <> '{}' THEN
      -- Renumber the remaining items. v_rest is sorted, so width_bucket finds one by bisection.
      SELECT coalesce(array_agg(width_bucket(m.item, v_rest)), '{}'),
             coalesce(array_agg(m.place), '{}')
        INTO v_maybe, v_place
        FROM unnest(p_maybe_item, p_maybe_segment) m(item, place)
       WHERE v_rest[width_bucket(m.item, v_rest)] = m.item;
    END IF;
    SELECT d.facts, d.previous INTO v_facts, v_prev
      FROM dedup.decide_rows(v_asks, v_layout.segments, v_layout.archives, v_maybe, v_place, v_layout.current_segment, v_layout.origin_ms,
        v_layout.next_segment, v_fence, v_held) d;
    SELECT decide_v2.kind || array_agg(x.kind), decide_v2.digest || array_agg(x.digest), decide_v2.fence || array_agg(x.fence),
           decide_v2.request_hash || array_agg(x.request_hash), decide_v2.fingerprint || array_agg(x.fingerprint), decide_v2.first_seen || array_agg(x.first_seen),
           decide_v2.expires || array_agg(x.expires), decide_v2.ends || array_agg(x.ends), decide_v2.meta || array_agg(x.meta), decide_v2.at_ms || array_agg(x.at_ms),
           v_granted OR bool_or(x.kind = 1), bool_or(x.kind = 0 AND dedup.is_open(x.meta)), bool_or(x.kind = 0 AND (dedup.is_released(x.meta) OR dedup.is_open(x.meta) AND x.at_ms >= x.ends)),
           v_results OR bool_or(x.kind IN (0, 6) AND dedup.has_result(x.meta) AND dedup.is_done(x.meta)),
           greatest(v_until, max(x.expires) FILTER (WHERE x.kind = 1))
      INTO kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, v_granted, v_open, v_stuck, v_results, v_until FROM unnest(v_facts) x;
  END IF;
  IF v_granted AND pg_sequence_last_value('dedup.forgotten') <> v_layout.forgotten THEN
    fence := dedup.refenced(kind, digest, fence, v_layout.current_segment, v_layout.pos);
  END IF;
  IF v_granted AND cardinality(p_topic) = 1 THEN
    PERFORM dedup.topic_used(v_ids[p_topic[1]], v_until, home_ms);
  ELSIF v_granted THEN
    PERFORM dedup.topic_used(v_ids[g.topic], g.until, home_ms)
      FROM (SELECT p_topic[a.terms] AS topic, max(x.expires) AS until FROM unnest(kind, digest, expires) x(kind, digest, expires) JOIN unnest(p_digest, p_terms) a(digest, terms) ON a.digest = x.digest
             WHERE x.kind = 1 GROUP BY 1) g;
  END IF;
  IF v_granted AND p_text_item <> '{}' THEN
    PERFORM dedup.keep_texts(kind, digest, fence, p_digest, p_terms, p_topic, p_claim, v_ids, v_keep, p_text_item, p_group, p_key, p_owner);
  END IF;
  -- Facts found in progress name their owner.
  IF v_open THEN
    SELECT jsonb_object_agg(t.digest, jsonb_build_object('owner', t.owner)) INTO v_owners
      FROM unnest(kind, digest, fence, meta) x(kind, digest, fence, meta) JOIN dedup.claim_texts t ON t.digest = x.digest AND t.fence = x.fence
      WHERE x.kind = 0 AND dedup.is_open(x.meta) AND t.owner IS NOT NULL;
  END IF;
  -- What is exhausted or in doubt tells of the last attempt.
  IF v_stuck THEN
    SELECT coalesce(v_prev, '{}') || jsonb_object_agg(x.digest, jsonb_build_object('attempt', dedup.attempt_of(x.meta), 'ended', CASE WHEN dedup.is_released(x.meta) THEN 'released' ELSE 'lapsed' END,
             'owner', t.owner, 'note', t.note, 'at', x.ends))
      INTO v_prev FROM unnest(kind, digest, fence, ends, meta, at_ms) x(kind, digest, fence, ends, meta, at_ms) LEFT JOIN dedup.claim_texts t ON t.digest = x.digest AND t.fence = x.fence
      WHERE x.kind = 0 AND (dedup.is_released(x.meta) OR dedup.is_open(x.meta) AND x.at_ms >= x.ends);
  END IF;
  IF v_prev IS NOT NULL OR v_owners IS NOT NULL THEN
    extras := jsonb_build_object('previous', v_prev, 'owners', v_owners)::text;
  END IF;
  IF v_results THEN
    SELECT array_agg(x.digest), array_agg(r.status), array_agg(r.omitted), array_agg(r.keep_until_ms), array_agg(r.media_type), array_agg(r.headers), array_agg(r.body)
      INTO r_digest, r_status, r_omitted, r_keep, r_media, r_headers, r_body
      FROM unnest(kind, digest, fence, meta) x(kind, digest, fence, meta) CROSS JOIN LATERAL dedup.result_of(x.digest, x.fence, home_ms) r
      WHERE x.kind IN (0, 6) AND dedup.has_result(x.meta) AND dedup.is_done(x.meta);
  END IF;
  status := 'ok';
  home_ms := dedup.now_ms();
END $$;

GRANT EXECUTE ON FUNCTION dedup.decide_v2(uuid, bytea, bigint, uuid[], text[], bigint[], int[], boolean[], bigint[], bigint[], uuid[], int[], bigint[], bigint[], int[],
  int[], int[], int[], text[], text[], text[]) TO dedup_service;
