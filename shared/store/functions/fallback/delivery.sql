-- Delivers keys from a fallback home to their own home. A fallback home decides keys in place of
-- their own home (p_for), and queues each grant (`first` verdict) as an entry of its journal
-- (entries.sql). A background task of an instance reads a page of entries with journal_next_v1,
-- passes it to take_in_v1 in p_for (take_in.sql), and then acknowledges it here with
-- journal_moved_v1.
--
-- dedup.sides has one row for each p_for (state.sql). In it, `apart` means that p_for is
-- unreachable, and `at_once` that this home always decides its keys in topics with
-- `consistency: eventual`.

-- Returns the result that was stored with the entry's completion, if any.
CREATE OR REPLACE FUNCTION dedup.entry_result(p_entry dedup.journal) RETURNS SETOF dedup.results
  LANGUAGE sql STABLE AS $$
  SELECT * FROM dedup.results r
   WHERE dedup.has_result(p_entry.meta) AND r.digest = p_entry.digest AND r.fence = p_entry.fence
   LIMIT 1 $$;

-- Returns the queued entries for p_for after the id p_after as JSON, and marks them as in delivery.
-- The page ends with the entry whose result takes it over 4 MB. Only one process delivers at a
-- time: p_mover identifies the caller, which keeps its turn for 10 s after each call.
-- status: ok, wrong-home, or `another` if it is not p_mover's turn or p_for is unreachable again.
CREATE OR REPLACE FUNCTION dedup.journal_next_v1(p_home uuid, p_secret bytea, p_for text,
    p_mover uuid, p_limit int, p_after bigint DEFAULT 0, OUT status text, OUT ids bigint[],
    OUT entries text[]) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  v_now bigint := dedup.now_ms();
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  -- A turn that ends over 10 s from now is void too, because the clock was set back.
  UPDATE dedup.sides s SET mover = p_mover, mover_until_ms = v_now + 10000
   WHERE s.for_home = p_for AND NOT s.apart
     AND (s.mover = p_mover OR s.mover_until_ms NOT BETWEEN v_now AND v_now + 10000);
  IF NOT FOUND THEN status := 'another'; RETURN; END IF;
  IF p_after = 0 THEN PERFORM dedup.queue_deferred(p_for); END IF;
  ids := ARRAY(
    SELECT page.id
      FROM (SELECT sized.id, sum(sized.bytes) OVER (ORDER BY sized.id) - sized.bytes AS bytes_before
              FROM (SELECT j.id,
                           coalesce((SELECT octet_length(r.body) FROM dedup.entry_result(j) r), 0)
                             AS bytes
                      FROM dedup.journal j
                     WHERE j.for_home = p_for AND dedup.is_queued(j) AND j.id > p_after
                     ORDER BY j.id LIMIT p_limit) sized) page
     WHERE page.bytes_before <= 4194304 ORDER BY page.id);
  PERFORM dedup.mark_in_delivery(p_for, ids);
  -- This is a separate statement, so that it sees the commits that mark_in_delivery has waited for.
  entries := ARRAY(
    SELECT (to_jsonb(j) || coalesce(
              (SELECT jsonb_build_object('result', r) FROM dedup.entry_result(j) r), '{}'))::text
      FROM dedup.journal j WHERE j.for_home = p_for AND j.id = ANY (ids) ORDER BY j.id);
  status := 'ok';
END $$;

-- Removes the records of delivered grants from the writable segments (partitions of dedup.claims),
-- with their results, their readable keys (dedup.claim_texts) and their rows in the index of
-- unfinished claims.
CREATE OR REPLACE FUNCTION dedup.remove_delivered(p_digests uuid[], p_fences bigint[]) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_segment int;
BEGIN
  FOR v_segment IN SELECT s.segment_id FROM dedup.unfrozen_segments() s LOOP
    DELETE FROM dedup.claims c USING unnest(p_digests, p_fences) delivered(digest, fence)
     WHERE c.segment_id = v_segment AND c.digest = delivered.digest AND c.fence = delivered.fence;
  END LOOP;
  DELETE FROM dedup.results r USING unnest(p_digests, p_fences) delivered(digest, fence)
   WHERE r.digest = delivered.digest AND r.fence = delivered.fence;
  DELETE FROM dedup.claim_texts t USING unnest(p_digests, p_fences) delivered(digest, fence)
   WHERE t.digest = delivered.digest AND t.fence = delivered.fence;
  DELETE FROM dedup.unfinished_claims u USING unnest(p_digests, p_fences) delivered(digest, fence)
   WHERE u.digest = delivered.digest AND u.fence = delivered.fence;
END $$;

-- The time until which a claim that is delivered now may stay open in its key's home. Its token can
-- extend the lease there for as long as dedup.taken has its row, by up to one window at a time.
CREATE OR REPLACE FUNCTION dedup.delivered_open_until(p_entry dedup.journal) RETURNS bigint
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_entry.expires_ms = dedup.forever() THEN RETURN p_entry.expires_ms; END IF;
  RETURN (p_entry.expires_ms - p_entry.first_seen_ms) + greatest(
    dedup.now_ms() + dedup.entry_retention_ms(p_entry.meta, NULL, 0),
    dedup.origin_until(p_entry.first_seen_ms, greatest(p_entry.expires_ms, p_entry.ends_ms)));
END $$;

-- Deletes the entries that the key's home has received and merged, and their records in this home.
-- If this home decides `eventual` topics for p_for, the records of ended grants stay for their
-- window, so that it can recognise redeliveries by itself. Returns ok or wrong-home.
CREATE OR REPLACE FUNCTION dedup.journal_moved_v1(p_home uuid, p_secret bytea, p_for text,
    p_ids bigint[]) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  v_keeps_ended boolean := EXISTS (SELECT FROM dedup.sides s WHERE s.for_home = p_for AND s.at_once);
  v_locked      boolean := dedup.lock_layout();
  v_digests     uuid[];
  v_fences      bigint[];
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  WITH delivered AS (
    DELETE FROM dedup.journal j
     WHERE j.for_home = p_for AND j.id = ANY (p_ids)
       AND (dedup.is_in_delivery(j) OR NOT dedup.is_open(j.meta))
    RETURNING j.digest, j.fence, j.meta,
              CASE WHEN dedup.is_open(j.meta) THEN dedup.delivered_open_until(j) END AS open_until),
  -- Remember the claims that are still open, so that requests for their keys go to the key's home.
  delivered_open AS (
    INSERT INTO dedup.moved_open AS m (digest, until_ms)
      SELECT d.digest, max(d.open_until) FROM delivered d WHERE dedup.is_open(d.meta) GROUP BY 1
      ON CONFLICT (digest) DO UPDATE SET until_ms = greatest(m.until_ms, excluded.until_ms))
  SELECT array_agg(d.digest), array_agg(d.fence) INTO v_digests, v_fences
    FROM delivered d WHERE NOT v_keeps_ended OR dedup.is_open(d.meta);
  IF v_digests IS NULL THEN RETURN 'ok'; END IF;
  PERFORM dedup.remove_delivered(v_digests, v_fences);
  -- With v_keeps_ended, only open claims were removed. Those are never frozen or archived, so
  -- forget_here below is not needed, and it would also remove a later grant of the key.
  IF v_keeps_ended THEN RETURN 'ok'; END IF;
  -- Frozen segments and archives are read-only, so forget_here hides a record in one instead
  -- (forgets.sql).
  IF EXISTS (SELECT FROM dedup.segments s WHERE s.state IN ('frozen', 'cold'))
    OR EXISTS (SELECT FROM dedup.archives a WHERE a.state = 'live')
  THEN
    PERFORM dedup.forget_here(stored_digest) FROM unnest(dedup.stored_keys(ARRAY(
      SELECT key_digest FROM unnest(v_digests) key_digest
       WHERE NOT EXISTS (SELECT FROM dedup.journal j WHERE j.digest = key_digest)))) stored_digest;
  END IF;
  RETURN 'ok';
END $$;

-- Returns the time before which every grant that this home made for p_for has been delivered.
CREATE OR REPLACE FUNCTION dedup.delivered_until_v1(p_for text) RETURNS bigint
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
  SELECT least(dedup.now_ms(),
    (SELECT min(j.first_seen_ms) FROM dedup.journal j WHERE j.for_home = p_for)) $$;

GRANT EXECUTE ON FUNCTION dedup.journal_next_v1, dedup.journal_moved_v1, dedup.delivered_until_v1
  TO dedup_service;
