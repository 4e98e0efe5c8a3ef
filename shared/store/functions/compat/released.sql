-- Functions that only programs of earlier releases call.

-- 0.1.0 knows of no further policies: topics that have any do not exist for it.
CREATE OR REPLACE FUNCTION dedup.topics_v1() RETURNS TABLE (name text, version bigint, stamp uuid, generation bigint, groups text, revision bigint, deleted boolean, window_ms bigint,
    lease_ms bigint, lease_max_ms bigint, keep_key text, default_region text, keep_results_ms bigint, changed_ms bigint,
    closing uuid, closing_deletes boolean, closing_over boolean)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT name, version, stamp, generation, groups, revision, deleted, window_ms, lease_ms, lease_max_ms, keep_key, default_region, keep_results_ms, changed_ms,
         closing, closing_deletes, closing_over FROM dedup.topics_v3(-1, 0) WHERE policies = '{}' $$;

-- Instances up to release 5644939e cannot tell whether an update names a hold policy or omits it, and
-- do not count the held keys. So they may pass on a change that removes the policy, but not decide one.
CREATE OR REPLACE FUNCTION dedup.put_topic_v2(p_name text, p_version bigint, p_stamp uuid, p_generation bigint,
    p_groups text, p_deleted boolean, p_window_ms bigint, p_lease_ms bigint, p_lease_max_ms bigint,
    p_keep_key text, p_default_region text, p_keep_results_ms bigint, p_policies text, p_next boolean,
    p_closed boolean, p_if uuid) RETURNS TABLE (version bigint, stamp uuid)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF p_next AND NOT p_deleted AND p_policies::jsonb ->> 'on_lapse' IS DISTINCT FROM 'hold' AND EXISTS (
    SELECT FROM dedup.topics t WHERE t.name = p_name AND dedup.holds_on_lapse(t.rules) AND NOT t.deleted)
  THEN
    RAISE invalid_parameter_value USING MESSAGE = format(
      'this update removes the hold policy of topic %s; send it to an upgraded instance', p_name);
  END IF;
  RETURN QUERY
  SELECT * FROM dedup.put_topic_v3(p_name, p_version, p_stamp, p_generation, p_groups, p_deleted, p_window_ms,
    p_lease_ms, p_lease_max_ms, p_keep_key, p_default_region, p_keep_results_ms, p_policies, p_next, p_closed, p_if,
    p_action => NULL, p_actor => NULL, p_changes => NULL);
END $$;
GRANT EXECUTE ON FUNCTION dedup.put_topic_v2 TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.put_topic_v1(p_name text, p_version bigint, p_stamp uuid, p_generation bigint, p_groups text, p_deleted boolean, p_window_ms bigint,
    p_lease_ms bigint, p_lease_max_ms bigint, p_keep_key text, p_default_region text, p_keep_results_ms bigint,
    p_next boolean, p_if uuid)
  RETURNS TABLE (version bigint, stamp uuid) LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT version, stamp FROM dedup.put_topic_v2(p_name, p_version, p_stamp, p_generation, p_groups, p_deleted, p_window_ms, p_lease_ms, p_lease_max_ms, p_keep_key,
    p_default_region, p_keep_results_ms, '{}', p_next, p_deleted, p_if) $$;
GRANT EXECUTE ON FUNCTION dedup.topics_v1(),
  dedup.put_topic_v1(text, bigint, uuid, bigint, text, boolean, bigint, bigint, bigint, text, text, bigint, boolean, uuid) TO dedup_service;

-- (All of its questions granted what no record spoke against.)
CREATE OR REPLACE FUNCTION dedup.decide_v1(p_home uuid, p_secret bytea, p_not_after bigint, p_skip uuid[], p_topics text[], p_revisions bigint[],
    p_topic int[], p_claim boolean[], p_grants boolean[], p_window bigint[], p_lease bigint[], p_digest uuid[], p_terms int[], p_request bigint[], p_fp int[],
    p_maybe_item int[], p_maybe_segment int[], p_text_item int[], p_group text[], p_key text[], p_owner text[],
    OUT status text, OUT as_of bigint, OUT incarnation int,
    OUT kind int[], OUT digest uuid[], OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text,
    OUT r_digest uuid[], OUT r_status int[], OUT r_omitted boolean[], OUT r_keep bigint[], OUT r_media text[], OUT r_headers text[], OUT r_body bytea[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  SELECT d.* INTO status, as_of, incarnation, kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, extras,
      r_digest, r_status, r_omitted, r_keep, r_media, r_headers, r_body, home_ms
    FROM dedup.decide_v2(p_home, p_secret, p_not_after, p_skip, p_topics, p_revisions, p_topic, p_claim, p_window, p_lease, p_digest, p_terms, '{}', p_request, p_fp,
      p_maybe_item, p_maybe_segment, p_text_item, p_group, p_key, p_owner) d;
END $$;
GRANT EXECUTE ON FUNCTION dedup.decide_v1(uuid, bytea, bigint, uuid[], text[], bigint[], int[], boolean[], boolean[], bigint[], bigint[], uuid[], int[], bigint[], int[],
  int[], int[], int[], text[], text[], text[]) TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.gauges_v1(p_home uuid, p_secret bytea, p_scan int,
    OUT status text, OUT database_bytes bigint, OUT state text[], OUT segments bigint[], OUT seg_rows bigint[], OUT seg_bytes bigint[], OUT open_segment_ms bigint, OUT layout_wait_ms bigint,
    OUT in_progress bigint, OUT lapsed bigint, OUT oldest_ms bigint)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT status, database_bytes, state, segments, seg_rows, seg_bytes, open_segment_ms, layout_wait_ms, in_progress, lapsed, oldest_ms FROM dedup.gauges_v3(p_home, p_secret, p_scan) $$;
GRANT EXECUTE ON FUNCTION dedup.gauges_v1(uuid, bytea, int) TO dedup_service;

-- An instance of release 21d8ba1 that is left running must still evict forgotten keys from its caches.
CREATE OR REPLACE FUNCTION dedup.forgets_v1(p_after bigint, p_since_ms bigint)
  RETURNS TABLE (pos bigint, digest uuid, at_ms bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT pos, digest, at_ms FROM dedup.forget_log WHERE pos > p_after AND at_ms >= p_since_ms ORDER BY pos $$;
GRANT EXECUTE ON FUNCTION dedup.forgets_v1(bigint, bigint) TO dedup_service;

-- Instances of release 0ba50d2 acknowledge one conflict per call.
CREATE OR REPLACE FUNCTION dedup.acknowledge_v1(p_home uuid, p_secret bytea, p_id bigint, p_actor text,
    p_note text) RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT a.topic FROM dedup.acknowledge_ids_v1(p_home, p_secret, ARRAY[p_id], NULL, p_actor, p_note) a $$;
GRANT EXECUTE ON FUNCTION dedup.acknowledge_v1(uuid, bytea, bigint, text, text) TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.gauges_v2(p_home uuid, p_secret bytea, p_scan int, OUT status text,
    OUT database_bytes bigint, OUT state text[], OUT segments bigint[], OUT seg_rows bigint[],
    OUT seg_bytes bigint[], OUT open_segment_ms bigint, OUT layout_wait_ms bigint, OUT in_progress bigint,
    OUT lapsed bigint, OUT in_doubt bigint, OUT exhausted bigint, OUT oldest_ms bigint)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT status, database_bytes, state, segments, seg_rows, seg_bytes, open_segment_ms, layout_wait_ms,
         in_progress, lapsed, in_doubt, exhausted, oldest_ms
    FROM dedup.gauges_v3(p_home, p_secret, p_scan) $$;
GRANT EXECUTE ON FUNCTION dedup.gauges_v2(uuid, bytea, int) TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.import_entities_v1(p_topic int[], p_line text[]) RETURNS int
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT dedup.import_entities_v2(NULL, p_topic, p_line) $$;
GRANT EXECUTE ON FUNCTION dedup.import_entities_v1(int[], text[]) TO dedup_janitor;

-- The functions of release 0ba50d2 do not set until_ms, and they run until this transaction commits.
UPDATE dedup.past_grants SET until_ms = dedup.exclusive_until(meta, expires_ms, ends_ms, 0)
 WHERE until_ms = 0;

-- Release a5f59eaf does not say whether the topic keeps its keys, so its texts are not packed.
CREATE OR REPLACE FUNCTION dedup.decide_new_v1(p_version uuid, p_server_start timestamptz,
    p_not_after bigint, p_fence_prefix bigint, p_topic int, p_window bigint, p_lease bigint,
    p_filters uuid[], p_candidates uuid[], p_locations int[], p_digests uuid[],
    p_request_hashes bigint[], p_fingerprints int[], p_groups text[], p_keys text[], p_owners text[])
  RETURNS bigint[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN dedup.decide_new_v2(p_version, p_server_start, p_not_after, p_fence_prefix, p_topic, p_window,
    p_lease, p_filters, p_candidates, p_locations, p_digests, p_request_hashes, p_fingerprints,
    p_groups, p_keys, p_owners, p_keeps_texts => true);
END $$;
GRANT EXECUTE ON FUNCTION dedup.decide_new_v1 TO dedup_service;

-- Release a5f59eaf sends no inbox receipts, failures or results.
CREATE OR REPLACE FUNCTION dedup.finish_open_v1(p_version uuid, p_server_start timestamptz,
    p_not_after bigint, p_digests uuid[], p_fences bigint[], p_keeps_texts boolean)
  RETURNS bigint[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN dedup.finish_open_v3(p_version, p_server_start, p_not_after, p_digests, p_fences, p_keeps_texts);
END $$;
GRANT EXECUTE ON FUNCTION dedup.finish_open_v1 TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.store_map_v1(p_revision uuid, p_map text, p_suspended text,
    p_has_lost_commits boolean, p_checkpoint bigint, p_received uuid) RETURNS boolean
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT dedup.store_map_v2(p_revision, p_map, p_suspended, p_has_lost_commits, p_checkpoint, p_received,
    (SELECT ARRAY[dedup.opened_with_ms(o), 0] FROM dedup.ownership o WHERE p_has_lost_commits)) IS NOT NULL $$;
GRANT EXECUTE ON FUNCTION dedup.store_map_v1 TO dedup_service, dedup_janitor;

-- Janitors up to release a5f59eaf verify archives with this. hit: 0 absent, 1 found, 2 unreadable.
CREATE OR REPLACE FUNCTION dedup.look_cold(p_digest uuid, p_archives int[], p_now bigint, OUT hit int,
    OUT archive int, OUT expires bigint, OUT flags int, OUT from_ms bigint, OUT to_ms bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE f.kind WHEN dedup.kind_archived() THEN 1 WHEN dedup.kind_unreadable() THEN 2 ELSE 0 END,
         a, f.expires, dedup.archive_flags(f.meta), f.first_seen, f.ends
    FROM (SELECT) one
    LEFT JOIN (unnest(p_archives) a CROSS JOIN dedup.archived_facts(ARRAY[p_digest], ARRAY[a], p_now) f) ON true
   ORDER BY f.expires DESC NULLS LAST LIMIT 1 $$;
GRANT EXECUTE ON FUNCTION dedup.look_cold TO dedup_janitor;
REVOKE EXECUTE ON FUNCTION dedup.unindexed FROM dedup_janitor;

-- Instances up to release 5644939e list claims as arrays. They treat the position as opaque.
CREATE OR REPLACE FUNCTION dedup.open_claims_v1(p_home uuid, p_secret bytea, p_topics text[], p_states text[],
    p_after_topic int, p_after_digest uuid, p_limit int, p_scan int,
    OUT status text, OUT incarnation int, OUT at_topic int, OUT at_digest uuid, OUT topic text[], OUT grp text[],
    OUT key text[], OUT owner text[], OUT note text[], OUT state text[], OUT fence bigint[],
    OUT first_seen bigint[], OUT expires bigint[], OUT ends bigint[], OUT meta int[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  SELECT 'ok', dedup.incarnation(), (array_agg(c.topic_id))[p_limit], (array_agg(c.list_order))[p_limit],
         array_agg(c.topic), array_agg(c.grp), array_agg(c.key), array_agg(c.owner), array_agg(c.note),
         array_agg(c.state), array_agg(c.fence), array_agg(c.first_seen), array_agg(c.expires), array_agg(c.ends),
         array_agg(c.meta), coalesce(max(c.at_ms), dedup.now_ms())
    INTO status, incarnation, at_topic, at_digest, topic, grp, key, owner, note, state, fence, first_seen,
         expires, ends, meta, home_ms
    FROM dedup.open_claims_v2(p_home, p_secret, p_topics, p_states, NULL, NULL, p_after_topic, p_after_digest,
           p_limit) c;
END $$;
GRANT EXECUTE ON FUNCTION dedup.open_claims_v1 TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.audit_v1(p_home uuid, p_secret bytea, p_topic text, p_before bigint, p_limit int)
  RETURNS TABLE (id bigint, at_ms bigint, actor text, action text, topic text, grp text, digest uuid, reason text)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT a.id, a.at_ms, a.actor, a.action, a.topic, a.grp, a.digest, a.reason
    FROM dedup.audit_v2(p_home, p_secret, p_topic, NULL, p_before, p_limit) a $$;
GRANT EXECUTE ON FUNCTION dedup.audit_v1 TO dedup_service;

-- Instances up to release 5644939e send the inbox receipt of a completion in the field lease_ms.
CREATE OR REPLACE FUNCTION dedup.as_finish_items(p_operation text, p_requests dedup.finish_request[])
  RETURNS dedup.finish_item[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN ARRAY(
    SELECT (r.digest, r.fence, r.failed, r.topic, r.grp,
            CASE WHEN p_operation <> 'complete' THEN r.lease_ms END,
            CASE WHEN p_operation = 'complete' THEN r.lease_ms END,
            r.note, r.result_hash, r.status, r.omitted, r.media_type, r.headers, r.body)::dedup.finish_item
      FROM unnest(p_requests) r);
END $$;

CREATE OR REPLACE FUNCTION dedup.finish_v2(p_home uuid, p_secret bytea, p_not_after bigint,
    p_operation text, p_requests dedup.finish_request[])
  RETURNS dedup.finish_row[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN dedup.finish_v3(p_home, p_secret, p_not_after, p_operation,
                         dedup.as_finish_items(p_operation, p_requests));
END $$;

CREATE OR REPLACE FUNCTION dedup.fallback_finish_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_operation text, p_requests dedup.finish_request[])
  RETURNS dedup.finish_row[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN dedup.fallback_finish_v2(p_home, p_secret, p_not_after, p_operation,
                                  dedup.as_finish_items(p_operation, p_requests));
END $$;
GRANT EXECUTE ON FUNCTION dedup.finish_v2, dedup.fallback_finish_v1 TO dedup_service;

-- Imports up to release 5644939e have no fingerprints or receipts.
CREATE OR REPLACE FUNCTION dedup.import_warm_v1(p_import int, p_bytes bigint, p_digest uuid[],
    p_first_seen bigint[], p_expires bigint[], p_failed boolean[], p_topic int[], p_until bigint[],
    OUT loaded int, OUT held int[])
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT * FROM dedup.import_warm_v2(p_import, p_bytes, p_digest, p_first_seen, p_expires, p_failed,
                                     p_topic, p_until, NULL, NULL) $$;

-- Janitors up to release 5644939e run several tasks in each of these calls.
CREATE OR REPLACE FUNCTION dedup.trim_v1(p_forgets_ms bigint, p_audit_ms bigint, p_jobs_ms bigint,
    p_limit int) RETURNS int LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT dedup.trim_logs_v1(p_forgets_ms, p_audit_ms, p_jobs_ms, p_limit) + dedup.trim_grants_v1(p_limit) $$;

-- It keeps no position, so it sweeps only the first page of packed texts. Instances sweep the rest.
CREATE OR REPLACE FUNCTION dedup.sweep_decisions_v1(p_limit int) RETURNS int LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_done int := dedup.trim_histories_v1(p_limit) + dedup.sweep_decisions_v2(p_limit);
BEGIN
  -- Last, because requests wait for the claims that it locks.
  PERFORM dedup.sweep_packed_texts_v1(p_after => 0);
  RETURN v_done;
END $$;
GRANT EXECUTE ON FUNCTION dedup.import_warm_v1, dedup.trim_v1, dedup.sweep_decisions_v1 TO dedup_janitor;
