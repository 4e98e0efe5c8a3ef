-- Reads and changes this home's copies of the topics. Service instances call these functions to
-- keep their own copies current, and to apply an operator's change to every home.
--
-- Among the copies in all homes, the highest (version, stamp) wins; the stamp is a random
-- tie-breaker. The revision is this home's own change counter. It is negative while the topic is
-- closed, which stops its requests. A generation is a counter that is hashed into every key's
-- digest, so raising it forgets a topic or group: all its keys can be accepted again.
--
-- Requests name the revision that they used. The version would not be enough, because two homes can
-- assign the same version to different changes.

-- Notes that the topic has keys that are retained until p_until, for await_closed_v1. The stored
-- time includes a margin, so that most calls write nothing: an eighth of the remaining time, from a
-- second to an hour. The table has no unique index, so concurrent inserts never wait for each
-- other.
CREATE OR REPLACE FUNCTION dedup.mark_topic_used(p_topic int, p_until bigint, p_now bigint)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.topic_use
                  WHERE topic_id = p_topic AND live_until_ms >= p_until) THEN
    INSERT INTO dedup.topic_use VALUES (p_topic,
      CASE WHEN p_until = 9223372036854775807 THEN p_until   -- never expires
           ELSE p_until + least(3600000, greatest(1000, (p_until - p_now) / 8)) END);
  END IF;
END $$;

-- Returns the topics that have changed since the caller's last read, at which the change counter
-- was p_change. p_incarnation is a number that rises with every failover or restore. If the home
-- has had one since, `whole` is true and all topics are returned. A single row without a name means
-- that nothing has changed.
--
-- A transaction that changes a topic locks the counter until it commits, so a reader that sees a
-- count also sees all earlier changes. A closed topic is always returned, because its closure can
-- time out without any change.
CREATE OR REPLACE FUNCTION dedup.topics_v3(p_incarnation int, p_change bigint)
  RETURNS TABLE (incarnation int, change bigint, whole boolean, name text, version bigint,
    stamp uuid, generation bigint, groups text, revision bigint, deleted boolean, window_ms bigint,
    lease_ms bigint, lease_max_ms bigint, keep_key text, default_region text,
    keep_results_ms bigint, changed_ms bigint, closing uuid, closing_deletes boolean,
    closing_over boolean, policies text)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL caches the plan
  RETURN QUERY
  SELECT latest.incarnation, latest.n, latest.incarnation <> p_incarnation OR latest.n < p_change,
         t.name, t.version, t.stamp, t.generation, t.groups::text, t.revision, t.deleted,
         t.window_ms, t.lease_ms, t.lease_max_ms, t.keep_key, t.default_region,
         t.keep_results_ms, t.changed_ms, t.closing, t.closing_deletes,
         t.closed_until_ms <= dedup.now_ms(), t.policies::text
    FROM (SELECT dedup.incarnation() AS incarnation, c.n
            FROM dedup.changes c WHERE c.what = 'topics') latest
    LEFT JOIN dedup.topics t
      ON latest.incarnation <> p_incarnation OR latest.n < p_change
      OR t.revision > p_change OR t.revision < 0;
END $$;

-- Returns a topic's shorter_windows: pairs of the time when its window grew, and the old window. It
-- is a separate call, because the columns of topics_v3 are fixed.
CREATE OR REPLACE FUNCTION dedup.shorter_windows_v1(p_topic text) RETURNS text
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN (SELECT t.shorter_windows::text FROM dedup.topics t WHERE t.name = p_topic);
END $$;
GRANT EXECUTE ON FUNCTION dedup.shorter_windows_v1(text) TO dedup_service;

-- A topic's shorter_windows after its window changes. A longer window cannot bring back keys that
-- have expired, so the old one still applies to messages that were sent before the change.
CREATE OR REPLACE FUNCTION dedup.shorter_windows_after(p_topic dedup.topics, p_window_ms bigint,
    p_now bigint)
  RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    WHEN p_topic.deleted THEN '[]'
    WHEN p_window_ms <= p_topic.window_ms THEN p_topic.shorter_windows
    ELSE (SELECT coalesce(jsonb_agg(pair), '[]')
            FROM jsonb_array_elements(p_topic.shorter_windows) pair
           WHERE (pair ->> 1)::bigint < p_topic.window_ms
             AND p_now - (pair ->> 0)::bigint < p_topic.window_ms)
         || jsonb_build_array(jsonb_build_array(p_now, p_topic.window_ms)) END $$;

-- The shortest window that a topic has had since a message was sent. `shorter` is the topic's
-- shorter_windows.
CREATE OR REPLACE FUNCTION dedup.window_since(sent_at timestamptz, window_ms bigint, shorter jsonb)
  RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF shorter = '[]' THEN RETURN window_ms; END IF;
  RETURN (SELECT least(window_ms, min((pair ->> 1)::bigint))
            FROM jsonb_array_elements(shorter) pair
           WHERE sent_at < to_timestamp((pair ->> 0)::bigint / 1000::float8));
END $$;

-- Merges two maps of generations, keeping the higher generation of each group.
CREATE OR REPLACE FUNCTION dedup.higher_generations(p_left jsonb, p_right jsonb) RETURNS jsonb
  LANGUAGE sql IMMUTABLE AS $$
  SELECT coalesce(jsonb_object_agg(highest.name, highest.generation), '{}')
    FROM (SELECT pair.key AS name, max(pair.value::bigint) AS generation
            FROM (SELECT * FROM jsonb_each_text(p_left)
                  UNION ALL
                  SELECT * FROM jsonb_each_text(p_right)) pair
           GROUP BY pair.key) highest $$;

-- Stores a copy of a topic if it is newer than this home's. Returns the version and stamp that the
-- home has afterwards.
--   p_next    this is the first home to get the change. The version must be higher, so that the
--             second of two changes to the same version is rejected
--   p_closed  the change needs a closed topic: it is a deletion or a new definition
--   p_if      this home's copy must have this stamp
--
-- A closed topic accepts only the change that it was closed for. The first home accepts it until
-- the closure times out, and the others at any time. A live copy replaces a deleted one only if its
-- generation is higher, so that deleted keys do not come back.
--
-- With p_action, the home audits a change that it accepts. p_changes has the old and new settings.
CREATE OR REPLACE FUNCTION dedup.put_topic_v3(p_name text, p_version bigint, p_stamp uuid,
    p_generation bigint, p_groups text, p_deleted boolean, p_window_ms bigint, p_lease_ms bigint,
    p_lease_max_ms bigint, p_keep_key text, p_default_region text, p_keep_results_ms bigint,
    p_policies text, p_next boolean, p_closed boolean, p_if uuid, p_action text, p_actor text,
    p_changes text) RETURNS TABLE (version bigint, stamp uuid)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_is_accepted boolean;
BEGIN
  INSERT INTO dedup.topics AS t (name, version, stamp, generation, groups, revision, deleted,
      window_ms, lease_ms, lease_max_ms, keep_key, default_region, keep_results_ms, policies, changed_ms)
    VALUES (p_name, p_version, p_stamp, p_generation, p_groups::jsonb, dedup.changed('topics'),
      p_deleted, p_window_ms, p_lease_ms, p_lease_max_ms, p_keep_key, p_default_region,
      p_keep_results_ms, dedup.stored_policies(p_policies::jsonb), dedup.now_ms())
  ON CONFLICT (name) DO UPDATE SET
    version = p_version, stamp = p_stamp, generation = greatest(t.generation, p_generation),
    groups = dedup.higher_generations(t.groups, excluded.groups),
    revision = excluded.revision, deleted = p_deleted,
    shorter_windows = dedup.shorter_windows_after(t, p_window_ms, excluded.changed_ms),
    hold_from_ms = CASE WHEN dedup.has_hold_policy(t.rules) AND NOT t.deleted THEN t.hold_from_ms
                        ELSE excluded.changed_ms END,
    window_ms = p_window_ms, lease_ms = p_lease_ms, lease_max_ms = p_lease_max_ms,
    keep_key = p_keep_key, default_region = p_default_region, keep_results_ms = p_keep_results_ms,
    policies = excluded.policies, changed_ms = excluded.changed_ms,
    closing = NULL, closing_deletes = false, closed_until_ms = 0
  WHERE (t.version, t.stamp) < (p_version, p_stamp)
    AND (NOT p_next OR t.version < p_version)
    AND (p_if IS NULL OR t.stamp = p_if)
    AND (t.revision > 0 OR t.deleted
         OR t.closing = p_stamp AND (NOT p_next OR t.closed_until_ms > dedup.now_ms()))
    AND NOT (p_next AND p_closed AND t.revision > 0)
    AND NOT (t.deleted AND NOT p_deleted AND p_generation <= t.generation);
  v_is_accepted := FOUND;
  -- Append a marker, the nil digest, to the log of forgotten keys. Instances report their position
  -- in that log, which then shows when they all have the update.
  IF v_is_accepted AND p_version > 1 THEN
    PERFORM dedup.evict_from_caches('00000000-0000-0000-0000-000000000000', dedup.now_ms());
    PERFORM pg_notify('dedup_forget', p.pos::text) FROM dedup.forget_position p;
  END IF;
  IF v_is_accepted AND p_action IS NOT NULL THEN
    INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason, details)
      VALUES (dedup.now_ms(), p_actor, p_action, p_name, '', '00000000-0000-0000-0000-000000000000', '',
        jsonb_build_object('changes', p_changes::jsonb));
  END IF;
  RETURN QUERY SELECT t.version, t.stamp FROM dedup.topics t WHERE t.name = p_name;
END $$;

-- Closes a topic for up to p_ms, so that it can be deleted, redefined or forgotten. p_closing
-- identifies the closure. For a deletion or a new definition, it is the topic's future stamp.
-- status: ok, no-topic, or busy if another operation has closed the topic.
CREATE OR REPLACE FUNCTION dedup.close_topic_v1(p_name text, p_closing uuid, p_deletes boolean,
    p_ms int, OUT status text, OUT version bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
  v_topic    dedup.topics;
  v_revision bigint := dedup.changed('topics');   -- locked before the topic, as in put_topic_v3
BEGIN
  SELECT topic_row.* INTO v_topic FROM dedup.topics topic_row
   WHERE topic_row.name = p_name AND NOT topic_row.deleted FOR UPDATE;
  IF NOT FOUND THEN status := 'no-topic'; RETURN; END IF;
  IF v_topic.closing <> p_closing
    AND (v_topic.closing_deletes OR v_topic.closed_until_ms > dedup.now_ms())
  THEN
    status := 'busy';
    RETURN;
  END IF;
  UPDATE dedup.topics topic_row SET
    revision = -v_revision, closing = p_closing, closing_deletes = p_deletes,
    closed_until_ms = dedup.now_ms() + p_ms
    WHERE topic_row.topic_id = v_topic.topic_id;
  status := 'ok';
  version := v_topic.version;
END $$;

-- Reopens a topic if it is still closed for p_closing. With p_over, it must also have timed out.
CREATE OR REPLACE FUNCTION dedup.open_topic_v1(p_name text, p_closing uuid, p_over boolean)
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_revision bigint;
BEGIN
  IF NOT EXISTS (SELECT 1 FROM dedup.topics t WHERE t.name = p_name AND t.closing = p_closing) THEN
    RETURN false;
  END IF;
  v_revision := dedup.changed('topics');
  UPDATE dedup.topics t SET
    revision = v_revision, closing = NULL, closing_deletes = false, closed_until_ms = 0
    WHERE t.name = p_name AND t.closing = p_closing
      AND (NOT p_over OR t.closed_until_ms <= dedup.now_ms());
  RETURN FOUND;
END $$;

-- Waits up to p_ms for the transactions that may have read the topic while it was open. Call it
-- after close_topic_v1 has committed.
-- status: ok, held if some are still running, or not-closed if the topic is no longer closed.
-- used: whether the topic may still have live records, or entities of a state machine.
CREATE OR REPLACE FUNCTION dedup.await_closed_v1(p_name text, p_closing uuid, p_ms int,
    OUT status text, OUT used boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off AS $$
BEGIN
  status := CASE WHEN dedup.wait_for_readers(dedup.layout_readers(), p_ms) = '{}'
                 THEN 'ok' ELSE 'held' END;
  IF NOT EXISTS (SELECT 1 FROM dedup.topics t
                  WHERE t.name = p_name AND t.closing = p_closing AND t.revision < 0) THEN
    status := 'not-closed';
  END IF;
  used := EXISTS (SELECT 1 FROM dedup.topics t JOIN dedup.topic_use u USING (topic_id)
                   WHERE t.name = p_name AND u.live_until_ms >= dedup.now_ms())
    OR (dedup.count_unfinished(p_name, NULL)).held IS DISTINCT FROM 0
    OR EXISTS (SELECT 1 FROM dedup.home h, dedup.topics t JOIN dedup.entities e USING (topic_id)
                WHERE t.name = p_name AND dedup.owns_entity(h.prefixes, t.policies, e.name));
END $$;

-- The time until which the topic may have live records, apart from held ones, or null.
CREATE OR REPLACE FUNCTION dedup.topic_used_until_v1(p_name text) RETURNS bigint
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT max(u.live_until_ms) FROM dedup.topics t JOIN dedup.topic_use u USING (topic_id)
   WHERE t.name = p_name AND u.live_until_ms >= dedup.now_ms() $$;

GRANT EXECUTE ON FUNCTION dedup.topics_v3(int, bigint), dedup.topic_used_until_v1(text),
  dedup.close_topic_v1(text, uuid, boolean, int), dedup.open_topic_v1(text, uuid, boolean),
  dedup.await_closed_v1(text, uuid, int), dedup.put_topic_v3 TO dedup_service;
