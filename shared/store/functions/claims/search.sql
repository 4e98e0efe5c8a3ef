-- Finds the stored records of keys, with the same lookup as requests (lookup.sql), for operator
-- commands, maintenance and fallback/reconcile.sql. Keys are given by their digests (hashes). A
-- dedup.fact is a decoded record, and a dedup.found_record adds the row that it was read from. The
-- layout is the list of the home's segments (partitions of dedup.claims) and archives.

-- Returns a dedup.context (context.sql) with only the time and the layout. Unlike read_context, it
-- also works in a home that is suspended, as after a restore. The caller must hold the shared lock
-- of dedup.lock_layout, so that the listed segments and archives stay readable.
CREATE OR REPLACE FUNCTION dedup.read_layout() RETURNS dedup.context LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_context dedup.context;
BEGIN
  SELECT dedup.now_ms(), l.current_segment, l.next_segment, s.origin_ms,
         ARRAY(SELECT searched.segment_id FROM dedup.segments searched
                WHERE searched.state IN ('open', 'next', 'sealed', 'frozen')
                ORDER BY 1 DESC),
         ARRAY(SELECT a.archive_id FROM dedup.archives a WHERE a.state = 'live'
                ORDER BY a.to_ms DESC)
    INTO v_context.now_ms, v_context.current_segment, v_context.next_segment, v_context.origin_ms,
         v_context.segments, v_context.archives
    FROM dedup.layout l
    JOIN dedup.segments s ON s.segment_id = l.current_segment;
  RETURN v_context;
END $$;

-- Looks the keys up in these segments and archives. It uses the same planner settings as requests,
-- because a session caches the plans of find_records for both. A sequential scan that was planned
-- on an empty segment would stay in use as the segment grows.
CREATE OR REPLACE FUNCTION dedup.search(p_digests uuid[], p_segments int[], p_archives int[],
    p_now bigint) RETURNS dedup.found LANGUAGE plpgsql STABLE SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
  SET enable_hashjoin = on SET enable_mergejoin = on AS $$
DECLARE
  v_context dedup.context;
BEGIN
  v_context.segments := p_segments;
  v_context.archives := p_archives;
  v_context.now_ms := p_now;
  RETURN dedup.find_records(v_context, p_digests, NULL, NULL);
END $$;

-- Whether there is a record, and it had not expired when it was read.
CREATE OR REPLACE FUNCTION dedup.is_present(p_record dedup.fact) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT (p_record.at_ms < dedup.present_until(p_record.meta, p_record.expires, p_record.ends))
    IS TRUE $$;

-- The key's record in the segments, even an expired one. All fields are null if there is none.
CREATE OR REPLACE FUNCTION dedup.segment_record(p_context dedup.context, p_digest uuid)
  RETURNS dedup.found_record LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (dedup.search(ARRAY[p_digest], p_context.segments, '{}', p_context.now_ms)).records[1];
END $$;

-- Returns every row of the keys, including expired rows and the placeholder rows of
-- dedup.reserve_keys. A claim that is held in doubt is returned with its stored expiry, although it
-- never expires (holds.sql).
CREATE OR REPLACE FUNCTION dedup.segment_rows(p_context dedup.context, p_digests uuid[])
  RETURNS TABLE (segment_id int, digest uuid, fence bigint, request_hash bigint, fingerprint int,
                 first_seen bigint, expires bigint, ends bigint, meta int, frozen boolean)
  LANGUAGE sql STABLE AS $$
  SELECT decoded.*
    FROM unnest((dedup.search(p_digests, p_context.segments, '{}', p_context.now_ms)).stored) stored,
         dedup.decode_row(stored) decoded $$;

-- Returns a record for each key that these archives hold at p_now. A key that may be in an
-- unreadable archive gets one of the kind dedup.kind_unreadable().
CREATE OR REPLACE FUNCTION dedup.archived_facts(p_digests uuid[], p_archives int[], p_now bigint)
  RETURNS SETOF dedup.fact LANGUAGE sql STABLE AS $$
  SELECT archived_record.*
    FROM unnest((dedup.search(p_digests, '{}', p_archives, p_now)).archived) archived_record
   WHERE archived_record.digest IS NOT NULL $$;

-- As archived_facts for one key, but raises an error if an archive is unreadable.
CREATE OR REPLACE FUNCTION dedup.archived_fact(p_digest uuid, p_archives int[], p_now bigint)
  RETURNS dedup.fact LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_record dedup.fact := (dedup.search(ARRAY[p_digest], '{}', p_archives, p_now)).archived[1];
BEGIN
  IF v_record.kind = dedup.kind_unreadable() THEN PERFORM dedup.raise_archive_unreadable(); END IF;
  RETURN v_record;
END $$;

-- Returns the key's record in the segment that receives new keys, if it has expired. Its row is
-- still in the unique index, so it blocks the insert of the key's next row.
CREATE OR REPLACE FUNCTION dedup.expired_row(p_context dedup.context, p_digest uuid)
  RETURNS dedup.found_record LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_found dedup.found_record :=
    (dedup.search(ARRAY[p_digest], ARRAY[p_context.current_segment], '{}',
                  p_context.now_ms)).records[1];
BEGIN
  RETURN CASE WHEN NOT dedup.is_present(v_found.fact) THEN v_found END;
END $$;
