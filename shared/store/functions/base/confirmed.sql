-- How long a confirmation counts, and how long a promoted standby holds back: longer, so that the old primary's word has ended.
CREATE OR REPLACE FUNCTION dedup.confirmed_for() RETURNS interval LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT interval '2 seconds' $$;
CREATE OR REPLACE FUNCTION dedup.hold_back() RETURNS interval LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT interval '2.5 seconds' $$;

-- Whether this server's answers count. Asked after the answer was made, within the same statement. By the server's own clock, which no test moves.
CREATE OR REPLACE FUNCTION dedup.confirmed_v1() RETURNS boolean LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('synchronous_standby_names') = '' THEN RETURN true; END IF;
  RETURN EXISTS (SELECT 1 FROM dedup.confirmed c WHERE c.boot = pg_postmaster_start_time() AND c.counts_from <= clock_timestamp()
    AND c.at BETWEEN clock_timestamp() - dedup.confirmed_for() AND clock_timestamp());
END $$;

-- The same, but inlined, so that a home without synchronous standbys makes no call.
CREATE OR REPLACE FUNCTION dedup.is_confirmed() RETURNS boolean LANGUAGE sql AS $$
  SELECT current_setting('synchronous_standby_names') = '' OR dedup.confirmed_v1() $$;

-- First half of a proof: a commit that waits for a standby. It is never cancelled, and one session at most waits, however many call. Answers
-- what the second half needs; null where there is nothing to prove: no standbys required, just proved, or somebody else is at it.
CREATE OR REPLACE FUNCTION dedup.heartbeat_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  c          dedup.confirmed;
  v_at       timestamptz := clock_timestamp();
  v_lsn      pg_lsn;
  v_timeline int := dedup.timeline();
BEGIN
  IF current_setting('synchronous_standby_names') = '' OR v_timeline = 0 THEN RETURN NULL; END IF;
  IF NOT dedup.try_lock_heartbeat() THEN RETURN NULL; END IF;
  SELECT * INTO c FROM dedup.confirmed WHERE boot = pg_postmaster_start_time();
  IF c.at BETWEEN v_at - interval '400 ms' AND v_at THEN RETURN NULL; END IF;
  PERFORM set_config('synchronous_commit', 'on', true);
  v_lsn := pg_current_wal_insert_lsn();
  -- The new timeline is written down only once the promoted server answers: until then each proof is one of a promoted server.
  UPDATE dedup.heartbeat SET at = v_at, timeline = CASE WHEN c.counts_from <= v_at THEN v_timeline ELSE timeline END;
  RETURN concat_ws('|', pg_postmaster_start_time(), v_at, v_lsn);
END $$;

-- Second half, by the client that got the first one's success without a warning: from now on that commit counts. After a promotion the
-- standby that confirmed it has also stopped confirming for the old primary, whose last word may still count for a while.
CREATE OR REPLACE FUNCTION dedup.confirm_v1(p_proof text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_boot timestamptz := split_part(p_proof, '|', 1);
  v_at   timestamptz := split_part(p_proof, '|', 2);
BEGIN
  IF v_boot <> pg_postmaster_start_time() OR EXISTS (SELECT 1 FROM dedup.doubt d WHERE d.lsn > split_part(p_proof, '|', 3)::pg_lsn) THEN RETURN; END IF;
  DELETE FROM dedup.confirmed WHERE boot <> v_boot;
  INSERT INTO dedup.confirmed AS c (boot, at, counts_from)
    SELECT v_boot, v_at, clock_timestamp() + CASE WHEN h.timeline = dedup.timeline() THEN interval '0' ELSE dedup.hold_back() END FROM dedup.heartbeat h
    -- (What lies ahead of now is of a clock that was set back since: it would count for nothing until that time comes again.)
    ON CONFLICT (one) DO UPDATE SET at = CASE WHEN c.at > clock_timestamp() THEN excluded.at ELSE greatest(c.at, excluded.at) END,
      counts_from = CASE WHEN c.counts_from > clock_timestamp() + dedup.hold_back() THEN excluded.counts_from ELSE c.counts_from END;
END $$;

-- A commit came back with a warning: its wait was cancelled. Nothing counts until a standby has all that is in the log by now. (Only unlogged
-- rows are written, so this commit waits for nobody.)
CREATE OR REPLACE FUNCTION dedup.doubt_v1() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('synchronous_standby_names') = '' THEN RETURN; END IF;
  INSERT INTO dedup.doubt AS d (lsn) VALUES (pg_current_wal_insert_lsn()) ON CONFLICT (one) DO UPDATE SET lsn = greatest(d.lsn, excluded.lsn);
  DELETE FROM dedup.confirmed;
END $$;

GRANT EXECUTE ON FUNCTION dedup.confirmed_v1(), dedup.heartbeat_v1(), dedup.confirm_v1(text), dedup.doubt_v1() TO dedup_service;
