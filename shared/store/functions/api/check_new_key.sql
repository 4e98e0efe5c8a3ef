-- The fast path that dedup.check and dedup.is_first (callers.sql) try first. It handles only a key
-- that has no record yet, in a topic without special policies. Every other case is left to
-- dedup.decide_single. A record is stored under the key's digest (a hash), either in a segment (a
-- partition of dedup.claims) or in an archive. The layout is the list of those segments and
-- archives.
--
-- Postgres sets up every expression of a statement in each transaction, even those that it does not
-- evaluate. Optional arguments therefore have statements of their own. v_ready and v_count only
-- discard results, because an assignment is faster than PERFORM.

-- Returns the current state of the home and the topic, but only if a new key needs nothing but its
-- row in dedup.claims: the topic has no special policy, no new segment is being opened
-- (janitor/rotate.sql), and dedup.topic_use, the upper bound for the expiry of the topic's records,
-- already covers the window. A negative revision means that the topic is being changed. Call it
-- after dedup.lock_layout.
CREATE OR REPLACE FUNCTION dedup.plain_topic_state(p_topic text, p_group text, p_now bigint)
  RETURNS TABLE (current_segment int, last_segment int, origin_ms bigint, archives int[], home text,
    epoch int, timeline int, timeline_boot timestamptz, prefixes text[], shards jsonb, topic_id int,
    window_ms bigint, shorter_windows jsonb, default_region text, pinned_region text,
    digest_outer bytea, digest_inner bytea, fingerprint_outer bytea, fingerprint_inner bytea)
  LANGUAGE sql STABLE AS $$
  SELECT layout.current_segment, layout.segments[1], layout.origin_ms, layout.archives, h.name,
         h.epoch, h.timeline, h.timeline_boot, h.prefixes, h.shards, t.topic_id,
         t.window_ms, t.shorter_windows, t.default_region, t.policies ->> 'pinned_region',
         h.outer_pad,
         dedup.digest_scope(h.inner_pad, t.name, t.generation, p_group,
                            coalesce((t.groups ->> p_group)::bigint, 0)),
         h.fingerprint_outer, h.fingerprint_inner
    FROM dedup.layout_summary layout, dedup.home h, dedup.topics t
   WHERE t.name = p_topic AND t.revision > 0 AND NOT t.deleted
     AND t.keep_key <> 'always' AND dedup.takes_any_key(t.rules)
     AND layout.next_segment IS NULL AND h.suspended IS NULL
     AND dedup.is_verified(h.tableoid, h.verified_table, h.verified_start)
     -- OFFSET 0 keeps this an index probe, instead of a join.
     AND EXISTS (SELECT FROM dedup.topic_use topic_usage
                  WHERE topic_usage.topic_id = t.topic_id
                    AND topic_usage.live_until_ms >= dedup.after(p_now, t.window_ms)
                 OFFSET 0) $$;

-- Records a new key as done, and returns its fence (fencing token). In any other case it changes
-- nothing and returns a null fence. `key` comes back as the topic stores it, and `origin` is the
-- segment's base time, to which the row's stored times are relative.
CREATE OR REPLACE FUNCTION dedup.check_new_key(p_topic text, INOUT key text, p_group text,
    p_fingerprint text, p_sent timestamptz, OUT fence bigint, OUT now bigint, OUT window_ms bigint,
    OUT origin bigint) LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
DECLARE
  v_ready        boolean;
  v_timeline     int;
  v_digests      uuid[];
  v_fingerprints int[];
  v_count        bigint;
  v_state        record;
BEGIN
  v_ready := dedup.lock_layout() AND dedup.mark_sql_caller();
  IF current_setting('transaction_isolation') <> 'read committed' THEN RETURN; END IF;
  IF p_group IS DISTINCT FROM 'default' THEN
    IF (octet_length(p_group) <= 255 AND p_group COLLATE "C" ~ '^[ -~]+$') IS NOT TRUE THEN
      RETURN;
    END IF;
  END IF;
  now := dedup.now_ms();
  -- With forget_count, the insert detects that an operator has deleted a key meanwhile. It must be
  -- read no later than the epoch (claims/insert.sql).
  SELECT *, pg_sequence_last_value('dedup.forgotten') AS forget_count
    INTO v_state FROM dedup.plain_topic_state(p_topic, p_group, now);
  IF NOT FOUND THEN RETURN; END IF;
  -- The epoch and timeline are the high bits of the fence. They rise with a restore and a failover
  -- (base/home.sql).
  v_timeline := dedup.timeline_of(v_state.timeline, v_state.timeline_boot,
                                  v_state.timeline_boot IS NULL);
  v_ready := dedup.require_durability(v_timeline);
  key := dedup.stored_key('key', key, v_state.default_region, v_state.pinned_region, v_state.prefixes);
  IF v_state.shards IS NOT NULL THEN
    IF dedup.shard_of(v_state.shards, key, v_state.pinned_region) <> v_state.home THEN RETURN; END IF;
  END IF;
  IF p_sent IS NOT NULL THEN
    IF now >= dedup.too_old_at(p_sent, v_state.window_ms, v_state.shorter_windows, now) THEN
      RETURN;
    END IF;
  END IF;
  IF p_fingerprint IS NOT NULL THEN
    v_fingerprints := ARRAY[
      dedup.fingerprint_of(v_state.fingerprint_outer, v_state.fingerprint_inner, p_fingerprint)];
  END IF;
  v_digests := ARRAY[dedup.digest_in_scope(v_state.digest_outer, v_state.digest_inner, key)];
  -- Look for a record. The bound on segment_id skips the empty segments that were created in
  -- advance.
  PERFORM FROM dedup.claims existing
    WHERE existing.segment_id <= v_state.last_segment AND existing.digest = v_digests[1];
  IF FOUND OR cardinality(v_state.archives) > 0
    AND cardinality(dedup.find_archived(v_digests, v_state.archives, NULL, NULL, now)) > 0 THEN
    RETURN;
  END IF;
  window_ms := v_state.window_ms;
  origin := v_state.origin_ms;
  fence := (dedup.insert_records(v_state.current_segment,
    dedup.fence_prefix(v_state.epoch, v_timeline), NULL, v_state.forget_count, origin, now,
    v_digests, NULL, v_fingerprints, ARRAY[window_ms], NULL, NULL,
    /* the text: */ NULL, NULL, NULL, NULL, NULL))[1];
  IF p_group <> 'default' THEN PERFORM dedup.note_group(v_state.topic_id, p_group); END IF;
  v_count := nextval(dedup.sql_counter(v_state.topic_id, 'first'));
EXCEPTION WHEN unique_violation OR lock_not_available OR SQLSTATE 'DD012' THEN
  fence := NULL;   -- for a key of another home, decide_single raises a more precise error
END $$;
