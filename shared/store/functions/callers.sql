-- The same rules inside a caller's own transaction: effect and record are committed together, or neither leaves a trace.
-- Role dedup_app may call check, is_first, check_many, claim, complete, release, extend, issue_tokens, next_ids and forever, and nothing else. These names and the
-- columns of their answers are stable: columns may be added at the end, none is removed or changes its meaning.
--
-- Each entry point sets jit = off. The one-row tables are never analyzed, so the planner overestimates them,
-- and Postgres would spend hundreds of milliseconds compiling every call.
--
-- SQLSTATEs. The caller's transaction is aborted by each, so nothing is ever half done:
--   DD002  no fence can be granted on this timeline: the epoch must be raised
--   DD003  no synchronous standby has confirmed this primary of late (it was cut off, or has just become the primary): try again
--   DD010  there is no such topic in this home
--   DD011  an argument is missing or not valid (COLUMN names it)
--   DD012  the key or claim token belongs to another home or shard (DETAIL names the shard)
--   DD013  is_first alone: mismatch, the key was used with another fingerprint
--   DD014  is_first alone: in_progress, a claim holds the key; try again later
--   DD015  is_first alone: outside_window
--   DD016  is_first alone: exhausted
--   DD017  is_first alone: in_doubt
--   DD018  token-unknown: the topic takes issued keys only, and this is none of them
--   DD019  keys-not-issued: the topic takes any key
--   DD020  lease-lost: the token's fence is not the current one
--   DD021  already-completed, with another outcome or result
--   55P03  key-busy: another open transaction holds this key (or the home is overloaded): roll back and try again
--   40001  the transaction's snapshot is too old (only at REPEATABLE READ or SERIALIZABLE): roll back and try again
--   25006  this is a standby
--   XX001  an archive of this home cannot be read: no verdict for this key

-- The usual case in one statement, where nothing is archived: no row of the key in any segment, so it is granted; null: there is one, or somebody was faster. (The
-- others are named, so that no other partition is opened: each costs.) It and
-- decide_alone wait at most 100 ms for another's open transaction (with 25 ms, 64 sessions on two cores were told busy because of each
-- other's file extensions). The timeout is the function's own, so it never leaks into the caller's
-- transaction; plans are pinned to index probes as in dedup.decide_rows.
CREATE OR REPLACE FUNCTION dedup.grant_new(p_digest uuid, p_others int[], p_segment int, p_fence bigint, p_request bigint, p_fp int, p_first int, p_expires int, p_ends int, p_meta int)
  RETURNS bigint LANGUAGE plpgsql SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_fence bigint;
BEGIN
  INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT p_digest, p_fence | nextval('dedup.fence_counter'), p_request, p_segment, p_fp, p_first, p_expires, p_ends, p_meta
     WHERE NOT EXISTS (SELECT 1 FROM dedup.claims o WHERE o.segment_id = ANY (p_others) AND o.digest = p_digest)
    ON CONFLICT DO NOTHING RETURNING c.fence INTO v_fence;
  RETURN v_fence;
EXCEPTION WHEN lock_not_available THEN
  PERFORM dedup.key_busy();
END $$;

-- The same for many checks, in the order of their digests. Answers the fences; null: there is a row of that key, or somebody was faster.
CREATE OR REPLACE FUNCTION dedup.grant_many(p_digest uuid[], p_fp int[], p_others int[], p_segment int, p_fence bigint, p_first int, p_expires int)
  RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off SET enable_hashjoin = off
  SET enable_mergejoin = off AS $$
DECLARE
  v_fence   bigint[] := ARRAY(SELECT p_fence | nextval('dedup.fence_counter') FROM generate_series(1, cardinality(p_digest)));
  v_request bigint := dedup.request_none();   -- (It is only ever compared with another one of the same key.)
  v_fresh   int;
  i         int;
BEGIN
  INSERT INTO dedup.claims AS c (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT a.digest, a.fence, v_request, p_segment, a.fp, p_first, p_expires, p_first, dedup.check_meta() FROM unnest(p_digest, v_fence, p_fp) WITH ORDINALITY a(digest, fence, fp, n)
     WHERE p_others = '{}' OR NOT EXISTS (SELECT 1 FROM dedup.claims o WHERE o.segment_id = ANY (p_others) AND o.digest = a.digest)
     ORDER BY a.digest, a.n
    ON CONFLICT DO NOTHING;
  GET DIAGNOSTICS v_fresh = ROW_COUNT;
  IF v_fresh < cardinality(p_digest) THEN
    FOREACH i IN ARRAY dedup.not_granted(p_segment, p_digest, v_fence) LOOP v_fence[i] := NULL; END LOOP;
  END IF;
  RETURN v_fence;
EXCEPTION WHEN lock_not_available THEN
  PERFORM dedup.key_busy();
END $$;

-- (Where the topic is only observed, what cannot be decided is no error: kind 3 or 5.)
CREATE OR REPLACE FUNCTION dedup.decide_alone(a dedup.question, p_segments int[], p_archives int[], p_segment int, p_origin bigint, p_next int, OUT f dedup.fact, OUT previous jsonb)
  LANGUAGE plpgsql SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  r record;
BEGIN
  SELECT o.f, o.previous INTO r FROM dedup.decide_one(a, p_segments, p_archives, '{}', p_segment, p_origin, p_next) o;
  f := r.f;
  previous := r.previous;
  IF f.kind = 5 AND NOT dedup.is_observed(a.rules) THEN PERFORM dedup.archive_unreadable(); END IF;
EXCEPTION WHEN lock_not_available THEN
  IF NOT dedup.is_observed(a.rules) THEN PERFORM dedup.key_busy(); END IF;
  f := (3, a.digest, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)::dedup.fact;
END $$;

-- A check or claim of one key. Everything is validated before anything is written. Each expression costs: a transaction begins with none
-- of them set up, so the usual call is kept to few.
CREATE OR REPLACE FUNCTION dedup.ask_one(p_claim boolean, p_topic text, p_key text, p_group text, p_fingerprint text, p_request_id text, p_owner text, p_lease bigint, p_window bigint, p_sent timestamptz)
  RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  d         record;
  r         record;
  a         dedup.question;
  f         dedup.fact;
  v_digest  uuid;
  v_request bigint;
  v_fp      int := 0;
  v_first   int;
  v_expires int;
  v_end     int;
  v_until   bigint;
  v_ends    bigint;
  v_now     bigint;
  v_age     bigint;
  v_fence   bigint;
  v_prev    jsonb;
  w         dedup.answer;
  v_counted bigint;                          -- an assignment is cheaper than PERFORM
  v_before  bigint := 9223372036854775807;   -- what is not remembered is first only before that
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);   -- ROTATION: the layout below stays true until this transaction ends
  SELECT k.*, t.name AS topic, t.topic_id, t.revision, t.rules, t.generation, coalesce((t.groups ->> p_group)::bigint, 0) AS group_generation, t.lease_max_ms, t.keep_key, t.default_region,
         t.policies ->> 'pinned_region' AS pinned_region,
         coalesce(p_window, t.window_ms) AS window_ms, t.window_ms AS topic_window_ms, t.shorter_windows, coalesce(p_lease, t.lease_ms) AS lease_ms,
         (SELECT max(u.live_until_ms) FROM dedup.topic_use u WHERE u.topic_id = t.topic_id) AS used_until
    INTO d FROM dedup.desk k LEFT JOIN dedup.topics t ON t.name = p_topic AND NOT t.deleted AND NOT dedup.is_machine(t.rules);
  -- Whatever makes `steady` do something, so that the usual call need not make it.
  IF d.timeline NOT BETWEEN 1 AND 2047 OR current_setting('transaction_isolation') <> 'read committed' OR current_setting('synchronous_commit') NOT IN ('on', 'remote_apply')
    OR current_setting('synchronous_standby_names') <> '' THEN
    PERFORM dedup.steady(d.timeline);
  END IF;
  IF coalesce(d.revision, 0) <= 0 OR p_group IS DISTINCT FROM 'default' OR p_window IS NOT NULL THEN
    PERFORM dedup.need_common(d.topic_id, d.revision, p_topic, p_group, p_window);
  END IF;
  p_key := dedup.stored_key('key', p_key, d.default_region, d.pinned_region, d.prefixes);
  IF d.shards IS NOT NULL THEN PERFORM dedup.need_shard('key', dedup.shard_of(d.shards, p_key, d.pinned_region), d.home); END IF;
  IF p_claim THEN
    PERFORM dedup.need_text('owner', p_owner, 128, false);
    IF p_lease NOT BETWEEN 1000 AND greatest(d.lease_max_ms, 1000) THEN
      PERFORM dedup.refuse('lease_ms', format('must be between 1000 and %s', greatest(d.lease_max_ms, 1000)));
    END IF;
  END IF;
  IF p_fingerprint IS NOT NULL THEN v_fp := dedup.fingerprint_of(d.fingerprint_outer, d.fingerprint_inner, p_fingerprint); END IF;
  IF p_request_id IS NULL THEN v_request := dedup.request_none();
  ELSE v_request := dedup.request_of(d.request_outer, d.request_inner, p_request_id);
  END IF;

  v_digest := dedup.digest_of(d.outer_pad, d.inner_pad, d.topic, d.generation, p_group, d.group_generation, p_key);
  v_now := dedup.now_ms();
  IF p_sent IS NOT NULL OR dedup.takes_issued_keys(d.rules) THEN
    IF dedup.takes_issued_keys(d.rules) THEN
      v_before := dedup.issued_until(d.topic, d.generation, p_key);
      d.window_ms := greatest(d.window_ms, v_before - v_now);   -- a used one is never first again
    END IF;
    v_before := least(v_before, dedup.first_until(p_sent, coalesce(p_window, dedup.window_since(p_sent, d.topic_window_ms, d.shorter_windows)), v_now));
  END IF;
  v_ends := CASE WHEN p_claim THEN v_now + least(d.lease_ms, d.window_ms) ELSE v_now END;
  v_age := v_now - d.origin;
  IF v_age BETWEEN 0 AND 1000000000 AND d.window_ms < 1073741824 - v_age THEN   -- as t_in and t_out: what ends before is kept to the millisecond
    v_first := v_age;
    v_expires := v_age + d.window_ms;
    v_until := v_now + d.window_ms;
    v_end := v_ends - d.origin;
  ELSE
    v_first := dedup.t_in(d.origin, v_now);
    v_expires := dedup.t_in(d.origin, dedup.after(v_now, d.window_ms));
    v_until := dedup.t_out(d.origin, v_expires);
    v_end := dedup.t_in(d.origin, v_ends);
  END IF;
  IF d.archives IS NULL AND d.next IS NULL AND v_now < v_before AND NOT dedup.is_observed(d.rules) THEN
    v_fence := dedup.grant_new(v_digest, d.others, d.segment, d.fence, v_request, v_fp, v_first, v_expires, v_end, dedup.grant_meta(p_claim));
  END IF;
  IF v_fence IS NOT NULL THEN
    IF pg_sequence_last_value('dedup.forgotten') <> d.forgotten THEN v_fence := (dedup.refenced(ARRAY[1], ARRAY[v_digest], ARRAY[v_fence], d.segment, d.pos))[1]; END IF;
    IF d.used_until >= v_until THEN NULL; ELSE PERFORM dedup.topic_used(d.topic_id, v_until, v_now); END IF;
    IF NOT p_claim AND d.keep_key <> 'always' AND NOT dedup.is_observed(d.rules) THEN
      v_counted := nextval(dedup.sql_counter(d.topic_id, 'first'));
      RETURN ('first', false, p_key, dedup.fence_text(v_fence), 1, dedup.at(v_now), dedup.at(v_until), NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)::dedup.answer;
    END IF;
    f := (1, v_digest, v_fence, v_request, v_fp, v_now, v_until, v_ends, dedup.grant_meta(p_claim), v_now);
    a := (1, v_digest, 1, p_claim, v_request, v_fp, d.window_ms, d.lease_ms, v_before, d.rules);
  ELSE
    a := (1, v_digest, 1, p_claim, v_request, v_fp, d.window_ms, d.lease_ms, v_before, d.rules);
    SELECT o.f, o.previous INTO r FROM dedup.decide_alone(a, dedup.live_segments('{}'), d.archives, d.segment, d.origin, d.next) o;
    f := r.f;
    v_prev := r.previous;
    IF f.kind = 1 AND pg_sequence_last_value('dedup.forgotten') <> d.forgotten THEN
      f.fence := (dedup.refenced(ARRAY[1], ARRAY[v_digest], ARRAY[f.fence], d.segment, d.pos))[1];
    END IF;
    IF f.kind = 1 THEN PERFORM dedup.topic_used(d.topic_id, f.expires, f.at_ms); END IF;
  END IF;
  IF f.kind = 1 AND (p_claim OR d.keep_key = 'always') THEN
    PERFORM dedup.keep_texts(ARRAY[1], ARRAY[v_digest], ARRAY[f.fence], ARRAY[v_digest], ARRAY[1], ARRAY[1], ARRAY[p_claim], ARRAY[d.topic_id], ARRAY[d.keep_key], ARRAY[1], ARRAY[p_group], ARRAY[p_key], ARRAY[nullif(p_owner, '')]);
  END IF;
  w := dedup.shape(f, a, d.topic, p_group, p_key, v_prev);
  v_counted := nextval(dedup.sql_counter(d.topic_id, dedup.counted_verdict(w)));
  RETURN w;
END $$;

-- "Am I the first?", at most once: the key is done with this transaction's commit. A request id is for callers whose effect lies elsewhere:
-- where the effect is in this transaction, leave it out; a repetition is then a duplicate, as it should be.
CREATE OR REPLACE FUNCTION dedup.check(topic text, key text, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.ask_one(false, topic, key, grp, fingerprint, request_id, NULL, NULL, window_ms, NULL);
END $$;

-- The same with the time at which the message was made (`sent_at => …`): one that is older than the window is `outside_window`, since it may have been done and
-- forgotten. (Functions of their own, here and below: an argument with a default would make the calls without it ambiguous.)
CREATE OR REPLACE FUNCTION dedup.check(topic text, key text, sent_at timestamptz, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.ask_one(false, topic, key, grp, fingerprint, request_id, NULL, NULL, window_ms, sent_at);
END $$;

CREATE OR REPLACE FUNCTION dedup.yes_or_no(w dedup.answer) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  CASE w.verdict
    WHEN 'first' THEN RETURN true;
    WHEN 'duplicate' THEN RETURN false;
    WHEN 'mismatch' THEN RAISE EXCEPTION USING ERRCODE = 'DD013', MESSAGE = 'mismatch: the key was already used with a different fingerprint';
    WHEN 'in_progress' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD014', MESSAGE = 'in_progress: a claim holds this key, and its outcome is not known yet', HINT = 'Roll back and try again later.';
    WHEN 'outside_window' THEN
      RAISE EXCEPTION USING ERRCODE = 'DD015', MESSAGE = 'outside_window: the key has no record and is too old to be accepted as first';
    WHEN 'exhausted' THEN RAISE EXCEPTION USING ERRCODE = 'DD016', MESSAGE = 'exhausted: the key has used all attempts that the topic allows';
    ELSE RAISE EXCEPTION USING ERRCODE = 'DD017', MESSAGE = 'in_doubt: the last lease expired with an unknown outcome; an operator must resolve the key';
  END CASE;
END $$;

-- The same as one boolean: true for the one who has to do the work, false where it is done. Any other verdict is an error, since a caller
-- who acknowledges on false would lose the message.
CREATE OR REPLACE FUNCTION dedup.is_first(topic text, key text, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  w dedup.answer := dedup.ask_one(false, topic, key, grp, fingerprint, NULL, NULL, NULL, window_ms, NULL);
BEGIN
  IF w.verdict = 'first' THEN RETURN true; END IF;
  RETURN dedup.yes_or_no(w);
END $$;

CREATE OR REPLACE FUNCTION dedup.is_first(topic text, key text, sent_at timestamptz, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.yes_or_no(dedup.ask_one(false, topic, key, grp, fingerprint, NULL, NULL, NULL, window_ms, sent_at));
END $$;

CREATE OR REPLACE FUNCTION dedup.claim(topic text, key text, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL, owner text DEFAULT NULL,
    lease_ms bigint DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.ask_one(true, topic, key, grp, fingerprint, request_id, owner, lease_ms, window_ms, NULL);
END $$;

CREATE OR REPLACE FUNCTION dedup.claim(topic text, key text, sent_at timestamptz, grp text DEFAULT 'default', fingerprint text DEFAULT NULL, request_id text DEFAULT NULL, owner text DEFAULT NULL,
    lease_ms bigint DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN dedup.ask_one(true, topic, key, grp, fingerprint, request_id, owner, lease_ms, window_ms, sent_at);
END $$;

-- Checks of many keys in one call, answered in their order. Taken in the order of their digests, so that callers with the same keys in
-- another order wait for each other instead of blocking each other for good. Equal keys get the verdicts that they would get one after another.
CREATE OR REPLACE FUNCTION dedup.ask_many(topic text, keys text[], grp text, fingerprints text[], window_ms bigint, sent_at timestamptz[])
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SET jit = off AS $$
#variable_conflict use_variable
DECLARE
  d          record;
  n          int := coalesce(array_length(keys, 1), 0);
  v_full     text[];
  v_digest   uuid[];
  v_fp       int[];
  v_fence    bigint[] := '{}';           -- of those that were granted at once
  v_expires  int;
  v_until    bigint;
  v_now      bigint;
  v_issued   bigint;
  v_sent     timestamptz;
  v_window   bigint[];
  v_before   bigint[];                   -- what is not remembered is first only before that
  v_leader   int[];
  v_winner   int[];                      -- by leader: the later item that took the key over
  v_given_window bigint := window_ms;
  v_asks     dedup.question[];
  v_facts    dedup.fact[] := '{}';
  v_previous jsonb;
  v_by       jsonb;                      -- digest -> position in v_facts
  f          dedup.fact;
  a          dedup.question;
  w          dedup.answer;
  v_counter  regclass;
  v_counted  bigint;
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);
  SELECT k.*, t.name AS topic, t.topic_id, t.revision, t.rules, t.generation, coalesce((t.groups ->> grp)::bigint, 0) AS group_generation, t.window_ms, t.keep_key, t.default_region,
         t.policies ->> 'pinned_region' AS pinned_region, CASE WHEN window_ms IS NULL THEN t.shorter_windows ELSE '[]' END AS shorter_windows
    INTO d FROM dedup.desk k LEFT JOIN dedup.topics t ON t.name = topic AND NOT t.deleted AND NOT dedup.is_machine(t.rules);
  PERFORM dedup.steady(d.timeline);
  PERFORM dedup.need_common(d.topic_id, d.revision, topic, grp, window_ms);
  IF keys IS NULL THEN PERFORM dedup.refuse('keys', 'is missing'); END IF;
  IF n > 1000 OR array_ndims(keys) > 1 THEN PERFORM dedup.refuse('keys', 'must be a one-dimensional array of at most 1000 elements'); END IF;
  IF fingerprints IS NOT NULL AND coalesce(array_length(fingerprints, 1), 0) <> n THEN PERFORM dedup.refuse('fingerprints', 'must have the same length as keys'); END IF;
  IF sent_at IS NOT NULL AND coalesce(array_length(sent_at, 1), 0) <> n THEN PERFORM dedup.refuse('sent_at', 'must have the same length as keys'); END IF;
  IF n = 0 THEN RETURN; END IF;
  v_now := dedup.now_ms();
  v_full := ARRAY(SELECT dedup.stored_key('key', k, d.default_region, d.pinned_region, d.prefixes) FROM unnest(keys) k);
  IF d.shards IS NOT NULL THEN
    PERFORM dedup.need_shard('key', dedup.shard_of(d.shards, k, d.pinned_region), d.home) FROM unnest(v_full) k;
  END IF;
  v_digest := ARRAY(SELECT dedup.digest_of(d.outer_pad, d.inner_pad, d.topic, d.generation, grp, d.group_generation, k) FROM unnest(v_full) k);
  IF fingerprints IS NULL THEN v_fp := array_fill(0, ARRAY[n]);
  ELSE v_fp := ARRAY(SELECT dedup.fingerprint_of(d.fingerprint_outer, d.fingerprint_inner, p) FROM unnest(fingerprints) p);
  END IF;
  window_ms := coalesce(window_ms, d.window_ms);
  IF d.archives IS NULL AND d.next IS NULL AND NOT dedup.takes_issued_keys(d.rules) AND NOT dedup.is_observed(d.rules) AND sent_at IS NULL AND d.keep_key <> 'always' THEN
    v_until := dedup.after(v_now, window_ms);
    v_expires := dedup.t_in(d.origin, v_until);
    v_until := dedup.t_out(d.origin, v_expires);
    v_fence := dedup.grant_many(v_digest, v_fp, d.others, d.segment, d.fence, dedup.t_in(d.origin, v_now), v_expires);
    IF array_position(v_fence, NULL) IS NULL AND pg_sequence_last_value('dedup.forgotten') = d.forgotten THEN
      PERFORM dedup.topic_used(d.topic_id, v_until, v_now);
      v_counter := dedup.sql_counter(d.topic_id, 'first');
      PERFORM nextval(v_counter) FROM generate_series(1, n);
      RETURN QUERY SELECT 'first', false, g.key, dedup.fence_text(g.fence), 1, dedup.at(v_now), dedup.at(v_until), NULL::timestamptz, NULL, NULL::boolean, NULL::int, NULL, NULL::jsonb, NULL::bytea,
          NULL::boolean, NULL, NULL::timestamptz, NULL, NULL::jsonb, NULL::int, NULL::timestamptz, NULL::timestamptz, NULL::boolean, NULL
        FROM unnest(v_full, v_fence) g(key, fence);
      RETURN;
    END IF;
  END IF;
  FOR i IN 1..n LOOP
    v_window[i] := window_ms;
    v_sent := sent_at[array_lower(sent_at, 1) + i - 1];
    v_before[i] := dedup.first_until(v_sent, dedup.window_since(v_sent, window_ms, d.shorter_windows), v_now);
    IF dedup.takes_issued_keys(d.rules) THEN
      v_issued := dedup.issued_until(d.topic, d.generation, v_full[i]);
      v_window[i] := greatest(v_window[i], v_issued - v_now);
      v_before[i] := least(v_before[i], v_issued);
    END IF;
  END LOOP;
  -- (Of those that would be refused for their age and those that would not, one that would not.)
  SELECT array_agg(l.leader ORDER BY l.i) INTO v_leader
    FROM (SELECT u.i, first_value(u.i) OVER (PARTITION BY u.digest ORDER BY u.before <= v_now, u.i)::int AS leader
            FROM unnest(v_digest, v_before) WITH ORDINALITY u(digest, before, i)) l;
  SELECT array_agg((s.n, s.digest, 1, false, dedup.request_none(), v_fp[s.i], v_window[s.i], 0, v_before[s.i], d.rules)::dedup.question ORDER BY s.n) INTO v_asks
    FROM (SELECT u.i, u.digest, row_number() OVER (ORDER BY u.digest) AS n FROM unnest(v_digest) WITH ORDINALITY u(digest, i) WHERE v_leader[u.i] = u.i AND v_fence[u.i] IS NULL) s;
  IF v_asks IS NOT NULL THEN
    SELECT o.facts, o.previous INTO v_facts, v_previous FROM dedup.decide_rows(v_asks, dedup.live_segments('{}'), d.archives, '{}', '{}', d.segment, d.origin, d.next, d.fence, false) o;
  END IF;
  v_facts := v_facts || ARRAY(SELECT (1, g.digest, g.fence, 0, g.fp, v_now, v_until, v_now, dedup.check_meta(), v_now)::dedup.fact FROM unnest(v_digest, v_fence, v_fp) g(digest, fence, fp) WHERE g.fence IS NOT NULL);
  IF NOT dedup.is_observed(d.rules) THEN
    IF EXISTS (SELECT 1 FROM unnest(v_facts) x WHERE x.kind = 3) THEN PERFORM dedup.key_busy(); END IF;
    IF EXISTS (SELECT 1 FROM unnest(v_facts) x WHERE x.kind = 5) THEN PERFORM dedup.archive_unreadable(); END IF;
  END IF;
  IF pg_sequence_last_value('dedup.forgotten') <> d.forgotten THEN
    FOR i IN 1 .. cardinality(v_facts) LOOP
      f := v_facts[i];
      f.fence := (dedup.refenced(ARRAY[f.kind], ARRAY[f.digest], ARRAY[f.fence], d.segment, d.pos))[1];
      v_facts[i] := f;
    END LOOP;
  END IF;
  PERFORM dedup.topic_used(d.topic_id, g.until, g.at_ms)
    FROM (SELECT max(x.expires) AS until, max(x.at_ms) AS at_ms FROM unnest(v_facts) x WHERE x.kind = 1) g WHERE g.until IS NOT NULL;
  IF d.keep_key = 'always' THEN
    PERFORM dedup.keep_texts(g.kinds, g.digests, g.fences, array_agg(x.digest ORDER BY x.n), array_agg(1), ARRAY[1], ARRAY[false], ARRAY[d.topic_id], ARRAY[d.keep_key],
                             array_agg(x.n ORDER BY x.n), array_agg(grp), array_agg(v_full[array_position(v_digest, x.digest)] ORDER BY x.n), array_agg(NULL::text))
      FROM unnest(v_asks) x, (SELECT array_agg(y.kind) AS kinds, array_agg(y.digest) AS digests, array_agg(y.fence) AS fences FROM unnest(v_facts) y) g GROUP BY g.kinds, g.digests, g.fences;
  END IF;
  SELECT jsonb_object_agg(x.digest, x.i) INTO v_by FROM unnest(v_facts) WITH ORDINALITY x(kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, i);
  FOR i IN 1..n LOOP
    f := v_facts[(v_by ->> v_digest[i]::text)::int];
    -- The leader has left an expired claim in place. An item with another fingerprint may take it over.
    IF v_leader[i] < i AND f.kind = 0 AND dedup.is_open(f.meta) AND f.at_ms >= f.ends THEN
      w := dedup.ask_one(false, topic, v_full[i], grp, fingerprints[array_lower(fingerprints, 1) + i - 1],
                         NULL, NULL, NULL, v_given_window, sent_at[array_lower(sent_at, 1) + i - 1]);
      IF dedup.counted_verdict(w) = 'first' THEN
        v_winner[v_leader[i]] := i;
      ELSE
        w.of_index := coalesce(v_winner[v_leader[i]], v_leader[i]);
      END IF;
      RETURN NEXT w;
      CONTINUE;
    END IF;
    a := (i, v_digest[i], 1, false, NULL, v_fp[i], NULL, NULL, v_before[i], d.rules);
    IF v_leader[i] > i AND f.kind = 1 THEN
      f.kind := 7;   -- it was too old, and nothing was remembered before its leader
    ELSIF v_leader[i] <> i AND f.kind NOT IN (3, 5, 7) THEN
      -- As somebody else's question over the record that the leader left.
      IF f.kind <> 6 THEN f.kind := 0; END IF;
      IF f.expires <= f.at_ms THEN f.expires := f.at_ms + 1; END IF;
    END IF;
    w := dedup.shape(f, a, d.topic, grp, v_full[i], CASE WHEN f.kind = 1 THEN v_previous -> v_digest[i]::text END);
    IF v_leader[i] < i AND f.kind NOT IN (3, 5, 7) THEN w.of_index := v_leader[i]; END IF;
    v_counted := nextval(dedup.sql_counter(d.topic_id, dedup.counted_verdict(w)));
    RETURN NEXT w;
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[], grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.ask_many(topic, keys, grp, fingerprints, window_ms, NULL);
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[], sent_at timestamptz[], grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.ask_many(topic, keys, grp, fingerprints, window_ms, sent_at);
END $$;

GRANT EXECUTE ON FUNCTION dedup.check(text, text, timestamptz, text, text, text, bigint), dedup.is_first(text, text, timestamptz, text, text, bigint),
  dedup.check_many(text, text[], timestamptz[], text, text[], bigint), dedup.claim(text, text, timestamptz, text, text, text, text, bigint, bigint),
  dedup.check(text, text, text, text, text, bigint), dedup.is_first(text, text, text, text, bigint),
  dedup.check_many(text, text[], text, text[], bigint), dedup.claim(text, text, text, text, text, text, bigint, bigint),
  dedup.forever() TO dedup_app;
