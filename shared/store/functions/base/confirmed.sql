-- Standby confirmation. A primary with synchronous standbys may be cut off from them, or show
-- commits that none of them has. Its results are therefore valid only for a short time after a
-- standby has confirmed one of its commits. Service instances renew that confirmation with
-- heartbeat_v1 and confirm_v1. These detect a promotion by its new timeline (timeline.sql), which
-- is 0 on a standby.

-- How long a confirmation is valid. In dedup.confirmed, `at` is the time of its heartbeat, `boot`
-- the server's start time, and counts_from the time at which it takes effect.
CREATE OR REPLACE FUNCTION dedup.confirmation_lifetime() RETURNS interval
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT interval '2 seconds' $$;

-- How long a promoted standby waits before its first confirmation takes effect. This is longer than
-- a confirmation is valid, so that the old primary's last one has expired by then.
CREATE OR REPLACE FUNCTION dedup.promotion_delay() RETURNS interval
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT interval '2.5 seconds' $$;

-- Whether this server's results are valid. Call it after computing a result, in the same statement.
-- It reads the server's real clock, because tests replace dedup.now.
CREATE OR REPLACE FUNCTION dedup.confirmed_v1() RETURNS boolean
  LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('synchronous_standby_names') = '' THEN RETURN true; END IF;
  RETURN EXISTS (
    SELECT 1 FROM dedup.confirmed c
     WHERE c.boot = pg_postmaster_start_time() AND c.counts_from <= clock_timestamp()
       AND c.at BETWEEN clock_timestamp() - dedup.confirmation_lifetime() AND clock_timestamp());
END $$;

-- confirmed_v1, but inlined, so that a home without synchronous standbys makes no call.
CREATE OR REPLACE FUNCTION dedup.is_confirmed() RETURNS boolean LANGUAGE sql AS $$
  SELECT current_setting('synchronous_standby_names') = '' OR dedup.confirmed_v1() $$;

-- The first step of a confirmation: a write whose commit waits for a standby. Callers never cancel
-- it, and at most one session waits at a time. Returns the argument of confirm_v1, or null if no
-- standby is required, a confirmation is recent, or another session is already waiting.
CREATE OR REPLACE FUNCTION dedup.heartbeat_v1() RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_confirmed dedup.confirmed;
  v_at        timestamptz := clock_timestamp();
  v_lsn       pg_lsn;
  v_timeline  int := dedup.timeline();
BEGIN
  IF current_setting('synchronous_standby_names') = '' OR v_timeline = 0 THEN RETURN NULL; END IF;
  IF NOT dedup.try_lock_heartbeat() THEN RETURN NULL; END IF;
  SELECT * INTO v_confirmed FROM dedup.confirmed WHERE boot = pg_postmaster_start_time();
  IF v_confirmed.at BETWEEN v_at - interval '400 ms' AND v_at THEN RETURN NULL; END IF;
  PERFORM set_config('synchronous_commit', 'on', true);
  v_lsn := pg_current_wal_insert_lsn();
  -- A new timeline is stored only once the promoted server's confirmation has taken effect. Until
  -- then, confirm_v1 treats each heartbeat as the first after a promotion.
  UPDATE dedup.heartbeat
     SET at = v_at,
         timeline = CASE WHEN v_confirmed.counts_from <= v_at THEN v_timeline ELSE timeline END;
  RETURN concat_ws('|', pg_postmaster_start_time(), v_at, v_lsn);
END $$;

-- The second step, which records the confirmation. p_proof is the result of heartbeat_v1: the
-- server's start, the time and the WAL position. Call it only if heartbeat_v1 has committed without
-- a warning. After a promotion, the standby no longer confirms the old primary, but that server's
-- last confirmation may still be valid. The new one therefore takes effect after a delay.
CREATE OR REPLACE FUNCTION dedup.confirm_v1(p_proof text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_boot timestamptz := split_part(p_proof, '|', 1);
  v_at   timestamptz := split_part(p_proof, '|', 2);
BEGIN
  -- Ignore a heartbeat from before a restart, or from before the last doubt_v1.
  IF v_boot <> pg_postmaster_start_time()
    OR EXISTS (SELECT 1 FROM dedup.doubt d WHERE d.lsn > split_part(p_proof, '|', 3)::pg_lsn)
  THEN
    RETURN;
  END IF;
  DELETE FROM dedup.confirmed WHERE boot <> v_boot;
  INSERT INTO dedup.confirmed AS c (boot, at, counts_from)
    SELECT v_boot, v_at,
           clock_timestamp() + CASE WHEN h.timeline = dedup.timeline() THEN interval '0'
                                    ELSE dedup.promotion_delay() END
      FROM dedup.heartbeat h
    -- A stored time in the future means that the clock was set back. It is replaced, because the
    -- confirmation would otherwise be invalid until the clock reaches that time again.
    ON CONFLICT (one) DO UPDATE SET
      at = CASE WHEN c.at > clock_timestamp() THEN excluded.at ELSE greatest(c.at, excluded.at) END,
      counts_from = CASE WHEN c.counts_from > clock_timestamp() + dedup.promotion_delay()
                         THEN excluded.counts_from ELSE c.counts_from END;
END $$;

-- Revokes the confirmation, after a commit has returned the warning that its wait for a standby was
-- cancelled. No result is valid until a standby has all of the WAL written so far. This function
-- writes only unlogged rows, so its own commit does not wait for a standby.
CREATE OR REPLACE FUNCTION dedup.doubt_v1() RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('synchronous_standby_names') = '' THEN RETURN; END IF;
  INSERT INTO dedup.doubt AS d (lsn) VALUES (pg_current_wal_insert_lsn())
    ON CONFLICT (one) DO UPDATE SET lsn = greatest(d.lsn, excluded.lsn);
  DELETE FROM dedup.confirmed;
END $$;

GRANT EXECUTE ON FUNCTION dedup.confirmed_v1(), dedup.heartbeat_v1(), dedup.confirm_v1(text),
  dedup.doubt_v1() TO dedup_service;
