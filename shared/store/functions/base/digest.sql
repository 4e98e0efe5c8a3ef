-- Computes the digests under which keys are stored, and the hashes of fingerprints and request ids.
-- Applications that call the SQL functions need these, because they bypass the service.
--
-- A digest is the first 128 bits of HMAC-SHA-256(secret, parts). Each part is prefixed with its
-- length (u16, big-endian), so that different parts never produce the same message.
-- inner_pad and outer_pad are the HMAC's two padded keys, which dedup.home stores precomputed.
-- `dedup_core::digest` is the Rust implementation, and both are tested against the same vectors.

CREATE OR REPLACE FUNCTION dedup.length_prefixed(p_bytes bytea) RETURNS bytea
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT decode(lpad(to_hex(octet_length(p_bytes)), 4, '0'), 'hex') || p_bytes $$;

-- The HMAC message of a key. A generation is a counter that an operator raises to delete all keys
-- of a topic or group: every key then has a new digest. Strings are encoded as UTF-8, and
-- generations as 8 bytes, big-endian.
CREATE OR REPLACE FUNCTION dedup.digest_message(topic text, topic_generation bigint, grp text,
    group_generation bigint, key text) RETURNS bytea
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT dedup.length_prefixed(convert_to(topic, 'UTF8'))
      || dedup.length_prefixed(int8send(topic_generation))
      || dedup.length_prefixed(convert_to(grp, 'UTF8'))
      || dedup.length_prefixed(int8send(group_generation))
      || dedup.length_prefixed(convert_to(key, 'UTF8')) $$;

-- Returns the digest of a key, under this home's secret.
CREATE OR REPLACE FUNCTION dedup.digest_v1(topic text, topic_generation bigint, grp text,
    group_generation bigint, key text) RETURNS uuid
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT encode(substring(sha256(h.outer_pad || sha256(h.inner_pad ||
           dedup.digest_message(topic, topic_generation, grp, group_generation, key))
         ) FOR 16), 'hex')::uuid
    FROM dedup.home h $$;

-- The inner HMAC input that all keys of a topic and group share: the pad, and digest_message up to
-- the key. 0x0008 is the length of a generation. This function and the next are STABLE like
-- convert_to, so that they are inlined.
CREATE OR REPLACE FUNCTION dedup.digest_scope(inner_pad bytea, topic text, generation bigint, grp text,
    group_generation bigint) RETURNS bytea LANGUAGE sql STABLE AS $$
  SELECT inner_pad
    || int2send(octet_length(topic)::int2) || convert_to(topic, 'UTF8')
    || E'\\x0008'::bytea || int8send(generation)
    || int2send(octet_length(grp)::int2) || convert_to(grp, 'UTF8')
    || E'\\x0008'::bytea || int8send(group_generation) $$;

-- Returns the digest of a key, given the digest_scope of its topic and group.
CREATE OR REPLACE FUNCTION dedup.digest_in_scope(outer_pad bytea, scope bytea, full_key text)
  RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT encode(substring(sha256(outer_pad || sha256(
    scope || int2send(octet_length(full_key)::int2) || convert_to(full_key, 'UTF8'))
  ) FOR 16), 'hex')::uuid $$;

-- Validates a fingerprint and returns the hash that a record stores, or 0 if there is no
-- fingerprint.
CREATE OR REPLACE FUNCTION dedup.fingerprint_of(outer_pad bytea, inner_pad bytea, fingerprint text)
  RETURNS int LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_hash int;
BEGIN
  IF fingerprint IS NULL THEN RETURN 0; END IF;
  IF octet_length(fingerprint) NOT BETWEEN 1 AND 128 OR NOT fingerprint COLLATE "C" ~ '^[ -~]*$' THEN
    PERFORM dedup.reject_argument('fingerprint', 'must be 1 to 128 printable ASCII characters');
  END IF;
  v_hash := ('x' || encode(substring(sha256(outer_pad || sha256(
    inner_pad || convert_to(fingerprint, 'UTF8'))) FOR 4), 'hex'))::bit(32)::int;
  RETURN CASE v_hash WHEN 0 THEN 1 ELSE v_hash END;
END $$;

-- Validates a request id and returns the hash that a record stores, which is never 0.
CREATE OR REPLACE FUNCTION dedup.request_of(outer_pad bytea, inner_pad bytea, request_id text)
  RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_hash bigint;
BEGIN
  IF request_id = '' THEN PERFORM dedup.reject_argument('request_id', 'must not be empty'); END IF;
  PERFORM dedup.validate_text('request_id', request_id, 128, false);
  v_hash := ('x' || encode(substring(sha256(outer_pad || sha256(
    inner_pad || convert_to(request_id, 'UTF8'))) FOR 8), 'hex'))::bit(64)::bigint;
  RETURN CASE v_hash WHEN 0 THEN (-9223372036854775808)::bigint ELSE v_hash END;
END $$;

-- The hash for a request without an id. It has 60 random bits, so it matches no other request. The
-- UUID's version bits keep it from being 0.
CREATE OR REPLACE FUNCTION dedup.random_request_hash() RETURNS bigint LANGUAGE sql VOLATILE AS $$
  SELECT ('x' || encode(substring(uuid_send(gen_random_uuid()) FOR 8), 'hex'))::bit(64)::bigint $$;
