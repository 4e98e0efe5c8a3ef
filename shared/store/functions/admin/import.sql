-- `dedup import` calls these functions to load keys from other systems, and to track its progress
-- so that an interrupted import can resume. restore.sql imports a full export instead.
--
-- A dedup.fact is the decoded record of one key, which is stored under its digest (a hash). A
-- dedup.context holds the current time and the layout: the home's segments (partitions of
-- dedup.claims) and archives.

-- The topics, with the settings that determine how their keys are hashed and routed.
CREATE OR REPLACE FUNCTION dedup.import_topics_v2()
  RETURNS TABLE (topic_id int, name text, generation bigint, groups text, window_ms bigint,
                 default_region text, policies text)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT t.topic_id, t.name, t.generation, t.groups::text, t.window_ms, t.default_region,
         (t.policies - 'on_lapse')::text
    FROM dedup.topics t WHERE NOT t.deleted $$;
GRANT EXECUTE ON FUNCTION dedup.import_topics_v2() TO dedup_janitor;

-- Records that the topic has imported keys, which expire by p_until.
CREATE OR REPLACE FUNCTION dedup.import_used_v1(p_topic int, p_until bigint) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.mark_topic_used(p_topic, p_until, dedup.now_ms());
  -- Using up a fence advances the progress counter that other homes record for this one
  -- (ownership.sql), so that they detect a restore to before the import.
  PERFORM nextval('dedup.fence_counter');
END $$;

-- Builds the records for imported keys. Each looks like a check without a request id, so no token
-- can complete it. Skips keys that have a record in a segment, or one in an archive that lasts at
-- least as long. A receipt identifies the consumer's inbox table (base/record.sql).
CREATE OR REPLACE FUNCTION dedup.imported_facts(p_context dedup.context, p_digests uuid[],
    p_first_seen bigint[], p_expires bigint[], p_failed boolean[], p_fingerprints int[],
    p_receipts bigint[])
  RETURNS dedup.fact[] LANGUAGE plpgsql AS $$
DECLARE
  v_found  dedup.found :=
    dedup.search(p_digests, p_context.segments, p_context.archives, p_context.now_ms);
  v_prefix bigint := dedup.fence_base();
BEGIN
  RETURN ARRAY(
    SELECT (dedup.kind_granted(), item.digest, v_prefix | nextval('dedup.fence_counter'),
            coalesce(item.receipt, dedup.random_request_hash()), coalesce(item.fingerprint, 0),
            item.first_seen, item.expires, item.first_seen,
            dedup.with_receipt(dedup.completed_meta(dedup.check_meta(), item.failed, false),
                               item.receipt),
            p_context.now_ms)::dedup.fact
      FROM (SELECT unnest(p_digests) AS digest, unnest(p_first_seen) AS first_seen,
                   unnest(p_expires) AS expires, unnest(p_failed) AS failed,
                   unnest(p_fingerprints) AS fingerprint, unnest(p_receipts) AS receipt,
                   unnest(v_found.records) AS existing, unnest(v_found.archived) AS archived) item
     WHERE NOT dedup.is_present((item.existing).fact)
       AND ((item.archived).expires >= item.expires) IS NOT TRUE);
END $$;

-- Imports one key, replacing its expired row if it has one. Returns 1 if it wrote a record, else 0.
CREATE OR REPLACE FUNCTION dedup.import_key(p_context dedup.context, p_digest uuid,
    p_first_seen bigint, p_expires bigint, p_failed boolean, p_fingerprint int, p_receipt bigint)
  RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  -- Read before the lookup, so that insert_copy can detect that a request has accepted the key
  -- meanwhile.
  v_reservation bigint := dedup.reservation_of(p_digest);
  v_records     dedup.fact[] := dedup.imported_facts(p_context, ARRAY[p_digest],
    ARRAY[p_first_seen], ARRAY[p_expires], ARRAY[p_failed], ARRAY[p_fingerprint], ARRAY[p_receipt]);
BEGIN
  IF cardinality(v_records) = 0 THEN RETURN 0; END IF;
  PERFORM dedup.remove_found(dedup.expired_row(p_context, p_digest));
  PERFORM dedup.insert_copy(p_context, v_records[1], v_reservation);
  RETURN 1;
END $$;

-- Imports distinct keys, sorted by digest, as rows of the segment that receives new keys. p_import
-- is the import's number.
--   p_bytes           how much of the input is done afterwards, or null
--   p_topic, p_until  the topics of the keys, and the latest expiry in each
--   loaded            how many records were written
--   held              the positions, from 1, of keys skipped because another transaction locks them
CREATE OR REPLACE FUNCTION dedup.import_warm_v2(p_import int, p_bytes bigint, p_digest uuid[],
    p_first_seen bigint[], p_expires bigint[], p_failed boolean[], p_topic int[], p_until bigint[],
    p_fingerprints int[], p_receipts bigint[], OUT loaded int, OUT held int[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET lock_timeout = '200ms' AS $$
DECLARE
  v_locked   boolean := dedup.lock_layout();
  v_context  dedup.context := dedup.read_layout();
  v_records  dedup.fact[];
  v_inserted uuid[];
BEGIN
  PERFORM dedup.guard_snapshot();
  PERFORM dedup.mark_topic_used(used.topic, used.until, v_context.now_ms)
     FROM unnest(p_topic, p_until) used(topic, until);
  PERFORM set_config('lock_timeout', '25ms', true);
  held := '{}';
  BEGIN
    v_records := dedup.imported_facts(v_context, p_digest, p_first_seen, p_expires, p_failed,
                                      p_fingerprints, p_receipts);
    -- Insert in bulk, except during a rotation to the next segment. Import the rest one by one.
    v_inserted := ARRAY(
      SELECT dedup.insert_copies(v_context, v_records) WHERE v_context.next_segment IS NULL);
    SELECT cardinality(v_inserted) + coalesce(sum(dedup.import_key(
             v_context, incoming.digest, incoming.first_seen, incoming.expires,
             dedup.is_failed(incoming.meta), incoming.fingerprint,
             CASE WHEN dedup.has_receipt(incoming.meta) THEN incoming.request_hash END)), 0)
      INTO loaded
      FROM unnest(v_records) incoming
     WHERE incoming.digest NOT IN (SELECT unnest(v_inserted));
  EXCEPTION WHEN lock_not_available THEN
    -- Start again key by key, so that a locked key does not block the others.
    loaded := 0;
    PERFORM set_config('lock_timeout', '3ms', true);
    FOR v_index IN 1 .. cardinality(p_digest) LOOP
      BEGIN
        loaded := loaded + dedup.import_key(
          v_context, p_digest[v_index], p_first_seen[v_index], p_expires[v_index],
          p_failed[v_index], p_fingerprints[v_index], p_receipts[v_index]);
      EXCEPTION WHEN lock_not_available THEN
        held := held || v_index;
      END;
    END LOOP;
  END;
  UPDATE dedup.imports progress
     SET bytes = coalesce(p_bytes, progress.bytes), touched_ms = dedup.now_ms()
   WHERE progress.number = p_import;
END $$;

GRANT EXECUTE ON FUNCTION dedup.import_used_v1(int, bigint), dedup.import_warm_v2 TO dedup_janitor;

-- Registers an import, and returns whether it discarded the progress of an earlier run. Progress is
-- kept only if p_dependencies, which describes the topics and routes, is the same, and that run was
-- active at most p_pause_max_ms ago. With p_loads_rows, keys take effect during the import, so the
-- progress is also discarded if an operator has deleted any key since then (dedup.forget_position).
CREATE OR REPLACE FUNCTION dedup.begin_import_v1(p_import uuid, p_dependencies text,
    p_loads_rows boolean, p_pause_max_ms bigint) RETURNS boolean
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_hash uuid := (
    SELECT dedup.json_hash(jsonb_build_array(p_dependencies, h.home_id, h.epoch,
                                             CASE WHEN p_loads_rows THEN forgets.pos END))
      FROM dedup.home h, dedup.forget_position forgets);
  v_discarded boolean;
BEGIN
  DELETE FROM dedup.imports i
   WHERE i.import_id = p_import
     AND (i.dependencies IS DISTINCT FROM v_hash
          OR dedup.now_ms() - i.touched_ms NOT BETWEEN 0 AND p_pause_max_ms);
  v_discarded := FOUND;
  PERFORM nextval('dedup.fence_counter');   -- the home no longer counts as empty
  INSERT INTO dedup.imports (import_id, bytes, touched_ms, dependencies)
    VALUES (p_import, 0, dedup.now_ms(), v_hash) ON CONFLICT DO NOTHING;
  RETURN v_discarded;
END $$;
GRANT EXECUTE ON FUNCTION dedup.begin_import_v1(uuid, text, boolean, bigint) TO dedup_janitor;

-- Creates the staging table in which an import sorts its keys, and returns dedup.imports.summary.
-- `writer/staging.rs` in dedup-maintenance describes the table's contents.
CREATE OR REPLACE FUNCTION dedup.create_staging_v1(p_import int) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_table text := 'dedup.import_s' || p_import;
BEGIN
  PERFORM FROM dedup.imports i WHERE i.number = p_import FOR UPDATE;
  IF to_regclass(v_table) IS NULL THEN
    EXECUTE format('CREATE UNLOGGED TABLE %s (first uuid NOT NULL, data bytea NOT NULL)', v_table);
    EXECUTE format('ALTER TABLE %s ALTER data SET STORAGE PLAIN, SET (autovacuum_enabled = off)',
      v_table);
    EXECUTE format('CREATE INDEX ON %s (first)', v_table);
    -- The janitor's role owns dedup.claims, unless the home has no separate roles.
    EXECUTE format('GRANT SELECT, INSERT ON %s TO %s', v_table,
      (SELECT relowner::regrole FROM pg_class WHERE oid = 'dedup.claims'::regclass));
  END IF;
  RETURN (SELECT i.summary FROM dedup.imports i WHERE i.number = p_import);
END $$;

-- Drops the staging tables of imports that have ended. If one is in use, a later call drops them.
CREATE OR REPLACE FUNCTION dedup.drop_unused_staging_v1() RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '200ms' AS $$
DECLARE
  v_table name;
BEGIN
  FOR v_table IN
    SELECT c.relname FROM pg_class c
     WHERE c.relnamespace = 'dedup'::regnamespace AND c.relname ~ '^import_s[0-9]+$'
       AND NOT EXISTS (SELECT FROM dedup.imports i WHERE 'import_s' || i.number = c.relname)
  LOOP
    EXECUTE format('DROP TABLE IF EXISTS dedup.%I', v_table);
  END LOOP;
EXCEPTION WHEN lock_not_available THEN
  NULL;
END $$;

GRANT EXECUTE ON FUNCTION dedup.create_staging_v1(int), dedup.drop_unused_staging_v1() TO dedup_janitor;
