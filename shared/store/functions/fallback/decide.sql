-- Decides checks and claims, and finishes claims, in a fallback home: a database that stands in for
-- the home that owns the keys (p_for). It does so in two cases:
--   `consistency: available`  while p_for is unreachable. The table dedup.sides has a row per other
--                             home, and its column `apart` is true during such an outage (state.sql)
--   `consistency: eventual`   always, to spare the round trip to p_for's region
-- The ordinary functions do the work, and the same transaction records it in the journal: the queue
-- of grants (`first` verdicts) to deliver to p_for (entries.sql).
--
-- A digest is the hash of a key. A dedup.fact is the result for one key. Its `kind` says whether the
-- key was found or granted, with its record, or why it was not decided here (base/codes.sql).
--
-- OFFSET 0 keeps a subquery one index probe per key, instead of a join.

-- Returns, for each request, null if this home decides it, and otherwise the reason: kind_elsewhere
-- (ask the key's home) or kind_busy (the key's unfinished claim is being delivered). This home
-- always decides the keys of p_eventual, the topics with `consistency: eventual`. It decides those
-- of topics with `consistency: available` while p_for is unreachable (sides.apart), and any key
-- that is still in its journal.
CREATE OR REPLACE FUNCTION dedup.fallback_exclusions(p_for text, p_topics text[], p_eventual text[],
    p_requests dedup.request[]) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
  v_available text[] := ARRAY(
    SELECT t.name FROM dedup.topics t, dedup.sides s
     WHERE t.name = ANY (p_topics) AND dedup.allows_fallback(t.rules)
       AND s.for_home = p_for AND s.apart);
BEGIN
  RETURN ARRAY(
    SELECT CASE WHEN p_topics[req.topic] = ANY (p_eventual) THEN
             (SELECT dedup.kind_elsewhere() FROM dedup.delivered_open(req.digest))
           ELSE
             (SELECT CASE WHEN bool_or(dedup.is_in_delivery(j) AND NOT dedup.is_done(j.meta))
                            THEN dedup.kind_busy()
                          WHEN count(*) = 0 AND p_topics[req.topic] <> ALL (v_available)
                            THEN dedup.kind_elsewhere() END
                FROM dedup.journal j WHERE j.digest = req.digest) END
      FROM unnest(p_requests) req);
END $$;

-- Returns a row if the key's claim was delivered to its home while still open. Only that home knows
-- how it ended.
CREATE OR REPLACE FUNCTION dedup.delivered_open(p_digest uuid) RETURNS SETOF uuid
  LANGUAGE sql STABLE AS $$
  SELECT m.digest FROM dedup.moved_open m
   WHERE m.digest = p_digest AND m.until_ms > dedup.now_ms() OFFSET 0 $$;

-- Returns those of p_digests that this home has granted for p_for and not delivered yet. During an
-- outage of p_for it returns all, because it can grant them at any moment.
CREATE OR REPLACE FUNCTION dedup.decided_here_v1(p_home uuid, p_secret bytea, p_for text,
    p_digests uuid[])
  RETURNS SETOF uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET enable_seqscan = off AS $$
BEGIN
  PERFORM dedup.require_primary(p_home, p_secret), dedup.lock_fallback_state();
  RETURN QUERY
  SELECT key_digest FROM unnest(p_digests) key_digest
   WHERE EXISTS (SELECT FROM dedup.sides s WHERE s.for_home = p_for AND s.apart)
      OR EXISTS (SELECT FROM dedup.journal j WHERE j.digest = key_digest OFFSET 0);
END $$;
GRANT EXECUTE ON FUNCTION dedup.decided_here_v1 TO dedup_service;

-- Splits the requests into one array per field, and calls dedup.decide_keys with the lock timeout
-- of instances. A request's group and key are stored only if the key's own home would store them.
-- p_filters to p_locations are the hits in the instance's Bloom filters. They and the requests'
-- fields are only passed on, and claims/decide.sql explains them.
CREATE OR REPLACE FUNCTION dedup.decide_for_fallback(p_context dedup.context,
    p_topics dedup.topic_state[], p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_requests dedup.request[])
  RETURNS dedup.decisions LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
DECLARE
  v_batch record;
BEGIN
  SELECT array_agg(req.digest) AS digests, array_agg(req.request_hash) AS hashes,
         array_agg(req.window_ms) AS windows, array_agg(req.fingerprint) AS fingerprints,
         array_agg(req.topic) AS topic_of, array_agg(req.lease_ms) AS leases,
         array_agg(req.first_until) AS first_until, array_agg(req.keep_until) AS keep_until,
         array_agg(CASE WHEN req.lease_ms IS NOT NULL OR p_topics[req.topic].keep_key = 'always'
                        THEN req.grp END) AS groups,
         array_agg(CASE WHEN p_topics[req.topic].keep_key <> 'never' THEN req.key END) AS keys,
         array_agg(req.owner) AS owners
    INTO v_batch FROM unnest(p_requests) req;
  RETURN dedup.decide_keys(p_context, p_topics, p_filters, p_candidates, p_locations,
    v_batch.digests, v_batch.hashes, v_batch.windows, v_batch.fingerprints, v_batch.topic_of,
    v_batch.leases, v_batch.first_until, v_batch.keep_until, v_batch.groups, v_batch.keys,
    v_batch.owners);
END $$;

-- Decides a batch of keys of the home p_for, like decide_v5 (api/decide_batch.sql), and journals
-- the grants. Every request must include its group and key.
CREATE OR REPLACE FUNCTION dedup.fallback_decide_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_topics text[], p_revisions bigint[], p_filters uuid[], p_candidates uuid[], p_locations int[],
    p_digests uuid[], p_requests dedup.request[], p_for text)
  RETURNS SETOF dedup.decide_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_locked     boolean := dedup.lock_fallback_state();
  v_eventual   text[] := dedup.eventual_topics(p_for);
  v_exclusions int[] := dedup.fallback_exclusions(p_for, p_topics, v_eventual, p_requests);
  -- The positions of the requests that this home decides.
  v_items      int[] := array_positions(v_exclusions, NULL);
  v_records    dedup.fact[] := array_fill(NULL::dedup.fact, ARRAY[cardinality(p_requests)]);
  v_fences     bigint[] := array_fill(NULL::bigint, ARRAY[cardinality(p_requests)]);
  v_context    dedup.context;
  v_topics     dedup.topic_state[];
  v_decided    dedup.decisions;
  v_decision   dedup.decision;
  v_decisions  dedup.decision[];
  v_status     text;
BEGIN
  -- A reshard may have left outdated copies of these keys here (leftovers.sql).
  PERFORM dedup.remove_leftover_copies(p_for, ARRAY(SELECT p_digests[pos] FROM unnest(v_items) pos))
    WHERE EXISTS (SELECT FROM dedup.moves, dedup.home h WHERE h.home_id = p_home);
  v_context := dedup.read_context(true);
  v_topics := dedup.read_topics(p_topics, p_revisions);
  v_status := dedup.verify_call(v_context, p_home, p_secret, p_not_after, v_topics IS NOT NULL);

  IF v_status = 'ok' AND v_items <> '{}' THEN
    v_decided := dedup.decide_for_fallback(v_context, v_topics, p_filters, p_candidates, p_locations,
                                           ARRAY(SELECT p_requests[pos] FROM unnest(v_items) pos));
    -- Map the results back to positions in p_requests: first the new keys, then the others.
    FOR v_index IN 1 .. cardinality(v_items) LOOP
      CONTINUE WHEN v_decided.fences[v_index] IS NULL;
      v_fences[v_items[v_index]] := v_decided.fences[v_index];
      v_records[v_items[v_index]] := dedup.granted_fact(p_requests[v_items[v_index]],
        v_decided.fences[v_index], 1, v_context.now_ms, v_context.origin_ms);   -- 1: the attempt
    END LOOP;
    FOREACH v_decision IN ARRAY coalesce(v_decided.others, '{}') LOOP
      v_decision.item := v_items[v_decision.item];
      v_decisions := v_decisions || v_decision;
      v_records[v_decision.item] := v_decision.fact;
      IF (v_decision.fact).kind = dedup.kind_renewed() THEN
        PERFORM dedup.journal_renewal(v_decision.fact);
      END IF;
    END LOOP;
    PERFORM dedup.journal_grants(p_for, p_topics, v_eventual, p_requests, v_records);
  END IF;
  -- Add a row for each request that this home does not decide. Both reasons' codes are above 0.
  IF v_status = 'ok' AND 0 < ANY (v_exclusions) THEN
    v_decisions := v_decisions || ARRAY(
      SELECT (exclusion.item,
              dedup.fact_without_record(exclusion.kind, p_digests[exclusion.item], NULL),
              NULL)::dedup.decision
        FROM unnest(v_exclusions) WITH ORDINALITY exclusion(kind, item)
       WHERE exclusion.kind IS NOT NULL);
  END IF;
  IF v_decisions IS NOT NULL THEN RETURN QUERY SELECT * FROM dedup.decision_rows(v_decisions); END IF;
  RETURN NEXT dedup.decide_call_row(v_context, v_status, v_fences);
END $$;

-- Returns null if this home finishes the claim, `busy` if the claim is being delivered, or
-- `elsewhere` if the key's home has it. It locks the journal entry, so that a concurrent delivery
-- carries the new state.
CREATE OR REPLACE FUNCTION dedup.finish_exclusion(p_request dedup.finish_item) RETURNS text
  LANGUAGE plpgsql AS $$
DECLARE
  v_in_delivery boolean;
BEGIN
  SELECT dedup.is_in_delivery(j) AND dedup.is_open(j.meta) INTO v_in_delivery
    FROM dedup.journal j WHERE j.digest = p_request.digest AND j.fence = p_request.fence FOR UPDATE;
  IF FOUND THEN RETURN CASE WHEN v_in_delivery THEN 'busy' END; END IF;
  -- The grant has been delivered, but is still finished here if its record remains. An `eventual`
  -- topic is always decided here, so a record with another fence is a takeover that ends the claim.
  RETURN CASE WHEN NOT EXISTS (
    SELECT FROM dedup.segment_rows(dedup.read_layout(), ARRAY[p_request.digest]) claim
     WHERE claim.fence = p_request.fence
        OR EXISTS (SELECT FROM dedup.topics t
                    WHERE t.name = p_request.topic AND dedup.is_eventual(t.rules)))
    THEN 'elsewhere' END;
END $$;

-- Completes, releases or extends claims that this home granted for another one, and updates their
-- journal entries. It works like finish_v3 (api/instances.sql), with the additional status
-- `elsewhere`: the claim has been delivered, so the instance must finish it in the key's home.
CREATE OR REPLACE FUNCTION dedup.fallback_finish_v2(p_home uuid, p_secret bytea, p_not_after bigint,
    p_operation text, p_requests dedup.finish_item[])
  RETURNS dedup.finish_row[] LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_exclusions text[] := ARRAY(SELECT dedup.finish_exclusion(req) FROM unnest(p_requests) req);
  v_items      int[] := array_positions(v_exclusions, NULL);
  v_rows       dedup.finish_row[];
  v_row        dedup.finish_row;
BEGIN
  v_rows := dedup.finish_v3(p_home, p_secret, p_not_after, p_operation,
                            ARRAY(SELECT p_requests[pos] FROM unnest(v_items) pos));
  FOR v_index IN 1 .. cardinality(v_rows) - 1 LOOP   -- the last row summarizes the call
    v_row := v_rows[v_index];
    v_row.item := v_items[v_row.item];
    v_rows[v_index] := v_row;
    CONTINUE WHEN v_row.status NOT IN ('done', 'released', 'extended');
    PERFORM dedup.journal_finish(p_operation, p_requests[v_row.item], v_row);
  END LOOP;
  RETURN ARRAY(
    SELECT dedup.row_without_record(exclusion.item::int, exclusion.status)
      FROM unnest(v_exclusions) WITH ORDINALITY exclusion(status, item)
     WHERE exclusion.status IS NOT NULL) || v_rows;
END $$;

GRANT EXECUTE ON FUNCTION dedup.fallback_decide_v1, dedup.fallback_finish_v2 TO dedup_service;
