-- Removes rows whose retention has ended. The janitor, the background maintenance process, calls
-- these functions periodically. Each call handles up to p_limit rows of each of its tables, and
-- returns the total. Rows that a request may have locked are skipped, so that they delay no others.

-- Erases expired results. The hash stays, because it identifies a repeated completion.
CREATE OR REPLACE FUNCTION dedup.purge_results_v1(p_limit int) RETURNS int LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
  SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_now     bigint := dedup.now_ms();
  v_segment int;
  v_rows    tid[];
  v_total   int := 0;
BEGIN
  FOR v_segment, v_rows IN
    SELECT page.segment_id, array_agg(page.ctid)
      FROM (SELECT expired.segment_id, expired.ctid FROM dedup.results expired
             WHERE expired.keep_until_ms > 0 AND NOT expired.omitted
               AND expired.keep_until_ms <= v_now
             LIMIT p_limit FOR UPDATE SKIP LOCKED) page
     GROUP BY page.segment_id
  LOOP
    UPDATE dedup.results r
       SET status = NULL, omitted = true, media_type = NULL, headers = '{}', body = NULL
     WHERE r.segment_id = v_segment AND r.ctid = ANY (v_rows);
    v_total := v_total + cardinality(v_rows);
  END LOOP;
  RETURN v_total;
END $$;

-- Trims the logs of keys that operators deleted ("forgot") and of operator actions, finished jobs
-- and acknowledged conflicts (keys that two homes both accepted). The p_*_ms arguments are
-- retention periods, and p_audit_ms also applies to conflicts.
CREATE OR REPLACE FUNCTION dedup.trim_logs_v1(p_forgets_ms bigint, p_audit_ms bigint,
    p_jobs_ms bigint, p_limit int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
  SET enable_seqscan = off SET enable_bitmapscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_now   bigint := dedup.now_ms();
  v_total int;
BEGIN
  WITH forgets AS (
    -- No SKIP LOCKED here: skipping an entry would leave a gap in the log.
    DELETE FROM dedup.forget_log l WHERE l.pos = ANY (ARRAY(
      SELECT due.pos FROM dedup.forget_log due WHERE due.at_ms < v_now - p_forgets_ms
       ORDER BY due.at_ms, due.pos LIMIT p_limit))
    RETURNING 1),
  forgotten AS (
    DELETE FROM dedup.forgotten_keys f WHERE f.digest = ANY (ARRAY(
      SELECT due.digest FROM dedup.forgotten_keys due WHERE due.at_ms < v_now - p_forgets_ms
       ORDER BY due.at_ms LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1),
  audit AS (
    -- The ids rise with time, so no index on the time is needed. Reading twice p_limit ids
    -- makes up for locked rows.
    DELETE FROM dedup.audit a WHERE a.id = ANY (ARRAY(
      SELECT due.id FROM dedup.audit due
       WHERE due.id = ANY (ARRAY(SELECT oldest.id FROM dedup.audit oldest
                                  ORDER BY oldest.id LIMIT 2 * p_limit))
         AND due.at_ms < v_now - p_audit_ms
       LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1),
  jobs AS (
    DELETE FROM dedup.jobs j WHERE j.job_id = ANY (ARRAY(
      SELECT due.job_id FROM dedup.jobs due
       WHERE due.state = 'done' AND due.changed_ms < v_now - p_jobs_ms
       LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1),
  conflicts AS (
    DELETE FROM dedup.conflicts c WHERE c.id = ANY (ARRAY(
      SELECT due.id FROM dedup.conflicts due WHERE due.acknowledged_ms < v_now - p_audit_ms
       ORDER BY due.acknowledged_ms LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1)
  SELECT count(*) INTO v_total
    FROM (TABLE forgets UNION ALL TABLE forgotten UNION ALL TABLE audit UNION ALL TABLE jobs
          UNION ALL TABLE conflicts) deleted;
  RETURN v_total;
END $$;

-- Trims the rows that detect conflicts with a fallback home, which accepts keys on behalf of their
-- own home (fallback/grants.sql). dedup.taken has the checks and claims that were received from
-- fallback homes, and dedup.past_grants those of deleted records. Both stay until reconciled_until,
-- the time up to which all fallback homes have delivered, has passed their end. dedup.moved_open
-- has the claims that this home, as a fallback, delivered while they were still open, and keeps
-- them until their window ends.
CREATE OR REPLACE FUNCTION dedup.trim_grants_v1(p_limit int) RETURNS int LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
  SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_now        bigint := dedup.now_ms();
  v_reconciled bigint := dedup.reconciled_until();
  v_total      int;
BEGIN
  WITH taken AS (
    DELETE FROM dedup.taken t WHERE t.ctid = ANY (ARRAY(
      SELECT due.ctid FROM dedup.taken due WHERE due.until_ms < v_reconciled
       ORDER BY due.until_ms LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1),
  moved AS (
    DELETE FROM dedup.moved_open m WHERE m.ctid = ANY (ARRAY(
      SELECT due.ctid FROM dedup.moved_open due WHERE due.until_ms < v_now
       ORDER BY due.until_ms LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1),
  past AS (
    DELETE FROM dedup.past_grants g WHERE g.ctid = ANY (ARRAY(
      SELECT due.ctid FROM dedup.past_grants due WHERE due.until_ms < v_reconciled
       ORDER BY due.until_ms LIMIT p_limit FOR UPDATE SKIP LOCKED))
    RETURNING 1)
  SELECT count(*) INTO v_total
    FROM (TABLE taken UNION ALL TABLE moved UNION ALL TABLE past) deleted;
  RETURN v_total;
END $$;

-- dedup.topic_use has upper bounds for the expiry of each topic's records. Keeps only a topic's
-- latest row, and only while it lies in the future.
CREATE OR REPLACE FUNCTION dedup.sweep_topic_use_v1(p_limit int) RETURNS int LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_now   bigint := dedup.now_ms();
  v_total int;
BEGIN
  DELETE FROM dedup.topic_use target WHERE target.ctid = ANY (ARRAY(
    SELECT bound.ctid FROM dedup.topic_use bound
     WHERE bound.live_until_ms < v_now
        OR bound.live_until_ms < (SELECT max(other.live_until_ms) FROM dedup.topic_use other
                                   WHERE other.topic_id = bound.topic_id)
     LIMIT p_limit FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS v_total = ROW_COUNT;
  RETURN v_total;
END $$;

GRANT EXECUTE ON FUNCTION dedup.purge_results_v1(int), dedup.trim_logs_v1, dedup.trim_grants_v1,
  dedup.sweep_topic_use_v1(int) TO dedup_janitor;
