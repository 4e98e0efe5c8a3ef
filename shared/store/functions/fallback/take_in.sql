-- Receives a batch of grants (`first` verdicts) that a fallback home (p_from) made on behalf of this
-- home. An instance delivers them as entries of that home's journal (entries.sql) by calling
-- take_in_v1. Entries of keys that are new here are inserted together, and reconcile.sql merges the
-- others one by one. The table dedup.taken remembers the reconciled entries, so that a delivery can
-- be repeated safely.
--
-- A dedup.fact is a key's stored record in decoded form. A dedup.context has the call's time and the
-- home's segments (partitions of dedup.claims) and archives. A record's origin is the other home's
-- grant from which it was created (grants.sql).
--
-- A forget is an operator's deletion of a key, group or topic, which a late entry must not undo.
-- dedup.unindexed keeps the planner off a condition's index, so that it looks rows up by digest.

-- Returns the positions of the entries that cannot conflict and can simply be inserted: they are
-- neither expired nor forgotten, their key occurs once in p_entries, and this home has no trace of
-- it.
CREATE OR REPLACE FUNCTION dedup.new_key_entries(p_context dedup.context, p_from text,
    p_entries dedup.journal[], p_topics int[]) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
  -- Search as of the oldest grant, because an archived record that was live then may conflict.
  v_found dedup.found := dedup.search(
    ARRAY(SELECT entry.digest FROM unnest(p_entries) entry), p_context.segments, p_context.archives,
    (SELECT min(entry.first_seen_ms) FROM unnest(p_entries) entry));
BEGIN
  RETURN ARRAY(
    SELECT item.pos
      FROM (SELECT lookup.*, count(*) OVER (PARTITION BY (lookup.entry).digest) AS entries_of_key
              FROM (SELECT generate_subscripts(p_entries, 1) AS pos, unnest(p_entries) AS entry,
                           unnest(v_found.records) AS warm,
                           unnest(v_found.archived) AS archived) lookup) item
     WHERE item.entries_of_key = 1 AND p_topics[item.pos] > 0
       AND (item.warm).fact.digest IS NULL AND (item.archived).digest IS NULL
       AND p_context.now_ms
           < dedup.present_until((item.entry).meta, (item.entry).expires_ms, (item.entry).ends_ms)
       AND NOT EXISTS (SELECT FROM dedup.past_grants past WHERE past.digest = (item.entry).digest)
       AND NOT EXISTS (SELECT FROM dedup.taken t
                        WHERE t.decided_in = p_from AND t.fence = (item.entry).fence)
     ORDER BY item.pos);
END $$;

-- The fast path for the common case: reconciles all new_key_entries in a few statements. Returns
-- the positions of the entries that it has reconciled. The others need reconcile_entry.
CREATE OR REPLACE FUNCTION dedup.reconcile_new_keys(p_context dedup.context, p_from text,
    p_entries dedup.journal[], p_results jsonb[], p_topics int[], p_keep_key text[])
  RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
  v_items      int[] := dedup.new_key_entries(p_context, p_from, p_entries, p_topics);
  v_fence_base bigint := dedup.fence_base();
  v_records    dedup.fact[];   -- by position in p_entries
  v_inserted   uuid[];
BEGIN
  IF v_items = '{}' THEN RETURN '{}'; END IF;
  FOR v_index IN 1 .. cardinality(p_entries) LOOP
    v_records[v_index] := dedup.entry_fact(p_entries[v_index],
      v_fence_base | nextval('dedup.fence_counter'), p_context.now_ms);
  END LOOP;
  v_inserted := ARRAY(SELECT dedup.insert_copies(p_context, ARRAY(
    SELECT v_records[pos] FROM unnest(v_items) pos ORDER BY v_records[pos].digest)));
  -- Continue only with the inserted keys: another transaction may have granted one meanwhile.
  -- `IS TRUE` keeps the planner from turning IN into a join.
  v_items := ARRAY(SELECT pos FROM unnest(v_items) pos
                    WHERE v_records[pos].digest IN (SELECT unnest(v_inserted)) IS TRUE);

  PERFORM dedup.store_entry_results(p_context, array_agg(v_records[pos]), array_agg(p_results[pos]))
     FROM unnest(v_items) pos WHERE p_results[pos] IS NOT NULL;
  INSERT INTO dedup.claim_texts (digest, fence, topic_id, grp, key, owner, note, replaced)
    SELECT entry.digest, v_records[pos].fence, p_topics[pos], entry.grp, entry.key, entry.owner,
           entry.note, entry.replaced
      FROM unnest(v_items) pos, unnest(ARRAY[p_entries[pos]]) entry
     WHERE p_keep_key[pos] = 'always' OR NOT dedup.is_done(entry.meta)
    ON CONFLICT ON CONSTRAINT claim_texts_pkey DO UPDATE SET
      fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
      owner = excluded.owner, note = excluded.note, replaced = excluded.replaced;
  PERFORM dedup.index_claims(v_inserted, p_context.current_segment);
  INSERT INTO dedup.taken (decided_in, fence, digest, home_fence, until_ms, first_seen_ms, expires_ms,
      origin_until_ms)
    SELECT p_from, entry.fence, entry.digest, v_records[pos].fence,
           greatest(p_context.now_ms + dedup.entry_retention_ms(entry.meta, NULL, t.rules),
                    origin.until_ms),
           entry.first_seen_ms, entry.expires_ms, origin.until_ms
      FROM unnest(v_items) pos JOIN dedup.topics t ON t.topic_id = p_topics[pos],
           unnest(ARRAY[p_entries[pos]]) entry,
           dedup.origin_until(entry.first_seen_ms,
             dedup.present_until(entry.meta, entry.expires_ms, entry.ends_ms)) origin(until_ms);
  RETURN v_items;
END $$;

-- Returns the topic id and keep_key setting of each entry, and in `ready` how many leading entries
-- can be reconciled now. An entry waits while this home's copy of its topic is missing, is being
-- changed (a negative revision), or has missed a bulk forget that the sender has seen (each one
-- raises the topic's or group's generation). The topic id is 0 if the entry was forgotten since its
-- grant: by topic, group, key or forget job.
CREATE OR REPLACE FUNCTION dedup.entry_topics(p_entries dedup.journal[], OUT topics int[],
    OUT keep text[], OUT ready int) LANGUAGE plpgsql STABLE AS $$
BEGIN
  SELECT array_agg(CASE WHEN checks.forgotten THEN 0 ELSE t.topic_id END ORDER BY entry.ordinality),
         array_agg(t.keep_key ORDER BY entry.ordinality),
         coalesce(min(entry.ordinality) FILTER (WHERE checks.waits) - 1, count(*))
    INTO topics, keep, ready
    FROM unnest(p_entries) WITH ORDINALITY entry
    LEFT JOIN dedup.topics t ON t.name = entry.topic
    CROSS JOIN LATERAL (SELECT coalesce((t.groups ->> entry.grp)::bigint, 0) AS generation) group_here
    CROSS JOIN LATERAL (SELECT
      t.revision IS NULL OR t.revision < 0
        OR entry.generation > t.generation OR entry.group_generation > group_here.generation AS waits,
      t.deleted OR entry.generation < t.generation OR entry.group_generation < group_here.generation
        OR EXISTS (SELECT FROM dedup.forget_log forget
                    WHERE forget.digest = entry.digest
                      AND dedup.unindexed(forget.at_ms >= entry.first_seen_ms)
                      AND NOT forget.here_only)
        OR EXISTS (SELECT FROM dedup.jobs job
                    WHERE job.topic_id = t.topic_id AND NOT job.dry_run
                      AND (job.grp IS NULL OR job.grp = entry.grp)
                      AND entry.first_seen_ms >= job.from_ms AND entry.first_seen_ms < job.to_ms)
        AS forgotten) checks;
END $$;

-- Reconciles a page of the journal of the home p_from, given as JSON entries, oldest first.
-- done: the positions, from 1, of the entries that were reconciled or dropped as forgotten. The
-- others wait for a lock or for their topic (see entry_topics), and must be sent again.
-- status: ok, wrong-home, or `later` if the first entry waits for its topic.
CREATE OR REPLACE FUNCTION dedup.take_in_v1(p_home uuid, p_secret bytea, p_from text,
    p_entries text[], OUT status text, OUT done int[])
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET lock_timeout = '25ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  v_context  dedup.context;
  v_entries  dedup.journal[];
  v_results  jsonb[];
  v_topics   int[];
  v_keep_key text[];
  v_ready    int;
  v_item     int;
BEGIN
  -- Wait longer for another delivery than for a locked key.
  PERFORM set_config('lock_timeout', '2s', true);
  PERFORM dedup.lock_reconciliation();
  PERFORM set_config('lock_timeout', '25ms', true);
  PERFORM dedup.lock_layout();
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  v_context := dedup.read_layout();
  SELECT array_agg(jsonb_populate_record(NULL::dedup.journal, page.line) ORDER BY page.pos),
         array_agg(page.line -> 'result' ORDER BY page.pos) INTO v_entries, v_results
    FROM unnest(p_entries::jsonb[]) WITH ORDINALITY page(line, pos);
  SELECT t.topics, t.keep, t.ready INTO v_topics, v_keep_key, v_ready
    FROM dedup.entry_topics(v_entries) t;
  IF v_ready = 0 THEN status := 'later'; RETURN; END IF;
  status := 'ok';
  BEGIN
    -- The fast path is skipped while the janitor is switching to the next segment.
    done := CASE WHEN v_context.next_segment IS NOT NULL THEN '{}'
                 ELSE dedup.reconcile_new_keys(v_context, p_from, v_entries[:v_ready], v_results,
                                               v_topics, v_keep_key) END;
    FOREACH v_item IN ARRAY
      ARRAY(SELECT generate_series(1, v_ready) EXCEPT SELECT unnest(done) ORDER BY 1)
    LOOP
      PERFORM dedup.reconcile_entry(v_context, p_from, v_entries[v_item], v_results[v_item],
                                    v_topics[v_item], v_keep_key[v_item])
        WHERE v_topics[v_item] > 0;
      done := done || v_item;
    END LOOP;
  EXCEPTION WHEN lock_not_available THEN
    -- Start again with one subtransaction per entry, so that only the entries of locked keys wait.
    done := '{}';
    FOR v_index IN 1 .. v_ready LOOP
      BEGIN
        PERFORM dedup.reconcile_entry(v_context, p_from, v_entries[v_index], v_results[v_index],
                                      v_topics[v_index], v_keep_key[v_index])
          WHERE v_topics[v_index] > 0;
        done := done || v_index;
      EXCEPTION WHEN lock_not_available THEN NULL;
      END;
    END LOOP;
  END;
  PERFORM dedup.mark_topic_used(v_topics[entry.ordinality],
                                max(greatest(entry.expires_ms, entry.ends_ms)), dedup.now_ms())
     FROM unnest(v_entries) WITH ORDINALITY entry
    WHERE v_topics[entry.ordinality] > 0
    GROUP BY v_topics[entry.ordinality];
END $$;

-- Returns what became of the grant with p_fence that the fallback home p_in made, so that an
-- instance can finish that claim here. known: whether it has been reconciled. fence: its fence in
-- this home, or null if it lost to another grant. conflict: the id of its conflict, if any.
CREATE OR REPLACE FUNCTION dedup.taken_v1(p_home uuid, p_secret bytea, p_digest uuid, p_in text,
    p_fence bigint, OUT status text, OUT known boolean, OUT fence bigint, OUT conflict bigint)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  SELECT t.home_fence, t.conflict INTO fence, conflict FROM dedup.taken t
   WHERE t.decided_in = p_in AND t.fence = p_fence AND t.digest = p_digest;
  known := FOUND;
END $$;

GRANT EXECUTE ON FUNCTION dedup.take_in_v1(uuid, bytea, text, text[]),
  dedup.taken_v1(uuid, bytea, uuid, text, bigint) TO dedup_service;
