-- Stores and reads the texts of records. A text is a record's topic, group, key, owner and note.
-- Each claim that gets `first` writes one, with its fence (fencing token), so that operators can
-- list claims and a later claim can describe the previous attempt.
--
-- A text is in one of two places:
--   its claim's row    of dedup.claims, from the grant for as long as only the lease changes. The
--                      completion erases it there, so most claims touch no other table
--   dedup.claim_texts  after any other change, and from the start in a topic that keeps or searches
--                      its keys (keeps_text_in_row)
--
-- Only a transaction that has locked or written a record may write its row in dedup.claim_texts. It
-- must erase the text in the record's row, and update dedup.unfinished_claims (unfinished.sql).

-- Jobs and operators search the texts of state machines and of topics with keep_key = always.
CREATE OR REPLACE FUNCTION dedup.keeps_text_in_row(p_topic dedup.topic_state) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT p_topic.keep_key <> 'always' AND NOT dedup.is_machine(p_topic.rules) $$;

-- The text in a row, if it has one.
CREATE OR REPLACE FUNCTION dedup.text_in(p_row dedup.claims) RETURNS SETOF dedup.claim_texts
  LANGUAGE sql IMMUTABLE AS $$
  SELECT p_row.digest, p_row.fence, p_row.topic_id, p_row.grp, p_row.key, p_row.owner, NULL::text,
         p_row.replaced
   WHERE dedup.unindexed(p_row.topic_id IS NOT NULL) $$;

-- The text of a row that has already been read, wherever it is stored.
CREATE OR REPLACE FUNCTION dedup.text_of_row(p_row dedup.claims) RETURNS SETOF dedup.claim_texts
  LANGUAGE sql STABLE AS $$
  SELECT * FROM dedup.text_in(p_row)
  UNION ALL
  SELECT * FROM dedup.claim_texts t WHERE t.digest = p_row.digest AND t.fence = p_row.fence
  LIMIT 1 $$;

-- The text in the row of a claim, if it has one. Each probe opens only one segment (partition of
-- dedup.claims), and the first usually finds the claim.
CREATE OR REPLACE FUNCTION dedup.text_in_claim(p_digest uuid, p_fence bigint)
  RETURNS SETOF dedup.claim_texts LANGUAGE plpgsql STABLE ROWS 1
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_segment int;
BEGIN
  FOR v_segment IN SELECT s.segment_id FROM dedup.unfrozen_segments() s ORDER BY 1 DESC LOOP
    RETURN QUERY
    SELECT claim_text.* FROM dedup.claims claim, dedup.text_in(claim) claim_text
     WHERE claim.segment_id = v_segment AND claim.digest = p_digest AND claim.fence = p_fence;
    EXIT WHEN FOUND;
  END LOOP;
END $$;

-- The text of a record, wherever it is stored.
CREATE OR REPLACE FUNCTION dedup.text_of(p_digest uuid, p_fence bigint, p_meta int)
  RETURNS SETOF dedup.claim_texts LANGUAGE sql STABLE AS $$
  SELECT * FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = p_fence
  UNION ALL
  SELECT * FROM dedup.text_in_claim(p_digest, p_fence) WHERE NOT dedup.is_done(p_meta)
  LIMIT 1 $$;

-- The texts in all rows of dedup.claims.
CREATE OR REPLACE VIEW dedup.texts_in_rows AS
  SELECT digest, fence, topic_id, grp, key, owner, NULL::text AS note, replaced
    FROM dedup.claims WHERE topic_id IS NOT NULL;

-- Every text, at most one per digest.
CREATE OR REPLACE VIEW dedup.all_texts AS
  WITH in_rows AS MATERIALIZED (SELECT * FROM dedup.texts_in_rows)
  SELECT * FROM in_rows
  UNION ALL
  SELECT * FROM dedup.claim_texts x
   WHERE NOT EXISTS (SELECT FROM in_rows r WHERE r.digest = x.digest);
GRANT SELECT ON dedup.all_texts TO dedup_janitor;

-- Writes each text to dedup.claim_texts, replacing any earlier text of its key.
CREATE OR REPLACE FUNCTION dedup.save_texts(p_texts dedup.claim_texts[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.claim_texts SELECT (item.text).* FROM (SELECT unnest(p_texts) AS text) item
    ON CONFLICT (digest) DO UPDATE SET
      fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
      owner = excluded.owner, note = excluded.note, replaced = excluded.replaced;
END $$;

-- Saves the texts of rows that the caller has just overwritten or deleted.
CREATE OR REPLACE FUNCTION dedup.save_texts_in(p_rows dedup.claims[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.save_texts(array_agg(claim_text))
     FROM (SELECT unnest(p_rows) AS stored) old, dedup.text_in(old.stored) claim_text
   HAVING count(*) > 0;
END $$;

-- A page of a topic's texts after a digest, in digest order. Only dedup.claim_texts has that order,
-- so the first page, whose p_after is the nil UUID, moves the others there.
CREATE OR REPLACE FUNCTION dedup.texts_of_topic(p_topic int, p_after uuid, p_limit int)
  RETURNS dedup.claim_texts[] LANGUAGE plpgsql AS $$
BEGIN
  IF p_after = '00000000-0000-0000-0000-000000000000' THEN
    PERFORM dedup.lock_and_index_claims(ARRAY(
      SELECT in_row.digest FROM dedup.texts_in_rows in_row WHERE in_row.topic_id = p_topic));
  END IF;
  RETURN ARRAY(SELECT claim_text FROM dedup.claim_texts claim_text
                WHERE claim_text.topic_id = p_topic AND claim_text.digest > p_after
                ORDER BY claim_text.digest LIMIT p_limit);
END $$;

-- Deletes the text of a record that the caller has deleted.
CREATE OR REPLACE FUNCTION dedup.delete_text(p_digest uuid, p_fence bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = p_fence;
  PERFORM dedup.index_claims(ARRAY[p_digest]);
END $$;

-- Deletes the texts of records in a segment (partition of dedup.claims) that is being dropped
-- (janitor/drop.sql). Returns how many it skipped because they were locked.
CREATE OR REPLACE FUNCTION dedup.delete_unlocked_texts(p_digests uuid[], p_fences bigint[])
  RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  v_locked int;
BEGIN
  WITH found AS MATERIALIZED (
    SELECT claim_text.digest, claim_text.fence
      FROM unnest(p_digests, p_fences) item(digest, fence)
      JOIN dedup.claim_texts claim_text USING (digest, fence)),
  deleted AS (
    DELETE FROM dedup.claim_texts target WHERE target.digest = ANY (ARRAY(
      SELECT claim_text.digest
        FROM found candidate
        JOIN dedup.claim_texts claim_text USING (digest, fence)
         FOR UPDATE OF claim_text SKIP LOCKED))
    RETURNING 1)
  SELECT (SELECT count(*) FROM found) - (SELECT count(*) FROM deleted) INTO v_locked;
  RETURN v_locked;
END $$;

-- Deletes the texts of records that have ended.
CREATE OR REPLACE FUNCTION dedup.delete_texts(p_digests uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.claim_texts t WHERE t.digest = ANY (p_digests);
  IF FOUND THEN DELETE FROM dedup.unfinished_claims u WHERE u.digest = ANY (p_digests); END IF;
END $$;
