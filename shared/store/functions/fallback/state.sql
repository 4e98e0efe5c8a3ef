-- Reads and sets the state of a fallback home: a home that decides the keys of another home (p_for)
-- in its place. The table dedup.sides has a row for each such other home. The region's instances
-- all read that row, so that they agree on where to send a request, and update it when an outage
-- begins or ends. Two of its flags say which topics this home decides, by their `consistency`
-- setting:
--   apart    p_for is unreachable, so this home decides its keys of `available` topics.
--   at_once  p_for is in another region, so this home always decides its keys of `eventual` topics.

-- Returns the topics in which this home always decides the keys of p_for.
CREATE OR REPLACE FUNCTION dedup.eventual_topics(p_for text) RETURNS text[]
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(SELECT t.name FROM dedup.topics t, dedup.sides s
                WHERE dedup.is_eventual(t.rules) AND s.for_home = p_for AND s.at_once);
END $$;

-- Returns a row for each home that this one decides for, or one row with a null key_home.
--   as_of_ms, conflicts      This home's time, and the count of its unacknowledged conflicts.
--   epoch                    The version of the row in dedup.sides, which set_side_v1 compares.
--   forget_*                 How far this home has applied key_home's forget log: the keys that
--                            operators have deleted there (forgets.sql).
--   entries, age_ms, topics  The estimated length, age and topics of the journal: the grants
--                            that are still to be delivered to key_home (entries.sql).
CREATE OR REPLACE FUNCTION dedup.fallback_states_v1()
  RETURNS TABLE (as_of_ms bigint, conflicts bigint, key_home text, is_unreachable boolean,
    epoch bigint, is_eventual boolean, forget_incarnation int, forget_pos bigint, entries bigint,
    age_ms bigint, topics text[])
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
  SET enable_sort = off AS $$
DECLARE
  v_now       bigint := dedup.now_ms();
  v_conflicts bigint := dedup.count_open_conflicts_v1(NULL);
BEGIN
  RETURN QUERY
    SELECT v_now, v_conflicts, s.for_home, s.apart, s.epoch, s.at_once,
           s.heard_incarnation, s.heard_pos,
           -- Estimate the queued entries from their ids, and count at most 10,000 deferred ones.
           coalesce(newest.id - oldest.id + 1, 0) + (
             SELECT count(*)
               FROM (SELECT FROM dedup.journal j
                      WHERE j.for_home = s.for_home AND dedup.is_deferred(j) LIMIT 10000) deferred),
           greatest(v_now - oldest.since_ms, 0),
           -- One index probe per topic, however long the journal is.
           ARRAY(WITH RECURSIVE journal_topic(name) AS (
                   SELECT ''
                   UNION ALL
                   SELECT (SELECT j.topic FROM dedup.journal j
                            WHERE j.for_home = s.for_home AND j.topic > journal_topic.name
                            ORDER BY 1 LIMIT 1)
                     FROM journal_topic WHERE journal_topic.name IS NOT NULL)
                 SELECT journal_topic.name FROM journal_topic WHERE journal_topic.name <> '')
      FROM (SELECT) one   -- yields a row even if dedup.sides is empty
      LEFT JOIN dedup.sides s ON true
      LEFT JOIN LATERAL (
        SELECT j.id, CASE WHEN dedup.is_open(j.meta) THEN j.first_seen_ms
                          ELSE greatest(j.first_seen_ms, j.ends_ms) END AS since_ms
          FROM dedup.journal j WHERE j.for_home = s.for_home AND dedup.is_queued(j)
         ORDER BY j.id LIMIT 1) oldest ON true
      LEFT JOIN LATERAL (
        SELECT j.id FROM dedup.journal j WHERE j.for_home = s.for_home AND dedup.is_queued(j)
         ORDER BY j.id DESC LIMIT 1) newest ON true;
END $$;

-- Makes this home decide the keys of p_for in `eventual` topics, and follow that home's forget log
-- from the position p_pos. A position is valid only within one incarnation of p_for, which lasts
-- until its next failover or restore. Repeating the call changes nothing.
CREATE OR REPLACE FUNCTION dedup.decide_at_once_v1(p_home uuid, p_secret bytea, p_for text,
    p_incarnation int, p_pos bigint) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '1s' AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  -- `mover` is the process that delivers the journal (delivery.sql). The nil uuid means none.
  INSERT INTO dedup.sides AS s (for_home, apart, epoch, since_ms, mover, mover_until_ms, at_once,
      heard_incarnation, heard_pos)
    VALUES (p_for, false, 1, dedup.now_ms(), '00000000-0000-0000-0000-000000000000', 0, true,
      p_incarnation, p_pos)
    ON CONFLICT (for_home) DO UPDATE
      SET at_once = true, heard_incarnation = p_incarnation, heard_pos = p_pos WHERE NOT s.at_once;
  IF FOUND THEN PERFORM pg_notify('dedup_forget', ''); END IF;   -- wakes the instances
  RETURN 'ok';
END $$;

-- Records that p_for is unreachable (p_apart) or has recovered, unless the row has changed since
-- the caller read p_epoch (0 for no row). An outage lasts at least a second, so that instances that
-- disagree do not make it flap. Returns ok, wrong-home or changed.
CREATE OR REPLACE FUNCTION dedup.set_side_v1(p_home uuid, p_secret bytea, p_for text, p_epoch bigint,
    p_apart boolean) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = '1s' AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  PERFORM dedup.lock_fallback_change();
  INSERT INTO dedup.sides (for_home, apart, epoch, since_ms, mover, mover_until_ms)
    SELECT p_for, true, 1, dedup.now_ms(), '00000000-0000-0000-0000-000000000000', 0
     WHERE p_epoch = 0 AND p_apart
    ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN
    UPDATE dedup.sides s SET apart = p_apart, epoch = s.epoch + 1, since_ms = dedup.now_ms()
     WHERE s.for_home = p_for AND s.epoch = p_epoch AND s.apart <> p_apart
       AND (p_apart OR s.since_ms NOT BETWEEN dedup.now_ms() - 1000 AND dedup.now_ms());
    IF NOT FOUND THEN RETURN 'changed'; END IF;
  END IF;
  PERFORM pg_notify('dedup_forget', '');   -- makes the instances reread this state
  RETURN 'ok';
END $$;

GRANT EXECUTE ON FUNCTION dedup.fallback_states_v1, dedup.decide_at_once_v1, dedup.set_side_v1
  TO dedup_service;
