-- Computes the home's timeline, which is the middle part of every fence, the fencing token of an
-- accepted key (record.sql). The timeline must rise whenever a failover may have lost commits, so
-- that no fence is issued twice.
--
-- Normally it is the WAL timeline, which rises with every promotion. Where the WAL functions are
-- refused, as on Aurora, it counts server starts, because a failover or restore runs on another
-- server.
--
-- pg_upgrade resets the WAL timeline. A home issues no fences on a timeline below the highest that
-- it has recorded, until an operator raises its epoch (home.sql). It cannot do that itself, because
-- it cannot tell an upgrade from a restored copy that runs beside the original.

-- The Postgres timeline, which is the first 8 hex digits of the current WAL file's name.
CREATE OR REPLACE FUNCTION dedup.wal_timeline() RETURNS int LANGUAGE sql VOLATILE AS $$
  SELECT ('x' || substring(pg_walfile_name(pg_current_wal_lsn()) FOR 8))::bit(32)::int $$;

-- Returns the timeline, or 0 on a standby. p_highest and p_boot are dedup.home's timeline and
-- timeline_boot: the last recorded value, and the server start at that time if starts are counted.
-- With p_record, it stores a new value; callers that issue fences set that. The exception is an
-- application that calls the SQL API while starts are counted: its open transaction would lock the
-- row, so service instances might not record it before the next restart. In plpgsql, a branch that
-- is not taken needs no privilege on the WAL functions.
CREATE OR REPLACE FUNCTION dedup.timeline_of(p_highest int, p_boot timestamptz, p_record boolean) RETURNS int
  LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_timeline int;
BEGIN
  IF pg_is_in_recovery() THEN RETURN 0; END IF;
  IF p_boot IS NULL THEN
    v_timeline := dedup.wal_timeline();
  ELSE
    -- A fence has room for timelines up to 2047. Stop at 2048, which is rejected, because a higher
    -- value would overflow into the epoch, the counter in a fence's highest bits (home.sql).
    v_timeline := least(p_highest + (p_boot <> pg_postmaster_start_time())::int, 2048);
  END IF;
  IF v_timeline = p_highest THEN RETURN v_timeline; END IF;
  IF v_timeline < p_highest THEN
    RAISE EXCEPTION USING ERRCODE = 'DD002', MESSAGE = format(
      'the Postgres timeline went back from %s to %s, as after pg_upgrade or a restore from a dump, '
      'so new fences would be lower than earlier ones; run `dedup recover --home %s`',
      p_highest, v_timeline, (SELECT h.name FROM dedup.home h));
  END IF;
  -- Recording never waits or fails: a later caller or an instance does it instead.
  IF p_record AND current_setting('transaction_isolation') = 'read committed'
    AND NOT current_setting('transaction_read_only')::boolean THEN
    UPDATE dedup.home
       SET timeline = v_timeline,
           timeline_boot = CASE WHEN p_boot IS NOT NULL THEN pg_postmaster_start_time() END
     WHERE one IN (SELECT one FROM dedup.home
                    WHERE timeline = p_highest AND timeline_boot IS NOT DISTINCT FROM p_boot
                      FOR NO KEY UPDATE SKIP LOCKED);
  END IF;
  RETURN v_timeline;
END $$;

-- Returns the timeline without recording it. Unlike dedup.timeline_of, it explains the error if the
-- server refuses a WAL function. Catching that error is too slow for requests.
CREATE OR REPLACE FUNCTION dedup.timeline() RETURNS int LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  RETURN (SELECT dedup.timeline_of(h.timeline, h.timeline_boot, false) FROM dedup.home h);
EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege
    OR undefined_function OR raise_exception OR internal_error THEN
  RAISE object_not_in_prerequisite_state USING MESSAGE = format(
    'the server now refuses pg_current_wal_lsn() or pg_walfile_name() (%s); allow both again, or run `dedup migrate` '
    'to count server starts instead (a new `dedup start` does so too)', SQLERRM);
END $$;

-- Starts counting restarts if the server refuses the WAL functions. Only dedup.raise_epoch_v1
-- switches back.
CREATE OR REPLACE FUNCTION dedup.choose_timeline() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  BEGIN
    PERFORM dedup.wal_timeline();
  EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR insufficient_privilege
      OR undefined_function OR raise_exception OR internal_error THEN
    IF current_setting('synchronous_standby_names') <> '' THEN
      RAISE EXCEPTION
        'synchronous standbys need pg_current_wal_lsn() and pg_walfile_name(), which this server refuses: %',
        SQLERRM;
    END IF;
    UPDATE dedup.home SET timeline = timeline + 1, timeline_boot = pg_postmaster_start_time()
     WHERE timeline_boot IS NULL;
  END;
  PERFORM dedup.timeline_of(h.timeline, h.timeline_boot, true) FROM dedup.home h;
EXCEPTION WHEN SQLSTATE 'DD002' THEN
  NULL;   -- the timeline went back, and `dedup recover` must still be able to upgrade the schema
END $$;

-- Whether this home counts server starts instead of WAL timelines.
CREATE OR REPLACE FUNCTION dedup.counts_restarts_v1() RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp AS $$
  SELECT timeline_boot IS NOT NULL FROM dedup.home $$;
GRANT EXECUTE ON FUNCTION dedup.counts_restarts_v1() TO dedup_service;

-- Raises the error for a timeline that cannot issue fences.
CREATE OR REPLACE FUNCTION dedup.reject_timeline(p_timeline int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_timeline = 0 THEN
    RAISE read_only_sql_transaction
      USING MESSAGE = 'this server is a standby; connect to the primary';
  END IF;
  RAISE EXCEPTION 'cannot issue a fence on Postgres timeline %, because the limit is 2047; '
    'if this home counts restarts instead of timelines, run `dedup recover --home %`',
    p_timeline, (SELECT h.name FROM dedup.home h) USING ERRCODE = 'DD002';
END $$;
