-- The first step of every call from an instance or an application: take the shared layout lock,
-- then read the state of the home (this database) into a dedup.context, which the later steps pass
-- along. The layout is the set of segments (partitions of dedup.claims) and archives that hold
-- keys, and the lock keeps those that the call has seen usable until it ends (janitor/settle.sql).
-- The context also has the time, and two counters that form the high bits of every fence: the
-- epoch, which rises with a restore, and the timeline, which rises with a failover (base/home.sql).
-- A fence is the fencing token of an accepted key. base/summary.sql explains origin_ms and
-- floor_fence.
--
-- The other functions here check that a service instance's view of the home is current.

-- Takes the layout lock and returns the context. Raises an error on a standby, and in a home that
-- is suspended, as after a restore. p_is_instance is false for applications that call the SQL API,
-- which must not record a server restart, because their open transaction would keep dedup.home
-- locked (base/timeline.sql).
CREATE OR REPLACE FUNCTION dedup.read_context(p_is_instance boolean) RETURNS dedup.context
  LANGUAGE plpgsql AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_context dedup.context;
BEGIN
  SELECT this_home.home_id, this_home.secret_id, this_home.epoch,
         dedup.timeline_of(this_home.timeline, this_home.timeline_boot,
                           p_is_instance OR this_home.timeline_boot IS NULL),
         dedup.now_ms(),
         -- The last position in the log of keys that operators have deleted, and the count of
         -- deletions (insert.sql). They are read before any record, so that a later deletion has a
         -- higher position.
         (SELECT forget.pos FROM dedup.forget_position forget),
         pg_sequence_last_value('dedup.forgotten'),
         layout.current_segment, layout.next_segment, layout.origin_ms, layout.segments,
         layout.archives, layout.filter_ids, layout.floor_fence, layout.version
    INTO v_context
    FROM dedup.home this_home, dedup.layout_summary layout
   WHERE this_home.suspended IS NULL
     -- The schema check is slow, so skip it if it has passed since the last restart or restore.
     AND (dedup.is_verified(this_home.tableoid, this_home.verified_table, this_home.verified_start)
          OR dedup.require_unsuspended());
  IF v_context.timeline = 0 THEN   -- a standby
    PERFORM dedup.reject_timeline(v_context.timeline);
  ELSIF v_context.version IS NULL THEN   -- no row, as in a suspended home
    PERFORM dedup.require_unsuspended();
    RAISE serialization_failure USING HINT = 'Roll back and try again.',
      MESSAGE = 'the snapshot of this transaction is from before `dedup migrate`';
  ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
    PERFORM dedup.guard_snapshot();
  END IF;
  RETURN v_context;
END $$;

-- Raises serialization_failure if the transaction's snapshot has missed a layout change, as
-- Postgres does when such a snapshot locks a changed row. The row lock would block the next change,
-- so the function raises and catches a private error, DD999, whose rollback releases the lock at
-- once.
CREATE OR REPLACE FUNCTION dedup.guard_snapshot() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    BEGIN
      PERFORM FROM dedup.layout FOR SHARE;
      RAISE SQLSTATE 'DD999';
    EXCEPTION WHEN SQLSTATE 'DD999' THEN NULL;
    END;
  END IF;
END $$;

-- Returns why an instance's call must be rejected, or null. The instance passes the ids of the home
-- and the secret that it expects, and the call's deadline on the home's clock.
CREATE OR REPLACE FUNCTION dedup.rejection(p_context dedup.context, p_home_id uuid,
    p_secret_id bytea, p_not_after bigint) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    WHEN p_context.home_id <> p_home_id OR p_context.secret_id <> p_secret_id THEN 'wrong-home'
    WHEN p_context.now_ms > p_not_after THEN 'too-late' END $$;

-- Returns `ok` if an instance's call may accept keys, or else why it must be rejected. Raises an
-- error if the timeline is above 2047, because a fence has only 11 bits for it.
CREATE OR REPLACE FUNCTION dedup.verify_call(p_context dedup.context, p_home_id uuid,
    p_secret_id bytea, p_not_after bigint, p_has_current_topics boolean)
  RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  v_status text := coalesce(dedup.rejection(p_context, p_home_id, p_secret_id, p_not_after),
                            CASE WHEN p_has_current_topics THEN 'ok' ELSE 'stale-topics' END);
BEGIN
  IF v_status = 'ok' AND p_context.timeline > 2047 THEN
    PERFORM dedup.reject_timeline(p_context.timeline);
  END IF;
  RETURN v_status;
END $$;

-- The epoch and timeline as one number, which rises with every failover or restore.
CREATE OR REPLACE FUNCTION dedup.incarnation_of(p_context dedup.context) RETURNS int
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_context.epoch * 2048 + p_context.timeline $$;

-- p_locations are the hits in an instance's Bloom filters (p_filters): segment ids and negated
-- archive ids. Replaces those that have left the layout with 0. Their keys have moved to a location
-- that is searched anyway, and the old location would still show keys that operators have deleted
-- since.
CREATE OR REPLACE FUNCTION dedup.live_locations(p_context dedup.context, p_filters uuid[],
    p_locations int[]) RETURNS int[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF p_locations IS NULL OR p_filters <@ p_context.filter_ids THEN RETURN p_locations; END IF;
  RETURN ARRAY(
    SELECT CASE WHEN location = ANY (p_context.segments) OR -location = ANY (p_context.archives)
                THEN location ELSE 0 END
      FROM unnest(p_locations) location);
END $$;

-- Returns the context without the segments and archives whose Bloom filters (p_filters) the
-- instance has probed itself. Those need to be searched only for the filters' hits.
CREATE OR REPLACE FUNCTION dedup.without_filtered(p_context dedup.context, p_filters uuid[])
  RETURNS dedup.context LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_context.filter_ids <@ p_filters THEN
    p_context.segments := ARRAY[p_context.current_segment];
    p_context.archives := '{}';
  ELSE
    p_context.segments := ARRAY(
      SELECT unnest(p_context.segments)
      EXCEPT
      SELECT s.segment_id FROM dedup.segments s WHERE s.filter_id = ANY (p_filters));
    p_context.archives := ARRAY(
      SELECT unnest(p_context.archives)
      EXCEPT
      SELECT a.archive_id FROM dedup.archives a WHERE a.filter_id = ANY (p_filters));
  END IF;
  RETURN p_context;
END $$;

-- Returns the topics' settings, in the positions of p_names. Returns null
-- unless every topic still has the revision (change counter) that the instance knows. A negative
-- revision means that the topic rejects requests while it is being changed.
CREATE OR REPLACE FUNCTION dedup.read_topics(p_names text[], p_revisions bigint[])
  RETURNS dedup.topic_state[] LANGUAGE plpgsql AS $$
DECLARE
  v_topic  dedup.topic_state;
  v_topics dedup.topic_state[];
BEGIN
  FOR v_index IN 1 .. cardinality(p_names) LOOP
    -- The subquery reads the time by which all of the topic's records will have expired.
    SELECT topic.topic_id, topic.rules, topic.keep_key,
           (SELECT used.live_until_ms FROM dedup.topic_use used
             WHERE used.topic_id = topic.topic_id ORDER BY 1 DESC LIMIT 1)
      INTO v_topic
      FROM dedup.topics topic
     WHERE topic.name = p_names[v_index] AND topic.revision = p_revisions[v_index]
       AND topic.revision > 0 AND NOT topic.deleted;
    IF NOT FOUND THEN RETURN NULL; END IF;
    v_topics[v_index] := v_topic;
  END LOOP;
  RETURN v_topics;
END $$;
