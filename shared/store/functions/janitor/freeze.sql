-- Freezes a sealed segment, a partition of dedup.claims that gets no new keys (rotate.sql), so that
-- it can be archived. The janitor first calls carry_v1 to move ("carry") its unfinished records to
-- the open segment, which receives new keys, and then freeze_v1 to make it immutable.
--
-- A dedup.fact is a decoded record, with absolute times. A row's times are offsets from its
-- segment's base time (origin_ms): dedup.t_out decodes them, and dedup.t_in encodes them.

-- Whether the row has expired. One that `on_failure: hold` keeps in doubt never does
-- (claims/holds.sql).
CREATE OR REPLACE FUNCTION dedup.has_row_ended(p_row dedup.claims, p_origin bigint, p_now bigint)
  RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN p_now >= dedup.present_until(p_row.meta, dedup.t_out(p_origin, p_row.expires),
                                      dedup.t_out(p_origin, p_row.ends))
     AND NOT dedup.is_held_row(p_row, p_now);
END $$;

-- Cleans up after an unfinished record that has expired, by deleting its key, owner and note
-- (claims/texts.sql). p_row is its deleted row.
--
-- During an outage, another region may have accepted the same key at the same time, and not
-- reported that yet. So that this conflict can still be detected, grant_behind describes the claim and
-- retire_grant saves it in dedup.past_grants. That is needless if the claim ended by
-- reconciled_until, the time up to which the other regions have reported. It is also needless for
-- events sent to /v1/machines (is_machine), which no other region accepts.
CREATE OR REPLACE FUNCTION dedup.discard_unfinished(p_record dedup.fact, p_row dedup.claims)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.retire_grant(past_grant)
     FROM dedup.text_of_row(p_row) claim_text
     JOIN dedup.topics t USING (topic_id),
          dedup.grant_behind(p_record, t.rules, claim_text.owner) past_grant
    WHERE NOT dedup.is_machine(t.rules)
      AND greatest(p_record.expires, p_record.ends) > dedup.reconciled_until();
  PERFORM dedup.delete_text(p_record.digest, p_record.fence);
END $$;

-- Inserts a record into the open segment, with the text in its old row. After an import, that
-- segment may already have a row of the key. Of the two, the one that a lookup would choose stays.
CREATE OR REPLACE FUNCTION dedup.insert_carried(p_context dedup.context, p_record dedup.fact,
    p_row dedup.claims) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_existing dedup.claims;
BEGIN
  -- A second try follows the deletion of a losing row, and a third allows for a concurrent change.
  FOR v_try IN 1..3 LOOP
    INSERT INTO dedup.claims
      VALUES (p_record.digest, p_record.fence, p_record.request_hash, p_context.current_segment,
              p_record.fingerprint, dedup.t_in(p_context.origin_ms, p_record.first_seen),
              dedup.t_in(p_context.origin_ms, p_record.expires),
              dedup.t_in(p_context.origin_ms, p_record.ends), p_record.meta,
              p_row.topic_id, p_row.grp, p_row.key, p_row.owner, p_row.replaced)
      ON CONFLICT DO NOTHING;
    IF FOUND THEN RETURN; END IF;
    SELECT claim.* INTO v_existing FROM dedup.claims claim
     WHERE claim.segment_id = p_context.current_segment AND claim.digest = p_record.digest
       FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    -- Rows rank by state: done, then open, then released (the lowest row_precedence wins). In a
    -- tie, the higher fence, which is the newer claim, wins. That is why the fences swap sides.
    IF NOT dedup.has_row_ended(v_existing, p_context.origin_ms, p_record.at_ms)
      AND (dedup.row_precedence(v_existing.meta), p_record.fence)
        < (dedup.row_precedence(p_record.meta), v_existing.fence)
    THEN
      PERFORM dedup.index_claims(ARRAY[p_record.digest]);   -- updates dedup.unfinished_claims
      RETURN;
    END IF;
    DELETE FROM dedup.claims claim
     WHERE claim.segment_id = p_context.current_segment AND claim.digest = p_record.digest
       AND claim.fence = v_existing.fence;
    DELETE FROM dedup.unfinished_claims u
     WHERE u.digest = p_record.digest AND u.fence = v_existing.fence
       AND v_existing.fence <> p_record.fence;
  END LOOP;
  RAISE lock_not_available
    USING MESSAGE = 'the record kept changing concurrently; gave up after 3 attempts';
END $$;

-- Moves an unfinished record unchanged to the open segment, or deletes it if it has ended.
CREATE OR REPLACE FUNCTION dedup.carry_record(p_context dedup.context, p_segment dedup.segments,
    p_digest uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_row       dedup.claims;
  v_record    dedup.fact;
  v_has_ended boolean;
BEGIN
  SELECT claim.* INTO v_row FROM dedup.claims claim
   WHERE claim.segment_id = p_segment.segment_id AND claim.digest = p_digest FOR UPDATE;
  IF NOT FOUND OR dedup.is_done(v_row.meta) THEN RETURN; END IF;
  v_record := (dedup.kind_found(), v_row.digest, v_row.fence, v_row.request_hash, v_row.fingerprint,
               dedup.t_out(p_segment.origin_ms, v_row.first_seen),
               dedup.t_out(p_segment.origin_ms, v_row.expires),
               dedup.t_out(p_segment.origin_ms, v_row.ends), v_row.meta, dedup.now_ms());
  v_has_ended := dedup.has_row_ended(v_row, p_segment.origin_ms, v_record.at_ms);
  -- An UPDATE that moved the row would raise an error in each transaction that waits for it.
  DELETE FROM dedup.claims claim
   WHERE claim.segment_id = p_segment.segment_id AND claim.digest = p_digest
     AND claim.fence = v_row.fence;
  IF v_has_ended THEN
    PERFORM dedup.discard_unfinished(v_record, v_row);
  ELSE
    PERFORM dedup.insert_carried(p_context, v_record, v_row);
  END IF;
END $$;

-- Moves these records of a sealed segment to the open one. `held` counts those that stay because
-- another transaction has locked them.
CREATE OR REPLACE FUNCTION dedup.carry_v1(p_segment int, p_digests uuid[], OUT carried int,
    OUT held int) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET lock_timeout = '200ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
  v_locked  boolean := dedup.lock_layout();
  v_context dedup.context := dedup.read_layout();
  v_segment dedup.segments;
  v_digest  uuid;
BEGIN
  carried := 0;
  held := 0;
  SELECT segment.* INTO v_segment FROM dedup.segments segment
   WHERE segment.segment_id = p_segment AND segment.state = 'sealed';
  IF NOT FOUND THEN RETURN; END IF;
  PERFORM set_config('lock_timeout', '5ms', true);
  FOREACH v_digest IN ARRAY p_digests LOOP
    BEGIN
      PERFORM dedup.carry_record(v_context, v_segment, v_digest);
      carried := carried + 1;
    EXCEPTION WHEN lock_not_available THEN
      held := held + 1;
    END;
  END LOOP;
END $$;

-- Freezes the segment. Returns one of:
--   frozen
--   unfinished  some records must still be carried
--   not-sealed  the segment is not sealed or not settled, or a reshard is moving this home's keys
--
-- A segment is settled once all transactions that saw its previous state have ended (settle.sql).
-- Until then, one of them may still insert into a sealed segment, or delete a done record from a
-- frozen one, for example to replace an expired key. The janitor therefore freezes and archives
-- only settled segments.
CREATE OR REPLACE FUNCTION dedup.freeze_v1(p_segment int) RETURNS text LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
BEGIN
  IF EXISTS (SELECT FROM dedup.claims c
              WHERE c.segment_id = p_segment AND NOT dedup.is_done(c.meta)) THEN
    RETURN 'unfinished';
  END IF;
  UPDATE dedup.segments s SET state = 'frozen', settled = false, waits_for = NULL
   WHERE s.segment_id = p_segment AND s.state = 'sealed' AND s.settled
     AND NOT dedup.is_moving_v1();
  IF NOT FOUND THEN RETURN 'not-sealed'; END IF;
  PERFORM dedup.announce_layout();
  RETURN 'frozen';
END $$;

GRANT EXECUTE ON FUNCTION dedup.carry_v1(int, uuid[]), dedup.freeze_v1(int) TO dedup_janitor;
