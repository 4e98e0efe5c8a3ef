-- Writes copies of records whose keys were accepted elsewhere: by another system or another home.
-- Imports, resharding, recovery and fallback/reconcile.sql call these functions.
--
-- A dedup.fact is one key's record in decoded form (base/record.sql). It is stored under the key's
-- digest (a hash) in a segment, which is a partition of dedup.claims. The caller holds the shared
-- lock of dedup.lock_layout, so the segments that p_context names stay usable.

-- Inserts the records into the current segment, in their order and with their own fences. Skips
-- digests that already have a row there, and returns the inserted ones. While the janitor switches
-- to the next segment (janitor/rotate.sql), use insert_copy instead.
CREATE OR REPLACE FUNCTION dedup.insert_copies(p_context dedup.context, p_records dedup.fact[])
  RETURNS SETOF uuid LANGUAGE plpgsql AS $$
DECLARE
  v_inserted uuid[];
BEGIN
  WITH inserted AS (
      INSERT INTO dedup.claims AS claim
          (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
        SELECT incoming.digest, incoming.fence, incoming.request_hash, p_context.current_segment,
               incoming.fingerprint,
               dedup.t_in(p_context.origin_ms, incoming.first_seen),
               dedup.t_in(p_context.origin_ms, incoming.expires),
               dedup.t_in(p_context.origin_ms, incoming.ends), incoming.meta
          FROM unnest(p_records) incoming
        ON CONFLICT DO NOTHING RETURNING claim.digest)
  SELECT array_agg(new_row.digest) INTO v_inserted FROM inserted new_row;
  PERFORM dedup.index_claims(v_inserted, p_context.current_segment);
  RETURN QUERY SELECT unnest(v_inserted);
END $$;

-- Returns the fence of the digest's reservation in the current segment, or null. A reservation is a
-- placeholder row left by a switch of segments (dedup.reserve_keys), and would block the insert.
-- Read the fence before looking up the key's record, and pass it to insert_copy. That deletes only
-- this reservation, because a newer one means that a request has accepted the key meanwhile.
CREATE OR REPLACE FUNCTION dedup.reservation_of(p_digest uuid) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  RETURN (SELECT claim.fence FROM dedup.claims claim
           WHERE claim.segment_id = (SELECT l.current_segment FROM dedup.layout l)
             AND claim.digest = p_digest AND dedup.is_reservation(claim.fence));
END $$;

-- Inserts one record, after the caller has removed the key's old row. During a switch to the next
-- segment, it also writes a reservation there, as a request does. Raises lock_not_available if
-- another transaction has accepted the key since p_reservation_fence was read.
CREATE OR REPLACE FUNCTION dedup.insert_copy(p_context dedup.context, p_record dedup.fact,
    p_reservation_fence bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_context.next_segment IS NOT NULL THEN
    BEGIN
      DELETE FROM dedup.claims claim
       WHERE claim.segment_id = p_context.next_segment AND claim.digest = p_record.digest
         AND dedup.is_reservation(claim.fence);
      PERFORM dedup.reserve_keys(p_context.next_segment, ARRAY[p_record.digest]);
    EXCEPTION WHEN unique_violation THEN
      PERFORM dedup.raise_key_busy();
    END;
  END IF;
  DELETE FROM dedup.claims claim
   WHERE claim.segment_id = p_context.current_segment AND claim.digest = p_record.digest
     AND claim.fence = p_reservation_fence;
  PERFORM FROM dedup.insert_copies(p_context, ARRAY[p_record]);
  IF NOT FOUND THEN PERFORM dedup.raise_key_busy(); END IF;
END $$;

-- Removes the row that a lookup has found. Raises lock_not_available if it has changed since. A
-- frozen segment is being archived and cannot change, so a row in dedup.tombstones hides the key
-- instead. An archived record is left alone; dedup.judge_records chooses between it and a new row.
CREATE OR REPLACE FUNCTION dedup.remove_found(p_found dedup.found_record) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_row dedup.claims := p_found.stored;
BEGIN
  IF v_row.digest IS NULL THEN RETURN; END IF;
  IF p_found.is_frozen THEN
    INSERT INTO dedup.tombstones (digest, place) VALUES (v_row.digest, v_row.segment_id)
      ON CONFLICT DO NOTHING;
    RETURN;
  END IF;
  DELETE FROM dedup.claims claim
   WHERE claim.segment_id = v_row.segment_id AND claim.digest = v_row.digest
     AND (claim.fence, claim.meta, claim.ends) = (v_row.fence, v_row.meta, v_row.ends)
    RETURNING claim.* INTO v_row;
  IF NOT FOUND THEN PERFORM dedup.raise_key_busy(); END IF;
  -- The caller may insert the record again, or describe it as the previous attempt.
  IF v_row.topic_id IS NOT NULL THEN PERFORM dedup.save_texts_in(ARRAY[v_row]); END IF;
  PERFORM dedup.index_claims(ARRAY[v_row.digest]);
END $$;
