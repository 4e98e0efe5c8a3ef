-- Changes which segments (partitions of dedup.claims) and archives a lookup searches. The janitor
-- calls these functions when it has built an archive, or when a segment or archive has expired.
-- Each checks its own conditions and is one short transaction. A segment or archive that it takes
-- out of use stays readable until the transactions that may still use it have ended. Until then its
-- row has `settled = false` (settle.sql).
--
-- An archive is built from its inputs: at level 0 one frozen (immutable) segment, and at higher
-- levels the archives that it merges. An imported archive has none. A forget is an operator's
-- deletion of a key, so that it can be accepted again. Frozen segments and archives cannot change,
-- so there a row of dedup.tombstones hides the key. Its `place` is the segment's id or the
-- archive's negated id.

-- Counts how many of these distinct digests a request would find in an archive, even an unpublished
-- one. The janitor uses it to verify an archive that it has built.
CREATE OR REPLACE FUNCTION dedup.count_archived_v1(p_digests uuid[], p_archive int, p_now bigint)
  RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(*) FROM dedup.archived_facts(p_digests, ARRAY[p_archive], p_now) record
   WHERE record.kind = dedup.kind_archived() $$;

-- Takes a frozen segment out of use without archiving it. Returns retired, not-frozen, or
-- not-expired if it has a done record whose window has not ended.
CREATE OR REPLACE FUNCTION dedup.retire_v1(p_segment int) RETURNS text LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_now    bigint := dedup.now_ms();
  v_origin bigint := (SELECT s.origin_ms FROM dedup.segments s WHERE s.segment_id = p_segment);
BEGIN
  IF EXISTS (SELECT FROM dedup.claims c
              WHERE c.segment_id = p_segment AND dedup.is_done(c.meta)
                AND dedup.t_out(v_origin, c.expires) > v_now) THEN
    RETURN 'not-expired';
  END IF;
  UPDATE dedup.segments SET state = 'dropped', settled = false, waits_for = NULL
   WHERE segment_id = p_segment AND state = 'frozen' AND settled;
  IF NOT FOUND THEN RETURN 'not-frozen'; END IF;
  PERFORM dedup.announce_layout();
  RETURN 'retired';
END $$;

-- Replaces a segment with its archive, which gives the segment the state `cold`. The segment's
-- tombstones apply to the archive too. Returns a status of publish_v1.
CREATE OR REPLACE FUNCTION dedup.replace_segment(p_archive dedup.archives) RETURNS text
  LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.segments s
     SET state = 'cold', archive_id = p_archive.archive_id, settled = false, waits_for = NULL
   WHERE s.segment_id = p_archive.inputs[1] AND s.state = 'frozen' AND s.settled;
  RETURN CASE WHEN FOUND THEN 'published' ELSE 'stale' END;
END $$;

-- Replaces the inputs of a merged archive with it, and gives it the tombstones that they got during
-- the merge. A tombstone whose seen_by is the merged archive's id needs no copy, because the merge
-- has already left its key out. Returns a status of publish_v1.
CREATE OR REPLACE FUNCTION dedup.replace_archives(p_archive dedup.archives) RETURNS text
  LANGUAGE plpgsql AS $$
DECLARE
  v_late_max     constant int := 200;   -- forgets wait while these are looked up
  v_late_forgets uuid[];
BEGIN
  -- A forget locks the row of each archive that has its key, so this waits for those in progress.
  IF (SELECT count(*)
        FROM (SELECT FROM dedup.archives source
               WHERE source.archive_id = ANY (p_archive.inputs) AND source.state = 'live'
                 FOR UPDATE) source)
     <> cardinality(p_archive.inputs) THEN
    RETURN 'stale';
  END IF;
  v_late_forgets := ARRAY(
    SELECT DISTINCT t.digest
      FROM unnest(p_archive.inputs) merged(archive)
      JOIN dedup.tombstones t
        ON t.place = -merged.archive AND t.seen_by IS DISTINCT FROM p_archive.archive_id
     LIMIT v_late_max + 1);
  IF cardinality(v_late_forgets) > v_late_max THEN RETURN 'forgets'; END IF;
  -- Write no tombstone if an input without one still has the key: it was then accepted again after
  -- the forget.
  INSERT INTO dedup.tombstones (digest, place)
    SELECT late.digest, -p_archive.archive_id FROM unnest(v_late_forgets) late(digest)
     WHERE NOT EXISTS (
       SELECT FROM dedup.archived_facts(ARRAY[late.digest], ARRAY(
         SELECT unnest(p_archive.inputs)
         EXCEPT
         SELECT -t.place FROM dedup.tombstones t WHERE t.digest = late.digest), dedup.now_ms()));
  UPDATE dedup.archives source SET state = 'dead', settled = false, waits_for = NULL
   WHERE source.archive_id = ANY (p_archive.inputs);
  UPDATE dedup.segments s SET archive_id = p_archive.archive_id
   WHERE s.archive_id = ANY (p_archive.inputs);
  RETURN 'published';
END $$;

-- Adds tombstones to an imported archive for the keys that have unfinished claims in this home. The
-- archive would otherwise make them duplicates once they are released.
CREATE OR REPLACE FUNCTION dedup.add_imported_archive(p_archive dedup.archives) RETURNS text
  LANGUAGE plpgsql AS $$
DECLARE
  v_now     bigint := dedup.now_ms();
  v_digests uuid[] := ARRAY(
    SELECT unfinished.digest
      FROM (SELECT * FROM dedup.unfinished_claims
            UNION ALL
            SELECT (in_row.claim).*
              FROM dedup.topics topic, dedup.unfrozen_segments() segment,
                   LATERAL (SELECT * FROM dedup.claims_in_rows(segment, topic.topic_id)
                            OFFSET 0) in_row) unfinished
      JOIN dedup.topics t USING (topic_id)
     WHERE v_now < dedup.present_until(unfinished.meta, unfinished.expires, unfinished.ends)
        OR dedup.is_held(unfinished.meta, unfinished.expires, unfinished.ends, v_now,
                         t.rules, t.hold_from_ms));
BEGIN
  INSERT INTO dedup.tombstones (digest, place)
    SELECT record.digest, -p_archive.archive_id
      FROM dedup.archived_facts(v_digests, ARRAY[p_archive.archive_id], v_now) record
    ON CONFLICT DO NOTHING;
  RETURN 'published';
END $$;

-- Makes lookups use a built archive instead of its inputs. The transaction that stores an archive
-- also verifies it, so a built one is a verified one. Returns one of:
--   published, not-built
--   busy     a forget is reading an input; try again
--   stale    an input has changed its state, so the archive is discarded
--   forgets  too many keys of the inputs were forgotten meanwhile, so the archive is discarded
CREATE OR REPLACE FUNCTION dedup.publish_v1(p_archive int) RETURNS text LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off SET lock_timeout = '50ms' AS $$
DECLARE
  v_archive dedup.archives;
  v_status  text;
BEGIN
  SELECT archive.* INTO v_archive FROM dedup.archives archive
   WHERE archive.archive_id = p_archive AND archive.state = 'built' FOR UPDATE;
  IF NOT FOUND THEN RETURN 'not-built'; END IF;
  v_status := CASE WHEN v_archive.inputs = '{}' THEN dedup.add_imported_archive(v_archive)
                   WHEN v_archive.level = 0 THEN dedup.replace_segment(v_archive)
                   ELSE dedup.replace_archives(v_archive) END;
  IF v_status = 'published' THEN
    UPDATE dedup.archives archive SET state = 'live' WHERE archive.archive_id = p_archive;
    PERFORM dedup.announce_layout();
  ELSE
    UPDATE dedup.archives archive SET state = 'dead', settled = false, waits_for = NULL
     WHERE archive.archive_id = p_archive;
  END IF;
  RETURN v_status;
EXCEPTION WHEN lock_not_available THEN
  RETURN 'busy';
END $$;

-- Takes an archive out of use if its last window had ended by p_past. Returns dropped or not-past.
CREATE OR REPLACE FUNCTION dedup.drop_archive_v1(p_archive int, p_past bigint) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '1s' AS $$
BEGIN
  UPDATE dedup.archives SET state = 'dead', settled = false, waits_for = NULL
   WHERE archive_id = p_archive AND state = 'live' AND expires_ms <= least(p_past, dedup.now_ms());
  IF NOT FOUND THEN RETURN 'not-past'; END IF;
  UPDATE dedup.segments SET state = 'dropped' WHERE archive_id = p_archive;
  PERFORM dedup.announce_layout();
  RETURN 'dropped';
END $$;

GRANT EXECUTE ON FUNCTION dedup.count_archived_v1, dedup.retire_v1(int), dedup.publish_v1(int),
  dedup.drop_archive_v1(int, bigint) TO dedup_janitor;
GRANT SELECT, INSERT, DELETE ON dedup.damaged_archives TO dedup_janitor;
