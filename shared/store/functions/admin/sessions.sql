-- Console sessions are signed cookies. Signing out records the cookie here until it expires.

CREATE OR REPLACE FUNCTION dedup.end_session_v1(p_session text, p_seconds bigint) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM dedup.ended_sessions s WHERE s.session = ANY (ARRAY(
    SELECT o.session FROM dedup.ended_sessions o WHERE o.until < now() - interval '1 hour'
     ORDER BY o.until LIMIT 100 FOR UPDATE SKIP LOCKED));
  INSERT INTO dedup.ended_sessions VALUES (p_session, now() + p_seconds * interval '1 second')
    ON CONFLICT DO NOTHING $$;

CREATE OR REPLACE FUNCTION dedup.session_ended_v1(p_session text) RETURNS boolean
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM dedup.ended_sessions s WHERE s.session = p_session) $$;

GRANT EXECUTE ON FUNCTION dedup.end_session_v1(text, bigint), dedup.session_ended_v1(text)
  TO dedup_service;
