-- Deletes or updates rows of dedup.claims that a lookup has read without locking them, for example
-- to take over or finish a claim. If a row is no longer exactly as it was read, these functions
-- raise SQLSTATE DD998, and the caller reads it again and retries. A digest is the hash of a key,
-- a segment is a partition of dedup.claims, and a dedup.fact is a decoded record.
--
-- No statement joins a segment, because a join that is planned on an empty one reads all of it.
-- The digests are sorted instead, so that width_bucket finds a row's position in the arrays by
-- binary search, and so that overlapping calls lock in the same order.

-- Deletes the rows. A frozen segment is being archived and cannot change, so a row in
-- dedup.tombstones hides its row instead; its `place` is the segment's id. Even an expired row
-- needs one, because the segment's archive rounds expiries up, and would bring the key back.
CREATE OR REPLACE FUNCTION dedup.delete_rows(p_rows dedup.claims[], p_is_frozen boolean[])
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_segment   int;
  v_is_frozen boolean;
  v_digests   uuid[];
  v_rows      dedup.claims[];
  v_deleted   int;
BEGIN
  FOR v_segment, v_is_frozen, v_digests, v_rows IN
    SELECT sorted.segment, sorted.is_frozen, array_agg(sorted.digest), array_agg(sorted.stored)
      FROM (SELECT (item.stored).segment_id AS segment, item.is_frozen, (item.stored).digest,
                   item.stored
              FROM (SELECT unnest(p_rows) AS stored, unnest(p_is_frozen) AS is_frozen) item
             ORDER BY 1, 2, 3) sorted
     GROUP BY 1, 2
  LOOP
    IF v_is_frozen THEN
      INSERT INTO dedup.tombstones (digest, place) SELECT unnest(v_digests), v_segment
        ON CONFLICT DO NOTHING;
    ELSE
      DELETE FROM dedup.claims claim
       WHERE claim.segment_id = v_segment AND claim.digest = ANY (v_digests)
         AND claim = v_rows[width_bucket(claim.digest, v_digests)];
      GET DIAGNOSTICS v_deleted = ROW_COUNT;
      IF v_deleted < cardinality(v_digests) THEN PERFORM dedup.raise_record_changed(); END IF;
    END IF;
  END LOOP;
END $$;

-- Overwrites each row with the record at the same position in p_facts, except for its segment. A
-- row's times are offsets from its segment's base time (origin_ms), and dedup.t_in converts them.
-- p_texts says what becomes of a text in the row (texts.sql):
--   keep   it stays, which is right only if just the lease changes
--   move   it moves to dedup.claim_texts, under the old fence
--   erase  it is lost
CREATE OR REPLACE FUNCTION dedup.update_rows(p_rows dedup.claims[], p_facts dedup.fact[],
    p_texts text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_segment int;
  v_origin  bigint;
  v_digests uuid[];
  v_rows    dedup.claims[];
  v_records dedup.fact[];
  v_updated int;
BEGIN
  FOR v_segment, v_origin, v_digests, v_rows, v_records IN
    SELECT sorted.segment,
           (SELECT s.origin_ms FROM dedup.segments s WHERE s.segment_id = sorted.segment),
           array_agg(sorted.digest), array_agg(sorted.stored), array_agg(sorted.record)
      FROM (SELECT (item.stored).segment_id AS segment, (item.stored).digest, item.stored,
                   item.record
              FROM (SELECT unnest(p_rows) AS stored, unnest(p_facts) AS record) item
             ORDER BY 1, 2) sorted
     GROUP BY 1
  LOOP
    -- OFFSET 0 makes the binary search run once per row, instead of once per column.
    UPDATE dedup.claims claim
       SET (fence, meta, request_hash, fingerprint, first_seen, expires, ends) = (
             SELECT (changed.record).fence, (changed.record).meta,
                    (changed.record).request_hash, (changed.record).fingerprint,
                    dedup.t_in(v_origin, (changed.record).first_seen),
                    dedup.t_in(v_origin, (changed.record).expires),
                    dedup.t_in(v_origin, (changed.record).ends)
               FROM (SELECT v_records[width_bucket(claim.digest, v_digests)] AS record
                     OFFSET 0) changed),
           (topic_id, grp, key, owner, replaced) = (
             SELECT claim.topic_id, claim.grp, claim.key, claim.owner, claim.replaced
              WHERE p_texts = 'keep')
     WHERE claim.segment_id = v_segment AND claim.digest = ANY (v_digests)
       AND claim = v_rows[width_bucket(claim.digest, v_digests)];
    GET DIAGNOSTICS v_updated = ROW_COUNT;
    IF v_updated < cardinality(v_digests) THEN PERFORM dedup.raise_record_changed(); END IF;
  END LOOP;
  IF p_texts = 'move' THEN PERFORM dedup.save_texts_in(p_rows); END IF;
END $$;
