-- Helpers that finish.sql calls when a consumer releases a claim. A dedup.fact is a key's stored
-- record in decoded form: `meta` is its state bits, `at_ms` when it was read, `ends` the end of its
-- lease, and `expires` the end of its window.
--
-- The operation says what is known about the consumer's work:
--   release      it failed, and the topic's on_failure decides whether it may run again
--   no_effect    it failed without an effect
--   not_started  it never ran, so the record that the claim replaced is restored

CREATE OR REPLACE FUNCTION dedup.is_release(operation text) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT operation IN ('release', 'no_effect', 'not_started') $$;

-- Returns the record as if its latest attempt had never begun. It keeps its fence (fencing token),
-- so that earlier tokens stay invalid and a repeated release is recognized. p_replaced is the state
-- that the previous attempt left (previous.sql), and p_rules are the topic's policy bits.
CREATE OR REPLACE FUNCTION dedup.restored_claim(p_record dedup.fact, p_replaced jsonb, p_rules int)
  RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  p_record.ends := p_record.at_ms;
  IF p_replaced IS NOT NULL THEN
    p_record.meta := p_replaced ->> 'meta';
    p_record.ends := p_replaced ->> 'at';
    p_record.fingerprint := p_replaced ->> 'fingerprint';
    -- The previous lease had expired. Store it as ended, because the released token still has the
    -- record's fence, and could otherwise finish that attempt.
    IF dedup.is_running(p_record.meta) THEN
      p_record.meta := dedup.lapsed_meta(p_record.meta);
    END IF;
  ELSIF dedup.attempt_of(p_record.meta) > 1 THEN
    -- Only the number of earlier attempts is known, as for a claim from an older schema. Restore an
    -- expired lease, whose outcome is unknown. Under `on_failure: hold`, restore a release instead,
    -- because an unknown outcome would have blocked the claim that is being released.
    p_record.meta := dedup.with_attempt(
      CASE WHEN dedup.has_hold_policy(p_rules) THEN dedup.released_meta(p_record.meta)
           ELSE dedup.lapsed_meta(p_record.meta) END,
      dedup.attempt_of(p_record.meta) - 1);
  ELSE
    p_record.meta := dedup.reset_meta();
    -- This was the first attempt, so the record expires now and the key is new again. The record
    -- of a state machine event must stay, because the event has already changed its entity.
    IF NOT dedup.is_machine(p_rules) THEN
      p_record.expires := least(p_record.expires, p_record.at_ms);
    END IF;
  END IF;
  RETURN p_record;
END $$;
