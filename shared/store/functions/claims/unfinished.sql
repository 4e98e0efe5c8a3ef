-- Maintains dedup.unfinished_claims, an index from which claims are listed and counted without
-- reading any other key. Verdicts never use it. dedup.claim_texts would not do, because it also has
-- released and completed keys: a bounded scan could miss every held key, and a full scan grows with
-- the home.
--
-- It has a row for each record that is not done and whose text (its group, key, owner and note) is
-- in dedup.claim_texts. A transaction that changes the record or the text calls index_claims
-- afterwards, while it has the record locked. A claim whose text is in its own row (texts.sql) is
-- found through an index of its segment instead, with claims_in_rows.

-- The sort key of lists, packed into a uuid: the low 6 bytes of first_seen, then the first 10 of
-- the digest.
CREATE OR REPLACE FUNCTION dedup.list_order(first_seen bigint, digest uuid) RETURNS uuid
  LANGUAGE sql IMMUTABLE AS $$
  SELECT encode(substring(int8send(first_seen) FROM 3) || substring(uuid_send(digest) FOR 10),
                'hex')::uuid $$;

CREATE OR REPLACE FUNCTION dedup.first_seen_in(list_order uuid) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT ('x' || encode(substring(uuid_send(list_order) FOR 6), 'hex'))::bit(48)::bigint $$;

-- A topic's claims in one segment (partition of dedup.claims) whose texts are in their own rows.
-- The segment's index returns them in the order of stored_first_seen.
CREATE OR REPLACE FUNCTION dedup.claims_in_rows(p_segment dedup.segments, p_topic int)
  RETURNS TABLE (claim dedup.unfinished_claims, stored_first_seen int, digest uuid)
  LANGUAGE sql STABLE AS $$
  SELECT (c.digest, dedup.list_order(dedup.t_out(p_segment.origin_ms, c.first_seen), c.digest),
          c.fence, dedup.t_out(p_segment.origin_ms, c.first_seen),
          dedup.t_out(p_segment.origin_ms, c.expires), dedup.t_out(p_segment.origin_ms, c.ends),
          c.topic_id, c.meta, dedup.attempt_of(c.meta), dedup.is_open(c.meta), c.key IS NOT NULL,
          c.grp)::dedup.unfinished_claims,
         c.first_seen, c.digest
    FROM dedup.claims c WHERE c.segment_id = p_segment.segment_id AND c.topic_id = p_topic $$;

-- Returns the index row for a text, if its record is unfinished and in the partition p_segment of
-- dedup.claims, or a later one.
CREATE OR REPLACE FUNCTION dedup.as_unfinished(p_text dedup.claim_texts, p_segment int)
  RETURNS SETOF dedup.unfinished_claims LANGUAGE sql STABLE AS $$
  SELECT claim.digest, dedup.list_order(claim.first_seen, claim.digest),
         claim.fence, claim.first_seen, claim.expires, claim.ends, p_text.topic_id, claim.meta,
         dedup.attempt_of(claim.meta), dedup.is_open(claim.meta), p_text.key IS NOT NULL, p_text.grp
    FROM (SELECT decoded.*
            FROM dedup.claims claim, dedup.decode_row(claim) decoded
           WHERE claim.segment_id >= p_segment
             AND claim.digest = p_text.digest AND claim.fence = p_text.fence
             AND NOT dedup.is_done(claim.meta)
           LIMIT 1) claim $$;

-- Rebuilds the index rows of these digests (hashes of keys) from their records and texts. p_segment
-- is the oldest partition to search. The settings keep a plan that was made on empty tables from
-- scanning them later.
CREATE OR REPLACE FUNCTION dedup.index_claims(p_digests uuid[], p_segment int DEFAULT 0)
  RETURNS void LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
  DELETE FROM dedup.unfinished_claims unfinished WHERE unfinished.digest = ANY (p_digests);
  INSERT INTO dedup.unfinished_claims
    SELECT unfinished.*
      FROM dedup.claim_texts claim_text, dedup.as_unfinished(claim_text, p_segment) unfinished
     WHERE claim_text.digest = ANY (p_digests)
    ON CONFLICT DO NOTHING;
END $$;

-- index_claims for a caller that has not locked the records. It first moves their texts out of
-- their rows, because an indexed claim must not have one there.
CREATE OR REPLACE FUNCTION dedup.lock_and_index_claims(p_digests uuid[]) RETURNS void
  LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET jit = off AS $$
DECLARE
  v_row dedup.claims;
BEGIN
  FOR v_row IN
    SELECT * FROM dedup.claims c WHERE c.digest = ANY (p_digests) AND NOT dedup.is_done(c.meta)
       FOR UPDATE
  LOOP
    CONTINUE WHEN v_row.topic_id IS NULL;
    UPDATE dedup.claims c SET (topic_id, grp, key, owner, replaced) = (NULL, NULL, NULL, NULL, NULL)
     WHERE c.segment_id = v_row.segment_id AND c.digest = v_row.digest;
    PERFORM dedup.save_texts_in(ARRAY[v_row]);
  END LOOP;
  PERFORM dedup.index_claims(p_digests);
END $$;

-- Indexes one page of the claims that an earlier version of dedup stored, for `dedup migrate`.
-- dedup.unfinished_backfill has the position, and is empty at the end. Returns whether all are
-- indexed.
CREATE OR REPLACE FUNCTION dedup.backfill_unfinished_claims() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_page_texts constant int := 1000;   -- small, because requests wait for a page's locks
  v_after      uuid := (SELECT b.after FROM dedup.unfinished_backfill b);
  v_page       uuid[];
BEGIN
  IF v_after IS NULL THEN RETURN true; END IF;
  -- Calls that began before the new functions were committed do not index their claims, so wait up
  -- to 5 s for them before the first page.
  IF v_after = '00000000-0000-0000-0000-000000000000' THEN
    PERFORM dedup.wait_for_readers(dedup.layout_readers(), 5000);
  END IF;
  PERFORM dedup.lock_layout();
  v_page := ARRAY(SELECT t.digest FROM dedup.claim_texts t WHERE t.digest > v_after
                   ORDER BY t.digest LIMIT v_page_texts);
  PERFORM dedup.lock_and_index_claims(v_page);
  DELETE FROM dedup.unfinished_backfill;
  INSERT INTO dedup.unfinished_backfill
    SELECT v_page[v_page_texts] WHERE cardinality(v_page) = v_page_texts;
  RETURN NOT FOUND;
END $$;
