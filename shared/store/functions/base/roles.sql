-- Gives the janitor's role the segment tables (partitions of dedup.claims and dedup.results) that
-- it does not own yet: only their owner can detach and drop them. `dedup migrate` and
-- janitor/prepare.sql call it. Does nothing in a home without separate roles, where that role does
-- not own dedup.claims.
--
-- A SECURITY DEFINER function could not replace that ownership, because DETACH CONCURRENTLY cannot
-- run in a function.
CREATE OR REPLACE FUNCTION dedup.give_segments_to_janitor() RETURNS void LANGUAGE plpgsql
  SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_janitor oid := to_regrole('dedup_janitor');
  v_table   regclass;
BEGIN
  IF (SELECT relowner FROM pg_class WHERE oid = 'dedup.claims'::regclass) IS DISTINCT FROM v_janitor THEN
    RETURN;
  END IF;
  GRANT CREATE ON SCHEMA dedup TO dedup_janitor;   -- required of a new owner
  FOR v_table IN
    SELECT oid FROM pg_class
     WHERE relnamespace = 'dedup'::regnamespace AND relkind = 'r'
       AND relname ~ '^(claims|results)_s[0-9]+$' AND relowner <> v_janitor
  LOOP
    EXECUTE format('ALTER TABLE %s OWNER TO dedup_janitor', v_table);
    EXECUTE format('REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON %s FROM dedup_janitor', v_table);
  END LOOP;
  REVOKE CREATE ON SCHEMA dedup FROM dedup_janitor;
END $$;
