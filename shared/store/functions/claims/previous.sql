-- Describes the previous attempt at a key, which a new claim returns in the response field
-- `previous`. When a claim replaces a released or expired one (takeover.sql), it builds the
-- description from the old record and stores it in the new text's `replaced`.
--
-- A dedup.fact is a key's stored record in decoded form: `meta` is its state bits, and `ends` the
-- end of its lease or the time of its release. A record's text is its readable group, key, owner
-- and note (texts.sql).

-- Describes a claim that was released or whose lease has expired. The next claim stores this in
-- order to report that attempt, or to restore it (release.sql).
CREATE OR REPLACE FUNCTION dedup.attempt_json(p_record dedup.fact, p_owner text, p_note text)
  RETURNS jsonb LANGUAGE sql STABLE AS $$
  SELECT jsonb_build_object(
    'attempt', dedup.attempt_of(p_record.meta),
    'ended', CASE WHEN dedup.is_released(p_record.meta) OR dedup.is_held_failure(p_record.meta)
                  THEN 'released' ELSE 'lapsed' END,
    'owner', p_owner, 'note', p_note, 'at', p_record.ends,
    'meta', p_record.meta, 'fingerprint', p_record.fingerprint) $$;

-- Converts an attempt_json for an SQL caller: `at` becomes a timestamp, and the fields that only
-- serve to restore a record are removed.
CREATE OR REPLACE FUNCTION dedup.public_attempt(attempt jsonb) RETURNS jsonb
  LANGUAGE sql STABLE AS $$
  SELECT attempt - '{meta,fingerprint}'::text[]
    || jsonb_build_object('at', to_timestamp((attempt ->> 'at')::bigint / 1000::float8)) $$;

-- Returns a stored attempt_json as the response field `previous`, or null if its attempt is 0,
-- which means that an operator has reset the attempts.
CREATE OR REPLACE FUNCTION dedup.as_previous(replaced jsonb) RETURNS jsonb
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN replaced ->> 'attempt' <> '0' THEN replaced END $$;

-- Returns the record's text, or null if it has none.
CREATE OR REPLACE FUNCTION dedup.read_text(p_record dedup.fact) RETURNS dedup.claim_texts
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT claim_text
            FROM dedup.text_of(p_record.digest, p_record.fence, p_record.meta) claim_text);
END $$;

-- Returns the attempt_json of the record itself, with the owner and note from its text.
CREATE OR REPLACE FUNCTION dedup.previous_attempt(p_record dedup.fact) RETURNS jsonb
  LANGUAGE plpgsql AS $$
DECLARE
  v_text dedup.claim_texts := dedup.read_text(p_record);
BEGIN
  RETURN dedup.attempt_json(p_record, v_text.owner, v_text.note);
END $$;

-- Returns the `previous` from a running claim's first response, so that a retry gets it again.
CREATE OR REPLACE FUNCTION dedup.previous_of_claim(p_record dedup.fact) RETURNS jsonb
  LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN dedup.is_running(p_record.meta) AND dedup.attempt_of(p_record.meta) > 1
              THEN dedup.as_previous((dedup.read_text(p_record)).replaced) END $$;
