-- Helpers of dedup.decide_keys (decide.sql), which decides a batch of checks and claims and
-- explains the parameters that recur here. The requests are parallel arrays, sorted by digest (the
-- key's hash), and an item is a request's position in them. A new key is granted directly: it gets
-- the verdict `first`, a row, and a fence (fencing token). Any other key is judged, which means
-- that its stored record is compared with the request (judge.sql).
--
-- Records are stored in segments (partitions of dedup.claims), of which the current one receives
-- new keys, and in archives of old keys. A dedup.context lists both, and has the call's time. A
-- dedup.found holds the records that a lookup found (lookup.sql).

-- Whether a row of the current segment is completed, unexpired and without a stored result. No
-- request can change such a row, so the instance derives the verdict from the row alone, as it does
-- for a cached record.
CREATE OR REPLACE FUNCTION dedup.is_done_row(meta int, expires bigint, now bigint) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT dedup.is_done(meta) AND NOT dedup.has_result(meta) AND now < expires $$;

-- Returns the digests that must be judged even without a record, because it is too late to accept
-- them as new (first_until), or their record needs a minimum expiry (keep_until).
CREATE OR REPLACE FUNCTION dedup.time_limited_keys(p_digests uuid[], p_first_until bigint[],
    p_keep_until bigint[], p_now bigint) RETURNS uuid[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN (SELECT array_agg(request.digest)
            FROM unnest(p_digests, p_first_until, p_keep_until)
                 request(digest, first_until, keep_until)
           WHERE request.digest IS NOT NULL
             AND (p_now >= request.first_until OR request.keep_until IS NOT NULL));
END $$;

-- Finds the keys to judge: those that have a record, and those in p_to_judge. Returns their
-- positions in p_digests and their records, or nulls if there is no such key. It searches the
-- context's segments and archives for p_to_search. It also searches for each candidate (a Bloom
-- filter hit) in the segment or archive that p_locations gives for it.
CREATE OR REPLACE FUNCTION dedup.find_existing(p_context dedup.context, p_digests uuid[],
    p_to_search uuid[], p_candidates uuid[], p_locations int[], p_to_judge uuid[],
    OUT items int[], OUT records dedup.found) LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_found dedup.found;
BEGIN
  IF p_to_search IS NULL THEN p_context.segments := NULL; END IF;
  v_found := dedup.search_records(p_context, p_to_search, p_candidates, p_locations);
  IF v_found IS NULL AND p_to_judge IS NULL THEN RETURN; END IF;
  -- width_bucket is a binary search for the digest's position.
  SELECT array_agg(width_bucket(judged.digest, p_digests)), array_agg(judged.digest)
    INTO items, p_to_judge
    FROM (SELECT (unnest(v_found.stored)).digest
          UNION SELECT (unnest(v_found.archived)).digest
          UNION SELECT unnest(p_to_judge)
          ORDER BY 1) judged
   -- Skip candidates that are not in the batch, which fallback/decide.sql may pass.
   WHERE p_digests[width_bucket(judged.digest, p_digests)] = judged.digest;
  IF items IS NULL THEN RETURN; END IF;
  records := dedup.arrange_records(v_found, p_to_judge, p_context.now_ms);
END $$;

-- Calls dedup.read_topics for only the topics of the requests at p_items. It has no lock timeout,
-- because it waits for nothing but a migration, and a timeout would fail the whole call.
CREATE OR REPLACE FUNCTION dedup.read_topics_at(p_items int[], p_topic_of int[], p_topics text[],
    p_revisions bigint[]) RETURNS dedup.topic_state[] LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
  v_names text[] := array_fill(NULL::text, ARRAY[cardinality(p_topics)]);
  v_item  int;
BEGIN
  FOREACH v_item IN ARRAY p_items LOOP
    v_names[p_topic_of[v_item]] := p_topics[p_topic_of[v_item]];
  END LOOP;
  RETURN dedup.read_topics(v_names, p_revisions);
END $$;

-- Judges p_requests, which are the batch's requests at p_items, and writes the outcome. Returns the
-- fences and decisions by their positions in the whole batch.
-- p_fences are the fences of the batch's new keys, or null if it has none.
CREATE OR REPLACE FUNCTION dedup.decide_existing(p_context dedup.context,
    p_topics dedup.topic_state[], p_found dedup.found, p_items int[], p_fences bigint[],
    p_requests dedup.request[]) RETURNS dedup.decisions LANGUAGE plpgsql AS $$
DECLARE
  v_decisions dedup.decisions := dedup.write_decisions(p_context, p_topics, p_requests,
    dedup.judge_records(p_topics, p_requests, p_found), p_found.stored);
BEGIN
  IF p_fences IS NULL THEN RETURN v_decisions; END IF;
  FOR v_index IN 1 .. cardinality(p_items) LOOP
    p_fences[p_items[v_index]] := v_decisions.fences[v_index];
  END LOOP;
  RETURN (p_fences,
          (SELECT array_agg((p_items[other.item], other.fact, other.previous)::dedup.decision)
             FROM unnest(v_decisions.others) other))::dedup.decisions;
END $$;

-- Stores the texts (group, key and owner; see texts.sql) of each granted request that has a group,
-- so that operators can list it. Texts are packed several to a row. Those of a topic with
-- `keep_key = always` get their own rows, and its claims are indexed for listing (unfinished.sql).
CREATE OR REPLACE FUNCTION dedup.store_batch_texts(p_segment int, p_topic_ids int[],
    p_keeps_keys boolean[], p_topic_of int[], p_digests uuid[], p_fences bigint[], p_leases bigint[],
    p_groups text[], p_keys text[], p_owners text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  -- Aggregates are slow to set up, so skip them if every request's texts are stored and packed.
  IF p_keeps_keys IS NULL AND array_position(p_fences, NULL) IS NULL
    AND array_position(p_groups, NULL) IS NULL THEN
    PERFORM dedup.store_texts(true, ARRAY(SELECT p_topic_ids[unnest(p_topic_of)]), p_segment,
                              p_digests, p_fences, p_groups, p_keys, p_owners, p_replaced => NULL);
    RETURN;
  END IF;
  PERFORM dedup.store_texts(NOT granted.keeps_key, array_agg(p_topic_ids[granted.topic]), p_segment,
                            array_agg(granted.digest), array_agg(granted.fence),
                            array_agg(granted.grp), array_agg(granted.key), array_agg(granted.owner),
                            p_replaced => NULL),
          CASE WHEN granted.keeps_key AND count(granted.lease_ms) > 0
               THEN dedup.index_claims(array_agg(granted.digest), p_segment) END
     FROM (SELECT request.*, p_keeps_keys[request.topic] IS TRUE AS keeps_key
             FROM (SELECT unnest(p_topic_of) AS topic, unnest(p_digests) AS digest,
                          unnest(p_fences) AS fence, unnest(p_leases) AS lease_ms,
                          unnest(p_groups) AS grp, unnest(p_keys) AS key,
                          unnest(p_owners) AS owner) request
            WHERE request.fence IS NOT NULL AND request.grp IS NOT NULL) granted
    GROUP BY granted.keeps_key;
END $$;

-- Turns the parallel arrays into one dedup.request for each position in p_items.
CREATE OR REPLACE FUNCTION dedup.requests_at(p_items int[], p_digests uuid[],
    p_request_hashes bigint[], p_windows bigint[], p_fingerprints int[], p_topic_of int[],
    p_leases bigint[], p_first_until bigint[], p_keep_until bigint[], p_groups text[], p_keys text[],
    p_owners text[]) RETURNS SETOF dedup.request LANGUAGE sql IMMUTABLE AS $$
  SELECT p_digests[item], p_request_hashes[item], p_windows[item], p_fingerprints[item],
         p_topic_of[item], p_leases[item], p_first_until[item], p_keep_until[item],
         p_groups[item], p_keys[item], p_owners[item]
    FROM (SELECT unnest(p_items) AS item) items $$;
