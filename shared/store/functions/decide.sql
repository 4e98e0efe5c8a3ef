-- The question "am I the first?", for a batch of different digests, in one round trip.

-- Appends one entry; the nil digest stands for a change of generations. The caller notifies.
CREATE OR REPLACE FUNCTION dedup.log_forget(p_digest uuid, p_now bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  v_pos bigint;
  v_at  bigint;
BEGIN
  PERFORM nextval('dedup.forgotten');
  UPDATE dedup.forget_position p SET pos = p.pos + 1, at_ms = greatest(p.at_ms, p_now) RETURNING p.pos, p.at_ms INTO v_pos, v_at;
  INSERT INTO dedup.forget_log VALUES (v_pos, p_digest, v_at);
  RETURN v_pos;
END $$;

-- Fences are drawn before the insert, which may wait for somebody; if he is granted the key first, is given a higher fence, and is forgotten,
-- nothing is left that would refuse the insert. So whoever was granted something while anything was forgotten draws anew what the log
-- names, or all, where its snapshot is older than the log. p_kind, p_digest, p_fence: what was decided; answers the fences as they are now.
CREATE OR REPLACE FUNCTION dedup.refenced(p_kind int[], p_digest uuid[], p_fence bigint[], p_segment int, p_pos bigint) RETURNS bigint[] LANGUAGE plpgsql
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_base  bigint := dedup.fence_base();
  v_all   boolean := current_setting('transaction_isolation') <> 'read committed';
  v_fence bigint;
BEGIN
  FOR i IN 1 .. cardinality(p_kind) LOOP
    CONTINUE WHEN p_kind[i] <> 1 OR NOT v_all AND NOT EXISTS (SELECT 1 FROM dedup.forget_log g WHERE g.digest = p_digest[i] AND g.pos > p_pos);
    UPDATE dedup.claims c SET fence = v_base | nextval('dedup.fence_counter') WHERE c.segment_id = p_segment AND c.digest = p_digest[i] AND c.fence = p_fence[i]
      RETURNING c.fence INTO v_fence;
    p_fence[i] := v_fence;
  END LOOP;
  RETURN p_fence;
END $$;

-- While a rotation is under way: puts a reservation of the digest into the next segment, so that whoever inserts there meets this transaction. It
-- never counts (its window has always been over, its fence is none that is granted), and each is another: who has seen one and
-- would put a record in its place finds it gone. false: there is a record by now.
CREATE OR REPLACE FUNCTION dedup.reserve(p_digest uuid, p_next int) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.claims c WHERE c.segment_id = p_next AND c.digest = p_digest AND dedup.is_reservation(c.fence);
  INSERT INTO dedup.claims (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    VALUES (p_digest, nextval('dedup.fence_counter'), 0, p_next, 0, -2147483648, -2147483648, -2147483648, dedup.reservation_meta()) ON CONFLICT DO NOTHING;
  RETURN FOUND;
END $$;

-- One digest, the long way: look, judge, write with the full condition, look again if that hit nothing. `previous` tells a new owner
-- what became of the one before. Where a row would not keep the key from being granted, the archives are asked too.
CREATE OR REPLACE FUNCTION dedup.decide_one(a dedup.question, segments int[], archives int[], maybe int[], p_current int, p_origin bigint, p_next int, OUT f dedup.fact, OUT previous jsonb)
  LANGUAGE plpgsql AS $$
DECLARE
  r       record;
  k       record;
  t       dedup.claim_texts;
  v_judge int;
  v_tries int := 1;
  v_reserved bigint;
BEGIN
  f.digest := a.digest;
  IF cardinality(maybe) > 0 THEN
    archives := archives || ARRAY(SELECT x.archive_id FROM unnest(maybe) m JOIN dedup.archives x ON x.archive_id = -m AND x.state IN ('live', 'dead') AND NOT x.swept);
  END IF;
  FOR round IN 1..5 LOOP
    f.at_ms := dedup.now_ms();
    -- A reservation of when this segment was the next one.
    v_reserved := (SELECT c.fence FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = a.digest AND dedup.is_reservation(c.fence));
    SELECT l.* INTO r FROM dedup.look(ARRAY[a.digest], segments, array_fill(1, ARRAY[cardinality(maybe)]), maybe) l
      WHERE NOT dedup.is_reservation(l.fence)   -- reservations say nothing
      ORDER BY f.at_ms >= dedup.present_until(l.meta, l.expires, l.ends),
               dedup.row_precedence(l.meta), l.fence DESC LIMIT 1;
    v_judge := CASE WHEN FOUND THEN dedup.judge_v2(r.meta, r.expires, r.ends, r.request_hash, r.fingerprint, f.at_ms, a.claim, a.request, a.fp, a.rules) ELSE 0 END;
    IF v_judge IN (4, 5, 7, 8, 9, 10) THEN
      f := (0, a.digest, r.fence, r.request_hash, r.fingerprint, r.first_seen, r.expires, r.ends, r.meta, f.at_ms);
      RETURN;
    END IF;
    IF cardinality(archives) > 0 AND v_judge <> 6 THEN
      SELECT z.* INTO k FROM dedup.look_cold(a.digest, archives, f.at_ms) z;
      IF k.hit = 1 THEN
        f := (6, a.digest, 0, 0, 0, k.from_ms, k.expires, k.to_ms, dedup.archived_meta(k.flags), f.at_ms);
        RETURN;
      ELSIF k.hit = 2 THEN
        IF round > 1 THEN PERFORM dedup.changed_too_often(); END IF;
        f.kind := 5;
        RETURN;
      END IF;
    END IF;
    IF v_judge = 6 THEN
      UPDATE dedup.claims c SET ends = dedup.t_in((SELECT origin_ms FROM dedup.segments WHERE segment_id = r.segment_id), f.at_ms + least(a.lease_ms, a.window_ms))
        WHERE c.segment_id = r.segment_id AND c.digest = a.digest AND c.fence = r.fence AND c.meta = r.meta
          AND dedup.t_out((SELECT origin_ms FROM dedup.segments WHERE segment_id = r.segment_id), c.ends) = r.ends;
      CONTINUE WHEN NOT FOUND;
      f := (2, a.digest, r.fence, r.request_hash, r.fingerprint, r.first_seen, r.expires, f.at_ms + least(a.lease_ms, a.window_ms), r.meta, f.at_ms);
      RETURN;
    END IF;
    IF v_judge <= 1 AND f.at_ms >= a.until_ms THEN
      f.kind := 7;
      RETURN;
    END IF;
    IF v_judge > 0 THEN
      -- Two statements: in one, the insert would meet the row that is being deleted, and the key would be lost. In a frozen segment nothing
      -- is deleted: a tombstone says that its row counts no more, nor in the archive that is made of it, where windows end later than here.
      DELETE FROM dedup.claims c WHERE c.segment_id = r.segment_id AND c.digest = a.digest AND c.fence = r.fence AND c.meta = r.meta
          AND dedup.t_out((SELECT origin_ms FROM dedup.segments WHERE segment_id = r.segment_id), c.ends) = r.ends AND NOT r.frozen;
      CONTINUE WHEN NOT FOUND AND NOT r.frozen;
      IF r.frozen THEN
        INSERT INTO dedup.tombstones (digest, place) VALUES (a.digest, r.segment_id) ON CONFLICT DO NOTHING;
      END IF;
      IF NOT dedup.is_machine(a.rules) THEN
        PERFORM dedup.retire_grant(dedup.grant_of(
          (0, a.digest, r.fence, r.request_hash, r.fingerprint, r.first_seen, r.expires, r.ends, r.meta, f.at_ms), a.rules));
      END IF;
      IF v_judge IN (2, 3) THEN
        v_tries := dedup.attempt_of(r.meta) + 1;
        IF dedup.attempt_of(r.meta) > 0 THEN   -- else somebody resolved it: its attempts begin anew
          SELECT * INTO t FROM dedup.claim_texts x WHERE x.digest = a.digest AND x.fence = r.fence;
          previous := jsonb_build_object('attempt', dedup.attempt_of(r.meta), 'ended', CASE v_judge WHEN 2 THEN 'released' ELSE 'lapsed' END,
                                         'owner', t.owner, 'note', t.note, 'at', r.ends);
        END IF;
      END IF;
    END IF;
    IF p_next IS NOT NULL THEN
      CONTINUE WHEN NOT dedup.reserve(a.digest, p_next);
    END IF;
    -- Only the one that was there before the look, and only to put a record in its place: another one's owner was granted the key since, or will be.
    IF v_reserved IS NOT NULL THEN
      DELETE FROM dedup.claims c WHERE c.segment_id = p_current AND c.digest = a.digest AND c.fence = v_reserved;
      CONTINUE WHEN NOT FOUND;
    END IF;
    f.meta := dedup.with_attempt(dedup.grant_meta(a.claim), v_tries);
    f.expires := dedup.t_out(p_origin, dedup.t_in(p_origin, dedup.after(f.at_ms, a.window_ms)));
    f.ends := CASE WHEN a.claim THEN f.at_ms + least(a.lease_ms, a.window_ms) ELSE f.at_ms END;
    INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
      VALUES (a.digest, dedup.fence_base() | nextval('dedup.fence_counter'), a.request, p_current, a.fp, dedup.t_in(p_origin, f.at_ms),
              dedup.t_in(p_origin, f.expires), dedup.t_in(p_origin, f.ends), f.meta)
      ON CONFLICT DO NOTHING RETURNING c.fence INTO f.fence;
    CONTINUE WHEN NOT FOUND;   -- somebody else committed it meanwhile: the next look reads the winner
    f.kind := 1;
    f.request_hash := a.request; f.fingerprint := a.fp; f.first_seen := f.at_ms;
    IF v_judge > 0 THEN PERFORM dedup.list_conflicts_of_regrant(f, a.rules); END IF;
    RETURN;
  END LOOP;
  PERFORM dedup.changed_too_often();
END $$;

-- The batch, after the rotation lock. Its lock_timeout is the function's own, so it never leaks into a caller's transaction; plans are
-- pinned to index probes, since a plan made on an empty segment would decay. p_held: it is known already that somebody holds one of the keys.
CREATE OR REPLACE FUNCTION dedup.decide_rows(p_asks dedup.question[], p_segments int[], p_archives int[], p_maybe_item int[], p_maybe_segment int[], p_current int, p_origin bigint, p_next int, p_fence bigint,
    p_held boolean, OUT facts dedup.fact[], OUT previous jsonb)
  LANGUAGE plpgsql SET lock_timeout = '25ms' SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_digest uuid[];
  v_now    bigint := dedup.now_ms();
  v_seen   int[];
  v_slow   int[];
  v_found  dedup.fact[];
  v_new    dedup.fact[];
  v_missed int[];
  v_late   dedup.fact[];
  v_one    dedup.fact;
  v_step   record;
  v_cold   dedup.fact[];
  v_hits   int[];
  v_free   uuid[];
  i        int;
BEGIN
  v_digest := ARRAY(SELECT a.digest FROM unnest(p_asks) a);
  BEGIN
    IF p_held THEN RAISE lock_not_available; END IF;
    SELECT array_agg(b.n), array_agg(b.n) FILTER (WHERE b.judge IN (1, 2, 3, 6)),
           array_agg((0, b.digest, b.fence, b.request_hash, b.fingerprint, b.first_seen, b.expires, b.ends, b.meta, v_now)::dedup.fact) FILTER (WHERE b.judge IN (4, 5, 7, 8, 9, 10))
      INTO v_seen, v_slow, v_found
      FROM (SELECT DISTINCT ON (l.n) l.*, dedup.judge_v2(l.meta, l.expires, l.ends, l.request_hash, l.fingerprint, v_now, a.claim, a.request, a.fp, a.rules) AS judge
              FROM dedup.look(v_digest, p_segments, p_maybe_item, p_maybe_segment) l CROSS JOIN LATERAL (SELECT (p_asks[l.n]).*) a
             ORDER BY l.n, v_now >= dedup.present_until(l.meta, l.expires, l.ends),
                      dedup.row_precedence(l.meta), l.fence DESC) b;
    facts := coalesce(v_found, '{}');
    -- Of what no row was found: the archives that no filter excluded for all, and those that one did not exclude for this key (if they still
    -- count: one that was merged since is in its successor, whose filter the caller does not know).
    IF cardinality(p_archives) > 0 OR cardinality(p_maybe_segment) > 0 THEN
      SELECT array_agg(k.n),
             array_agg(CASE k.hit
               WHEN 1 THEN (6, v_digest[k.n], 0, 0, 0, k.from_ms, k.expires, k.to_ms,
                            dedup.archived_meta(k.flags), v_now)::dedup.fact
               ELSE (5, v_digest[k.n], NULL, NULL, NULL, NULL, NULL, NULL, NULL, v_now)::dedup.fact
             END)
        INTO v_hits, v_cold
        FROM (SELECT DISTINCT ON (p.n) p.n, r.*
                FROM (SELECT s.n, x.archive, x.rank
                        FROM generate_series(1, cardinality(v_digest)) s(n)
                       CROSS JOIN unnest(p_archives) WITH ORDINALITY x(archive, rank)
                      UNION ALL
                      SELECT m.n, -m.place, coalesce(cardinality(p_archives), 0) + m.rank
                        FROM unnest(p_maybe_item, p_maybe_segment) WITH ORDINALITY m(n, place, rank)
                       WHERE -m.place = ANY (ARRAY(
                               SELECT x.archive_id FROM dedup.readable_archives() x))) p
               CROSS JOIN LATERAL dedup.archived_class(v_digest[p.n], p.archive) c
               CROSS JOIN LATERAL dedup.archived_record(v_digest[p.n], p.archive, c.class, v_now) r
               WHERE p.n NOT IN (SELECT unnest(v_seen))
               ORDER BY p.n, r.hit, r.expires DESC, p.rank) k;
      facts := facts || coalesce(v_cold, '{}');
      v_seen := v_seen || v_hits;
    END IF;
    IF v_seen IS NULL OR cardinality(v_seen) < cardinality(p_asks) THEN
      IF p_next IS NOT NULL THEN
        -- As `reserve`, for all at once; those that have a reservation or record there are looked at one by one.
        WITH reserved AS (
          INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
            SELECT a.digest, nextval('dedup.fence_counter'), 0, p_next, 0, -2147483648, -2147483648, -2147483648, dedup.reservation_meta() FROM unnest(p_asks) a
              WHERE a.until_ms > v_now AND (v_seen IS NULL OR NOT a.n = ANY (v_seen))
            ON CONFLICT DO NOTHING RETURNING c.digest)
        SELECT coalesce(array_agg(r.digest), '{}') INTO v_free FROM reserved r;
      END IF;
      WITH asked AS (
        SELECT a.*, dedup.grant_meta(a.claim) AS meta, dedup.t_in(p_origin, dedup.after(v_now, a.window_ms)) AS expires,
               dedup.t_in(p_origin, CASE WHEN a.claim THEN v_now + least(a.lease_ms, a.window_ms) ELSE v_now END) AS ends
          FROM unnest(p_asks) a WHERE a.until_ms > v_now AND (v_seen IS NULL OR NOT a.n = ANY (v_seen)) AND (p_next IS NULL OR a.digest = ANY (v_free))),
      granted AS (
        INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
          SELECT digest, p_fence | nextval('dedup.fence_counter'), request, p_current, fp, dedup.t_in(p_origin, v_now), expires, ends, asked.meta FROM asked
          ON CONFLICT DO NOTHING
          RETURNING c.digest, c.fence, c.request_hash, c.fingerprint, c.expires, c.ends, c.meta)
      SELECT array_agg((1, digest, fence, request_hash, fingerprint, v_now, dedup.t_out(p_origin, expires), dedup.t_out(p_origin, ends), meta, v_now)::dedup.fact)
        INTO v_new FROM granted;
      facts := facts || coalesce(v_new, '{}');
      -- Those that lost to a commit of the last moment: this statement's snapshot could not see the winner, the next one can.
      IF coalesce(cardinality(v_new), 0) + coalesce(cardinality(v_seen), 0) < cardinality(p_asks) THEN
        SELECT array_agg(a.n) FILTER (WHERE a.until_ms > v_now),
               array_agg((7, a.digest, NULL, NULL, NULL, NULL, NULL, NULL, NULL, v_now)::dedup.fact) FILTER (WHERE a.until_ms <= v_now)
          INTO v_missed, v_late FROM unnest(p_asks) a
          WHERE (v_seen IS NULL OR NOT a.n = ANY (v_seen)) AND NOT EXISTS (SELECT 1 FROM unnest(v_new) g WHERE g.digest = a.digest);
        facts := facts || coalesce(v_late, '{}');
      END IF;
    END IF;
    FOREACH i IN ARRAY coalesce(v_slow, '{}') || coalesce(v_missed, '{}') LOOP
      SELECT o.f, o.previous INTO v_step FROM dedup.decide_one(p_asks[i], p_segments, p_archives,
        ARRAY(SELECT s FROM unnest(p_maybe_item, p_maybe_segment) m(item, s) WHERE m.item = i), p_current, p_origin, p_next) o;
      facts := facts || v_step.f;
      IF v_step.previous IS NOT NULL THEN previous := coalesce(previous, '{}') || jsonb_build_object(v_digest[i]::text, v_step.previous); END IF;
    END LOOP;
  EXCEPTION WHEN lock_not_available THEN
    -- Somebody's open transaction holds at least one of these keys. Key by key, so that only the held ones pay.
    facts := '{}';
    previous := NULL;
    PERFORM set_config('lock_timeout', '3ms', true);
    FOR i IN 1 .. cardinality(p_asks) LOOP
      BEGIN
        SELECT o.f, o.previous INTO v_step FROM dedup.decide_one(p_asks[i], p_segments, p_archives,
          ARRAY(SELECT s FROM unnest(p_maybe_item, p_maybe_segment) m(item, s) WHERE m.item = i), p_current, p_origin, p_next) o;
        v_one := v_step.f;
        IF v_step.previous IS NOT NULL THEN previous := coalesce(previous, '{}') || jsonb_build_object(v_one.digest::text, v_step.previous); END IF;
      EXCEPTION WHEN lock_not_available THEN
        v_one := (3, (p_asks[i]).digest, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)::dedup.fact;
      END;
      facts := facts || v_one;
    END LOOP;
  END;
END $$;

-- A caller at a higher isolation level looks at an old snapshot: it must not have missed a change of layout. FOR SHARE of the layout row
-- turns that into 40001, which a retry cures. (Let go at once: who comes later is waited for by ROTATION, and this row must be free for changes.)
CREATE OR REPLACE FUNCTION dedup.guard_snapshot() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    BEGIN
      PERFORM 1 FROM dedup.layout FOR SHARE;
      RAISE SQLSTATE 'DD999';
    EXCEPTION WHEN SQLSTATE 'DD999' THEN NULL;
    END;
  END IF;
END $$;

-- Keeps what people want to read beside new grants. p_kind, p_granted, p_fence: what was decided; p_digest, p_terms: what was asked on which terms; p_topic,
-- p_claim: the terms; p_ids, p_keep: of the topics that p_topic points to; p_item: index of the asked digest.
CREATE OR REPLACE FUNCTION dedup.keep_texts(p_kind int[], p_granted uuid[], p_fence bigint[], p_digest uuid[], p_terms int[], p_topic int[], p_claim boolean[], p_ids int[], p_keep text[],
    p_item int[], p_group text[], p_key text[], p_owner text[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.claim_texts AS t (digest, fence, topic_id, grp, key, owner)
    SELECT x.digest, x.fence, p_ids[t.topic], k.grp, CASE p_keep[t.topic] WHEN 'never' THEN NULL ELSE k.key END, k.owner
      FROM unnest(p_item, p_group, p_key, p_owner) k(n, grp, key, owner) JOIN unnest(p_kind, p_granted, p_fence) x(kind, digest, fence) ON x.digest = p_digest[k.n]
        CROSS JOIN LATERAL (SELECT p_topic[p_terms[k.n]] AS topic, p_claim[p_terms[k.n]] AS claim) t
      WHERE x.kind = 1 AND (t.claim OR p_keep[t.topic] = 'always')
      ORDER BY x.digest
    ON CONFLICT ON CONSTRAINT claim_texts_pkey DO UPDATE SET fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
      owner = excluded.owner, note = NULL;
END $$;

-- Which of the digests, by their index from 1, did not get the fence that they were to be granted with.
CREATE OR REPLACE FUNCTION dedup.not_granted(p_segment int, p_digest uuid[], p_fence bigint[]) RETURNS int[] LANGUAGE plpgsql
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
  RETURN ARRAY(SELECT i.n::int FROM unnest(p_digest, p_fence) WITH ORDINALITY i(digest, fence, n)
    WHERE NOT EXISTS (SELECT 1 FROM dedup.claims c WHERE c.segment_id = p_segment AND c.digest = i.digest AND c.fence = i.fence) ORDER BY i.n);
END $$;
