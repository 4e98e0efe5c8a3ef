-- Writes the journal of a fallback home: a home that decides keys in place of their own home
-- (p_for). The table dedup.journal has an entry for each grant (`first` verdict) that p_for has not
-- received yet. decide.sql, delivery.sql and operators' actions call these functions to add entries
-- and change them. A dedup.fact is a decoded record, and a claim is open while it is running or in
-- doubt.
--
-- An entry has one of these states:
--   deferred     id < 0   An open claim of an `eventual` topic. It is delivered once it has ended.
--   queued       id > 0   It waits for delivery, in the order of its id.
--   in delivery  moving   Still queued, but the key's home may have it, so it must not change.
--
-- If a claim in delivery were extended here, the key's home could see the old lease expire and
-- grant the key again.

CREATE OR REPLACE FUNCTION dedup.is_deferred(p_entry dedup.journal) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_entry.id < 0 $$;

CREATE OR REPLACE FUNCTION dedup.is_queued(p_entry dedup.journal) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_entry.id > 0 $$;

CREATE OR REPLACE FUNCTION dedup.is_in_delivery(p_entry dedup.journal) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$ SELECT p_entry.moving $$;

CREATE OR REPLACE FUNCTION dedup.new_queued_id() RETURNS bigint LANGUAGE sql AS $$
  SELECT nextval('dedup.journal_id_seq') $$;

CREATE OR REPLACE FUNCTION dedup.new_deferred_id() RETURNS bigint LANGUAGE sql AS $$
  SELECT -dedup.new_queued_id() $$;

-- Adds an entry for each grant in p_facts, which has a record or null for each request. p_eventual
-- names the topics with `consistency: eventual`, which this home always decides for p_for. An entry
-- copies the generations of its topic and group, which count how often an operator has deleted all
-- their keys, so that p_for can tell if the entry was deleted since.
CREATE OR REPLACE FUNCTION dedup.journal_grants(p_for text, p_topics text[], p_eventual text[],
    p_requests dedup.request[], p_facts dedup.fact[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  -- An open claim of the key may have been delivered since fallback_exclusions ran.
  PERFORM dedup.raise_key_busy()
     FROM unnest(p_facts) WITH ORDINALITY decided, dedup.delivered_open(decided.digest)
    WHERE decided.kind = dedup.kind_granted()
      AND p_topics[p_requests[decided.ordinality].topic] = ANY (p_eventual);
  PERFORM dedup.release_taken_over(ARRAY(
    SELECT decided.digest FROM unnest(p_facts) decided
     WHERE decided.kind = dedup.kind_granted() AND dedup.attempt_of(decided.meta) > 1));
  INSERT INTO dedup.journal (id, for_home, digest, fence, request_hash, fingerprint, first_seen_ms,
      expires_ms, ends_ms, meta, topic, generation, group_generation, grp, key, owner, replaced)
    SELECT CASE WHEN dedup.is_open(decided.meta) AND t.name = ANY (p_eventual)
                THEN dedup.new_deferred_id() ELSE dedup.new_queued_id() END,
           p_for, decided.digest, decided.fence, decided.request_hash, decided.fingerprint,
           decided.first_seen, decided.expires, decided.ends, decided.meta,
           t.name, t.generation, coalesce((t.groups ->> req.grp)::bigint, 0), req.grp,
           CASE WHEN t.keep_key <> 'never' THEN req.key END, req.owner,
           CASE WHEN dedup.is_running(decided.meta)
                THEN (SELECT texts.replaced
                        FROM dedup.text_of(decided.digest, decided.fence, decided.meta) texts) END
      FROM unnest(p_facts) WITH ORDINALITY decided
     CROSS JOIN LATERAL (SELECT (p_requests[decided.ordinality]).*) req
     -- OFFSET 0 keeps this an index probe per entry, instead of a join.
     CROSS JOIN LATERAL (SELECT * FROM dedup.topics t WHERE t.name = p_topics[req.topic] OFFSET 0) t
     WHERE decided.kind = dedup.kind_granted();
END $$;

-- A new attempt has replaced the expired claims of these keys. This marks their entries as
-- released. Otherwise the key's home could treat one as a claim that is still in doubt.
CREATE OR REPLACE FUNCTION dedup.release_taken_over(p_digests uuid[]) RETURNS void LANGUAGE plpgsql
  SET enable_seqscan = off AS $$
BEGIN
  IF p_digests = '{}' THEN RETURN; END IF;
  UPDATE dedup.journal j SET
    meta = dedup.released_meta(j.meta),
    id = CASE WHEN dedup.is_deferred(j) THEN dedup.new_queued_id() ELSE j.id END
   WHERE j.digest = ANY (p_digests) AND dedup.is_open(j.meta) AND NOT dedup.is_in_delivery(j);
END $$;

-- Updates the lease in a claim's entry, after a retry of the request has renewed its expired lease.
CREATE OR REPLACE FUNCTION dedup.journal_renewal(p_record dedup.fact) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.journal j SET ends_ms = p_record.ends
   WHERE j.digest = p_record.digest AND j.fence = p_record.fence;
END $$;

-- Copies the outcome of a completion, release or extension to the claim's entry, and queues a
-- deferred entry whose claim has now ended. The operation not_started restores the previous
-- attempt's owner and note, which are kept in `replaced`.
CREATE OR REPLACE FUNCTION dedup.journal_finish(p_operation text, p_request dedup.finish_item,
    p_outcome dedup.finish_row) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.journal j SET
    meta = dedup.with_receipt(p_outcome.meta, NULL),
    inbox_receipt = CASE p_operation WHEN 'complete' THEN p_request.inbox_receipt END,
    ends_ms = p_outcome.ends,
    expires_ms = CASE WHEN dedup.is_open(p_outcome.meta) THEN j.expires_ms ELSE p_outcome.expires END,
    fingerprint = p_outcome.fingerprint,
    owner = CASE p_operation WHEN 'not_started' THEN j.replaced ->> 'owner' ELSE j.owner END,
    note = CASE p_operation WHEN 'not_started' THEN j.replaced ->> 'note'
                            ELSE coalesce(p_request.note, j.note) END,
    id = CASE WHEN dedup.is_deferred(j) AND NOT dedup.is_open(p_outcome.meta)
              THEN dedup.new_queued_id() ELSE j.id END
   WHERE j.digest = p_request.digest AND j.fence = p_outcome.fence;
END $$;

-- Locks a key's entries before an operator ends its claim. Reports the key as busy if an entry is
-- in delivery, because that claim must be ended in the key's home.
CREATE OR REPLACE FUNCTION dedup.lock_entries(p_digest uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM dedup.journal j WHERE j.digest = p_digest FOR UPDATE;
  PERFORM dedup.raise_key_busy()
     FROM dedup.journal j WHERE j.digest = p_digest AND dedup.is_in_delivery(j);
END $$;

-- Updates the entries of claims that an operator has ended, to their new records p_facts. An entry
-- may already have been sent under its old id, so it is queued again under a new one.
CREATE OR REPLACE FUNCTION dedup.journal_operator_actions(p_old_fences bigint[], p_facts dedup.fact[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM dedup.journal) THEN RETURN; END IF;
  FOR v_index IN 1 .. cardinality(p_facts) LOOP
    UPDATE dedup.journal j SET
      id = dedup.new_queued_id(), fence = p_facts[v_index].fence, meta = p_facts[v_index].meta,
      ends_ms = p_facts[v_index].ends, expires_ms = p_facts[v_index].expires
     WHERE j.digest = p_facts[v_index].digest AND j.fence = p_old_fences[v_index];
  END LOOP;
END $$;

-- Releases up to 1,000 deferred claims whose lease ended before p_before, and queues their entries,
-- so that the key's home receives their final state.
CREATE OR REPLACE FUNCTION dedup.release_abandoned(p_for text, p_topic text, p_before bigint)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_digests  uuid[];
  v_fences   bigint[];
  v_segments int[];
  v_segment  int;
BEGIN
  SELECT array_agg(oldest.digest), array_agg(oldest.fence) INTO v_digests, v_fences
    FROM (SELECT j.digest, j.fence FROM dedup.journal j
           WHERE j.for_home = p_for AND j.topic = p_topic AND dedup.is_deferred(j)
             AND j.ends_ms < p_before
           ORDER BY j.ends_ms LIMIT 1000) oldest;
  IF v_digests IS NULL THEN RETURN; END IF;
  PERFORM dedup.lock_layout();
  v_segments := ARRAY(SELECT s.segment_id FROM dedup.unfrozen_segments() s);
  FOREACH v_segment IN ARRAY v_segments LOOP
    UPDATE dedup.claims c SET meta = dedup.released_meta(c.meta)
      FROM unnest(v_digests, v_fences) abandoned(digest, fence), dedup.segments s
     WHERE c.segment_id = v_segment AND s.segment_id = v_segment
       AND c.digest = abandoned.digest AND c.fence = abandoned.fence
       AND dedup.is_open(c.meta) AND dedup.t_out(s.origin_ms, c.ends) < p_before;
  END LOOP;
  PERFORM dedup.lock_and_index_claims(v_digests);
  -- A separate statement sees the claims that were ended or extended while the one above waited.
  -- Here and below, dedup.unindexed makes the planner find entries by digest, not by the index of
  -- deferred ones.
  UPDATE dedup.journal j SET id = dedup.new_queued_id(), meta = dedup.released_meta(j.meta)
    FROM unnest(v_digests, v_fences) abandoned(digest, fence)
   WHERE j.digest = abandoned.digest AND j.fence = abandoned.fence
     AND dedup.unindexed(dedup.is_deferred(j))
     AND NOT EXISTS (SELECT FROM dedup.claims c
                      WHERE c.segment_id = ANY (v_segments) AND c.digest = abandoned.digest
                        AND c.fence = abandoned.fence AND dedup.is_open(c.meta));
END $$;

-- Queues the deferred claims that should wait no longer, at most 1,000 per topic: those whose topic
-- is no longer `eventual`, and those whose lease expired over a minute ago. The latter are
-- released, so that they cannot complete after another grant. A later completion gets lease-lost.
CREATE OR REPLACE FUNCTION dedup.queue_deferred(p_for text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_before   bigint := dedup.now_ms() - 60000;
  v_eventual text[] := dedup.eventual_topics(p_for);
  v_topic    text := '';
BEGIN
  LOOP
    -- Finds the next topic without reading all entries.
    SELECT j.topic INTO v_topic FROM dedup.journal j
     WHERE j.for_home = p_for AND dedup.is_deferred(j) AND j.topic > v_topic
     ORDER BY j.topic LIMIT 1;
    EXIT WHEN NOT FOUND;
    IF v_topic = ANY (v_eventual) THEN
      PERFORM dedup.release_abandoned(p_for, v_topic, v_before);
    ELSE
      UPDATE dedup.journal j SET id = dedup.new_queued_id()
        FROM (SELECT entry.digest, entry.fence FROM dedup.journal entry
               WHERE entry.for_home = p_for AND entry.topic = v_topic AND dedup.is_deferred(entry)
               ORDER BY entry.ends_ms LIMIT 1000) batch
       WHERE j.digest = batch.digest AND j.fence = batch.fence
         AND dedup.unindexed(dedup.is_deferred(j));
    END IF;
  END LOOP;
END $$;

-- Marks entries as in delivery. An ended grant of an `eventual` topic never changes, so it needs no
-- mark.
CREATE OR REPLACE FUNCTION dedup.mark_in_delivery(p_for text, p_ids bigint[]) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_eventual text[] := dedup.eventual_topics(p_for);
BEGIN
  UPDATE dedup.journal j SET moving = true
   WHERE j.for_home = p_for AND j.id = ANY (p_ids) AND NOT dedup.is_in_delivery(j)
     AND (dedup.is_open(j.meta) OR j.topic <> ALL (v_eventual));
END $$;
