-- Lets operators sign out of the web console. A console session is a signed cookie, which would
-- stay valid until it expires. The service therefore records a session here at sign-out, and checks
-- cookies against this list.

-- Records that a session has ended. p_seconds is how long its cookie remains valid. Each call also
-- deletes up to 100 rows whose cookies expired over an hour ago.
CREATE OR REPLACE FUNCTION dedup.end_session_v1(p_session text, p_seconds bigint) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM dedup.ended_sessions s WHERE s.session = ANY (ARRAY(
    SELECT expired.session FROM dedup.ended_sessions expired
     WHERE expired.until < now() - interval '1 hour'
     ORDER BY expired.until LIMIT 100 FOR UPDATE SKIP LOCKED));
  INSERT INTO dedup.ended_sessions VALUES (p_session, now() + p_seconds * interval '1 second')
    ON CONFLICT DO NOTHING $$;

CREATE OR REPLACE FUNCTION dedup.session_ended_v1(p_session text) RETURNS boolean
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM dedup.ended_sessions s WHERE s.session = p_session) $$;

GRANT EXECUTE ON FUNCTION dedup.end_session_v1(text, bigint), dedup.session_ended_v1(text)
  TO dedup_service;
