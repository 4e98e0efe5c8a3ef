-- Finds and drops the SQL functions of earlier releases. Each of dedup's functions has a COMMENT
-- with the digest (hash) of the files that last defined it. A function with another digest is
-- obsolete, and one without such a comment belongs to a user.

CREATE OR REPLACE FUNCTION dedup.function_mark(p_digest text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT 'Defined by dedup: ' || left(p_digest, 12) $$;

-- Marks the functions that this transaction has defined, and revokes them from PUBLIC.
CREATE OR REPLACE FUNCTION dedup.mark_defined_functions(p_digest text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_function record;
BEGIN
  FOR v_function IN
    SELECT p.oid::regprocedure AS signature, p.proname FROM pg_proc p
     WHERE p.pronamespace = 'dedup'::regnamespace AND p.xmin = pg_current_xact_id()::xid
       AND p.proname NOT LIKE '%\_replaced'   -- types.sql has only renamed these
  LOOP
    EXECUTE format('REVOKE EXECUTE ON ROUTINE %s FROM PUBLIC', v_function.signature);
    CONTINUE WHEN v_function.proname IN ('pad', 'derived');   -- from the baseline migration
    EXECUTE format('COMMENT ON ROUTINE %s IS %L', v_function.signature, dedup.function_mark(p_digest));
  END LOOP;
END $$;

-- Drops the obsolete functions. Returns a row for each: null if it was dropped, or else the objects
-- that depend on it. Call it after the new functions have committed, because calls that began
-- earlier still use the old ones. A call that outlasts the wait fails without effect.
CREATE OR REPLACE FUNCTION dedup.drop_undefined_functions(p_digest text) RETURNS SETOF text
  LANGUAGE plpgsql AS $$
DECLARE
  v_obsolete regprocedure[] := ARRAY(
    SELECT p.oid FROM pg_proc p, obj_description(p.oid, 'pg_proc') mark
     WHERE p.pronamespace = 'dedup'::regnamespace
       AND starts_with(mark, dedup.function_mark('')) AND mark <> dedup.function_mark(p_digest));
  v_function   regprocedure;
  v_dependents text;
BEGIN
  IF v_obsolete = '{}' THEN RETURN; END IF;
  -- Running calls are found by the shared advisory lock that each one holds (dedup.lock_layout), so
  -- give them time to take it. Then wait up to 5 s for them to end.
  PERFORM pg_sleep(0.2);
  PERFORM dedup.wait_for_readers(dedup.layout_readers(), 5000);
  FOREACH v_function IN ARRAY v_obsolete LOOP
    BEGIN
      EXECUTE format('DROP ROUTINE %s', v_function);
      RETURN NEXT NULL;
    EXCEPTION WHEN dependent_objects_still_exist THEN
      GET STACKED DIAGNOSTICS v_dependents = PG_EXCEPTION_DETAIL;
      RETURN NEXT replace(v_dependents, E'\n', '; ');
    END;
  END LOOP;
END $$;
