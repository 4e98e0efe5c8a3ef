-- Lists and acknowledges conflicts, for the REST API and for applications that call SQL directly. A
-- conflict is a key that two homes granted (answered with `first`) at overlapping times, so its
-- work may have been done twice. Its `sides` are the two grants, with the winner first. The key's
-- home stores it when a fallback home, which decided the key on its behalf, delivers the other
-- grant (reconcile.sql).

-- Returns a conflict's key, or null if an operator has since deleted all keys of its topic or
-- group. That writes a row of dedup.floors with the last conflict id that it covers. The group ''
-- means all groups.
CREATE OR REPLACE FUNCTION dedup.conflict_key(p_conflict dedup.conflicts) RETURNS text
  LANGUAGE sql STABLE AS $$
  SELECT p_conflict.key WHERE NOT EXISTS (
    SELECT FROM dedup.topics t JOIN dedup.floors forget_floor USING (topic_id)
     WHERE t.name = p_conflict.topic AND forget_floor.grp IN ('', p_conflict.grp)
       AND p_conflict.id <= forget_floor.conflict_id) $$;

-- Raises an error unless this database has the home id and secret id that the caller expects.
CREATE OR REPLACE FUNCTION dedup.require_home(p_home uuid, p_secret bytea) RETURNS void
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN
    RAISE EXCEPTION 'wrong home: the home ID or secret does not match this database'
      USING ERRCODE = 'DD001';
  END IF;
END $$;

-- Returns a page of the conflicts with an id below p_before that were found since p_since, newest
-- first. p_open omits acknowledged ones. p_topic, p_in (the home that made one of the two grants)
-- and p_digest (the key's hash) are optional filters.
CREATE OR REPLACE FUNCTION dedup.conflicts_v1(p_home uuid, p_secret bytea, p_topic text, p_in text,
    p_since bigint, p_open boolean, p_before bigint, p_limit int, p_digest uuid)
  RETURNS TABLE (id bigint, found_ms bigint, topic text, grp text, key text, sides text,
    acknowledged_ms bigint, acknowledged_by text, note text)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_custom_plan AS $$
BEGIN
  PERFORM dedup.require_home(p_home, p_secret);
  RETURN QUERY
    SELECT c.id, c.found_ms, c.topic, c.grp, dedup.conflict_key(c), c.sides::text,
           c.acknowledged_ms, c.acknowledged_by, c.note
      FROM dedup.conflicts c
     WHERE c.id < p_before AND c.found_ms >= p_since
       AND (p_topic IS NULL OR c.topic = p_topic)
       AND (p_digest IS NULL OR c.digest = p_digest)
       AND (NOT p_open OR c.acknowledged_ms IS NULL)
       AND (p_in IS NULL OR c.sides @> jsonb_build_array(jsonb_build_object('decided_in', p_in)))
     ORDER BY c.id DESC LIMIT p_limit;
END $$;

-- Counts unacknowledged conflicts up to 10,000, so that its cost does not grow with a backlog.
-- A null p_topics stands for all topics.
CREATE OR REPLACE FUNCTION dedup.count_open_conflicts_v1(p_topics text[]) RETURNS bigint
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
  IF p_topics IS NULL THEN
    RETURN (SELECT count(*) FROM (
      SELECT FROM dedup.conflicts c WHERE c.acknowledged_ms IS NULL LIMIT 10000) capped);
  END IF;
  RETURN (SELECT count(*) FROM (
    SELECT FROM unnest(p_topics) wanted(name) CROSS JOIN LATERAL (
      SELECT FROM dedup.conflicts c WHERE c.topic = wanted.name AND c.acknowledged_ms IS NULL
       ORDER BY c.id LIMIT 10000) of_topic
    LIMIT 10000) capped);
END $$;

-- For SQL callers: the conflicts of a topic, newest first. The winning side comes first.
CREATE OR REPLACE FUNCTION dedup.list_conflicts(topic text, since timestamptz DEFAULT '-infinity')
  RETURNS TABLE (id text, found_at timestamptz, grp text, key text, sides jsonb,
    acknowledged_at timestamptz)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT h.name || '-' || c.id, dedup.as_timestamp(c.found_ms), c.grp, dedup.conflict_key(c),
         c.sides, dedup.as_timestamp(c.acknowledged_ms)
    FROM dedup.conflicts c CROSS JOIN dedup.home h
   WHERE c.topic = $1 AND dedup.as_timestamp(c.found_ms) >= $2
   ORDER BY c.id DESC $$;
GRANT EXECUTE ON FUNCTION dedup.list_conflicts(text, timestamptz) TO dedup_app;

-- Appends an operator's name and note to a conflict's stored note, unless the note is already
-- there. Beyond 16,384 characters, the oldest text is dropped.
CREATE OR REPLACE FUNCTION dedup.joined_notes(stored text, note text, actor text) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN stored IS NULL THEN note
              WHEN note IS NULL OR strpos(stored, note) > 0 THEN stored
              ELSE right(stored || ' | ' || actor || ': ' || note, 16384) END $$;

-- Acknowledges conflicts of p_topics (null: of any topic) by id. Repeating it changes nothing.
-- Returns the id and topic of each conflict that matched.
CREATE OR REPLACE FUNCTION dedup.acknowledge_ids_v1(p_home uuid, p_secret bytea, p_ids bigint[],
    p_topics text[], p_actor text, p_note text) RETURNS TABLE (id bigint, topic text)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
BEGIN
  PERFORM dedup.require_home(p_home, p_secret);
  RETURN QUERY
    UPDATE dedup.conflicts c SET
      acknowledged_ms = coalesce(c.acknowledged_ms, dedup.now_ms()),
      acknowledged_by = coalesce(c.acknowledged_by, p_actor),
      note = dedup.joined_notes(c.note, p_note, p_actor)
     WHERE c.id = ANY (p_ids) AND (p_topics IS NULL OR c.topic = ANY (p_topics))
    RETURNING c.id, c.topic;
END $$;

-- Acknowledges the oldest unacknowledged conflicts of a topic that were found before the time
-- p_before. Returns how many, at most p_limit.
CREATE OR REPLACE FUNCTION dedup.acknowledge_topic_v1(p_home uuid, p_secret bytea, p_topic text,
    p_before bigint, p_limit int, p_actor text, p_note text) RETURNS bigint
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(*) FROM dedup.acknowledge_ids_v1(p_home, p_secret, ARRAY(
    SELECT c.id FROM dedup.conflicts c
     WHERE c.topic = p_topic AND c.acknowledged_ms IS NULL AND c.found_ms < p_before
     ORDER BY c.id LIMIT p_limit), NULL, p_actor, p_note) $$;

GRANT EXECUTE ON FUNCTION dedup.conflicts_v1(uuid, bytea, text, text, bigint, boolean, bigint, int, uuid),
  dedup.count_open_conflicts_v1(text[]),
  dedup.acknowledge_ids_v1(uuid, bytea, bigint[], text[], text, text),
  dedup.acknowledge_topic_v1(uuid, bytea, text, bigint, int, text, text) TO dedup_service;
