-- Health checks that instances and `dedup doctor` call (src/postgres/health.rs). A home can accept
-- connections and still fail every request, for example because its disk is full. probe_v1 tests
-- whether a request would succeed, and diagnosis_v1 lists the home's known problems.

-- Raises the error that a request would get. With p_writes, it also makes the writes of a claim and
-- its completion, and rolls them back. It takes no number from the fence counter, because other
-- homes would conclude that this one has accepted a key (admin/ownership.sql).
CREATE OR REPLACE FUNCTION dedup.probe_v1(p_writes boolean) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
DECLARE
  v_timeline int := dedup.timeline();
  v_context  dedup.context := dedup.read_context(false);
  v_digest   uuid := gen_random_uuid();
BEGIN
  -- A fence has 11 bits for the Postgres timeline.
  IF v_timeline > 2047 THEN PERFORM dedup.reject_timeline(v_timeline); END IF;
  LOCK dedup.claims, dedup.claim_texts IN ROW EXCLUSIVE MODE;
  IF p_writes THEN
    BEGIN
      INSERT INTO dedup.claims
          (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
        VALUES (v_digest, 0, 0, v_context.current_segment, 0, 0, 0, 0, dedup.grant_meta(true));
      UPDATE dedup.claims claim SET ends = 1
       WHERE claim.segment_id = v_context.current_segment AND claim.digest = v_digest;
      PERFORM dedup.delete_texts(ARRAY[v_digest]);
      RAISE SQLSTATE 'DD999';   -- rolls back this block
    EXCEPTION WHEN SQLSTATE 'DD999' THEN NULL;
    END;
  END IF;
  -- The writes were rolled back, so the commit need not wait for a standby.
  PERFORM set_config('synchronous_commit', 'off', true);
END $$;

-- Returns the home's problems as the JSON of the Rust type `Diagnosis`. Faults are missing or
-- invalid schema objects, and verdicts depend on the essential ones (schema.sql). dedup.feeds has
-- each instance's latest report, which counts for ten seconds.
CREATE OR REPLACE FUNCTION dedup.diagnosis_v1() RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN jsonb_build_object(
    'essential_faults', ARRAY(SELECT dedup.describe_faults(false)),
    'other_faults', ARRAY(
      SELECT dedup.describe_faults(true) EXCEPT SELECT dedup.describe_faults(false) ORDER BY 1),
    'is_partly_restored', dedup.is_partly_restored(),
    'emptied_tables', CASE WHEN dedup.schema_problem() IS NULL
                           THEN ARRAY(SELECT dedup.emptied_tables()) ELSE '{}' END,
    'failing_tasks', ARRAY(SELECT to_jsonb(failing_task) FROM dedup.failing_tasks_v1() failing_task),
    'failing_instances', ARRAY(
      SELECT ARRAY[f.instance, f.failure] FROM dedup.feeds f
       WHERE f.failure IS NOT NULL AND f.heard_ms > dedup.now_ms() - 10000 ORDER BY 1));
END $$;
GRANT EXECUTE ON FUNCTION dedup.probe_v1, dedup.diagnosis_v1 TO dedup_service;
