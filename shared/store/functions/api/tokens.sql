-- Issues and validates idempotency tokens: the keys of topics with `keys: issued`, which accept
-- only keys that dedup has generated. Applications get them from dedup.issue_tokens, and the checks
-- and claims of the SQL API validate them. For claim tokens, which are unrelated, see
-- claim_tokens.sql.
--
-- A key is `<prefix>:dt1.` followed by the base64url of its expiry (ms, 6 bytes), 10 random bytes
-- and a 12-byte MAC. Issuing one writes no row, because the deployment's secret is enough to
-- validate it. `dedup_core::IssuedKeys` is the Rust implementation, and a test compares the two.

-- Computes the MAC of an issued key. p_outer and p_inner are the HMAC pads. p_generation rises when
-- an operator deletes all of the topic's keys, which also invalidates the issued ones.
CREATE OR REPLACE FUNCTION dedup.issued_mac(p_outer bytea, p_inner bytea, p_topic text,
    p_generation bigint, p_prefix text, p_body bytea) RETURNS bytea
  LANGUAGE sql STABLE AS $$
  SELECT substring(sha256(p_outer || sha256(p_inner
    || int2send(octet_length(p_topic)::int2) || convert_to(p_topic, 'UTF8')
    || int8send(p_generation)
    || int2send(octet_length(p_prefix)::int2) || convert_to(p_prefix, 'UTF8')
    || p_body)) FOR 12) $$;

-- Returns the deadline for the first use of an issued key. Raises an error for any other key.
CREATE OR REPLACE FUNCTION dedup.issued_until(p_topic text, p_generation bigint, p_key text)
  RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_prefix text := split_part(p_key, ':', 1);
  v_token  text := substr(p_key, length(split_part(p_key, ':', 1)) + 2);
  v_raw    bytea;
BEGIN
  IF v_token COLLATE "C" ~ E'^dt1\\.[A-Za-z0-9_-]{38}$' THEN
    v_raw := decode(translate(substr(v_token, 5), '-_', '+/') || '==', 'base64');
    -- Only the canonical encoding is valid: the bits that decoding ignores must be zero.
    IF translate(encode(v_raw, 'base64'), E'+/=\n', '-_') = substr(v_token, 5)
      AND substring(v_raw FROM 17) = (
        SELECT dedup.issued_mac(h.issued_outer, h.issued_inner, p_topic, p_generation, v_prefix,
                                substring(v_raw FOR 16))
          FROM dedup.home h)
    THEN
      RETURN ('x' || encode(substring(v_raw FOR 6), 'hex'))::bit(48)::bigint;
    END IF;
  END IF;
  RAISE EXCEPTION USING ERRCODE = 'DD018', COLUMN = 'key',
    MESSAGE = format(
  'token-unknown: topic "%s" accepts only issued keys; this key was not issued for it or is no longer valid',
      p_topic),
    HINT = 'Issue a key with SELECT key FROM dedup.issue_tokens(…) or POST /v1/topics/{topic}/tokens.';
END $$;

-- Issues keys that belong to this home. lifetime_ms limits the time until a key's first use, and
-- defaults to the topic's token_lifetime_ms.
CREATE OR REPLACE FUNCTION dedup.issue_tokens(topic text, count int DEFAULT 1,
    lifetime_ms bigint DEFAULT NULL) RETURNS TABLE (key text, expires_at timestamptz)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_variable
DECLARE
  v_settings record;
  v_expires  bigint;
  v_issued   int;
BEGIN
  SELECT topic_row.*, dedup.first_prefix(h.prefixes) AS prefix, h.name AS home, h.shards,
         h.issued_outer, h.issued_inner
    INTO v_settings
    FROM dedup.home h
    LEFT JOIN dedup.topics topic_row
      ON topic_row.name = topic AND NOT topic_row.deleted AND NOT dedup.is_machine(topic_row.rules);
  PERFORM dedup.validate_scope(v_settings.topic_id, v_settings.revision, topic, 'default', NULL);
  IF NOT dedup.takes_issued_keys(v_settings.rules) THEN
    RAISE EXCEPTION USING ERRCODE = 'DD019', COLUMN = 'topic',
      MESSAGE = format('keys-not-issued: topic "%s" does not use issued keys', topic),
      HINT = 'Set the topic policy "keys" to "issued".';
  END IF;
  IF count IS NULL OR count NOT BETWEEN 1 AND 1000 THEN
    PERFORM dedup.reject_argument('count', 'must be between 1 and 1000');
  END IF;
  -- 30 minutes by default, and at most 365 days.
  lifetime_ms := coalesce(lifetime_ms, (v_settings.policies ->> 'token_lifetime_ms')::bigint, 1800000);
  IF lifetime_ms NOT BETWEEN 1000 AND 31536000000 THEN
    PERFORM dedup.reject_argument('lifetime_ms', 'must be between 1000 and 31536000000');
  END IF;
  v_expires := dedup.now_ms() + lifetime_ms;
  -- A shard discards the keys that belong to other shards, so that its caller can use each one
  -- here. OFFSET 0 makes the planner compute each key once, for both the filter and the result.
  WHILE count > 0 LOOP
    RETURN QUERY SELECT candidate.text, dedup.as_timestamp(v_expires) FROM (
      SELECT v_settings.prefix || ':dt1.' || translate(encode(
               payload.body || dedup.issued_mac(v_settings.issued_outer, v_settings.issued_inner,
                 v_settings.name, v_settings.generation, v_settings.prefix, payload.body),
               'base64'), E'+/=\n', '-_') AS text
        FROM generate_series(1, count) key_number
        -- The random bytes are those of a UUID, without its version and variant. The reference to
        -- key_number makes Postgres generate a new UUID for each row.
        CROSS JOIN LATERAL (SELECT uuid_send(gen_random_uuid()) AS random WHERE key_number > 0) entropy
        CROSS JOIN LATERAL (
          SELECT substring(int8send(v_expires) FROM 3) || substring(entropy.random FOR 6)
              || substring(entropy.random FROM 11 FOR 4) AS body) payload
      OFFSET 0) candidate
     WHERE v_settings.shards IS NULL
        OR coalesce(dedup.shard_of(v_settings.shards, candidate.text, NULL), v_settings.home)
           = v_settings.home;
    GET DIAGNOSTICS v_issued = ROW_COUNT;
    count := count - v_issued;
  END LOOP;
END $$;
GRANT EXECUTE ON FUNCTION dedup.issue_tokens(text, int, bigint) TO dedup_app;
