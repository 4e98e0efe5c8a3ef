CREATE OR REPLACE FUNCTION dedup.changed(p_what text) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_n bigint;
BEGIN
  UPDATE dedup.changes SET n = n + 1 WHERE what = p_what RETURNING n INTO v_n;
  RETURN v_n;
END $$;

CREATE OR REPLACE VIEW dedup.segment_list AS SELECT segment_id, state, origin_ms, opened_at_ms, sealed_at_ms, filter_id FROM dedup.segments;
GRANT SELECT ON dedup.segment_list TO dedup_service, dedup_janitor;

-- Makes each segment table's unique index its replica identity, which updates need under a publication.
-- This includes a segment whose index was replaced, or that an earlier release prepared during the migration.
CREATE OR REPLACE FUNCTION dedup.set_replica_identities() RETURNS void LANGUAGE plpgsql
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
  v_table regclass;
  v_index name;
BEGIN
  FOR v_table, v_index IN
    SELECT t.oid, i.relname
      FROM pg_class t
      JOIN pg_index x ON x.indrelid = t.oid AND x.indisunique AND x.indisvalid
      JOIN pg_class i ON i.oid = x.indexrelid
     WHERE t.relnamespace = 'dedup'::regnamespace AND t.relname ~ '^(claims|results)_s[0-9]+$'
       AND t.relreplident IN ('d', 'i')
       AND NOT EXISTS (SELECT FROM pg_index r WHERE r.indrelid = t.oid AND r.indisreplident)
  LOOP
    BEGIN
      EXECUTE format('ALTER TABLE %s REPLICA IDENTITY USING INDEX %I', v_table, v_index);
    EXCEPTION WHEN lock_not_available THEN NULL;   -- an older table is in use; the next call retries
    END;
  END LOOP;
END $$;

-- Makes the next segment's tables ahead of time: stand-alone, then attached (PARTITION OF would lock the parent against every claim).
CREATE OR REPLACE FUNCTION dedup.prepare_segment_v1() RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_id int;
  v_table text;
BEGIN
  PERFORM dedup.lock_segment_creation();
  SELECT coalesce(max(segment_id), 0) + 1 INTO v_id FROM dedup.segments;   -- never used twice: the newest ones are not removed
  FOREACH v_table IN ARRAY ARRAY['claims', 'results'] LOOP
    EXECUTE format('CREATE TABLE dedup.%I (LIKE dedup.%I INCLUDING DEFAULTS INCLUDING CONSTRAINTS)', v_table || '_s' || v_id, v_table);
    EXECUTE format('CREATE UNIQUE INDEX ON dedup.%I (digest%s)', v_table || '_s' || v_id, CASE v_table WHEN 'results' THEN ', fence' ELSE '' END);
    IF v_table = 'results' THEN EXECUTE format('CREATE INDEX ON dedup.%I (keep_until_ms) WHERE keep_until_ms > 0 AND NOT omitted', v_table || '_s' || v_id); END IF;
    EXECUTE format('ALTER TABLE dedup.%I ATTACH PARTITION dedup.%I FOR VALUES IN (%s)', v_table, v_table || '_s' || v_id, v_id);
  END LOOP;
  PERFORM dedup.set_replica_identities();
  PERFORM dedup.give_segments_to_janitor();
  INSERT INTO dedup.segments (segment_id, state, origin_ms) VALUES (v_id, 'prepared', dedup.now_ms());
  RETURN v_id;
END $$;

-- Who is under way: the transactions that hold the layout lock, which every transaction takes before it reads the layout or a topic. What was committed
-- before this was asked, all who are not named here have seen or will see. So a change need not stop anybody: it waits for those who are named,
-- while others come and go.
CREATE OR REPLACE FUNCTION dedup.under_way() RETURNS text[] LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
  SELECT ARRAY(SELECT l.virtualtransaction FROM dedup.lock_holders(dedup.layout_lock_id()) l) $$;

-- Waits until those have ended, at most so long; answers who has not.
CREATE OR REPLACE FUNCTION dedup.wait_for(p_who text[], p_ms int) RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_until timestamptz := clock_timestamp() + p_ms * interval '1 ms';
BEGIN
  LOOP
    p_who := ARRAY(SELECT unnest(p_who) INTERSECT SELECT unnest(dedup.under_way()));
    IF p_who = '{}' OR clock_timestamp() >= v_until THEN RETURN p_who; END IF;
    PERFORM pg_sleep(0.005);
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION dedup.note_wait(p_who text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_who = '{}' THEN
    DELETE FROM dedup.layout_wait;
  ELSE
    INSERT INTO dedup.layout_wait AS w (since_ms, who) VALUES (dedup.now_ms(), p_who) ON CONFLICT (one) DO UPDATE SET
      since_ms = CASE WHEN w.who && p_who THEN w.since_ms ELSE excluded.since_ms END,
      who = CASE WHEN w.who && p_who THEN ARRAY(SELECT unnest(w.who) INTERSECT SELECT unnest(p_who)) ELSE p_who END;
  END IF;
END $$;

-- Ends the sessions that changes of layout have been waiting for at least so long; answers how many. The schema's owner must be allowed to
-- (pg_signal_backend).
CREATE OR REPLACE FUNCTION dedup.end_callers_v1(p_ms bigint) RETURNS int LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(pg_terminate_backend(u.pid))::int FROM (
    SELECT DISTINCT l.pid FROM dedup.layout_wait w, dedup.lock_holders(dedup.layout_lock_id()) l
     WHERE w.since_ms <= dedup.now_ms() - p_ms AND l.virtualtransaction = ANY (w.who)
       AND l.pid IS NOT NULL) u $$;

-- Notes who has to end before the latest changes count as seen by all, and waits for them, at most so long. Answers how many changes are not
-- settled yet. One session at a time does that; others wait for what it finds.
CREATE OR REPLACE FUNCTION dedup.settle_v1(p_ms int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_until    timestamptz := clock_timestamp() + p_ms * interval '1 ms';
  v_mine     boolean := dedup.try_lock_layout_wait();
  v_segments int[];
  v_archives int[];
  v_who      text[];
  v_left     int;
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.segments WHERE NOT settled) AND NOT EXISTS (SELECT 1 FROM dedup.archives WHERE NOT settled) THEN RETURN 0; END IF;
  IF v_mine THEN
    v_segments := ARRAY(SELECT segment_id FROM dedup.segments WHERE NOT settled AND waits_for IS NULL);
    v_archives := ARRAY(SELECT archive_id FROM dedup.archives WHERE NOT settled AND waits_for IS NULL);
    v_who := dedup.under_way();   -- after what is above was seen, so after it was committed
    UPDATE dedup.segments SET waits_for = v_who WHERE segment_id = ANY (v_segments) AND NOT settled AND waits_for IS NULL;
    UPDATE dedup.archives SET waits_for = v_who WHERE archive_id = ANY (v_archives) AND NOT settled AND waits_for IS NULL;
    PERFORM dedup.wait_for(ARRAY(SELECT unnest(waits_for) FROM dedup.segments WHERE NOT settled UNION SELECT unnest(waits_for) FROM dedup.archives WHERE NOT settled), p_ms);
    v_who := dedup.under_way();
    UPDATE dedup.segments SET settled = NOT waits_for && v_who, waits_for = ARRAY(SELECT unnest(waits_for) INTERSECT SELECT unnest(v_who)) WHERE NOT settled AND waits_for IS NOT NULL;
    UPDATE dedup.archives SET settled = NOT waits_for && v_who, waits_for = ARRAY(SELECT unnest(waits_for) INTERSECT SELECT unnest(v_who)) WHERE NOT settled AND waits_for IS NOT NULL;
    PERFORM dedup.note_wait(ARRAY(SELECT unnest(waits_for) FROM dedup.segments WHERE NOT settled UNION SELECT unnest(waits_for) FROM dedup.archives WHERE NOT settled));
  END IF;
  LOOP
    v_left := (SELECT count(*) FROM dedup.segments WHERE NOT settled) + (SELECT count(*) FROM dedup.archives WHERE NOT settled);
    IF v_mine OR v_left = 0 OR clock_timestamp() >= v_until THEN RETURN v_left; END IF;
    PERFORM pg_sleep(0.005);
  END LOOP;
END $$;

-- First step of a rotation. Not while somebody is under way for longer than p_ms: what follows would last as long as that transaction. Answers
-- begun (or was) | held | not-prepared.
CREATE OR REPLACE FUNCTION dedup.rotate_begin_v1(p_ms int) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_next int;
  v_who  text[];
BEGIN
  IF EXISTS (SELECT 1 FROM dedup.layout WHERE next_segment IS NOT NULL) THEN RETURN 'begun'; END IF;
  IF EXISTS (SELECT 1 FROM dedup.segments WHERE state = 'sealed' AND NOT settled) THEN RETURN 'held'; END IF;
  v_who := dedup.wait_for(dedup.under_way(), p_ms);
  PERFORM dedup.note_wait(v_who);
  IF v_who <> '{}' THEN RETURN 'held'; END IF;
  SELECT min(segment_id) INTO v_next FROM dedup.segments WHERE state = 'prepared';
  IF v_next IS NULL OR NOT EXISTS (SELECT 1 FROM pg_inherits
      WHERE inhparent = 'dedup.claims'::regclass AND inhrelid = to_regclass('dedup.claims_s' || v_next) AND NOT inhdetachpending)
    OR EXISTS (SELECT FROM dedup.schema_faults(true) f WHERE f.relation ~ ('_s' || v_next || '$') AND f.kind NOT IN ('index', 'replica identity')) THEN
    RETURN 'not-prepared';
  END IF;
  UPDATE dedup.layout SET next_segment = v_next, generation = generation + 1 WHERE next_segment IS NULL;
  IF NOT FOUND THEN RETURN 'begun'; END IF;
  UPDATE dedup.segments SET state = 'next', opened_at_ms = dedup.now_ms(), origin_ms = dedup.now_ms(), settled = false, waits_for = NULL WHERE segment_id = v_next;
  RETURN 'begun';
END $$;

-- Second step: closes the open segment and opens the next one. Answers rotated | held | not-begun.
CREATE OR REPLACE FUNCTION dedup.rotate_end_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_next int;
BEGIN
  SELECT next_segment INTO v_next FROM dedup.layout FOR UPDATE;
  IF v_next IS NULL THEN RETURN 'not-begun'; END IF;
  IF NOT EXISTS (SELECT 1 FROM dedup.segments WHERE segment_id = v_next AND settled) THEN RETURN 'held'; END IF;
  UPDATE dedup.segments SET state = 'sealed', sealed_at_ms = dedup.now_ms(), settled = false, waits_for = NULL WHERE state = 'open';
  UPDATE dedup.segments SET state = 'open' WHERE segment_id = v_next;
  UPDATE dedup.layout SET current_segment = v_next, next_segment = NULL, generation = generation + 1;
  PERFORM dedup.changed('segments');
  RETURN 'rotated';
END $$;

-- A whole rotation, for people: CALL dedup.rotate_v1(NULL). What it could not end is gone on with by the next one, or by the janitor.
CREATE OR REPLACE PROCEDURE dedup.rotate_v1(INOUT done text) LANGUAGE plpgsql AS $$
BEGIN
  done := dedup.rotate_begin_v1(1000);
  COMMIT;
  IF done = 'begun' THEN
    PERFORM dedup.settle_v1(1000);
    COMMIT;
    done := dedup.rotate_end_v1();
    COMMIT;
  END IF;
  PERFORM dedup.settle_v1(1000);
END $$;

GRANT EXECUTE ON FUNCTION dedup.prepare_segment_v1(), dedup.settle_v1(int), dedup.end_callers_v1(bigint), dedup.rotate_begin_v1(int), dedup.rotate_end_v1(), dedup.changed(text) TO dedup_janitor;
REVOKE EXECUTE ON PROCEDURE dedup.rotate_v1(text) FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE dedup.rotate_v1(text) TO dedup_janitor;
