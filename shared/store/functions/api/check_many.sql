-- dedup.check_many checks up to 1,000 keys inside an application's own transaction. callers.sql
-- lists the errors. The entry points at the end call dedup.check_batch, which validates the keys
-- (parse_batch), decides them (decide_rounds) and builds the responses.
--
-- An item is a position in `keys`, from 1. A dedup.context is the state of the home, and a
-- dedup.caller_scope has the topic's settings and hash keys (caller_scope.sql).

-- Validates the arguments. Returns arrays with one element per item:
--   keys, digests  the key with its region prefix, and the hash under which it is stored
--   fingerprints   the hash of its fingerprint, or 0 if it has none
--   first_until    from this time on, a key without a record is outside_window instead of first
--   keep_until     in a topic with `keys: issued`, the key's expiry, which its record must reach
-- The last two are null if they apply to no item.
CREATE OR REPLACE FUNCTION dedup.parse_batch(p_scope dedup.caller_scope, p_topic text, p_keys text[],
    p_fingerprints text[], p_sent timestamptz[], p_now bigint, OUT keys text[], OUT digests uuid[],
    OUT fingerprints int[], OUT first_until bigint[], OUT keep_until bigint[]) LANGUAGE plpgsql AS $$
BEGIN
  IF p_keys IS NULL THEN
    PERFORM dedup.reject_argument('keys', 'is missing');
  ELSIF cardinality(p_keys) > 1000 OR array_ndims(p_keys) > 1 THEN
    PERFORM dedup.reject_argument('keys', 'must be a one-dimensional array of at most 1000 elements');
  ELSIF cardinality(p_fingerprints) <> cardinality(p_keys) THEN
    PERFORM dedup.reject_argument('fingerprints', 'must have the same length as keys');
  ELSIF cardinality(p_sent) <> cardinality(p_keys) THEN
    PERFORM dedup.reject_argument('sent_at', 'must have the same length as keys');
  END IF;
  -- OFFSET 0 makes the planner validate each key once, instead of at every use.
  SELECT array_agg(stored.key),
         array_agg(dedup.digest_in_scope(p_scope.digest_outer, p_scope.digest_inner, stored.key))
    INTO keys, digests
    FROM (SELECT dedup.stored_key('key', given.key, p_scope.default_region, p_scope.pinned_region,
                                  p_scope.prefixes) AS key
            FROM (SELECT unnest(p_keys) AS key) given OFFSET 0) stored;
  IF p_scope.shards IS NOT NULL THEN
    PERFORM dedup.require_shard('key', dedup.shard_of(p_scope.shards, key, p_scope.pinned_region),
                                p_scope.home)
       FROM unnest(keys) key;
  END IF;
  IF p_fingerprints IS NULL THEN
    fingerprints := array_fill(0, ARRAY[cardinality(p_keys)]);
  ELSE
    fingerprints := ARRAY(
      SELECT dedup.fingerprint_of(p_scope.fingerprint_outer, p_scope.fingerprint_inner,
                                  unnest(p_fingerprints)));
  END IF;
  IF dedup.takes_issued_keys((p_scope.topic).rules) THEN
    keep_until := ARRAY(SELECT dedup.issued_until(p_topic, p_scope.generation, unnest(keys)));
  END IF;
  IF p_sent IS NOT NULL OR keep_until IS NOT NULL THEN
    first_until := ARRAY(
      SELECT least(given.issued_until,
                   dedup.too_old_at(given.sent, p_scope.window_ms, p_scope.shorter_windows, p_now))
        FROM unnest(keep_until, p_sent) given(issued_until, sent));
  END IF;
END $$;

-- Returns the elements of p_values at the positions p_items.
CREATE OR REPLACE FUNCTION dedup.elements_at(p_values anyarray, p_items int[]) RETURNS anyarray
  LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
  RETURN ARRAY(SELECT p_values[unnest(p_items)]);
END $$;

-- Decides all items. dedup.decide_keys needs distinct keys, so a repeated key takes several rounds:
-- round n decides the nth occurrence of each key.
--
-- Returns, by item, the fence (fencing token) of a new key or else its decision. An item has
-- neither if an earlier round found its key locked, so a key is waited for only once. p_random_hash
-- replaces a request id. Each item uses p_random_hash XOR item, so that a repeated key is a
-- duplicate and not a retry.
CREATE OR REPLACE FUNCTION dedup.decide_rounds(p_context dedup.context, p_scope dedup.caller_scope,
    p_group text, p_random_hash bigint, p_keys text[], p_digests uuid[], p_fingerprints int[],
    p_first_until bigint[], p_keep_until bigint[],
    OUT fences bigint[], OUT decisions dedup.decision[]) LANGUAGE plpgsql AS $$
DECLARE
  v_round          record;
  v_decided        dedup.decisions;
  v_decision       dedup.decision;
  v_items          int[];
  v_fences         bigint[];
  v_locked_digests uuid[];
BEGIN
  fences := array_fill(NULL::bigint, ARRAY[cardinality(p_digests)]);
  FOR v_round IN
    SELECT array_agg(occurrence.item) AS items, array_agg(occurrence.digest) AS digests,
           array_agg(p_random_hash # occurrence.item) AS hashes,
           array_agg(p_fingerprints[occurrence.item]) AS fingerprints
      FROM (SELECT given.*,
                   row_number() OVER (PARTITION BY given.digest ORDER BY given.item) AS round
              FROM (SELECT generate_subscripts(p_digests, 1) AS item,
                           unnest(p_digests) AS digest) given
             ORDER BY round, given.digest) occurrence
     GROUP BY occurrence.round
     ORDER BY occurrence.round
  LOOP
    -- Leave out the keys that an earlier round found locked.
    IF v_locked_digests IS NOT NULL THEN
      SELECT array_agg(occurrence.item) AS items, array_agg(occurrence.digest) AS digests,
             array_agg(occurrence.hash) AS hashes, array_agg(occurrence.fingerprint) AS fingerprints
        INTO v_round
        FROM unnest(v_round.items, v_round.digests, v_round.hashes, v_round.fingerprints)
               occurrence(item, digest, hash, fingerprint)
       WHERE occurrence.digest <> ALL (v_locked_digests);
      CONTINUE WHEN v_round.items IS NULL;
    END IF;
    v_items := v_round.items;
    v_decided := dedup.decide_for_caller(p_context, p_scope, p_group, v_round.digests, v_round.hashes,
      v_round.fingerprints, NULL, dedup.elements_at(p_first_until, v_items),
      dedup.elements_at(p_keep_until, v_items),
      CASE WHEN (p_scope.topic).keep_key = 'always' THEN dedup.elements_at(p_keys, v_items) END, NULL);
    -- Copy the results from their positions in the round to their items.
    v_fences := v_decided.fences;
    FOR v_position IN 1 .. cardinality(v_items) LOOP
      fences[v_items[v_position]] := v_fences[v_position];
    END LOOP;
    FOREACH v_decision IN ARRAY coalesce(v_decided.others, '{}') LOOP
      decisions[v_items[v_decision.item]] := v_decision;
      IF (v_decision.fact).kind IN (dedup.kind_busy(), dedup.kind_contended()) THEN
        v_locked_digests := v_locked_digests || (v_decision.fact).digest;
      END IF;
    END LOOP;
  END LOOP;
END $$;

-- Chooses the earlier item to which the response for a repeated key points, in its field of_index.
-- p_items all have that key. It is the earliest one that got the verdict `first`, or else the
-- earliest that found a record.
CREATE OR REPLACE FUNCTION dedup.source_item(p_items int[], p_fences bigint[],
    p_decisions dedup.decision[]) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_item              int;
  v_first_with_record int;
BEGIN
  FOREACH v_item IN ARRAY p_items LOOP
    IF p_fences[v_item] IS NOT NULL OR (p_decisions[v_item].fact).kind = dedup.kind_granted() THEN
      RETURN v_item;
    ELSIF v_first_with_record IS NULL AND (p_decisions[v_item].fact).fence IS NOT NULL THEN
      v_first_with_record := v_item;
    END IF;
  END LOOP;
  RETURN v_first_with_record;
END $$;

-- Implements both overloads of dedup.check_many. Returns one response per key, in order. p_window
-- overrides the topic's window, and p_sent has the time at which each message was sent.
CREATE OR REPLACE FUNCTION dedup.check_batch(p_topic text, p_keys text[], p_group text,
    p_fingerprints text[], p_window bigint, p_sent timestamptz[])
  RETURNS SETOF dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  v_context      dedup.context := dedup.read_caller_context();
  v_scope        dedup.caller_scope := dedup.read_scope(p_topic, p_group, p_window, false);
  v_batch        record := dedup.parse_batch(v_scope, p_topic, p_keys, p_fingerprints, p_sent,
                                             v_context.now_ms);
  v_keys         text[] := v_batch.keys;
  v_random_hash  bigint := dedup.random_request_hash();
  v_fences       bigint[];
  v_decisions    dedup.decision[];
  -- In most topics, the responses for new keys differ only in key and fence: use a template.
  v_is_uniform   boolean := dedup.takes_any_key((v_scope.topic).rules);
  v_fence_prefix bigint := dedup.fence_prefix(v_context.epoch, v_context.timeline);
  v_template     dedup.answer := dedup.first_response(NULL, v_fence_prefix, v_context.now_ms,
                                                      v_scope.window_ms, v_context.origin_ms);
  v_prefix_text  text := v_template.fence;
  v_counter      regclass := dedup.sql_counter((v_scope.topic).topic_id, 'first');
  v_response     dedup.answer;
BEGIN
  IF cardinality(p_keys) = 0 THEN RETURN; END IF;
  SELECT * INTO v_fences, v_decisions
    FROM dedup.decide_rounds(v_context, v_scope, p_group, v_random_hash, v_keys, v_batch.digests,
                             v_batch.fingerprints, v_batch.first_until, v_batch.keep_until);
  -- Count the new keys that use the template. dedup.respond counts the other verdicts.
  IF v_is_uniform THEN
    PERFORM nextval(v_counter) FROM generate_series(1, cardinality(array_remove(v_fences, NULL)));
  END IF;
  FOR v_item IN 1 .. cardinality(v_keys) LOOP
    IF v_is_uniform AND v_fences[v_item] IS NOT NULL THEN
      v_template.key := v_keys[v_item];
      v_template.fence :=
        dedup.fence_text_with_prefix(v_fences[v_item], v_fence_prefix, v_prefix_text);
      RETURN NEXT v_template;
      CONTINUE;
    END IF;
    v_response := dedup.respond(v_context, v_scope.topic,
      (v_batch.digests[v_item], v_random_hash # v_item, v_scope.window_ms,
       v_batch.fingerprints[v_item], /* topic: */ 1, NULL, v_batch.first_until[v_item],
       v_batch.keep_until[v_item], p_group, v_keys[v_item], NULL)::dedup.request,
      v_fences[v_item], v_decisions[v_item]);
    -- A repeated key points to an earlier item.
    IF array_position(v_batch.digests, v_batch.digests[v_item]) < v_item THEN
      v_response.of_index := nullif(
        dedup.source_item(array_positions(v_batch.digests[:v_item], v_batch.digests[v_item]),
                          v_fences, v_decisions),
        v_item);
    END IF;
    RETURN NEXT v_response;
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[],
    grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.check_batch(topic, keys, grp, fingerprints, window_ms, NULL);
END $$;

CREATE OR REPLACE FUNCTION dedup.check_many(topic text, keys text[], sent_at timestamptz[],
    grp text DEFAULT 'default', fingerprints text[] DEFAULT NULL, window_ms bigint DEFAULT NULL)
  RETURNS SETOF dedup.answer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
BEGIN
  RETURN QUERY SELECT * FROM dedup.check_batch(topic, keys, grp, fingerprints, window_ms, sent_at);
END $$;

GRANT EXECUTE ON FUNCTION
  dedup.check_many(text, text[], text, text[], bigint),
  dedup.check_many(text, text[], timestamptz[], text, text[], bigint) TO dedup_app;
