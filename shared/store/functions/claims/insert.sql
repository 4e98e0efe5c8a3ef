-- Inserts the row of every key that gets the verdict `first`. The row goes into a segment (a
-- partition of dedup.claims), under the key's digest (a hash). It gets a fence: a fencing token,
-- which must be higher than any that the key had before. base/record.sql explains the columns.

-- The end of a window or lease of p_span ms that begins now, as a segment stores it: a 4-byte
-- offset from p_origin, the segment's base time (base/clock.sql).
CREATE OR REPLACE FUNCTION dedup.stored_end(p_origin bigint, p_now bigint, p_span bigint) RETURNS int
  LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN dedup.t_in(p_origin, dedup.after(p_now, p_span));
END $$;

-- The request hash of a row whose request had no id. It is a placeholder that matches no real hash,
-- so no later request counts as a retry. 0 and 1 mark other kinds of rows.
CREATE OR REPLACE FUNCTION dedup.no_request_hash() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT 2::bigint $$;

-- Returns the row of a new record for each digest that is not null. The arrays from p_fences on are
-- optional. A check has no lease, and a lease ends with its window at the latest. A row gets its
-- text (texts.sql) only if it has a topic id.
CREATE OR REPLACE FUNCTION dedup.new_rows(p_segment int, p_origin bigint, p_now bigint,
    p_digests uuid[], p_windows bigint[], p_fences bigint[], p_request_hashes bigint[],
    p_fingerprints int[], p_leases bigint[], p_attempts int[], p_topic_ids int[], p_groups text[],
    p_keys text[], p_owners text[], p_replaced jsonb[])
  RETURNS SETOF dedup.claims LANGUAGE sql IMMUTABLE AS $$
  SELECT request.digest, request.fence, coalesce(request.request_hash, dedup.no_request_hash()),
         p_segment, coalesce(request.fingerprint, 0), dedup.t_in(p_origin, p_now),
         dedup.t_in(p_origin, dedup.after(p_now, request.window_ms)),
         dedup.t_in(p_origin, p_now + least(coalesce(request.lease_ms, 0), request.window_ms)),
         dedup.with_attempt(dedup.grant_meta(request.lease_ms IS NOT NULL),
                            coalesce(request.attempt, 1)),
         request.topic_id,
         CASE WHEN request.topic_id IS NOT NULL THEN request.grp END,
         CASE WHEN request.topic_id IS NOT NULL THEN request.key END,
         CASE WHEN request.topic_id IS NOT NULL THEN request.owner END,
         CASE WHEN request.topic_id IS NOT NULL THEN request.replaced END
    -- In a select list, unnest streams its rows. In FROM, it first copies each array.
    FROM (SELECT unnest(p_digests) AS digest, unnest(p_windows) AS window_ms,
                 unnest(p_fences) AS fence, unnest(p_request_hashes) AS request_hash,
                 unnest(p_fingerprints) AS fingerprint, unnest(p_leases) AS lease_ms,
                 unnest(p_attempts) AS attempt, unnest(p_topic_ids) AS topic_id,
                 unnest(p_groups) AS grp, unnest(p_keys) AS key, unnest(p_owners) AS owner,
                 unnest(p_replaced) AS replaced) request
   WHERE request.digest IS NOT NULL $$;

-- Inserts the new_rows, and returns their fences in the positions of p_digests. Raises
-- unique_violation if a digest already has a row in the segment. Callers make that rare, and
-- ON CONFLICT would make every insert 50% more expensive.
--
-- p_fence_prefix is the high bits of the new fences. Each record needs its own fence, because
-- fallback/reconcile.sql identifies grants by it. The fences of different keys need not follow the
-- order of their commits.
--
-- An operator can delete ("forget") a key, so that it is accepted again. That allows a race: after
-- this call has chosen a fence, another accepts the key with a higher one, an operator deletes that
-- row, and this insert succeeds with the lower fence. Two arguments detect such deletions:
--   p_forget_count  the value of the sequence dedup.forgotten, which rises with each deletion
--   p_forget_pos    the last position in dedup.forget_log, which lists the deleted keys. Optional
-- The caller must read both no later than p_fence_prefix, because another call may get a higher
-- prefix, and so a higher fence, at any time after that.
CREATE OR REPLACE FUNCTION dedup.insert_records(p_segment int, p_fence_prefix bigint,
    p_forget_pos bigint, p_forget_count bigint, p_origin bigint, p_now bigint, p_digests uuid[],
    p_request_hashes bigint[], p_fingerprints int[], p_windows bigint[], p_leases bigint[],
    p_attempts int[], p_topic_ids int[], p_groups text[],
    p_keys text[], p_owners text[], p_replaced jsonb[])
  RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  v_fences bigint[] := ARRAY(
    SELECT CASE WHEN request.digest IS NOT NULL
                THEN p_fence_prefix | nextval('dedup.fence_counter') END
      FROM (SELECT unnest(p_digests) AS digest) request);
BEGIN
  INSERT INTO dedup.claims
    SELECT * FROM dedup.new_rows(p_segment, p_origin, p_now, p_digests, p_windows, v_fences,
      p_request_hashes, p_fingerprints, p_leases, p_attempts, p_topic_ids, p_groups, p_keys,
      p_owners, p_replaced);
  IF pg_sequence_last_value('dedup.forgotten') <> p_forget_count THEN
    RETURN dedup.redraw_fences(p_segment, p_forget_pos, p_digests, v_fences);
  END IF;
  RETURN v_fences;
END $$;

-- Repairs the race described above: gives a new fence to each inserted key that was deleted after
-- p_forget_pos, and returns all fences. Every key gets a new one if p_forget_pos is null, or if the
-- transaction's snapshot may be too old to show the deletion.
CREATE OR REPLACE FUNCTION dedup.redraw_fences(p_segment int, p_forget_pos bigint, p_digests uuid[],
    p_fences bigint[]) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  v_item int;
BEGIN
  FOR v_item IN
    SELECT inserted.item
      FROM unnest(p_digests) WITH ORDINALITY inserted(digest, item)
     WHERE inserted.digest IS NOT NULL
       AND (p_forget_pos IS NULL OR current_setting('transaction_isolation') <> 'read committed'
            -- Probe the index on digest, once per key: unindexed() rules out the index on pos, and
            -- OFFSET 0 keeps the planner from reading the log into a hash table.
            OR EXISTS (SELECT FROM dedup.forget_log forget
                        WHERE forget.digest = inserted.digest
                          AND dedup.unindexed(forget.pos > p_forget_pos)
                       OFFSET 0))
  LOOP
    p_fences[v_item] := dedup.fence_base() | nextval('dedup.fence_counter');
    UPDATE dedup.claims claim SET fence = p_fences[v_item]
     WHERE claim.segment_id = p_segment AND claim.digest = p_digests[v_item];
  END LOOP;
  RETURN p_fences;
END $$;
