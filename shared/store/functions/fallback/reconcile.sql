-- Reconciliation: a key's home merges the grants (`first` verdicts) of a fallback home (p_from),
-- which decided keys on its behalf, into its own records. It stores a conflict where two grants of
-- a key overlap in time. The grants arrive as entries of that home's journal (entries.sql), and
-- take_in.sql passes each to reconcile_entry, at the end of this file. The table dedup.taken
-- remembers the reconciled entries, so that a delivery can be repeated safely.
--
-- A dedup.fact is a key's stored record in decoded form, and p_rules are its topic's policy bits. A
-- dedup.context has the call's time and the home's segments (partitions of dedup.claims) and
-- archives. The row type dedup.past_grants describes any grant, and that table keeps the ones that
-- were replaced or lost a conflict. A record's origin is the other home's grant from which it was
-- created. grants.sql has the details.
--
-- A forget is an operator's deletion of a key, group or topic, which a late entry must not undo.
-- dedup.unindexed keeps the planner off a condition's index, so that it looks rows up by digest.

-- How long to recognise an entry that is sent again, and to accept its claim token, in ms: 30 days
-- if it is not done or has a conflict, and otherwise an hour in an `eventual` topic or a day in
-- others.
CREATE OR REPLACE FUNCTION dedup.entry_retention_ms(meta int, conflict bigint, rules int)
  RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN NOT dedup.is_done(meta) OR conflict IS NOT NULL THEN 2592000000
              WHEN dedup.is_eventual(rules) THEN 3600000
              ELSE 86400000 END $$;

-- Whether an entry has been reconciled. The fence alone does not identify it, because a home that
-- was restored from a backup can reuse a fence.
CREATE OR REPLACE FUNCTION dedup.is_taken(p_from text, p_entry dedup.journal) RETURNS boolean
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM dedup.taken t
    WHERE t.decided_in = p_from AND t.fence = p_entry.fence AND t.digest = p_entry.digest
      AND coalesce(t.first_seen_ms = p_entry.first_seen_ms, true));
END $$;

CREATE OR REPLACE FUNCTION dedup.grant_of_entry(p_from text, p_entry dedup.journal, p_rules int)
  RETURNS dedup.past_grants LANGUAGE sql IMMUTABLE AS $$
  SELECT p_entry.digest, p_entry.fence, p_from, p_entry.request_hash, p_entry.first_seen_ms,
    p_entry.expires_ms, p_entry.ends_ms, p_entry.meta, p_entry.owner,
    dedup.exclusive_until(p_entry.meta, p_entry.expires_ms, p_entry.ends_ms, p_rules),
    p_entry.fingerprint, p_entry.topic, p_entry.grp, p_entry.key $$;

-- Whether the incoming record replaces the existing one. The record that restricts new requests
-- more wins (see dedup.strength), and the existing one wins a tie, because it may already be in
-- caches. But if both leave the key free (strength 1), the later one wins, because it has the
-- current attempt.
CREATE OR REPLACE FUNCTION dedup.is_stronger(p_incoming dedup.fact, p_existing dedup.fact, p_rules int)
  RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_incoming_strength int :=
    dedup.strength(p_incoming.meta, p_incoming.expires, p_incoming.ends, p_incoming.at_ms, p_rules);
  v_existing_strength int :=
    dedup.strength(p_existing.meta, p_existing.expires, p_existing.ends, p_incoming.at_ms, p_rules);
BEGIN
  RETURN v_incoming_strength > v_existing_strength
      OR v_incoming_strength = 1 AND v_existing_strength = 1
         AND p_incoming.first_seen >= p_existing.first_seen;
END $$;

-- Whether two grants count as one, because retries of one request reached two homes. Either token
-- may then finish the claim. A release ends a grant, and two fences of one home are always two
-- grants. The two must overlap in time, or an old attempt's token could complete a later attempt.
CREATE OR REPLACE FUNCTION dedup.is_one_grant(incoming dedup.past_grants, existing dedup.past_grants,
    p_home_fence bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN coalesce(dedup.is_same_request(incoming, existing), false)
    AND dedup.grants_overlap(incoming, existing)
    AND (dedup.is_running(incoming.meta) OR dedup.is_done(incoming.meta))
    AND (dedup.is_running(existing.meta) OR dedup.is_done(existing.meta))
    AND NOT EXISTS (SELECT FROM dedup.taken t WHERE t.digest = incoming.digest
                      AND t.decided_in = incoming.decided_in AND t.home_fence = p_home_fence);
END $$;

-- Returns the winning record. Unless it is done or the loser has expired, it gets the higher
-- attempt number of the two and, if they are one grant, the later lease.
CREATE OR REPLACE FUNCTION dedup.merged_record(winner dedup.fact, loser dedup.fact,
    p_one_grant boolean, p_now bigint) RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF dedup.is_done(winner.meta) OR loser.meta IS NULL
    OR p_now >= dedup.present_until(loser.meta, loser.expires, loser.ends) THEN
    RETURN winner;
  END IF;
  IF dedup.attempt_of(winner.meta) BETWEEN 1 AND dedup.attempt_of(loser.meta) THEN
    winner.meta := dedup.with_attempt(winner.meta, dedup.attempt_of(loser.meta));
  END IF;
  IF p_one_grant THEN winner.ends := greatest(winner.ends, loser.ends); END IF;
  RETURN winner;
END $$;

-- Stores the texts (group, key, owner and note) of a grant that became the record with p_fence.
CREATE OR REPLACE FUNCTION dedup.store_grant_text(p_grant dedup.past_grants, p_fence bigint,
    p_topic int, p_note text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.claim_texts (digest, fence, topic_id, grp, key, owner, note)
    VALUES (p_grant.digest, p_fence, p_topic, p_grant.grp, p_grant.key, p_grant.owner, p_note)
    ON CONFLICT ON CONSTRAINT claim_texts_pkey DO UPDATE SET
      fence = excluded.fence, topic_id = excluded.topic_id, grp = excluded.grp, key = excluded.key,
      owner = excluded.owner, note = excluded.note, replaced = NULL;
  PERFORM dedup.index_claims(ARRAY[p_grant.digest]);
END $$;

-- The request_hash for a row that is copied from an archived record: its inbox receipt
-- (base/record.sql) if it has one, and otherwise a constant that marks copies, because an archive
-- keeps no request hashes.
CREATE OR REPLACE FUNCTION dedup.request_of_archived(p_archived dedup.fact) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN dedup.has_receipt(p_archived.meta) THEN p_archived.request_hash
              ELSE dedup.request_of_copy() END $$;

-- Whether the row or past grant with this hash and time was copied from the archived record.
CREATE OR REPLACE FUNCTION dedup.is_copy_of_archived(p_request_hash bigint, p_first_seen bigint,
    p_archived dedup.fact) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT p_request_hash = dedup.request_of_archived(p_archived)
     AND p_first_seen BETWEEN p_archived.first_seen AND p_archived.ends $$;

-- Stores a conflict with a record in p_archive that was live when p_incoming was granted and has
-- expired since, so that the ordinary lookup misses it. Returns the conflict's id, or null.
CREATE OR REPLACE FUNCTION dedup.store_archived_conflict(p_context dedup.context,
    p_incoming dedup.past_grants, p_archive int, p_rules int) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  v_archived dedup.fact :=
    dedup.archived_fact(p_incoming.digest, ARRAY[p_archive], p_incoming.first_seen_ms);
BEGIN
  IF v_archived.digest IS NULL OR p_context.now_ms < v_archived.expires THEN RETURN NULL; END IF;
  -- If the archived record has been copied to a row, that copy is compared instead.
  IF EXISTS (SELECT FROM dedup.past_grants past
              WHERE past.digest = p_incoming.digest
                AND dedup.unindexed(past.until_ms > p_incoming.first_seen_ms)
                AND dedup.is_copy_of_archived(past.request_hash, past.first_seen_ms, v_archived))
    OR EXISTS (SELECT FROM dedup.segment_rows(dedup.read_layout(), ARRAY[p_incoming.digest]) warm
                WHERE dedup.is_copy_of_archived(warm.request_hash, warm.first_seen, v_archived))
  THEN
    RETURN NULL;
  END IF;
  RETURN dedup.store_conflict(p_incoming, dedup.grant_of(v_archived, p_rules));
END $$;

-- Returns the record to compare an entry with. An expired row can remain beside a live archived
-- record, for example after an import. It would block the key's next row, so it is moved to
-- dedup.past_grants.
CREATE OR REPLACE FUNCTION dedup.record_to_reconcile(p_context dedup.context, p_digest uuid,
    p_rules int) RETURNS dedup.found_record LANGUAGE plpgsql AS $$
DECLARE
  v_found    dedup.found_record := dedup.segment_record(p_context, p_digest);
  v_archived dedup.fact;
BEGIN
  IF dedup.is_present(v_found.fact) OR p_context.archives = '{}' THEN RETURN v_found; END IF;
  v_archived := dedup.archived_fact(p_digest, p_context.archives, p_context.now_ms);
  IF v_archived.digest IS NULL THEN RETURN v_found; END IF;
  v_found := dedup.expired_row(p_context, p_digest);
  IF (v_found.fact).digest IS NOT NULL THEN
    INSERT INTO dedup.past_grants SELECT * FROM dedup.grant_of(v_found.fact, p_rules);
    PERFORM dedup.remove_found(v_found);
  END IF;
  RETURN (v_archived, NULL, true, NULL)::dedup.found_record;
END $$;

-- Converts a journal entry to a record.
CREATE OR REPLACE FUNCTION dedup.entry_fact(p_entry dedup.journal, p_fence bigint, p_now bigint)
  RETURNS dedup.fact LANGUAGE sql IMMUTABLE AS $$
  SELECT (dedup.kind_found(), p_entry.digest, p_fence,
          coalesce(p_entry.inbox_receipt, p_entry.request_hash), p_entry.fingerprint,
          p_entry.first_seen_ms, p_entry.expires_ms, p_entry.ends_ms,
          dedup.with_receipt(p_entry.meta, p_entry.inbox_receipt), p_now)::dedup.fact $$;

-- Stores the results of the entries that became p_records. Each result is a JSON object or null.
CREATE OR REPLACE FUNCTION dedup.store_entry_results(p_context dedup.context, p_records dedup.fact[],
    p_results jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.results (digest, fence, segment_id, status, keep_until_ms, omitted, result_hash,
      media_type, headers, body)
    SELECT (item.rec).digest, (item.rec).fence, p_context.current_segment, parsed.status,
           parsed.keep_until_ms, parsed.omitted, parsed.result_hash, parsed.media_type,
           parsed.headers, parsed.body
      FROM (SELECT unnest(p_records) AS rec, unnest(p_results) AS result) item,
           jsonb_populate_record(NULL::dedup.results, item.result) parsed
     WHERE jsonb_typeof(item.result) = 'object';
END $$;

-- Stores the texts of an entry that has replaced p_old_record. A done key has texts only if its
-- topic always keeps keys. For a running claim, `replaced` describes the previous attempt.
CREATE OR REPLACE FUNCTION dedup.store_entry_text(p_entry dedup.journal, p_grant dedup.past_grants,
    p_fence bigint, p_topic int, p_keep_key text, p_old_record dedup.fact, p_one_grant boolean)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_keep_key <> 'always' AND dedup.is_done(p_entry.meta) THEN
    DELETE FROM dedup.claim_texts texts WHERE texts.digest = p_entry.digest;
    RETURN;
  END IF;
  IF p_entry.replaced IS NULL AND p_old_record.at_ms < p_old_record.expires THEN
    p_entry.replaced := CASE WHEN p_one_grant THEN (dedup.read_text(p_old_record)).replaced
                             ELSE dedup.previous_attempt(p_old_record) END;
  END IF;
  PERFORM dedup.store_grant_text(p_grant, p_fence, p_topic, p_entry.note);
  UPDATE dedup.claim_texts texts SET replaced = p_entry.replaced
   WHERE texts.digest = p_entry.digest AND dedup.is_running(p_entry.meta);
END $$;

-- Stores the conflicts of an incoming grant with the past grants of its key, and returns the
-- highest id or null. p_existing is the grant of the key's current record, which the caller
-- compares itself.
CREATE OR REPLACE FUNCTION dedup.store_past_conflicts(p_incoming dedup.past_grants,
    p_existing dedup.past_grants) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  RETURN (
    SELECT max(dedup.store_conflict(p_incoming, past)) FROM dedup.past_grants past
     WHERE past.digest = p_incoming.digest
       AND dedup.unindexed(past.until_ms > p_incoming.first_seen_ms)
       -- Skips a retry of the record's request, and the record if it was replaced since the lookup.
       AND (dedup.is_same_request(past, p_existing) AND dedup.grants_overlap(past, p_existing)
            AND dedup.grants_overlap(p_incoming, p_existing)) IS NOT TRUE);
END $$;

-- Records that an entry has been reconciled. p_home_fence is the fence that its claim token maps to
-- here, if any.
CREATE OR REPLACE FUNCTION dedup.mark_reconciled(p_grant dedup.past_grants, p_home_fence bigint,
    p_conflict bigint, p_now bigint, p_rules int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM dedup.taken t WHERE t.decided_in = p_grant.decided_in AND t.fence = p_grant.fence;
  INSERT INTO dedup.taken (decided_in, fence, digest, home_fence, conflict, until_ms, first_seen_ms,
      expires_ms)
    VALUES (p_grant.decided_in, p_grant.fence, p_grant.digest, p_home_fence, p_conflict,
      p_now + dedup.entry_retention_ms(p_grant.meta, p_conflict, p_rules),
      p_grant.first_seen_ms, p_grant.expires_ms);
END $$;

-- Reconciles one entry with whatever this home knows of its key. Raises lock_not_available if
-- another transaction changes the key meanwhile. A held record is one that the policy `hold` keeps
-- in doubt. It is compared as if it never expired, but is written with its stored expiry
-- (claims/holds.sql).
CREATE OR REPLACE FUNCTION dedup.reconcile_entry(p_context dedup.context, p_from text,
    p_entry dedup.journal, p_result jsonb, p_topic int, p_keep_key text)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_topic          dedup.topics :=
    (SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.topic_id = p_topic);
  v_rules          int := v_topic.rules;
  -- Read before the lookup, so that insert_copy can detect a concurrent grant of the key.
  v_reservation    bigint := dedup.reservation_of(p_entry.digest);
  v_incoming_grant dedup.past_grants := dedup.grant_of_entry(p_from, p_entry, v_rules);
  v_existing_grant dedup.past_grants;
  v_found          dedup.found_record;   -- this home's record; never expires if it is held
  v_entry_record   dedup.fact;           -- the entry as a record; never expires if it is held
  v_old_record     dedup.fact;           -- v_found with its stored expiry
  v_new_record     dedup.fact;           -- the record to write
  v_entry_wins     boolean;
  v_one_grant      boolean;
  v_losers_until   bigint;               -- until when the key's other grants exclude other owners
  v_conflict       bigint;
BEGIN
  IF dedup.is_taken(p_from, p_entry) THEN RETURN; END IF;
  p_context.now_ms := dedup.now_ms();

  -- 1. Choose the record. It lasts as long as any grant of the key excludes other owners.
  v_found := dedup.record_to_reconcile(p_context, p_entry.digest, v_rules);
  v_old_record := dedup.stored_fact(v_found);
  IF v_old_record.digest IS NOT NULL THEN
    v_existing_grant := dedup.grant_of(v_old_record, v_rules);
  END IF;
  v_new_record := dedup.entry_fact(p_entry, p_entry.fence, p_context.now_ms);
  v_entry_record := v_new_record;
  -- A held grant has excluded other owners until now, even if the other home's clock is ahead. The
  -- `+ 1` makes it overlap the other grant.
  IF dedup.is_held(p_entry.meta, p_entry.expires_ms, p_entry.ends_ms, p_context.now_ms, v_rules,
                   v_topic.hold_from_ms) THEN
    v_entry_record.expires := dedup.forever();
    v_incoming_grant.until_ms :=
      greatest(v_incoming_grant.until_ms, p_context.now_ms, v_old_record.first_seen + 1);
  END IF;
  IF (v_found.fact).expires > v_old_record.expires THEN   -- this home's record is held
    v_existing_grant.until_ms :=
      greatest(v_existing_grant.until_ms, p_context.now_ms, p_entry.first_seen_ms + 1);
  END IF;
  v_entry_wins := dedup.is_stronger(v_entry_record, v_found.fact, v_rules);
  v_one_grant := dedup.is_one_grant(v_incoming_grant, v_existing_grant, v_old_record.fence);
  v_new_record := CASE
    WHEN v_entry_wins THEN dedup.merged_record(v_new_record, v_found.fact, v_one_grant, p_context.now_ms)
    ELSE dedup.merged_record(v_old_record, v_entry_record, v_one_grant, p_context.now_ms) END;
  v_losers_until := greatest(
    CASE WHEN v_entry_wins THEN v_existing_grant.until_ms ELSE v_incoming_grant.until_ms END,
    dedup.past_grants_until(p_entry.digest));
  IF v_losers_until > greatest(p_context.now_ms,
      dedup.present_until(v_new_record.meta, v_new_record.expires, v_new_record.ends))
    AND v_new_record.digest IS NOT NULL
  THEN
    v_new_record.expires := v_losers_until;
  END IF;
  -- The archives must be compared before the record changes.
  SELECT max(dedup.store_archived_conflict(p_context, v_incoming_grant, archive_id, v_rules))
    INTO v_conflict FROM unnest(p_context.archives) archive_id;

  -- 2. Write it. It keeps its fence, unless it was archived (fence 0) or a different grant has won.
  IF v_entry_wins OR v_new_record IS DISTINCT FROM v_old_record THEN
    v_new_record.fence := CASE
      WHEN v_old_record.fence > 0 AND (v_one_grant OR NOT v_entry_wins) THEN v_old_record.fence
      ELSE dedup.fence_base() | nextval('dedup.fence_counter') END;
    -- An archived winner becomes a row again, which needs the fields that an archive does not keep.
    IF v_old_record.kind = dedup.kind_archived() AND NOT v_entry_wins THEN
      v_new_record.request_hash := dedup.request_of_archived(v_old_record);
      v_new_record.first_seen := v_existing_grant.first_seen_ms;   -- leads to its origin
      v_new_record.meta := dedup.with_attempt(v_new_record.meta, 1);
    END IF;
    PERFORM dedup.remove_found(v_found);
    PERFORM dedup.insert_copy(p_context, v_new_record, v_reservation);
  END IF;
  IF v_entry_wins THEN
    PERFORM dedup.store_entry_results(p_context, ARRAY[v_new_record], ARRAY[p_result]);
    PERFORM dedup.store_entry_text(p_entry, v_incoming_grant, v_new_record.fence, p_topic, p_keep_key,
                                   v_found.fact, v_one_grant);
  END IF;

  -- 3. Store the conflicts, and remember the entry, the losing grant and the origin of the record.
  v_conflict := coalesce(
    CASE WHEN v_entry_wins THEN dedup.store_conflict(v_incoming_grant, v_existing_grant)
         ELSE dedup.store_conflict(v_existing_grant, v_incoming_grant) END,
    v_conflict);
  SELECT coalesce(v_conflict, past_conflict) INTO v_conflict
    FROM dedup.store_past_conflicts(v_incoming_grant, v_existing_grant) past_conflict;
  PERFORM dedup.mark_reconciled(v_incoming_grant, CASE WHEN v_one_grant THEN v_old_record.fence END,
                                v_conflict, p_context.now_ms, v_rules);
  IF v_entry_wins THEN
    SELECT p_entry.topic, p_entry.grp, p_entry.key
      INTO v_existing_grant.topic, v_existing_grant.grp, v_existing_grant.key;
    PERFORM dedup.retire_grant(v_existing_grant) WHERE v_existing_grant.digest IS NOT NULL;
    PERFORM dedup.set_origin(v_incoming_grant, v_new_record);
  ELSE
    -- The same claim continues in this home's record, so the incoming grant ends now.
    IF v_one_grant AND dedup.is_open(p_entry.meta) THEN
      v_incoming_grant.until_ms := least(v_incoming_grant.until_ms, p_context.now_ms);
    END IF;
    INSERT INTO dedup.past_grants VALUES (v_incoming_grant.*);
    IF v_new_record.expires > v_old_record.expires THEN
      PERFORM dedup.set_origin(v_existing_grant, v_new_record);
    END IF;
  END IF;
END $$;
