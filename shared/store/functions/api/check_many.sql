-- Checks many keys inside an application's own transaction. callers.sql lists the errors.

-- Validates the arguments. Returns the keys as stored, in their order. The other arrays are sorted by
-- digest, and items has the position of each key.
CREATE OR REPLACE FUNCTION dedup.parse_batch(s dedup.caller_scope, p_keys text[], p_fingerprints text[],
    p_sent timestamptz[], OUT keys text[], OUT items int[], OUT digests uuid[], OUT fingerprints int[])
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_keys IS NULL THEN
    PERFORM dedup.refuse('keys', 'is missing');
  ELSIF cardinality(p_keys) > 1000 OR array_ndims(p_keys) > 1 THEN
    PERFORM dedup.refuse('keys', 'must be a one-dimensional array of at most 1000 elements');
  ELSIF cardinality(p_fingerprints) <> cardinality(p_keys) THEN
    PERFORM dedup.refuse('fingerprints', 'must have the same length as keys');
  ELSIF cardinality(p_sent) <> cardinality(p_keys) THEN
    PERFORM dedup.refuse('sent_at', 'must have the same length as keys');
  END IF;
  keys := ARRAY(SELECT dedup.stored_key('key', i.key, s.default_region, s.pinned_region, s.prefixes)
                  FROM (SELECT unnest(p_keys) AS key) i);
  IF s.shards IS NOT NULL THEN
    PERFORM dedup.need_shard('key', dedup.shard_of(s.shards, key, s.pinned_region), s.home)
       FROM unnest(keys) key;
  END IF;
  SELECT array_agg(k.item), array_agg(k.digest),
         array_agg(CASE WHEN k.fingerprint IS NULL THEN 0
           ELSE dedup.fingerprint_of(s.fingerprint_outer, s.fingerprint_inner, k.fingerprint) END)
    INTO items, digests, fingerprints
    FROM (SELECT dedup.digest_in_scope(s.digest_outer, s.digest_inner, i.key) AS digest, i.item,
                 i.fingerprint
            FROM (SELECT unnest(keys) AS key, generate_subscripts(keys, 1) AS item,
                         unnest(p_fingerprints) AS fingerprint) i
           ORDER BY 1, 2) k;
END $$;

-- The fast path: grants checks of distinct keys that the lookup did not find.
-- Returns null if it changed nothing, because the keys need dedup.decide after all.
CREATE OR REPLACE FUNCTION dedup.grant_new_checks(c dedup.context, s dedup.caller_scope,
    p_digests uuid[], p_request_hash bigint, p_fingerprints int[])
  RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
DECLARE
  v_size int[] := ARRAY[cardinality(p_digests)];
BEGIN
  IF dedup.is_plain((s.topic).rules, (s.topic).keep_key) AND c.next_segment IS NULL
    AND dedup.after(c.now_ms, s.window_ms) <= (s.topic).used_until THEN
    RETURN dedup.insert_records(c.current_segment, dedup.fence_prefix(c.epoch, c.timeline),
      c.forget_pos, c.forget_count, p_digests, array_fill(p_request_hash, v_size), p_fingerprints,
      array_fill(dedup.terms_of(c.origin_ms, c.now_ms, s.window_ms, NULL, 1), v_size));
  END IF;
  RETURN NULL;
EXCEPTION WHEN unique_violation OR lock_not_available THEN
  RETURN NULL;
END $$;

-- Decides sorted requests that may have equal keys. Round n decides the nth request for each key,
-- so equal keys are decided one after another.
CREATE OR REPLACE FUNCTION dedup.decide_in_rounds(c dedup.context, t dedup.topic_state,
    p_items int[], p_requests dedup.request[], p_found dedup.fact[])
  RETURNS TABLE (item int, r dedup.request, fence bigint, o dedup.decision) LANGUAGE plpgsql AS $$
DECLARE
  g        record;
  d        dedup.decisions;
  v_locked uuid[];
BEGIN
  FOR g IN
    SELECT array_agg(i.item) AS items, array_agg(i.r) AS requests, array_agg((i.r).digest) AS digests,
           array_agg(i.f) FILTER (WHERE i.round = 1) AS found
      FROM (SELECT u.*, row_number() OVER (PARTITION BY (u.r).digest ORDER BY u.item) AS round
              FROM (SELECT unnest(p_items) AS item, unnest(p_requests) AS r, unnest(p_found) AS f) u
             ORDER BY round, (u.r).digest) i
     GROUP BY i.round
     ORDER BY i.round
  LOOP
    -- A locked key is waited for only once.
    IF v_locked <> '{}' THEN
      g.found := ARRAY(
        SELECT CASE WHEN i.digest = ANY (v_locked)
                    THEN dedup.fact_without_record(dedup.kind_busy(), i.digest, NULL) ELSE i.f END
          FROM (SELECT unnest(g.digests) AS digest,
                       unnest(dedup.lookup(c, g.digests, NULL, NULL)) AS f) i);
    END IF;
    d := dedup.decide_for_caller(c, t, g.requests, g.digests, g.found);
    v_locked := ARRAY(SELECT (x.fact).digest FROM unnest(d.others) x
                       WHERE (x.fact).kind IN (dedup.kind_busy(), dedup.kind_contended()));
    RETURN QUERY
      SELECT i.item, i.r, i.fence, x.o
        FROM (SELECT generate_subscripts(g.items, 1) AS n, unnest(g.items) AS item,
                     unnest(g.requests) AS r, unnest(d.fences) AS fence) i
        FULL JOIN (SELECT unnest(d.others) AS o) x ON (x.o).item = i.n;
  END LOOP;
END $$;

-- of_index names the earlier item that was granted the key, or else the first one that found it.
CREATE OR REPLACE FUNCTION dedup.batch_responses(c dedup.context, t dedup.topic_state,
    p_items int[], p_requests dedup.request[], p_found dedup.fact[])
  RETURNS SETOF dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  x record;
  w dedup.answer;
BEGIN
  FOR x IN
    SELECT i.*, coalesce(
             min(i.item) FILTER (WHERE i.fence IS NOT NULL OR ((i.o).fact).kind = dedup.kind_granted())
               OVER so_far,
             min(i.item) FILTER (WHERE ((i.o).fact).fence IS NOT NULL) OVER so_far) AS source
      FROM dedup.decide_in_rounds(c, t, p_items, p_requests, p_found) i
    WINDOW so_far AS (PARTITION BY (i.r).digest ORDER BY i.item)
     ORDER BY i.item
  LOOP
    w := dedup.respond(c, t, x.r, x.fence, x.o);
    w.of_index := nullif(x.source, x.item);
    RETURN NEXT w;
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION dedup.decide_batch(p_topic text, p_keys text[], p_group text,
    p_fingerprints text[], p_window bigint, p_sent timestamptz[])
  RETURNS SETOF dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  c         dedup.context := dedup.read_caller_context();
  s         dedup.caller_scope := dedup.read_scope(p_topic, p_group, p_window, false);
  b         record := dedup.parse_batch(s, p_keys, p_fingerprints, p_sent);
  v_keys    text[] := b.keys;
  v_found   dedup.fact[] := dedup.lookup(c, b.digests, NULL, NULL);
  v_hash    bigint := dedup.request_none();
  v_counter regclass := dedup.sql_counter((s.topic).topic_id, 'first');
  v_fences  bigint[];
  w         dedup.answer;
BEGIN
  IF cardinality(v_keys) = 0 THEN RETURN; END IF;
  IF v_found IS NULL AND p_sent IS NULL
    AND true <> ALL (SELECT unnest(b.digests[2:]) = unnest(trim_array(b.digests, 1))) THEN
    v_fences := dedup.grant_new_checks(c, s, b.digests, v_hash, b.fingerprints);
  END IF;
  IF v_fences IS NULL THEN
    -- Each item has its own request hash, so that an equal key is not taken for a retry.
    RETURN QUERY SELECT * FROM dedup.batch_responses(c, s.topic, b.items, ARRAY(
      SELECT dedup.caller_request(s, p_topic, p_group, v_keys[i.item], i.digest, v_hash # i.item,
               i.fingerprint, p_sent[array_lower(p_sent, 1) + i.item - 1], c.now_ms)
        FROM unnest(b.items, b.digests, b.fingerprints) i(item, digest, fingerprint)), v_found);
    RETURN;
  END IF;
  PERFORM nextval(v_counter) FROM (SELECT unnest(v_fences)) i;
  w := dedup.first_response(NULL, NULL, c.now_ms, s.window_ms, c.origin_ms);
  RETURN QUERY
    SELECT 'first', false, v_keys[i.item], dedup.fence_text(i.fence), 1, w.first_seen_at,
           w.expires_at, NULL::timestamptz, NULL, NULL::boolean, NULL::int, NULL, NULL::jsonb,
           NULL::bytea, NULL::boolean, NULL, NULL::timestamptz, NULL, NULL::jsonb, NULL::int,
           NULL::timestamptz, NULL::timestamptz, NULL::boolean, NULL
      FROM (SELECT unnest(b.items) AS item, unnest(v_fences) AS fence ORDER BY 1) i
     ORDER BY i.item;
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[],
    grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.decide_batch(topic, keys, grp, fingerprints, window_ms, NULL);
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[], sent_at timestamptz[],
    grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.decide_batch(topic, keys, grp, fingerprints, window_ms, sent_at);
END $$;

GRANT EXECUTE ON FUNCTION
  dedup.check_many(text, text[], text, text[], bigint),
  dedup.check_many(text, text[], timestamptz[], text, text[], bigint) TO dedup_app;
