-- Completes the claims that an instance's own statement has left (direct.sql), of any topics. A
-- claim is identified by its digest (the hash of its key) and its fence (fencing token).

-- Returns a row for each of those claims, and a last row for the call. instances.sql explains that
-- row, and p_home to p_not_after.
--   p_is_shared            the call combines large batches. If a key is locked, this function
--                          writes nothing and returns `blocked`
--   p_digests to p_bodies  by request and sorted by digest, the fields of dedup.finish_item.
--                          p_topic_of is a position in p_topics
--   p_completed            six values for each claim that the statement has completed, the first of
--                          which is the request's position
CREATE OR REPLACE FUNCTION dedup.complete_v2(p_home uuid, p_secret bytea, p_not_after bigint,
    p_topics text[], p_is_shared boolean, p_digests uuid[], p_fences bigint[], p_topic_of int[],
    p_groups text[], p_receipts bigint[], p_failed boolean[], p_hashes uuid[], p_statuses int[],
    p_omitted boolean[], p_media_types text[], p_headers text[], p_bodies bytea[],
    p_completed bigint[])
  RETURNS SETOF dedup.finish_row LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_context  dedup.context := dedup.read_context(true);
  v_status   text := coalesce(dedup.rejection(v_context, p_home, p_secret, p_not_after), 'ok');
  v_items    int[];
  v_requests dedup.finish_item[];
  v_timeout  text;
  v_rows     dedup.finish_row[];
  v_row      dedup.finish_row;
BEGIN
  IF v_status = 'ok' THEN
    SELECT array_agg(item),
           array_agg((p_digests[item], p_fences[item], p_failed[item] IS TRUE,
                      p_topics[p_topic_of[item]], p_groups[item], /* lease_ms: */ NULL,
                      p_receipts[item], /* note: */ NULL, p_hashes[item], p_statuses[item],
                      p_omitted[item], p_media_types[item], p_headers[item],
                      p_bodies[item])::dedup.finish_item)
      INTO v_items, v_requests
      FROM (SELECT generate_subscripts(p_digests, 1) AS item
            EXCEPT
            SELECT p_completed[generate_series(1, cardinality(p_completed), 6)]::int
            ORDER BY 1) remaining;
    v_timeout := set_config('lock_timeout', '25ms', true);
    v_rows := CASE WHEN p_is_shared THEN dedup.try_finish(v_context, 'complete', v_requests)
                   ELSE dedup.finish(v_context, 'complete', v_requests) END;
    v_timeout := set_config('lock_timeout', '0', true);
    IF v_rows IS NULL THEN v_status := 'blocked'; END IF;
  END IF;
  FOREACH v_row IN ARRAY coalesce(v_rows, '{}') LOOP
    v_row.item := v_items[v_row.item];
    RETURN NEXT v_row;
  END LOOP;
  RETURN NEXT dedup.finish_call_row(v_context, v_status);
END $$;
GRANT EXECUTE ON FUNCTION dedup.complete_v2 TO dedup_service;
