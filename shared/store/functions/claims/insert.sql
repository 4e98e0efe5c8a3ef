-- The one insert that grants keys, which means that they get a record and the verdict `first`. REST
-- requests, the SQL API, state machine events and decisions on behalf of another home all reach it.
-- Each key's row goes into a segment (a partition of dedup.claims), under its digest (a hash), and
-- gets a fence, the rising number that identifies the grant. base/record.sql explains the columns.

-- The end of a window or lease of p_span ms that begins now, encoded as a segment stores it. p_origin
-- is the time from which the segment's stored times count (base/clock.sql).
CREATE OR REPLACE FUNCTION dedup.stored_end(p_origin bigint, p_now bigint, p_span bigint) RETURNS int
  LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN dedup.t_in(p_origin, dedup.after(p_now, p_span));
END $$;

-- The request hash that is stored for a grant without a request id. No request has this hash, so none
-- counts as a retry of that grant.
CREATE OR REPLACE FUNCTION dedup.no_request_hash() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT 2::bigint $$;

-- Inserts a record for each digest that is not null, and returns the fences in the same positions.
-- Raises unique_violation if a digest already has a row in the segment. Callers make that rare, and
-- ON CONFLICT would make every insert 50% more expensive.
--
-- Request hashes, fingerprints, leases and attempts are optional. A check has no lease, and a lease
-- ends with its window at the latest. p_forget_count (a sequence that counts forgets) and the
-- optional p_forget_pos (the end of the log of forgotten keys) reveal a concurrent forget; see
-- redraw_fences. Read them together with p_fence_prefix, which is the high bits of the home's
-- fences.
CREATE OR REPLACE FUNCTION dedup.insert_records(p_segment int, p_fence_prefix bigint,
    p_forget_pos bigint, p_forget_count bigint, p_origin bigint, p_now bigint, p_digests uuid[],
    p_request_hashes bigint[], p_fingerprints int[], p_windows bigint[], p_leases bigint[],
    p_attempts int[]) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  v_stored_now     int := dedup.t_in(p_origin, p_now);
  -- Up to this span, an end is stored in exact milliseconds, so an addition can replace stored_end.
  v_exact_span_max bigint := CASE WHEN v_stored_now = p_now - p_origin
                                  THEN 1073741824::bigint - v_stored_now END;
  v_fences         bigint[] := ARRAY(
    SELECT CASE WHEN request.digest IS NOT NULL
                THEN p_fence_prefix | nextval('dedup.fence_counter') END
      FROM (SELECT unnest(p_digests) AS digest) request);
BEGIN
  -- In a select list, unnest streams its rows. In FROM, it first copies each array.
  INSERT INTO dedup.claims
      (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT request.digest, request.fence, coalesce(request.request_hash, dedup.no_request_hash()),
           p_segment, coalesce(request.fingerprint, 0), v_stored_now,
           -- expires: the end of the window
           CASE WHEN request.window_ms <= v_exact_span_max THEN v_stored_now + request.window_ms
                ELSE dedup.stored_end(p_origin, p_now, request.window_ms) END,
           -- ends: the end of the lease
           CASE WHEN request.lease_ms IS NULL THEN v_stored_now
                WHEN request.lease_ms <= v_exact_span_max
                  THEN v_stored_now + least(request.lease_ms, request.window_ms)
                ELSE dedup.stored_end(p_origin, p_now, least(request.lease_ms, request.window_ms)) END,
           dedup.with_attempt(dedup.grant_meta(request.lease_ms IS NOT NULL),
                              coalesce(request.attempt, 1))
      FROM (SELECT unnest(p_digests) AS digest, unnest(v_fences) AS fence,
                   unnest(p_request_hashes) AS request_hash, unnest(p_fingerprints) AS fingerprint,
                   unnest(p_windows) AS window_ms, unnest(p_leases) AS lease_ms,
                   unnest(p_attempts) AS attempt) request
     WHERE request.digest IS NOT NULL;
  IF pg_sequence_last_value('dedup.forgotten') <> p_forget_count THEN
    RETURN dedup.redraw_fences(p_segment, p_forget_pos, p_digests, v_fences);
  END IF;
  RETURN v_fences;
END $$;

-- Gives a new fence to each inserted key that was forgotten after p_forget_pos, and returns all fences.
-- While the insert waited, such a key may have been granted with a higher fence and then forgotten,
-- and a key's fences must always rise. All keys get a new fence if p_forget_pos is null, or if an old
-- snapshot may hide entries of the forget log.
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
