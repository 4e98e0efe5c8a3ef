-- Forgets keys (deletes them, so that they can be accepted again) in a fallback home, which has
-- granted them (returned `first`) in place of their own home. Instances call these functions when
-- an operator forgets a key, and to replay the forgets of the key's own home from its forget log
-- (dedup.forget_log). A forget also deletes the key's entries from the journal, the queue of grants
-- that the fallback home has yet to deliver (entries.sql). A digest is the hash of a key.

-- Returns those of p_digests that have a row in dedup.claims, or may be in an archive of old keys.
CREATE OR REPLACE FUNCTION dedup.stored_keys(p_digests uuid[]) RETURNS uuid[]
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_context dedup.context := dedup.read_layout();
BEGIN
  RETURN ARRAY(SELECT warm.digest FROM dedup.segment_rows(v_context, p_digests) warm
               UNION
               SELECT archived.digest
                 FROM dedup.archived_facts(p_digests, v_context.archives, v_context.now_ms) archived);
END $$;

-- Forgets a key in this home only: homes that follow this one's forget log keep the key.
-- Returns whether it had a record.
CREATE OR REPLACE FUNCTION dedup.forget_here(p_digest uuid) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_forget record := dedup.forget_one(p_digest, dedup.now_ms(), NULL);
BEGIN
  UPDATE dedup.forget_log logged SET here_only = true WHERE logged.pos = v_forget.pos;
  RETURN v_forget.removed;
END $$;

-- Applies an operator's forget of another home's key here, before that home gets the forget.
-- Returns `removed` if the key had a record, `ok` if it had none, `busy` if its entry is in
-- delivery, wrong-home, or a result of forget_obstacle (admin/forget.sql), which also explains
-- p_fence and p_force.
CREATE OR REPLACE FUNCTION dedup.journal_forget_v1(p_home uuid, p_secret bytea, p_digest uuid,
    p_actor text, p_topic text, p_group text, p_reason text, p_fence bigint, p_force boolean)
  RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' AS $$
DECLARE
  v_forget record;
BEGIN
  PERFORM dedup.lock_layout();
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  PERFORM FROM dedup.journal j WHERE j.digest = p_digest FOR UPDATE;
  IF NOT FOUND THEN
    -- Without an entry, a record can be here only if this home decides `eventual` topics for
    -- another home (sides.at_once), or took part in a reshard (dedup.moves). Forgetting a key that
    -- is not here would evict it from caches while its own home still has it.
    IF NOT EXISTS (SELECT FROM dedup.sides s WHERE s.at_once) AND NOT EXISTS (SELECT FROM dedup.moves)
      OR dedup.stored_keys(ARRAY[p_digest]) = '{}'
    THEN
      RETURN CASE WHEN dedup.applied_action(p_topic, p_digest, 'forget', p_fence) IS NULL
                  THEN 'ok' ELSE 'replayed' END;
    END IF;
  ELSIF EXISTS (SELECT FROM dedup.journal j WHERE j.digest = p_digest AND dedup.is_in_delivery(j)) THEN
    RETURN 'busy';
  END IF;
  v_forget := dedup.forget_if_allowed(p_topic, p_digest, p_fence, p_force);
  IF v_forget.obstacle IS NOT NULL THEN RETURN v_forget.obstacle; END IF;
  DELETE FROM dedup.journal j WHERE j.digest = p_digest;
  UPDATE dedup.forget_log logged SET here_only = true WHERE logged.pos = v_forget.pos;
  IF NOT v_forget.removed THEN RETURN 'ok'; END IF;
  PERFORM dedup.audit_forget(p_topic, p_group, p_digest, v_forget.fence, p_actor, p_reason);
  RETURN 'removed';
END $$;

-- Applies a page of the forget log of the home p_for: forgets each key in p_digest, unless it was
-- granted here after its time in p_at. The page starts after p_from_pos and ends at p_pos. A
-- position is valid only within one incarnation of p_for, which lasts until its next failover or
-- restore. Does nothing unless this home has followed the log up to exactly the page's start,
-- because a page that another task has applied in part may be out of date (see forgotten_v2).
CREATE OR REPLACE FUNCTION dedup.follow_forgets_v2(p_home uuid, p_secret bytea, p_for text,
    p_incarnation int, p_pos bigint, p_digest uuid[], p_at bigint[], p_from_incarnation int,
    p_from_pos bigint) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_context dedup.context;
  v_digest  uuid;
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  UPDATE dedup.sides s SET heard_incarnation = p_incarnation, heard_pos = p_pos
   WHERE s.for_home = p_for AND (s.heard_incarnation, s.heard_pos) = (p_from_incarnation, p_from_pos)
     AND (s.heard_incarnation, s.heard_pos) < (p_incarnation, p_pos);
  IF NOT FOUND THEN RETURN 'ok'; END IF;
  v_context := dedup.read_layout();
  FOR v_digest IN
    SELECT DISTINCT forget.digest
      FROM unnest(p_digest, p_at) forget(digest, at_ms),
           dedup.segment_rows(v_context, ARRAY[forget.digest]) warm
     WHERE warm.first_seen <= forget.at_ms
  LOOP
    DELETE FROM dedup.journal j WHERE j.digest = v_digest;
    PERFORM dedup.forget_here(v_digest);
  END LOOP;
  -- A key that was granted after the forget must stay, but an archive has no exact times to show
  -- that. Until the grant is delivered, its journal entry has the time. Afterwards, forgotten_v2
  -- returns a null at_ms for the forget, which matches nothing here.
  v_context := dedup.read_layout();
  PERFORM dedup.forget_here(forget.digest)
     FROM unnest(p_digest, p_at) forget(digest, at_ms),
          dedup.archived_facts(ARRAY[forget.digest], v_context.archives, v_context.now_ms) archived
    WHERE v_context.archives <> '{}' AND archived.first_seen <= forget.at_ms
      AND NOT EXISTS (SELECT FROM dedup.journal j
                       WHERE j.digest = forget.digest AND j.first_seen_ms > forget.at_ms);
  RETURN 'ok';
END $$;

-- Runs in the key's home. Returns a page of its forget log after the position p_after, for
-- follow_forgets_v2. Here p_for is the fallback home. at_ms is null if that home has delivered a
-- grant of the key from after the forget, which it must keep. dedup.taken and dedup.past_grants
-- have the delivered grants (grants.sql).
CREATE OR REPLACE FUNCTION dedup.forgotten_v2(p_after bigint, p_limit int, p_for text)
  RETURNS TABLE (pos bigint, digest uuid, at_ms bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET enable_seqscan = off AS $$
  SELECT forget.pos, forget.digest, CASE WHEN NOT EXISTS (
      SELECT FROM dedup.taken origin
       WHERE origin.digest = forget.digest AND origin.origin_until_ms > 0
         AND origin.decided_in = p_for AND origin.first_seen_ms > forget.at_ms
      UNION ALL
      SELECT FROM dedup.past_grants past
       WHERE past.digest = forget.digest
         AND past.decided_in = p_for AND past.first_seen_ms > forget.at_ms) THEN forget.at_ms END
    FROM dedup.forget_log forget
   WHERE forget.pos > p_after AND NOT forget.here_only
   ORDER BY forget.pos LIMIT p_limit $$;

GRANT EXECUTE ON FUNCTION
  dedup.journal_forget_v1(uuid, bytea, uuid, text, text, text, text, bigint, boolean),
  dedup.follow_forgets_v2, dedup.forgotten_v2 TO dedup_service;
