-- Helps the janitor, the background maintenance process, to schedule its tasks. One function
-- repairs timestamps after the home's clock was wrong, and the other shows whether there may be new
-- work.

-- Resets the timestamps that schedule maintenance, if a wrong clock left them over an hour in the
-- future. Returns how many rows it changed. p_now is a time from the home's clock that the janitor
-- trusts.
--
-- Records keep their expiry, which callers have seen. So does dedup.topic_use, the upper bound of
-- those expiries.
CREATE OR REPLACE FUNCTION dedup.reset_future_times_v1(p_now bigint) RETURNS bigint
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_now    bigint := greatest(p_now, dedup.now_ms());
  v_future bigint := v_now + 3600000;
  v_total  bigint;
  v_rows   bigint;
  v_table  text;
  v_column text;
BEGIN
  -- dedup.reconciled has the time up to which other homes have delivered the keys that they
  -- accepted on this home's behalf. The correct time is unknown, so delete the row. Expired records
  -- are then kept until an instance stores a new one.
  DELETE FROM dedup.reconciled r WHERE r.until_ms > v_future;
  GET DIAGNOSTICS v_total = ROW_COUNT;

  -- segments.origin_ms must not be reset, because each partition of dedup.claims (a segment) stores
  -- its times as offsets from it.
  FOR v_table, v_column IN VALUES
    ('segments', 'opened_at_ms'),
    ('segments', 'sealed_at_ms'),
    ('layout_wait', 'since_ms'),
    ('entity_pass', 'prefixes_ms'),
    ('feeds', 'heard_ms'),
    ('janitor_failures', 'since_ms'),
    ('forgotten_keys', 'at_ms'),
    ('imports', 'touched_ms'),
    ('import_sources', 'imported_ms'),
    ('moves', 'touched_ms')
  LOOP
    EXECUTE format('UPDATE dedup.%1$I SET %2$I = $1 WHERE %2$I > $2', v_table, v_column)
      USING v_now, v_future;
    GET DIAGNOSTICS v_rows = ROW_COUNT;
    v_total := v_total + v_rows;
  END LOOP;

  -- Times in the log of keys that operators deleted (the forget log) never decrease, so every later
  -- entry inherits a wrong one.
  PERFORM FROM dedup.forget_position p WHERE p.at_ms > v_future FOR UPDATE;
  IF NOT FOUND THEN RETURN v_total; END IF;
  -- Read the clock under the lock, so that no entry gets a time before its key was deleted.
  v_now := greatest(v_now, dedup.now_ms());
  UPDATE dedup.forget_position SET at_ms = v_now;
  UPDATE dedup.forget_log l SET at_ms = v_now WHERE l.at_ms > v_now;
  GET DIAGNOSTICS v_rows = ROW_COUNT;
  RETURN v_total + v_rows + 1;
END $$;
GRANT EXECUTE ON FUNCTION dedup.reset_future_times_v1(bigint) TO dedup_janitor;

-- Returns a value that changes whenever the janitor may have new work other than by the passing of
-- time: after a key is accepted or deleted, after a change of topics or segments, and while a job
-- is unfinished.
CREATE OR REPLACE FUNCTION dedup.activity_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN concat_ws(' ', dedup.issued_count(), (SELECT p.pos FROM dedup.forget_position p),
    (SELECT l.version FROM dedup.layout_summary l),
    (SELECT clock_timestamp() FROM dedup.jobs j WHERE j.state <> 'done' LIMIT 1));
END $$;
GRANT EXECUTE ON FUNCTION dedup.activity_v1 TO dedup_janitor;
