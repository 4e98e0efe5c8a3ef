-- Waits for the transactions that may still act on an old layout: the list of the segments
-- (partitions of dedup.claims) and archives that hold keys, and their states. The janitor calls
-- settle_v1 between the steps of a change.
--
-- Every transaction takes the layout lock, a shared advisory lock, before it reads the layout or a
-- topic. An instance's own statement (api/direct.sql) locks a segment's table for writing instead.
-- The holders of either lock are called readers. A change blocks none of them: it commits with `settled =
-- false`, and becomes settled, which allows its next step, once the readers of that time have
-- ended.

-- Increments the counter that instances watch for changes of `topics` or `segments`, and returns
-- it.
CREATE OR REPLACE FUNCTION dedup.changed(p_what text) RETURNS bigint LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_count bigint;
BEGIN
  UPDATE dedup.changes SET n = n + 1 WHERE what = p_what RETURNING n INTO v_count;
  RETURN v_count;
END $$;

-- Notifies instances of a layout change, and makes repeatable-read transactions with an older
-- snapshot fail (dedup.guard_snapshot).
CREATE OR REPLACE FUNCTION dedup.announce_layout() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM dedup.changed('segments');
END $$;

-- The other transactions that are readers.
CREATE OR REPLACE FUNCTION dedup.layout_lock_holders()
  RETURNS TABLE (pid int, virtualtransaction text) LANGUAGE sql STABLE AS $$
  SELECT DISTINCT l.pid, l.virtualtransaction FROM pg_locks l
   WHERE ((l.locktype, l.classid, l.objid, l.objsubid)
            = ('advisory', dedup.lock_class(), dedup.layout_lock_id(), 2)
          OR l.mode = 'RowExclusiveLock' AND l.relation IN (
            SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = 'dedup.claims'::regclass))
     AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
     AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid() $$;

-- Returns the virtual transaction ids of the current readers. Any other transaction will see every
-- change committed so far.
CREATE OR REPLACE FUNCTION dedup.layout_readers() RETURNS text[] LANGUAGE sql VOLATILE
  SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT l.virtualtransaction FROM dedup.layout_lock_holders() l) $$;

CREATE OR REPLACE FUNCTION dedup.common_readers(p_readers text[], p_other_readers text[])
  RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
  SELECT ARRAY(SELECT unnest(p_readers) INTERSECT SELECT unnest(p_other_readers)) $$;

-- Waits up to p_ms for these readers to end, and returns those that have not.
CREATE OR REPLACE FUNCTION dedup.wait_for_readers(p_readers text[], p_ms int) RETURNS text[]
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_deadline timestamptz := clock_timestamp() + p_ms * interval '1 ms';
BEGIN
  LOOP
    p_readers := dedup.common_readers(p_readers, dedup.layout_readers());
    IF p_readers = '{}' OR clock_timestamp() >= v_deadline THEN RETURN p_readers; END IF;
    PERFORM pg_sleep(0.005);
  END LOOP;
END $$;

-- Records in dedup.layout_wait which readers block a change, and since when. The start time stays
-- as long as one of the recorded readers still blocks.
CREATE OR REPLACE FUNCTION dedup.record_blockers(p_readers text[]) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_readers = '{}' THEN
    DELETE FROM dedup.layout_wait;
    RETURN;
  END IF;
  INSERT INTO dedup.layout_wait AS w (since_ms, who) VALUES (dedup.now_ms(), p_readers)
    ON CONFLICT (one) DO UPDATE SET
      since_ms = CASE WHEN w.who && p_readers THEN w.since_ms ELSE excluded.since_ms END,
      who = CASE WHEN w.who && p_readers THEN dedup.common_readers(w.who, p_readers)
                 ELSE p_readers END;
END $$;

-- Terminates the sessions that have blocked a change for at least p_ms, and returns their number.
-- The schema's owner needs the role pg_signal_backend.
CREATE OR REPLACE FUNCTION dedup.end_callers_v1(p_ms bigint) RETURNS int LANGUAGE sql VOLATILE
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(pg_terminate_backend(blocker.pid))::int
    FROM (SELECT DISTINCT holder.pid
            FROM dedup.layout_wait w, dedup.layout_lock_holders() holder
           WHERE w.since_ms <= dedup.now_ms() - p_ms
             AND holder.virtualtransaction = ANY (w.who) AND holder.pid IS NOT NULL) blocker $$;

CREATE OR REPLACE FUNCTION dedup.count_unsettled() RETURNS int LANGUAGE sql AS $$
  SELECT ((SELECT count(*) FROM dedup.segments WHERE NOT settled)
        + (SELECT count(*) FROM dedup.archives WHERE NOT settled))::int $$;

-- Returns the readers that unsettled changes are waiting for.
CREATE OR REPLACE FUNCTION dedup.awaited_readers() RETURNS text[] LANGUAGE sql AS $$
  SELECT ARRAY(SELECT unnest(waits_for) FROM dedup.segments WHERE NOT settled
               UNION
               SELECT unnest(waits_for) FROM dedup.archives WHERE NOT settled) $$;

-- Waits up to p_ms for the readers of unsettled changes, and marks a change as settled once its
-- readers (waits_for) have ended. Returns how many changes stay unsettled. One session at a time
-- does the work, and the others wait for its result.
CREATE OR REPLACE FUNCTION dedup.settle_v1(p_ms int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_deadline timestamptz := clock_timestamp() + p_ms * interval '1 ms';
  v_segments int[];
  v_archives int[];
  v_readers  text[];
BEGIN
  IF dedup.count_unsettled() = 0 THEN RETURN 0; END IF;
  IF NOT dedup.try_lock_layout_wait() THEN
    WHILE dedup.count_unsettled() > 0 AND clock_timestamp() < v_deadline LOOP
      PERFORM pg_sleep(0.005);
    END LOOP;
    RETURN dedup.count_unsettled();
  END IF;
  v_segments := ARRAY(SELECT segment_id FROM dedup.segments
                       WHERE NOT settled AND waits_for IS NULL);
  v_archives := ARRAY(SELECT archive_id FROM dedup.archives
                       WHERE NOT settled AND waits_for IS NULL);
  -- The readers must be listed after those changes have committed.
  v_readers := dedup.layout_readers();
  UPDATE dedup.segments SET waits_for = v_readers
   WHERE segment_id = ANY (v_segments) AND NOT settled AND waits_for IS NULL;
  UPDATE dedup.archives SET waits_for = v_readers
   WHERE archive_id = ANY (v_archives) AND NOT settled AND waits_for IS NULL;

  PERFORM dedup.wait_for_readers(dedup.awaited_readers(), p_ms);
  v_readers := dedup.layout_readers();
  UPDATE dedup.segments
     SET settled = NOT waits_for && v_readers,
         waits_for = dedup.common_readers(waits_for, v_readers)
   WHERE NOT settled AND waits_for IS NOT NULL;
  UPDATE dedup.archives
     SET settled = NOT waits_for && v_readers,
         waits_for = dedup.common_readers(waits_for, v_readers)
   WHERE NOT settled AND waits_for IS NOT NULL;
  PERFORM dedup.record_blockers(dedup.awaited_readers());
  RETURN dedup.count_unsettled();
END $$;

GRANT EXECUTE ON FUNCTION dedup.changed(text), dedup.end_callers_v1(bigint), dedup.settle_v1(int)
  TO dedup_janitor;
