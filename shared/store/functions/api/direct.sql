-- Supports the statements with which an instance grants new keys and completes claims itself
-- (src/claims/direct.rs). They name the tables of the current segment, the partition of
-- dedup.claims that receives new keys, and call no PL/pgSQL for an ordinary key, because entering
-- it has a high fixed cost.
--
-- Such a statement relies on what request_state_v1 has told the instance, and checks only that the
-- home's version (base/summary.sql) is still the same. It takes no layout lock, because its
-- snapshot would be older than that lock. Postgres locks the segment's table before it takes the
-- snapshot, so changes wait for the holders of that lock too (janitor/settle.sql).

-- Returns the home's state and that of these topics, as the JSON of the Rust type `HomeState`, or
-- null if it is not the expected home. The topics are read after the version, so any later change
-- outdates that.
CREATE OR REPLACE FUNCTION dedup.request_state_v1(p_home uuid, p_secret bytea, p_topics text[])
  RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = 0 SET jit = off SET plan_cache_mode = force_generic_plan
  SET enable_seqscan = off AS $$
DECLARE
  v_context dedup.context := dedup.read_context(true);
BEGIN
  RETURN (
    SELECT json_build_object(
             'version', layout.version,
             'server_start_us', (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
             'incarnation', dedup.incarnation_of(v_context),
             'fence_prefix', dedup.fence_prefix(v_context.epoch, v_context.timeline),
             'segment', layout.direct_segment, 'origin_ms', layout.origin_ms,
             'filter_ids', layout.filter_ids, 'floor_fence', layout.floor_fence,
             'topics', (
               SELECT coalesce(json_object_agg(t.name, json_build_object(
                        'id', t.topic_id, 'revision', t.revision,
                        'keeps_keys', t.keep_key = 'always',
                        'keep_results_ms', coalesce(t.keep_results_ms, -1),
                        'used_until_ms', (SELECT coalesce(max(used.live_until_ms), 0)
                                            FROM dedup.topic_use used
                                           WHERE used.topic_id = t.topic_id))), '{}')
                 FROM dedup.topics t WHERE t.name = ANY (p_topics) AND NOT t.deleted))
      FROM dedup.layout_summary layout
     WHERE layout.version = v_context.version AND v_context.timeline <= 2047
       AND dedup.rejection(v_context, p_home, p_secret, dedup.forever()) IS NULL);
END $$;

-- Returns a row if the home is unchanged since request_state_v1. A running primary never changes
-- its timeline, and any other server has another start time. version_table detects a version that a
-- dump has copied into a new table. dedup.context explains the two forget columns (claims/context.sql).
CREATE OR REPLACE FUNCTION dedup.unchanged_home(p_version uuid, p_server_start timestamptz)
  RETURNS TABLE (forget_pos bigint, forget_count bigint) LANGUAGE sql STABLE AS $$
  SELECT (SELECT forget.pos FROM dedup.forget_position forget),
         pg_sequence_last_value('dedup.forgotten')
    FROM dedup.layout_summary layout
   WHERE layout.version = p_version AND layout.version_table = layout.tableoid
     AND pg_postmaster_start_time() = p_server_start $$;

-- Whether a row of the current segment is completed, unexpired and without a stored result. No
-- request can change such a row, so the instance derives the verdict from the row alone, as it does
-- for a cached record.
CREATE OR REPLACE FUNCTION dedup.is_done_row(meta int, expires bigint, now bigint) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT dedup.is_done(meta) AND NOT dedup.has_result(meta) AND now < expires $$;

-- dedup.redraw_fences (claims/insert.sql) for the requests at p_items, which have p_fences.
CREATE OR REPLACE FUNCTION dedup.redraw_fences_v1(p_segment int, p_forget_pos bigint,
    p_digests uuid[], p_items int[], p_fences bigint[])
  RETURNS bigint[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN dedup.redraw_fences(p_segment, p_forget_pos, ARRAY(SELECT p_digests[unnest(p_items)]),
                             p_fences);
END $$;

-- base/roles.sql grants the privileges on each segment. Postgres checks those on inlined functions
-- too.
GRANT SELECT ON dedup.layout_summary, dedup.forget_position TO dedup_service;
GRANT SELECT ON SEQUENCE dedup.forgotten TO dedup_service;
GRANT USAGE ON SEQUENCE dedup.fence_counter TO dedup_service;
GRANT EXECUTE ON FUNCTION dedup.request_state_v1, dedup.unchanged_home, dedup.is_done_row,
  dedup.redraw_fences_v1, dedup.new_rows, dedup.result_row, dedup.is_confirmed, dedup.after,
  dedup.no_request_hash, dedup.grant_meta, dedup.claim_meta, dedup.check_meta, dedup.with_attempt,
  dedup.completed_meta, dedup.with_receipt, dedup.has_result, dedup.unindexed TO dedup_service;
