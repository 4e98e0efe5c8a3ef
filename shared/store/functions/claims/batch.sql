-- Helpers of dedup.decide_keys (decide.sql), which decides a batch of checks and claims and
-- explains the parameters that recur here. The requests are parallel arrays, sorted by digest (the
-- key's hash), and an item is a request's position in them. A new key is granted directly: it gets
-- the verdict `first`, a row, and a fence (fencing token). Any other key is judged, which means
-- that its stored record is compared with the request (judge.sql).
--
-- Records are stored in segments (partitions of dedup.claims), of which the current one receives
-- new keys, and in archives of old keys. A dedup.context lists both, and has the call's time. A
-- dedup.found holds the records that a lookup found (lookup.sql).

-- Returns the digests with null at the positions p_items.
CREATE OR REPLACE FUNCTION dedup.without_items(p_digests uuid[], p_items int[]) RETURNS uuid[]
  LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_item int;
BEGIN
  FOREACH v_item IN ARRAY coalesce(p_items, '{}') LOOP p_digests[v_item] := NULL; END LOOP;
  RETURN p_digests;
END $$;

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

-- Adds p_judged, the outcome of the requests at p_items, to p_fences, the fences of a batch's new
-- keys. The result has the positions of the whole batch.
CREATE OR REPLACE FUNCTION dedup.merge_decisions(p_fences bigint[], p_items int[],
    p_judged dedup.decisions) RETURNS dedup.decisions LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF cardinality(p_items) = cardinality(p_fences) THEN RETURN p_judged; END IF;
  FOR v_index IN 1 .. cardinality(p_items) LOOP
    p_fences[p_items[v_index]] := p_judged.fences[v_index];
  END LOOP;
  RETURN (p_fences,
          (SELECT array_agg((p_items[other.item], other.fact, other.previous)::dedup.decision)
             FROM unnest(p_judged.others) other))::dedup.decisions;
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
