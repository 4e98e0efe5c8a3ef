-- Detects a table that has lost its rows to TRUNCATE, or to a restore whose COPY failed. Instances
-- and the janitor note one row of each table, its sample, in dedup.sampled_rows whenever they check
-- the schema (schema.sql).
--
-- Rows are also deleted on purpose, but a DELETE keeps the table's file. A table has therefore lost
-- its rows if its file has changed, and neither its sample nor any other row from that time is
-- left. The loss is recorded for operators (history.sql).

-- Lists the tables that hold keys, including the archives, their blocks of keys, and the entities
-- of state machines. `segment` is null unless the table is a partition of dedup.claims, and is_open
-- marks the one that receives new keys. `files` identifies the table's file, and changes with a
-- TRUNCATE, rewrite or restore.
CREATE OR REPLACE FUNCTION dedup.sampled_tables()
  RETURNS TABLE (relation text, segment int, is_open boolean, files text) LANGUAGE sql STABLE AS $$
  SELECT listed.*,
         concat_ws(' ', pg_relation_filepath(to_regclass('dedup.' || listed.relation)),
                   pg_relation_filenode('dedup.ownership'))
    FROM (SELECT 'claims_s' || s.segment_id, s.segment_id, s.state = 'open' FROM dedup.segments s
           WHERE s.state IN ('open', 'sealed', 'frozen')
          UNION ALL
          SELECT unnest('{archives,blocks,entities}'::text[]), NULL, false) listed(relation) $$;

-- Whether the sampled row still exists. The sample's `digest` holds the uuid that identifies a row
-- of that table.
CREATE OR REPLACE FUNCTION dedup.has_sampled_row(p_sample dedup.sampled_rows, p_segment int)
  RETURNS boolean LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
  IF p_sample.digest IS NULL THEN RETURN false; END IF;
  IF p_sample.relation = 'entities' THEN
    RETURN EXISTS (SELECT FROM dedup.entities e WHERE e.digest = p_sample.digest);
  END IF;
  IF p_sample.relation = 'archives' THEN
    RETURN EXISTS (SELECT FROM dedup.archives a
                    WHERE a.filter_id = p_sample.digest AND a.state = 'live');
  END IF;
  IF p_sample.relation = 'blocks' THEN
    RETURN EXISTS (SELECT FROM dedup.archives a JOIN dedup.blocks b USING (archive_id)
                    WHERE b.first = p_sample.digest);
  END IF;
  RETURN EXISTS (SELECT FROM dedup.claims c
                  WHERE c.segment_id = p_segment
                    AND c.digest = p_sample.digest AND c.fence = p_sample.fence);
END $$;

-- Whether other rows show that the sampled one was deleted on purpose, just before a dump or a
-- rewrite.
CREATE OR REPLACE FUNCTION dedup.has_surviving_rows(p_sample dedup.sampled_rows, p_segment int)
  RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_sample.relation = 'entities' THEN
    RETURN EXISTS (SELECT FROM dedup.entities e WHERE e.changed_ms < p_sample.seen_ms);
  END IF;
  IF p_sample.relation = 'archives' THEN RETURN EXISTS (SELECT FROM dedup.archives); END IF;
  IF p_sample.relation = 'blocks' THEN
    RETURN NOT EXISTS (
      SELECT FROM dedup.archives a
       WHERE a.state = 'live' AND a.blocks > 0
         AND NOT EXISTS (SELECT FROM dedup.blocks b WHERE b.archive_id = a.archive_id));
  END IF;
  RETURN EXISTS (SELECT FROM dedup.claims c JOIN dedup.segments segment USING (segment_id)
                  WHERE c.segment_id = p_segment
                    AND (segment.state <> 'open'
                         OR dedup.t_out(segment.origin_ms, c.first_seen) < p_sample.seen_ms));
END $$;

-- Chooses a table's sample, and prefers a row that is unlikely to be deleted soon. Returns nulls if
-- the table is empty.
CREATE OR REPLACE FUNCTION dedup.choose_sample(p_relation text, p_segment int, OUT digest uuid,
    OUT fence bigint)
  LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
  IF p_relation = 'entities' THEN
    SELECT e.digest INTO digest FROM dedup.entities e ORDER BY e.digest LIMIT 1;
  ELSIF p_relation = 'archives' THEN
    SELECT a.filter_id INTO digest FROM dedup.archives a
     WHERE a.state = 'live'
     ORDER BY a.archive_id LIMIT 1;
  ELSIF p_relation = 'blocks' THEN
    SELECT block.first INTO digest FROM dedup.archives a
     CROSS JOIN LATERAL (SELECT candidate.first FROM dedup.blocks candidate
                          WHERE candidate.archive_id = a.archive_id LIMIT 1) block
     WHERE a.state = 'live' LIMIT 1;
  ELSE
    -- Prefer a done row, but read only 100. Reservations are placeholders (janitor/rotate.sql).
    SELECT chosen.digest, chosen.fence INTO digest, fence
      FROM (SELECT candidate.* FROM dedup.claims candidate
             WHERE candidate.segment_id = p_segment AND NOT dedup.is_reservation(candidate.fence)
             ORDER BY candidate.digest LIMIT 100) chosen
     ORDER BY dedup.is_done(chosen.meta) DESC LIMIT 1;
  END IF;
END $$;

-- Names the tables that have lost rows since they were last sampled. It wrongly includes an open
-- segment after a VACUUM FULL, if all of that segment's inserts were rolled back.
CREATE OR REPLACE FUNCTION dedup.emptied_tables() RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN QUERY
  SELECT 'dedup.' || live.relation
    FROM dedup.sampled_tables() live JOIN dedup.sampled_rows sample USING (relation)
   WHERE CASE
     WHEN sample.files = live.files THEN false
     WHEN sample.digest IS NOT NULL
       THEN NOT (dedup.has_sampled_row(sample, live.segment)
                 OR dedup.has_surviving_rows(sample, live.segment))
     -- The table was empty when it was sampled. An open segment should have rows by now if the home
     -- has accepted keys since, which raises dedup.fence_counter above the sample's `issued`.
     ELSE live.is_open
       AND sample.issued < coalesce(pg_sequence_last_value('dedup.fence_counter'), 0)
       AND (dedup.choose_sample(live.relation, live.segment)).digest IS NULL END
   ORDER BY 1;
END $$;

-- Records any loss, as one of unknown extent (0, 0), and replaces the samples that are outdated.
-- The schema must be complete.
CREATE OR REPLACE FUNCTION dedup.sample_rows() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_table          record;
  v_old            dedup.sampled_rows;
  v_new            dedup.sampled_rows;
  v_issued         bigint := coalesce(pg_sequence_last_value('dedup.fence_counter'), 0);
  v_may_have_grown boolean;
BEGIN
  IF EXISTS (SELECT FROM dedup.emptied_tables()) THEN PERFORM dedup.record_loss(0, 0); END IF;
  FOR v_table IN SELECT * FROM dedup.sampled_tables() ORDER BY relation LOOP
    SELECT * INTO v_old FROM dedup.sampled_rows s WHERE s.relation = v_table.relation;
    v_new := v_old;
    IF (v_old.files = v_table.files
        AND dedup.has_sampled_row(v_old, v_table.segment)) IS NOT TRUE THEN
      SELECT v_table.relation, v_table.files, chosen.digest, chosen.fence, v_old.seen_ms, v_old.issued
        INTO v_new FROM dedup.choose_sample(v_table.relation, v_table.segment) chosen;
    END IF;
    -- has_surviving_rows counts only rows from before seen_ms, so advance it if the table may have
    -- grown. An idle home writes nothing.
    v_may_have_grown := v_old.issued <> v_issued
      AND (v_table.is_open OR v_table.relation = 'entities' AND v_new.digest IS NOT NULL);
    CONTINUE WHEN v_new IS NOT DISTINCT FROM v_old AND NOT v_may_have_grown;
    -- The table was not locked until it was read. The next check sees a TRUNCATE that came in
    -- between.
    CONTINUE WHEN v_table.files <> (SELECT live.files FROM dedup.sampled_tables() live
                                     WHERE live.relation = v_table.relation);
    INSERT INTO dedup.sampled_rows
      VALUES (v_table.relation, v_table.files, v_new.digest, v_new.fence, dedup.now_ms(), v_issued)
      ON CONFLICT (relation) DO UPDATE SET files = excluded.files, digest = excluded.digest,
        fence = excluded.fence, seen_ms = excluded.seen_ms, issued = excluded.issued;
    DELETE FROM dedup.sampled_rows s
     WHERE s.relation NOT IN (SELECT live.relation FROM dedup.sampled_tables() live);
  END LOOP;
END $$;

-- Runs sample_rows for a periodic check, which must not wait. If it cannot read or write, the next
-- check tries again.
CREATE OR REPLACE FUNCTION dedup.try_sample_rows() RETURNS void
  LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'local', true);
  PERFORM dedup.sample_rows();
EXCEPTION WHEN lock_not_available OR query_canceled OR deadlock_detected OR disk_full
    OR read_only_sql_transaction THEN NULL;
END $$;
