-- Looks up and removes single records for operators, and maintains the forget log: the list of keys
-- that were deleted ("forgotten") so that they can be accepted again. Service instances follow it
-- to evict them from their caches.
--
-- A record (dedup.fact when decoded) is stored under its key's digest, in a segment (a partition of
-- dedup.claims) or an archive; see base/record.sql. The layout is the current list of those, and
-- dedup.context holds it. Archives are read-only, as are frozen segments, which are about to be
-- archived. A row in dedup.tombstones hides a forgotten key there, and its `place` is the segment's
-- id or the archive's negated id.

-- Returns the record of one key, even an expired one. Its columns are null if there is none. The
-- segment_id of an archived record is the negated id of its archive. The r_* columns are the stored
-- result of the work. as_of (the end of the forget log) and incarnation (a number that rises with
-- every failover or restore) let the instance cache the record; see api/instances.sql.
CREATE OR REPLACE FUNCTION dedup.lookup_v1(p_home uuid, p_secret bytea, p_digest uuid,
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT segment_id int, OUT segment_state text,
    OUT digest uuid, OUT fence bigint, OUT request_hash bigint, OUT fingerprint int,
    OUT first_seen bigint, OUT expires bigint, OUT ends bigint, OUT meta int, OUT owner text,
    OUT note text, OUT r_status int, OUT r_omitted boolean, OUT r_keep bigint, OUT r_media text,
    OUT r_headers text, OUT r_body bytea, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_locked   boolean := dedup.lock_layout();
  v_context  dedup.context := dedup.read_layout();
  v_found    dedup.found_record;
  v_record   dedup.fact;
  v_archived record;
BEGIN
  as_of := (SELECT p.pos FROM dedup.forget_position p);
  home_ms := v_context.now_ms;
  incarnation := dedup.incarnation();
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  IF incarnation = 0 THEN
    RAISE EXCEPTION 'this server is a standby; connect to the primary' USING ERRCODE = '25006';
  END IF;
  status := 'ok';
  v_found := dedup.segment_record(v_context, p_digest);
  v_record := v_found.fact;
  SELECT s.segment_id, s.state INTO segment_id, segment_state
    FROM dedup.segments s WHERE s.segment_id = (v_found.stored).segment_id;
  -- Without a live row, search the archives, and choose among them as find_archived does.
  SELECT archive.id, archived AS fact INTO v_archived
    FROM unnest(v_context.archives) WITH ORDINALITY archive(id, ordinal),
         dedup.archived_facts(ARRAY[p_digest], ARRAY[archive.id], v_context.now_ms) archived
   WHERE NOT dedup.is_present(v_record)
   ORDER BY (archived.fingerprint <> 0 OR dedup.has_receipt(archived.meta)) IS NOT TRUE,
            archived.expires DESC NULLS LAST, archive.ordinal LIMIT 1;
  IF FOUND THEN
    v_record := v_archived.fact;
    IF v_record.kind = dedup.kind_unreadable() THEN
      RAISE EXCEPTION 'an archive in this home is unreadable' USING ERRCODE = 'data_corrupted';
    END IF;
    segment_id := -v_archived.id;
    segment_state := 'cold';
  ELSE
    SELECT claim_text.owner, claim_text.note INTO owner, note
      FROM dedup.text_of(v_record.digest, v_record.fence, v_record.meta) claim_text;
  END IF;
  SELECT v_record.digest, v_record.fence, v_record.request_hash, v_record.fingerprint,
         v_record.first_seen, v_record.expires, v_record.ends, v_record.meta
    INTO digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta;
  SELECT saved.status, saved.omitted, saved.keep_until_ms, saved.media_type, saved.headers, saved.body
    INTO r_status, r_omitted, r_keep, r_media, r_headers, r_body
    FROM dedup.result_of(v_record.digest, v_record.fence, v_context.now_ms) saved
   WHERE v_record.kind = dedup.kind_found() OR dedup.has_result(v_record.meta);
END $$;

-- Removes a digest's records from all segments and archives, and logs the forget so that instances
-- invalidate their caches. The caller holds the layout lock and sends the notification. Raises
-- DD998 if it finds a row whose fence is not among p_fences, unless that is null.
CREATE OR REPLACE FUNCTION dedup.forget_one(p_digest uuid, p_now bigint, p_fences bigint[],
    OUT removed boolean, OUT pos bigint)
  LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
  v_row      record;
  v_archive  int;
  v_kind     int;
  v_searched int[] := '{}';
  v_rounds   int := 0;
BEGIN
  removed := dedup.is_present((dedup.segment_record(dedup.read_layout(), p_digest)).fact);
  LOOP
    SELECT stored.* INTO v_row
      FROM dedup.segment_rows(dedup.read_layout(), ARRAY[p_digest]) stored LIMIT 1;
    EXIT WHEN NOT FOUND;
    IF v_row.fence <> ALL (p_fences) THEN RAISE SQLSTATE 'DD998'; END IF;
    v_rounds := v_rounds + 1;
    IF v_rounds > 20 THEN
      RAISE EXCEPTION 'the record kept changing concurrently; gave up after 20 attempts'
        USING ERRCODE = '55P03';   -- lock_not_available
    END IF;
    IF v_row.frozen THEN
      INSERT INTO dedup.tombstones (digest, place) VALUES (p_digest, v_row.segment_id)
        ON CONFLICT DO NOTHING;
    ELSE
      DELETE FROM dedup.claims c
       WHERE c.segment_id = v_row.segment_id AND c.digest = p_digest AND c.fence = v_row.fence;
    END IF;
    IF FOUND OR v_row.frozen THEN
      -- The key may have been granted since the first lookup.
      removed := removed OR p_now < dedup.present_until(v_row.meta, v_row.expires, v_row.ends);
      DELETE FROM dedup.claim_texts t WHERE t.digest = p_digest AND t.fence = v_row.fence;
    END IF;
  END LOOP;
  PERFORM dedup.index_claims(ARRAY[p_digest]);
  -- Archives are immutable, so each one that has the key gets a tombstone, as does an unreadable
  -- one that may have it. Locking the archive's row keeps it from being merged meanwhile. If it has
  -- already been merged, a later iteration searches the merged archive.
  LOOP
    SELECT a.archive_id INTO v_archive FROM dedup.archives a
     WHERE a.state = 'live' AND NOT a.archive_id = ANY (v_searched) LIMIT 1;
    EXIT WHEN NOT FOUND;
    v_searched := v_searched || v_archive;
    SELECT archived.kind INTO v_kind
      FROM dedup.archived_facts(ARRAY[p_digest], ARRAY[v_archive], p_now) archived;
    CONTINUE WHEN NOT FOUND;
    PERFORM 1 FROM dedup.archives a WHERE a.archive_id = v_archive AND a.state = 'live' FOR SHARE;
    CONTINUE WHEN NOT FOUND;
    removed := removed OR v_kind = dedup.kind_archived();
    -- An archive has no fences, so delete by digest. The key cannot be granted again before this
    -- commits.
    DELETE FROM dedup.claim_texts t WHERE t.digest = p_digest;
    -- The archive's source segment gets one too, because lookups may still read its tables.
    INSERT INTO dedup.tombstones (digest, place)
      SELECT p_digest, target.location
        FROM dedup.archives a,
             unnest(ARRAY[-v_archive, CASE WHEN a.level = 0 THEN a.inputs[1] END]) target(location)
       WHERE a.archive_id = v_archive AND target.location IS NOT NULL
      ON CONFLICT DO NOTHING;
  END LOOP;
  -- This runs twice. If a result is moving to another partition, the first statement waits for the
  -- move, and the second finds the result.
  DELETE FROM dedup.results saved WHERE saved.digest = p_digest;
  DELETE FROM dedup.results saved WHERE saved.digest = p_digest;
  -- Remove the key's earlier `first` verdicts and the note of which other home gave them
  -- (fallback/grants.sql). Otherwise a later `first` would be reported as a conflict.
  DELETE FROM dedup.past_grants g WHERE g.digest = p_digest;
  PERFORM dedup.clear_origins(ARRAY[p_digest]);
  UPDATE dedup.conflicts c SET key = NULL WHERE c.digest = p_digest AND c.key IS NOT NULL;
  -- A note or owner may quote the key. The fence stays, so that a repeated action is still
  -- recognized.
  UPDATE dedup.audit a SET details = a.details - 'note' - 'owner'
   WHERE a.digest = p_digest AND a.details ?| '{note,owner}';
  pos := dedup.log_forget(p_digest, p_now);
END $$;

-- Makes instances drop a cached record. The log entry is marked here_only, so that other homes,
-- which also follow the log, keep their copies of the key.
CREATE OR REPLACE FUNCTION dedup.evict_from_caches(p_digest uuid, p_now bigint) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_pos bigint := dedup.log_forget(p_digest, p_now);
BEGIN
  UPDATE dedup.forget_log logged SET here_only = true WHERE logged.pos = v_pos;
END $$;

-- The heartbeat that an instance runs every second and after each notification. Returns the home's
-- time, the end of the forget log, the counters of changes to topics and segments, and the
-- incarnation, which rises with every failover or restore. PL/pgSQL caches the plan. Before version
-- 18, Postgres replans a SQL function in every statement.
CREATE OR REPLACE FUNCTION dedup.pulse_v1(OUT home_ms bigint, OUT forget_pos bigint,
    OUT topics_change bigint, OUT segments_change bigint, OUT incarnation int, OUT standbys text,
    OUT node text)
  LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.require_supported_program(), dedup.timeline();   -- for their errors
  SELECT dedup.now_ms(), (SELECT pos FROM dedup.forget_position),
    (SELECT n FROM dedup.changes WHERE what = 'topics'),
    (SELECT n FROM dedup.changes WHERE what = 'segments'),
    (SELECT CASE WHEN pg_is_in_recovery() THEN 0
                 -- A timeline is below 2048, so both counters fit into one number.
                 ELSE h.epoch * 2048 + dedup.timeline_of(h.timeline, h.timeline_boot, true) END
       FROM dedup.home h),
    current_setting('synchronous_standby_names'), current_setting('cluster_name')
    INTO home_ms, forget_pos, topics_change, segments_change, incarnation, standbys, node
   WHERE dedup.require_unsuspended();
END $$;

-- Returns up to p_limit entries of the forget log after the position p_after. It skips entries that
-- are older than p_since_ms, or are not among the latest p_most.
CREATE OR REPLACE FUNCTION dedup.forgets_v1(p_after bigint, p_since_ms bigint, p_most bigint,
    p_limit int) RETURNS TABLE (pos bigint, digest uuid)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET enable_bitmapscan = off SET enable_sort = off AS $$
#variable_conflict use_column
DECLARE
  v_from bigint := greatest(p_after, (SELECT p.pos FROM dedup.forget_position p) - p_most);
BEGIN
  -- at_ms never decreases along the log, so the entries before p_since_ms can be skipped by
  -- position.
  v_from := greatest(v_from, (
    SELECT logged.pos FROM dedup.forget_log logged WHERE logged.at_ms >= p_since_ms
     ORDER BY logged.at_ms, logged.pos LIMIT 1) - 1);
  RETURN QUERY
  SELECT logged.pos, logged.digest FROM dedup.forget_log logged
   WHERE logged.pos > v_from AND logged.at_ms >= p_since_ms
   ORDER BY logged.pos LIMIT p_limit;
END $$;

GRANT EXECUTE ON FUNCTION dedup.lookup_v1(uuid, bytea, uuid), dedup.pulse_v1(),
  dedup.forgets_v1(bigint, bigint, bigint, int) TO dedup_service;

-- Appends an entry to the forget log, and returns its position. The nil digest means that a topic
-- has changed, or that it or one of its groups was forgotten. The caller sends the notification.
CREATE OR REPLACE FUNCTION dedup.log_forget(p_digest uuid, p_now bigint) RETURNS bigint
  LANGUAGE plpgsql AS $$
DECLARE
  v_pos bigint;
  v_at  bigint;
BEGIN
  -- Unlike the log, a sequence is visible at once, so a concurrent insert of the key can notice
  -- this forget (claims/insert.sql).
  PERFORM nextval('dedup.forgotten');
  UPDATE dedup.forget_position p SET pos = p.pos + 1, at_ms = greatest(p.at_ms, p_now)
    RETURNING p.pos, p.at_ms INTO v_pos, v_at;
  INSERT INTO dedup.forget_log VALUES (v_pos, p_digest, v_at);
  RETURN v_pos;
END $$;
