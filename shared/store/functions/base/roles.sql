-- Gives the janitor's role the segment tables (partitions of dedup.claims and dedup.results) that
-- it does not own yet: only their owner can detach and drop them. `dedup migrate` and
-- janitor/prepare.sql call it. Does nothing in a home without separate roles, where that role does
-- not own dedup.claims. It also grants what the instances' own statements need (api/direct.sql), to
-- their role and to the schema's owner, as which an instance may log in too.
--
-- A SECURITY DEFINER function could not replace that ownership, because DETACH CONCURRENTLY cannot
-- run in a function.
CREATE OR REPLACE FUNCTION dedup.give_segments_to_janitor() RETURNS void LANGUAGE plpgsql
  SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_janitor oid := to_regrole('dedup_janitor');
  v_writers text := format('dedup_service, %I', current_user);
  v_table   record;
BEGIN
  IF (SELECT relowner FROM pg_class WHERE oid = 'dedup.claims'::regclass) IS DISTINCT FROM v_janitor THEN
    RETURN;
  END IF;
  GRANT CREATE ON SCHEMA dedup TO dedup_janitor;   -- required of a new owner
  FOR v_table IN
    SELECT oid::regclass AS id, relname, relowner FROM pg_class
     WHERE relnamespace = 'dedup'::regnamespace AND relkind = 'r'
       AND relname ~ '^(claims|results)_s[0-9]+$'
       AND (relowner <> v_janitor OR NOT has_table_privilege('dedup_service', oid, 'INSERT'))
  LOOP
    IF v_table.relowner <> v_janitor THEN
      EXECUTE format('ALTER TABLE %s OWNER TO dedup_janitor', v_table.id);
      EXECUTE format('REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON %s FROM dedup_janitor', v_table.id);
    END IF;
    EXECUTE format('GRANT INSERT ON %s TO %s', v_table.id, v_writers);
    -- A table of results lacks this column, and so may one that the janitor has begun to drop.
    CONTINUE WHEN NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = v_table.id AND attname = 'topic_id');
    EXECUTE format('GRANT SELECT (digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, topic_id),
                          UPDATE (request_hash, ends, meta, topic_id, grp, key, owner, replaced) ON %s TO %s',
                   v_table.id, v_writers);
  END LOOP;
  REVOKE CREATE ON SCHEMA dedup FROM dedup_janitor;
END $$;

SELECT dedup.lock_segment_creation(), dedup.give_segments_to_janitor();
