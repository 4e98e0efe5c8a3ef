-- Stores and reads the texts of records. A text is a record's topic, group, key, owner and note:
-- dedup.claims has only a digest, the hash of the key. Each claim that gets `first` writes a text,
-- with its fence (fencing token), so that operators can list claims and a later claim can describe
-- the previous attempt.
--
-- Most claims complete before anything reads their texts, so a batch packs up to 32 into the arrays
-- of one row of dedup.packed_texts, which is never updated. A packed text is current only while a
-- record with its fence exists and is not done. To unpack a text is to give it a row of its own in
-- dedup.claim_texts, which takes precedence. That happens if the text changes, outlives its claim,
-- or is still current when sweep_packed_texts_v1 removes its packed row. A row per claim, with
-- its indexes and its deletion, would cost nearly as much as the claim itself.
--
-- Only a transaction that has locked or written a record may write its row in dedup.claim_texts. It
-- must then update dedup.unfinished_claims, from which claims are listed (unfinished.sql).

-- Returns a claim's text, if it is packed. Its record may have ended since. The fences of a packed
-- row lie in one aligned block of 32, and `p_fence & -32` rounds down to the start of that block.
CREATE OR REPLACE FUNCTION dedup.packed_text(p_digest uuid, p_fence bigint)
  RETURNS SETOF dedup.claim_texts LANGUAGE sql STABLE AS $$
  SELECT p_digest, p_fence, coalesce(pack.topic_ids[pack.slot], pack.topic_id),
         pack.groups[pack.slot], pack.keys[pack.slot], pack.owners[pack.slot], NULL::text,
         pack.replaced[pack.slot]
    FROM (SELECT *, array_position(pack.fences, p_fence) AS slot
            FROM dedup.packed_texts pack
           WHERE pack.first_fence BETWEEN p_fence & -32 AND p_fence
             AND p_fence = ANY (pack.fences)
           ORDER BY pack.first_fence DESC
           LIMIT 1) pack
   WHERE pack.digests[pack.slot] = p_digest $$;

-- The text of a record, wherever it is stored.
CREATE OR REPLACE FUNCTION dedup.text_of(p_digest uuid, p_fence bigint, p_meta int)
  RETURNS SETOF dedup.claim_texts LANGUAGE sql STABLE AS $$
  SELECT * FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = p_fence
  UNION ALL
  SELECT * FROM dedup.packed_text(p_digest, p_fence) WHERE NOT dedup.is_done(p_meta)
  LIMIT 1 $$;

-- Returns the topics of a packed row's texts. In a row without topic_ids, all have topic_id.
CREATE OR REPLACE FUNCTION dedup.packed_topics(p_pack dedup.packed_texts) RETURNS int[]
  LANGUAGE sql IMMUTABLE AS $$ SELECT coalesce(p_pack.topic_ids, ARRAY[p_pack.topic_id]) $$;

-- Returns the texts of a packed row whose records are not done, and that have not been unpacked.
-- The janitor moves unfinished claims to newer segments (partitions of dedup.claims), hence
-- `segment_id >=`. The CASE skips the second probe for a claim that is done.
CREATE OR REPLACE FUNCTION dedup.current_texts(p_pack dedup.packed_texts)
  RETURNS SETOF dedup.claim_texts LANGUAGE sql STABLE AS $$
  SELECT item.digest, item.fence, coalesce(item.topic_id, p_pack.topic_id), item.grp,
         item.key, item.owner, NULL::text, item.replaced
    FROM (SELECT unnest(p_pack.digests) AS digest, unnest(p_pack.fences) AS fence,
                 unnest(p_pack.topic_ids) AS topic_id, unnest(p_pack.groups) AS grp,
                 unnest(p_pack.keys) AS key, unnest(p_pack.owners) AS owner,
                 unnest(p_pack.replaced) AS replaced) item
   WHERE CASE WHEN (SELECT NOT dedup.is_done(c.meta) FROM dedup.claims c
                     WHERE c.segment_id >= p_pack.segment_id
                       AND c.digest = item.digest AND c.fence = item.fence
                     LIMIT 1)
              THEN (SELECT unpacked.fence FROM dedup.claim_texts unpacked
                     WHERE unpacked.digest = item.digest)
                   IS DISTINCT FROM item.fence END $$;

-- Every text, at most one per digest. Each read probes the records of all packed texts.
CREATE OR REPLACE VIEW dedup.all_texts AS
  WITH packed AS MATERIALIZED (SELECT t.* FROM dedup.packed_texts p, dedup.current_texts(p) t)
  SELECT * FROM packed
  UNION ALL
  SELECT * FROM dedup.claim_texts x
   WHERE NOT EXISTS (SELECT FROM packed p WHERE p.digest = x.digest);
GRANT SELECT ON dedup.all_texts TO dedup_janitor;
GRANT EXECUTE ON FUNCTION dedup.current_texts TO dedup_janitor;

-- Writes each text to its own row, replacing any earlier text of its key.
CREATE OR REPLACE FUNCTION dedup.save_texts(p_texts dedup.claim_texts[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.claim_texts SELECT (item.text).* FROM (SELECT unnest(p_texts) AS text) item
    ON CONFLICT (digest) DO UPDATE SET
      fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
      owner = excluded.owner, note = excluded.note, replaced = excluded.replaced;
END $$;

-- Whether a topic's texts are packed. Those of state machines and of topics with keep_key = always
-- are not, because jobs and operators search them.
CREATE OR REPLACE FUNCTION dedup.packs_texts(p_topic dedup.topic_state) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT p_topic.keep_key <> 'always' AND NOT dedup.is_machine(p_topic.rules) $$;

-- Stores the texts of newly accepted keys. p_packs is the result of packs_texts. The last three
-- arrays may be null. The fences of a packed row lie in one aligned block of 32, so that
-- packed_text can find it.
CREATE OR REPLACE FUNCTION dedup.store_texts(p_packs boolean, p_topics int[], p_segment int,
    p_digests uuid[], p_fences bigint[], p_groups text[], p_keys text[], p_owners text[],
    p_replaced jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_now  bigint := dedup.now_ms();
  v_from int := 1;
  v_to   int;
BEGIN
  IF NOT p_packs THEN
    PERFORM dedup.save_texts(ARRAY(
      SELECT (unnest(p_digests), unnest(p_fences), unnest(p_topics), unnest(p_groups),
              unnest(p_keys), unnest(p_owners), /* note: */ NULL,
              unnest(p_replaced))::dedup.claim_texts));
    RETURN;
  END IF;
  WHILE v_from <= cardinality(p_fences) LOOP
    v_to := v_from;
    WHILE p_fences[v_to + 1] BETWEEN p_fences[v_from] AND p_fences[v_from] | 31 LOOP
      v_to := v_to + 1;
    END LOOP;
    INSERT INTO dedup.packed_texts VALUES (
      p_fences[v_from], v_now, p_segment, p_topics[v_from], p_digests[v_from:v_to],
      p_fences[v_from:v_to], p_groups[v_from:v_to], p_keys[v_from:v_to], p_owners[v_from:v_to],
      p_replaced[v_from:v_to], p_topics[v_from:v_to]);
    v_from := v_to + 1;
  END LOOP;
END $$;

-- Gives the texts of these claims rows of their own, and indexes the claims as they are now.
CREATE OR REPLACE FUNCTION dedup.unpack_texts(p_digests uuid[], p_fences bigint[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.save_texts(ARRAY(
    SELECT packed
      FROM (SELECT unnest(p_digests) AS digest, unnest(p_fences) AS fence) item,
           dedup.packed_text(item.digest, item.fence) packed
     WHERE (SELECT unpacked.fence FROM dedup.claim_texts unpacked
             WHERE unpacked.digest = packed.digest) IS DISTINCT FROM packed.fence));
  PERFORM dedup.index_claims(p_digests);
END $$;

-- Unpacks the texts of all claims of a topic, and locks those claims.
CREATE OR REPLACE FUNCTION dedup.unpack_topic(p_topic int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.unpack_texts(array_agg(claim_text.digest), array_agg(claim_text.fence))
     FROM dedup.packed_texts pack, dedup.current_texts(pack) claim_text,
          LATERAL (SELECT FROM dedup.claims c
                    WHERE c.segment_id >= pack.segment_id
                      AND c.digest = claim_text.digest AND c.fence = claim_text.fence
                      AND NOT dedup.is_done(c.meta)
                    LIMIT 1 FOR SHARE) locked
    WHERE p_topic = ANY (dedup.packed_topics(pack)) AND claim_text.topic_id = p_topic;
END $$;

-- A page of a topic's texts after a digest, in digest order. Packed texts have no index by digest,
-- so the first page, whose p_after is the nil UUID, unpacks them.
CREATE OR REPLACE FUNCTION dedup.texts_of_topic(p_topic int, p_after uuid, p_limit int)
  RETURNS dedup.claim_texts[] LANGUAGE plpgsql AS $$
BEGIN
  IF p_after = '00000000-0000-0000-0000-000000000000' THEN
    PERFORM dedup.unpack_topic(p_topic);
  END IF;
  RETURN ARRAY(SELECT claim_text FROM dedup.claim_texts claim_text
                WHERE claim_text.topic_id = p_topic AND claim_text.digest > p_after
                ORDER BY claim_text.digest LIMIT p_limit);
END $$;

-- Deletes the text of a record that the caller has deleted. A packed text needs no deletion,
-- because it does not count without its record.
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

-- Deletes the texts of records that have ended. A packed row that also holds other claims is left
-- to sweep_packed_texts_v1, because locking it would make those wait for this transaction.
CREATE OR REPLACE FUNCTION dedup.delete_texts(p_digests uuid[], p_fences bigint[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  -- An old snapshot cannot see a text that the sweep has unpacked since. Unpacking it again then
  -- raises a serialization failure.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    PERFORM dedup.unpack_texts(p_digests, p_fences);
  END IF;
  WITH packed AS (
    DELETE FROM dedup.packed_texts p
     WHERE p.first_fence = ANY (p_fences) AND p.digests <@ p_digests)
  DELETE FROM dedup.claim_texts t WHERE t.digest = ANY (p_digests);
  IF FOUND THEN DELETE FROM dedup.unfinished_claims u WHERE u.digest = ANY (p_digests); END IF;
END $$;

-- Whether to sweep a packed row: never in its first second, and always after 30 s. In between, only
-- once its first claim has stopped running. Until then the others probably run too, and will
-- complete without being unpacked. 30 s is the default lease, and abs() covers a clock that was set
-- back.
CREATE OR REPLACE FUNCTION dedup.is_sweep_due(p_pack dedup.packed_texts, p_now bigint)
  RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF abs(p_now - p_pack.packed_ms) NOT BETWEEN 1000 AND 30000 THEN
    RETURN abs(p_now - p_pack.packed_ms) > 1000;
  END IF;
  RETURN NOT EXISTS (
    SELECT FROM dedup.claims c
     WHERE c.segment_id >= p_pack.segment_id
       AND c.digest = p_pack.digests[1] AND c.fence = p_pack.first_fence
       AND dedup.is_running(c.meta));
END $$;

-- The sweep, which instances and the janitor run: removes one page of the packed rows that are due,
-- and unpacks their current texts. It waits for no record, so a row stays if another transaction
-- has locked one of its claims. Returns the next p_after, or null at the end.
CREATE OR REPLACE FUNCTION dedup.sweep_packed_texts_v1(p_after bigint) RETURNS bigint
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms'
  SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off AS $$
DECLARE
  v_page_texts constant int := 512;   -- small, because requests wait for a page's locks
  v_now        bigint := dedup.now_ms();
  v_page       bigint[];
  v_texts      dedup.claim_texts[];
  v_staying    bigint[];
BEGIN
  IF NOT dedup.try_lock_text_sweep() THEN RETURN NULL; END IF;
  v_page := ARRAY(
    SELECT pack.first_fence
      FROM (SELECT pack.first_fence,
                   sum(cardinality(pack.fences)) OVER (ORDER BY pack.first_fence) AS texts
              FROM dedup.packed_texts pack
             WHERE pack.first_fence > p_after AND dedup.is_sweep_due(pack, v_now)
             ORDER BY pack.first_fence
             LIMIT v_page_texts) pack
     WHERE pack.texts <= v_page_texts);
  IF v_page = '{}' THEN RETURN NULL; END IF;
  -- is_locked is true if this call got the claim's lock, and null if it skipped the claim.
  SELECT array_agg(claim_text) FILTER (WHERE claim_lock.is_locked),
         array_agg(pack.first_fence) FILTER (WHERE claim_lock.is_locked IS NULL)
    INTO v_texts, v_staying
    FROM dedup.packed_texts pack
   CROSS JOIN dedup.current_texts(pack) claim_text
    LEFT JOIN LATERAL (
      SELECT true AS is_locked FROM dedup.claims c
       WHERE c.segment_id >= pack.segment_id
         AND c.digest = claim_text.digest AND c.fence = claim_text.fence
         AND NOT dedup.is_done(c.meta)
       LIMIT 1 FOR SHARE SKIP LOCKED) claim_lock ON true
   WHERE pack.first_fence = ANY (v_page);
  -- With the records locked, this sees each text that a request unpacked and changed meanwhile.
  PERFORM dedup.unpack_texts(array_agg(claim_text.digest), array_agg(claim_text.fence))
     FROM unnest(v_texts) claim_text HAVING count(*) > 0;
  DELETE FROM dedup.packed_texts target WHERE target.first_fence = ANY (ARRAY(
    SELECT pack.first_fence FROM dedup.packed_texts pack
     WHERE pack.first_fence = ANY (v_page) AND (pack.first_fence = ANY (v_staying)) IS NOT TRUE
       FOR UPDATE SKIP LOCKED));
  -- If this commit is lost, the texts are still packed.
  PERFORM set_config('synchronous_commit', 'off', true);
  RETURN v_page[cardinality(v_page)];
END $$;
GRANT EXECUTE ON FUNCTION dedup.sweep_packed_texts_v1 TO dedup_service, dedup_janitor;
