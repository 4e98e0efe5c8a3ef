-- Reports what a home needs beside its primary server: a janitor (the maintenance process),
-- synchronous standbys and a WAL archive. Instances call it for the console and the alerts, even
-- while they consider the home down, because a lost standby may be the cause.

-- Returns no row unless this is the primary of the expected home.
--   standby_names       the setting synchronous_standby_names
--   connected_standbys  the names of connected replication clients, if that setting is not empty
--   confirmed_ms_ago    the time since a commit last required a standby (base/confirmed.sql), if
--                       one ever did
CREATE OR REPLACE FUNCTION dedup.server_status_v1(p_home uuid, p_secret bytea)
  RETURNS TABLE (has_janitor boolean, node text, standby_names text, connected_standbys text[],
    confirmed_ms_ago bigint, archives_wal boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  IF pg_is_in_recovery() OR NOT dedup.is_home(p_home, p_secret) THEN RETURN; END IF;
  has_janitor := dedup.has_janitor();
  node := current_setting('cluster_name');
  standby_names := current_setting('synchronous_standby_names');
  connected_standbys := '{}';
  -- Some managed servers, which have no such standbys, reject this view.
  IF standby_names <> '' THEN
    -- A standby that is catching up confirms nothing. Only the role pg_read_all_stats sees that
    -- state.
    connected_standbys := ARRAY(SELECT lower(r.application_name) FROM pg_stat_replication r
                                 WHERE coalesce(r.state, 'streaming') = 'streaming');
  END IF;
  SELECT extract(epoch FROM clock_timestamp() - h.at) * 1000 INTO confirmed_ms_ago
    FROM dedup.heartbeat h WHERE isfinite(h.at);
  archives_wal := current_setting('archive_mode') IN ('on', 'always');
  RETURN NEXT;
END $$;

GRANT EXECUTE ON FUNCTION dedup.server_status_v1 TO dedup_service;
