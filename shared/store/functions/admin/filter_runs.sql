-- Remembers the unfinished runs of `dedup filter`. A run records a key before it prints the line, so
-- a later run would drop the lines that a failed run has recorded but not printed.

-- Stores a run's state, and returns the unfinished runs of its topic and group, with the time since
-- each last reported. p_state is one of:
--   started   adds the run, unless the topic already has 1,000
--   running   notes that it is alive, if it has been added
--   finished  removes it
-- A run no longer counts once its keys have expired or been forgotten.
CREATE OR REPLACE FUNCTION dedup.report_run_v1(p_home uuid, p_secret bytea, p_topic text,
    p_group text, p_run text, p_state text, p_input text, p_last_line bigint,
    p_generation bigint, p_window_ms bigint)
  RETURNS TABLE (run text, silent_ms bigint, input text, last_line bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '1s' AS $$
DECLARE
  v_now   bigint := dedup.now_ms();
  -- The run may record keys for a while after its last report.
  v_until bigint := dedup.after(v_now + 60000, p_window_ms);
BEGIN
  PERFORM dedup.require_primary(p_home, p_secret);
  IF p_state = 'started' THEN
    DELETE FROM dedup.filter_runs old
     WHERE old.until_ms < v_now
        OR (old.topic, old.grp) = (p_topic, p_group) AND old.generation < p_generation;
    INSERT INTO dedup.filter_runs
    SELECT p_topic, p_group, p_run, p_generation, p_input, p_last_line, v_now, v_until
     WHERE (SELECT count(*) FROM dedup.filter_runs other WHERE other.topic = p_topic) < 1000
      ON CONFLICT DO NOTHING;
  END IF;
  IF p_state = 'finished' THEN
    DELETE FROM dedup.filter_runs own WHERE (own.topic, own.grp, own.run) = (p_topic, p_group, p_run);
  ELSE
    UPDATE dedup.filter_runs own
       SET heard_ms = v_now, until_ms = greatest(own.until_ms, v_until), generation = p_generation,
           last_line = greatest(own.last_line, p_last_line)
     WHERE (own.topic, own.grp, own.run) = (p_topic, p_group, p_run);
  END IF;
  RETURN QUERY
  SELECT listed.run, abs(v_now - listed.heard_ms), listed.input, listed.last_line
    FROM dedup.filter_runs listed
   WHERE (listed.topic, listed.grp) = (p_topic, p_group)
     AND listed.generation >= p_generation AND listed.until_ms >= v_now;
END $$;
GRANT EXECUTE ON FUNCTION dedup.report_run_v1 TO dedup_service;
