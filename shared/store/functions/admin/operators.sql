-- Functions that service instances call for operators and monitoring: forgetting a whole topic or
-- group, reading the audit log, listing the instances, and reading the home's gauge metrics.
--
-- To forget keys is to delete them, so that they can be accepted again. The forget log lists them,
-- and instances follow it to evict them from their caches (records.sql). A feed, a row of
-- dedup.feeds, is one instance's position in that log.

-- Forgets a whole topic or one of its groups, and reopens the topic. It raises the generation, a
-- counter that is hashed into every key's digest, so the old records are never found again and
-- expire as usual.
--
-- close_topic_v1 must have closed the topic under the id p_closing, and earlier transactions must
-- have ended (await_closed_v1). This function then stores a new fence in dedup.floors. Claims with
-- a lower fence are of the old generation, and count as forgotten.
--   p_generation, p_groups  the minimum generations of the topic and its groups
--   status                  ok, wrong-home, or not-closed if the closure has ended (try again)
--   pos                     the position in the forget log, to track which instances have seen it
CREATE OR REPLACE FUNCTION dedup.raise_generation_v1(p_home uuid, p_secret bytea, p_topic text,
    p_closing uuid, p_generation bigint, p_groups text, p_actor text, p_group text, p_reason text,
    OUT status text, OUT pos bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
  v_topic    dedup.topics;
  v_groups   jsonb;
  v_floor    bigint;
  v_now      bigint;
  v_revision bigint;
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    status := 'wrong-home';
    RETURN;
  END IF;
  v_revision := dedup.changed('topics');   -- locked before the topic's row, as in put_topic_v3
  SELECT topic_row.* INTO v_topic FROM dedup.topics topic_row
   WHERE topic_row.name = p_topic AND topic_row.closing = p_closing AND topic_row.revision < 0
     FOR UPDATE;
  IF NOT FOUND THEN status := 'not-closed'; RETURN; END IF;
  status := 'ok';
  v_now := dedup.now_ms();
  v_groups := dedup.higher_generations(v_topic.groups, p_groups::jsonb);
  IF v_topic.generation >= p_generation AND v_groups = v_topic.groups THEN
    UPDATE dedup.topics topic_row
       SET revision = v_revision, closing = NULL, closed_until_ms = 0
     WHERE topic_row.topic_id = v_topic.topic_id;
    SELECT p.pos INTO pos FROM dedup.forget_position p;
    RETURN;
  END IF;
  v_floor := dedup.fence_base() | nextval('dedup.fence_counter');
  -- A floor for each generation that rises. The group '' stands for the whole topic.
  INSERT INTO dedup.floors AS f (topic_id, grp, fence, conflict_id)
    SELECT v_topic.topic_id, raised.grp, v_floor, (SELECT coalesce(max(c.id), 0) FROM dedup.conflicts c)
      FROM (SELECT '' WHERE v_topic.generation < p_generation
            UNION ALL
            SELECT new_group.key FROM jsonb_each_text(v_groups) new_group
             WHERE new_group.value::bigint > coalesce((v_topic.groups ->> new_group.key)::bigint, 0)
           ) raised(grp)
    ON CONFLICT ON CONSTRAINT floors_pkey DO UPDATE SET
      fence = excluded.fence, conflict_id = excluded.conflict_id;
  -- No record of the topic is live any more, so the topic can be deleted (topics.sql).
  DELETE FROM dedup.topic_use used
   WHERE used.topic_id = v_topic.topic_id AND v_topic.generation < p_generation;
  UPDATE dedup.topics topic_row SET
    generation = greatest(topic_row.generation, p_generation), groups = v_groups, revision = v_revision,
    changed_ms = v_now, closing = NULL, closed_until_ms = 0
    WHERE topic_row.topic_id = v_topic.topic_id;
  -- Fails SQL callers with an older snapshot, which would still use the old generation.
  UPDATE dedup.layout SET generation = generation + 1;
  -- The nil digest stands for a whole topic or group.
  pos := dedup.log_forget('00000000-0000-0000-0000-000000000000', v_now);
  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason)
    VALUES (v_now, p_actor, CASE p_group WHEN '' THEN 'forget-topic' ELSE 'forget-group' END,
            p_topic, p_group, '00000000-0000-0000-0000-000000000000', p_reason);
  PERFORM pg_notify('dedup_forget', pos::text);
END $$;
GRANT EXECUTE ON FUNCTION
  dedup.raise_generation_v1(uuid, bytea, text, uuid, bigint, text, text, text, text) TO dedup_service;

-- Returns the audit entries before the id p_before, newest first. The topic and the key's digest
-- are optional filters.
CREATE OR REPLACE FUNCTION dedup.audit_v2(p_home uuid, p_secret bytea, p_topic text, p_digest uuid,
    p_before bigint, p_limit int)
  RETURNS TABLE (id bigint, at_ms bigint, actor text, action text, topic text, grp text, digest uuid,
    reason text, details text)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_custom_plan AS $$
BEGIN
  PERFORM dedup.require_home(p_home, p_secret);
  RETURN QUERY
  SELECT a.id, a.at_ms, a.actor, a.action, a.topic, a.grp, a.digest, a.reason, a.details::text
    FROM dedup.audit a
   WHERE a.id < p_before
     AND (p_topic IS NULL OR a.topic = p_topic)
     AND (p_digest IS NULL OR a.digest = p_digest)
   ORDER BY a.id DESC LIMIT p_limit;
END $$;

-- Records an instance's position in the forget log, the shards that it will use after a reshard,
-- and the reason why its requests keep failing, if they do. A position is valid only in
-- one incarnation of the home, a number that rises with every failover or restore.
CREATE OR REPLACE FUNCTION dedup.feed_seen_v3(p_process uuid, p_instance text, p_region text,
    p_incarnation int, p_pos bigint, p_planned_shards text, p_failure text) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_planned_shards jsonb := nullif(p_planned_shards, '{}');
BEGIN
  -- The instance calls again within seconds, so this commit need not wait for a standby.
  PERFORM set_config('synchronous_commit', 'off', true);
  UPDATE dedup.feeds f
     SET incarnation = p_incarnation, pos = p_pos, heard_ms = dedup.now_ms(), failure = p_failure,
         planned_shards = coalesce(f.planned_shards, v_planned_shards)
   WHERE f.process = p_process;
  IF FOUND THEN RETURN; END IF;
  INSERT INTO dedup.feeds
      (process, instance, region, incarnation, pos, heard_ms, planned_shards, failure)
    VALUES (p_process, p_instance, p_region, p_incarnation, p_pos, dedup.now_ms(), v_planned_shards,
            p_failure)
    ON CONFLICT (process) DO NOTHING;
  -- Only a new process removes those that were silent for a day, so that a region's last processes
  -- stay listed.
  DELETE FROM dedup.feeds f WHERE f.region = p_region AND f.heard_ms < dedup.now_ms() - 86400000;
END $$;

-- Removes a process from the list of instances.
CREATE OR REPLACE FUNCTION dedup.feed_gone_v1(p_process uuid) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DELETE FROM dedup.feeds WHERE process = p_process $$;

-- Lists the instances. `live`: it has reported within 10 s. `passed`: it has read the forget log up
-- to p_pos.
CREATE OR REPLACE FUNCTION dedup.feeds_v1(p_pos bigint)
  RETURNS TABLE (region text, instance text, live boolean, passed boolean)
  LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT f.region, f.instance, f.heard_ms > dedup.now_ms() - 10000,
         f.incarnation = home_incarnation AND f.pos >= p_pos
    FROM dedup.feeds f CROSS JOIN dedup.incarnation() home_incarnation $$;

GRANT EXECUTE ON FUNCTION dedup.audit_v2,
  dedup.feed_seen_v3, dedup.feed_gone_v1(uuid), dedup.feeds_v1(bigint) TO dedup_service;

-- Returns the values of this home's gauge metrics. p_scan limits the claims that are read for each
-- topic (see dedup.claim_counts), and 0 skips the claim counts. `state` to seg_bytes describe the
-- segments (partitions of dedup.claims) by state; see janitor/status.sql. layout_wait_ms is how
-- long open transactions have blocked the janitor's next change to them.
CREATE OR REPLACE FUNCTION dedup.gauges_v3(p_home uuid, p_secret bytea, p_scan int, OUT status text,
    OUT database_bytes bigint, OUT state text[], OUT segments bigint[], OUT seg_rows bigint[],
    OUT seg_bytes bigint[], OUT open_segment_ms bigint, OUT layout_wait_ms bigint,
    OUT in_progress bigint, OUT lapsed bigint, OUT in_doubt bigint, OUT exhausted bigint,
    OUT oldest_ms bigint, OUT by_topic text)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
  v_now bigint := dedup.now_ms();
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret) THEN
    status := 'wrong-home';
    RETURN;
  END IF;
  status := 'ok';
  database_bytes := pg_database_size(current_database());
  SELECT array_agg(sizes.state), array_agg(sizes.segments), array_agg(sizes.keys), array_agg(sizes.bytes)
    INTO state, segments, seg_rows, seg_bytes
    FROM (SELECT * FROM dedup.sizes_by_state() ORDER BY 1) sizes;
  SELECT greatest(v_now - s.opened_at_ms, 0) INTO open_segment_ms
    FROM dedup.segments s WHERE s.state = 'open';
  layout_wait_ms := (SELECT greatest(v_now - w.since_ms, 0) FROM dedup.layout_wait w);
  IF p_scan = 0 THEN by_topic := '[]'; RETURN; END IF;
  WITH counts AS (
    SELECT c.topic_id, v_now - min(c.first_seen) AS oldest_ms,
           coalesce(sum(c.claims) FILTER (WHERE c.state = 'in_progress'), 0) AS in_progress,
           coalesce(sum(c.claims) FILTER (WHERE c.state = 'lapsed'), 0) AS lapsed,
           coalesce(sum(c.claims) FILTER (WHERE c.state = 'in_doubt'), 0) AS in_doubt,
           coalesce(sum(c.claims) FILTER (WHERE c.state = 'exhausted'), 0) AS exhausted
      FROM dedup.claim_counts(ARRAY(SELECT t.topic_id FROM dedup.topics t), p_scan, 0, v_now) c
     WHERE c.state <> 'released'
     GROUP BY c.topic_id)
  SELECT coalesce(sum(c.in_progress), 0), coalesce(sum(c.lapsed), 0),
         coalesce(sum(c.in_doubt), 0), coalesce(sum(c.exhausted), 0),
         coalesce(max(c.oldest_ms), 0), coalesce(jsonb_agg(jsonb_build_array(t.name, to_jsonb(c))), '[]')
    INTO in_progress, lapsed, in_doubt, exhausted, oldest_ms, by_topic
    FROM counts c JOIN dedup.topics t USING (topic_id);
END $$;

GRANT EXECUTE ON FUNCTION dedup.gauges_v3(uuid, bytea, int) TO dedup_service;
