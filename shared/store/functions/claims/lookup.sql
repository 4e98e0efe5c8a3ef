-- Finds the records of keys, for checks, claims and every other reader. A key is stored under its
-- digest (a hash), in a segment (a partition of dedup.claims) or in an archive (archives.sql). A
-- candidate is a digest that a Bloom filter has matched, and its location is that filter's segment
-- id or negated archive id. The entry point, find_records, returns a dedup.found with these arrays:
--   stored    every row that was read
--   records   by digest, a dedup.found_record: the row that counts, also decoded as a dedup.fact
--   archived  by digest, the archived record as a dedup.fact
--
-- The SQL functions here are inlined, and OFFSET 0 keeps each lateral subquery an index probe.
-- The PL/pgSQL functions are STABLE, so all their statements share one snapshot and cannot miss a
-- record that is moving to another segment or archive.

-- The segments that can still change, and so can have unfinished claims.
CREATE OR REPLACE FUNCTION dedup.unfrozen_segments() RETURNS SETOF dedup.segments
  LANGUAGE sql STABLE AS $$
  SELECT * FROM dedup.segments s WHERE s.state IN ('open', 'next', 'sealed') $$;

-- Returns a row with its times converted from offsets to its segment's origin_ms into Unix
-- milliseconds, or nothing if lookups must ignore it. A frozen segment is being archived, and is
-- read-only. Only its completed rows count, because its unfinished claims continue in a newer
-- segment. If an operator deletes one of its keys, a row in dedup.tombstones, whose `place` is the
-- segment's id, hides it. A cold segment has been archived, but stays readable for transactions
-- that read the list of segments before that.
CREATE OR REPLACE FUNCTION dedup.decode_row(p_row dedup.claims)
  RETURNS TABLE (segment_id int, digest uuid, fence bigint, request_hash bigint, fingerprint int,
                 first_seen bigint, expires bigint, ends bigint, meta int, frozen boolean)
  LANGUAGE sql STABLE AS $$
  SELECT p_row.segment_id, p_row.digest, p_row.fence, p_row.request_hash, p_row.fingerprint,
         dedup.t_out(segment.origin_ms, p_row.first_seen),
         dedup.t_out(segment.origin_ms, p_row.expires),
         dedup.t_out(segment.origin_ms, p_row.ends),
         p_row.meta, segment.state IN ('frozen', 'cold')
    FROM dedup.segments segment
   WHERE segment.segment_id = p_row.segment_id
     AND (segment.state IN ('open', 'next', 'sealed')
          OR segment.state IN ('frozen', 'cold') AND dedup.is_done(p_row.meta) AND NOT EXISTS (
               SELECT FROM dedup.tombstones tombstone
                WHERE tombstone.digest = p_row.digest
                  -- unindexed() makes the planner search by digest, not by place.
                  AND dedup.unindexed(tombstone.place = p_row.segment_id)))
  OFFSET 0 $$;

-- Returns the result of decode_row as a dedup.found_record, with the columns by which choose_rows
-- ranks the rows of one digest.
CREATE OR REPLACE FUNCTION dedup.as_record(p_row dedup.claims, p_now bigint)
  RETURNS TABLE (record dedup.found_record, digest uuid, present_until bigint, precedence int,
                 fence bigint) LANGUAGE sql STABLE AS $$
  SELECT ((dedup.kind_found(), decoded.digest, decoded.fence, decoded.request_hash,
           decoded.fingerprint, decoded.first_seen, decoded.expires, decoded.ends, decoded.meta,
           p_now)::dedup.fact,
          p_row, decoded.frozen, NULL)::dedup.found_record,
         decoded.digest,
         dedup.present_until(decoded.meta, decoded.expires, decoded.ends),
         dedup.row_precedence(decoded.meta),
         decoded.fence
    FROM dedup.decode_row(p_row) decoded $$;

-- Returns the rows of the candidates, each from the segment whose Bloom filter matched it.
CREATE OR REPLACE FUNCTION dedup.find_candidate_rows(p_candidates uuid[], p_locations int[])
  RETURNS dedup.claims[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(
    SELECT ROW(hit.*)::dedup.claims
      FROM (SELECT unnest(p_candidates) AS digest, unnest(p_locations) AS segment) candidate,
           LATERAL (SELECT * FROM dedup.claims claim
                     WHERE claim.segment_id = candidate.segment AND claim.digest = candidate.digest
                    OFFSET 0) hit);
END $$;

-- Searches p_archives for all digests, and the archive of each candidate for that candidate.
-- Returns at most one record per digest, or null. A key that is found counts even if another
-- archive is unreadable. If several archives have the key, an entry with details (a fingerprint or
-- inbox receipt) wins over an imported one without, as its row did before it was archived.
CREATE OR REPLACE FUNCTION dedup.find_archived(p_digests uuid[], p_archives int[],
    p_candidates uuid[], p_locations int[], p_now bigint)
  RETURNS dedup.fact[] LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_entries dedup.block_entry[];
BEGIN
  IF p_archives <> '{}' THEN
    SELECT p_candidates || array_agg(hit.digest), p_locations || array_agg(-hit.archive)
      INTO p_candidates, p_locations
      FROM dedup.probe_filters(p_digests, p_archives) hit;
    IF coalesce(cardinality(p_candidates), 0) = 0 THEN RETURN NULL; END IF;
  END IF;
  -- From here on, p_candidates, p_archives and v_entries have one element per entry that was found.
  SELECT array_agg(candidate.digest), array_agg(-candidate.location), array_agg(entry)
    INTO p_candidates, p_archives, v_entries
    FROM (SELECT unnest(p_candidates) AS digest, unnest(p_locations) AS location) candidate
   CROSS JOIN dedup.archived_entry(candidate.digest, -candidate.location) entry
   WHERE candidate.location < 0;
  -- False positives of the filters end here, without the start-up cost of the next statement.
  IF p_candidates IS NULL THEN RETURN NULL; END IF;
  -- An entry's `class` is an index into its archive's list of expiries and flags. An archive stores
  -- no fence (fencing token), so 0 stands for it. Without an exact first_seen, the record has the
  -- archive's time range in first_seen and `ends`.
  RETURN ARRAY(
    SELECT DISTINCT ON (matched.digest)
           CASE WHEN archived.expires IS NULL
             THEN dedup.fact_without_record(dedup.kind_unreadable(), matched.digest, p_now)
             ELSE (dedup.kind_archived(), matched.digest, 0, coalesce(matched.inbox_receipt, 0),
                   coalesce(matched.fingerprint, 0), coalesce(matched.first_seen, archived.from_ms),
                   archived.expires, coalesce(matched.first_seen, archived.to_ms),
                   dedup.with_receipt(dedup.archived_meta(archived.flags), matched.inbox_receipt),
                   p_now)::dedup.fact END
      FROM unnest(p_candidates, p_archives, v_entries) matched(digest, archive)
     CROSS JOIN dedup.record_of_class(matched.digest, matched.archive, matched.class, p_now) archived
     ORDER BY matched.digest, matched.fingerprint IS NULL AND matched.inbox_receipt IS NULL,
              archived.expires DESC NULLS LAST, matched.archive DESC);
END $$;

-- Returns the rows and the archived records of the digests, in no order, or null if there are none.
-- It searches the context's segments and archives for every digest, and each candidate's location
-- for that candidate.
CREATE OR REPLACE FUNCTION dedup.search_records(p_context dedup.context, p_digests uuid[],
    p_candidates uuid[], p_locations int[]) RETURNS dedup.found LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_rows     dedup.claims[] := '{}';
  v_archived dedup.fact[];
  v_found    dedup.found;
BEGIN
  IF cardinality(p_context.segments) = 1 THEN
    -- This form opens only one partition.
    v_rows := ARRAY(
      SELECT ROW(claim.*)::dedup.claims FROM dedup.claims claim
       WHERE claim.segment_id = p_context.segments[1] AND claim.digest = ANY (p_digests));
  ELSIF cardinality(p_context.segments) > 1 THEN
    v_rows := ARRAY(
      SELECT ROW(hit.*)::dedup.claims
        FROM unnest(p_context.segments) segment,
             LATERAL (SELECT * FROM dedup.claims claim
                       WHERE claim.segment_id = segment AND claim.digest = ANY (p_digests)
                      OFFSET 0) hit);
  END IF;
  IF 0 < ANY (p_locations) THEN
    v_rows := v_rows || dedup.find_candidate_rows(p_candidates, p_locations);
  END IF;
  IF 0 > ANY (p_locations) OR cardinality(p_context.archives) > 0 THEN
    v_archived := dedup.find_archived(p_digests, p_context.archives, p_candidates, p_locations,
                                      p_context.now_ms);
  END IF;
  IF cardinality(v_rows) > 0 THEN v_found.stored := v_rows; END IF;
  IF cardinality(v_archived) > 0 THEN v_found.archived := v_archived; END IF;
  RETURN v_found;
END $$;

-- Puts the result of search_records in the order of p_digests, with null for a new key. It leaves
-- out the records of other digests: the full join gives them no position, so they sort after the
-- LIMIT.
CREATE OR REPLACE FUNCTION dedup.arrange_records(p_found dedup.found, p_digests uuid[], p_now bigint)
  RETURNS dedup.found LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_found.stored IS NOT NULL THEN
    p_found.records := dedup.choose_rows(p_digests, p_found.stored, p_now);
  END IF;
  IF p_found.archived IS NOT NULL THEN
    p_found.archived := ARRAY(
      SELECT hit.record
        FROM unnest(p_digests) WITH ORDINALITY wanted(digest, item)
        FULL JOIN (SELECT unnest(p_found.archived) AS record) hit
          ON (hit.record).digest = wanted.digest
       ORDER BY wanted.item
       LIMIT cardinality(p_digests));
  END IF;
  RETURN p_found;
END $$;

-- Returns what is stored for each digest, or null if all are new. The digests may have any order.
CREATE OR REPLACE FUNCTION dedup.find_records(p_context dedup.context, p_digests uuid[],
    p_candidates uuid[], p_locations int[]) RETURNS dedup.found LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_found dedup.found := dedup.search_records(p_context, p_digests, p_candidates, p_locations);
BEGIN
  IF v_found IS NULL THEN RETURN NULL; END IF;
  RETURN dedup.arrange_records(v_found, p_digests, p_context.now_ms);
END $$;

-- Returns, for each digest, the row that is its record, or null. A key can have rows in several
-- segments. An unexpired row wins, then the state decides (done, then open, then released), and
-- then the highest fence. Reservations (placeholder rows; see dedup.reserve_keys) are ignored, and
-- a claim that is held in doubt is returned as never expiring (holds.sql).
CREATE OR REPLACE FUNCTION dedup.choose_rows(p_digests uuid[], p_rows dedup.claims[], p_now bigint)
  RETURNS dedup.found_record[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  -- Unlike a left join, a full join is never planned as a nested loop, which would be quadratic.
  -- The LIMIT drops the rows of other digests, which sort last.
  RETURN ARRAY(
    SELECT DISTINCT ON (wanted.item)
           CASE WHEN hit.is_held THEN dedup.without_expiry(hit.record) ELSE hit.record END
      FROM unnest(p_digests) WITH ORDINALITY wanted(digest, item)
      FULL JOIN (SELECT decoded.*,
                        CASE WHEN dedup.is_open((claim.stored).meta)
                             THEN dedup.is_held_row(claim.stored, p_now)
                             ELSE false END AS is_held
                   FROM (SELECT unnest(p_rows) AS stored) claim,
                        dedup.as_record(claim.stored, p_now) decoded
                  WHERE NOT dedup.is_reservation(decoded.fence)) hit ON hit.digest = wanted.digest
     ORDER BY wanted.item, p_now >= hit.present_until AND NOT hit.is_held, hit.precedence,
              hit.fence DESC
     LIMIT cardinality(p_digests));
END $$;

-- Returns the result that was stored when the claim with p_fence was completed. Once its retention
-- has ended, only its hash is returned. Fence 0 stands for an archived record, whose fence is
-- unknown. No result outlives its record's window, so any unexpired result of the digest belongs to
-- that record. keep_until_ms = 0 means that the result has no time limit of its own.
CREATE OR REPLACE FUNCTION dedup.result_of(p_digest uuid, p_fence bigint, p_now bigint,
    OUT status int, OUT omitted boolean, OUT keep_until_ms bigint, OUT media_type text,
    OUT headers text, OUT body bytea, OUT result_hash uuid)
  RETURNS SETOF record LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN retention.kept THEN result.status::int END,
         result.omitted OR NOT retention.kept,
         CASE WHEN retention.kept THEN nullif(result.keep_until_ms, 0) END,
         CASE WHEN retention.kept THEN result.media_type END,
         CASE WHEN retention.kept THEN result.headers ELSE '{}' END,
         CASE WHEN retention.kept THEN result.body END,
         result.result_hash
    FROM dedup.results result,
         LATERAL (SELECT result.keep_until_ms <= 0 OR p_now < result.keep_until_ms AS kept) retention
   WHERE result.digest = p_digest
     AND (result.fence = p_fence OR p_fence = 0 AND result.keep_until_ms > p_now)
   ORDER BY result.fence DESC
   LIMIT 1 $$;
