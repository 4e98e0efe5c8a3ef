-- A rotation seals the open segment, the partition of dedup.claims that receives new keys, and
-- opens the next one. The janitor rotates on a schedule, and an operator can call rotate_v1.
--
-- Only a unique index stops two concurrent requests from both getting `first` for a key, and no
-- index spans two segments. A rotation therefore has two steps, between which each accepted key
-- also inserts a placeholder row, a reservation, into the next segment. After each step, the
-- transactions that saw the earlier state must end, which settle.sql waits for and then records in
-- the column `settled`. The one row of dedup.layout names the open (current) segment and the next
-- one.

-- Whether the segment is attached, and its tables have no schema fault that prevents its use.
CREATE OR REPLACE FUNCTION dedup.is_ready_to_open(p_segment int) RETURNS boolean LANGUAGE sql AS $$
  SELECT EXISTS (SELECT FROM pg_inherits i
                  WHERE i.inhparent = 'dedup.claims'::regclass AND NOT i.inhdetachpending
                    AND i.inhrelid = to_regclass('dedup.claims_s' || p_segment))
     AND NOT EXISTS (SELECT FROM dedup.schema_faults(true) fault
                      WHERE fault.relation ~ ('_s' || p_segment || '$')
                        AND fault.kind NOT IN ('index', 'replica identity')) $$;

-- The first step: makes the oldest prepared segment the next one. Returns begun (also if it had
-- begun before), not-prepared, or held if older transactions block it. It does not begin while a
-- transaction runs for longer than p_ms, because every accepted key would have to write a
-- reservation until that transaction ends.
CREATE OR REPLACE FUNCTION dedup.rotate_begin_v1(p_ms int) RETURNS text LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_next    int;
  v_readers text[];
BEGIN
  IF EXISTS (SELECT FROM dedup.layout WHERE next_segment IS NOT NULL) THEN RETURN 'begun'; END IF;
  IF EXISTS (SELECT FROM dedup.segments WHERE state = 'sealed' AND NOT settled) THEN
    RETURN 'held';
  END IF;
  v_readers := dedup.wait_for_readers(dedup.layout_readers(), p_ms);
  PERFORM dedup.record_blockers(v_readers);
  IF v_readers <> '{}' THEN RETURN 'held'; END IF;
  SELECT min(segment_id) INTO v_next FROM dedup.segments WHERE state = 'prepared';
  IF NOT dedup.is_ready_to_open(v_next) THEN RETURN 'not-prepared'; END IF;
  UPDATE dedup.layout SET next_segment = v_next, generation = generation + 1
   WHERE next_segment IS NULL;
  IF NOT FOUND THEN RETURN 'begun'; END IF;
  UPDATE dedup.segments
     SET state = 'next', opened_at_ms = dedup.now_ms(), origin_ms = dedup.now_ms(),
         settled = false, waits_for = NULL
   WHERE segment_id = v_next;
  RETURN 'begun';
END $$;

-- The second step: seals the open segment and opens the next. Returns rotated, not-begun, or held
-- while transactions from before the first step are running.
CREATE OR REPLACE FUNCTION dedup.rotate_end_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
  v_next int;
BEGIN
  SELECT next_segment INTO v_next FROM dedup.layout FOR UPDATE;
  IF v_next IS NULL THEN RETURN 'not-begun'; END IF;
  IF NOT EXISTS (SELECT 1 FROM dedup.segments WHERE segment_id = v_next AND settled) THEN
    RETURN 'held';
  END IF;
  UPDATE dedup.segments
     SET state = 'sealed', sealed_at_ms = dedup.now_ms(), settled = false, waits_for = NULL
   WHERE state = 'open';
  UPDATE dedup.segments SET state = 'open' WHERE segment_id = v_next;
  UPDATE dedup.layout SET current_segment = v_next, next_segment = NULL;
  PERFORM dedup.announce_layout();
  RETURN 'rotated';
END $$;

-- A whole rotation, for operators: CALL dedup.rotate_v1(NULL). Each step waits up to 1,000 ms for
-- older transactions. If they still block it, the next call or the janitor finishes it.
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

GRANT EXECUTE ON FUNCTION dedup.rotate_begin_v1(int), dedup.rotate_end_v1() TO dedup_janitor;
REVOKE EXECUTE ON PROCEDURE dedup.rotate_v1(text) FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE dedup.rotate_v1(text) TO dedup_janitor;
