-- Encodes and decodes claim tokens: the signed strings with which callers complete, release or
-- extend a claim. dedup.claim issues them, and callers_finish.sql reads them. The format is that of
-- the service, so a token works in both SQL and REST. A token identifies its claim by the digest
-- (the hash under which the key is stored) and the fence (fencing token).

-- Decodes the end of a claim token: the topic's length, the topic and the group. Tokens of release
-- 0.1.0-alpha have the topic alone, and give a null group. If both formats fit, the old one applies
-- only if it alone names an existing topic.
CREATE OR REPLACE FUNCTION dedup.token_scope(p_bytes bytea, OUT topic text, OUT grp text)
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_topic_length int := get_byte(p_bytes, 0);
  v_legacy_topic text := encode(p_bytes, 'escape');
BEGIN
  IF v_topic_length < octet_length(p_bytes) THEN
    topic := convert_from(substring(p_bytes FROM 2 FOR v_topic_length), 'UTF8');
    grp := coalesce(
      nullif(convert_from(substring(p_bytes FROM 2 + v_topic_length), 'UTF8'), ''), 'default');
    -- In the old format, the first byte is a character of the topic's name.
    IF v_topic_length < ascii('-') THEN RETURN; END IF;   -- no topic name begins with this byte
    IF EXISTS (SELECT FROM dedup.topics t WHERE t.name = topic)
      OR NOT EXISTS (SELECT FROM dedup.topics t WHERE t.name = v_legacy_topic) THEN RETURN; END IF;
  END IF;
  topic := v_legacy_topic;
  grp := NULL;
END $$;

-- Encodes a claim token like `dedup_core::ClaimToken`: `dc1.` followed by the base64url of the
-- digest, fence, home, topic, group (empty for `default`) and a 12-byte MAC.
CREATE OR REPLACE FUNCTION dedup.claim_token(p_topic text, p_group text, p_digest uuid,
    p_fence bigint) RETURNS text
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (
    SELECT 'dc1.' || translate(encode(
             payload.raw
               || substring(sha256(h.token_outer || sha256(h.token_inner || payload.raw)) FOR 12),
             'base64'), E'+/=\n', '-_')
      FROM dedup.home h
     CROSS JOIN LATERAL (
       SELECT uuid_send(p_digest) || int8send(p_fence)
           || substring(int2send(octet_length(h.name)::int2) FROM 2) || convert_to(h.name, 'UTF8')
           || substring(int2send(octet_length(p_topic)::int2) FROM 2) || convert_to(p_topic, 'UTF8')
           || CASE p_group WHEN 'default' THEN ''::bytea ELSE convert_to(p_group, 'UTF8') END
           AS raw) payload);
END $$;

-- Validates and decodes a claim token of this home. Its bytes are the digest (16), the fence (8),
-- the length of the home's name (1), that name, the part that token_scope decodes, and the MAC
-- (12).
CREATE OR REPLACE FUNCTION dedup.read_token(p_token text, OUT topic text, OUT grp text,
    OUT digest uuid, OUT fence bigint)
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_raw          bytea;
  v_body         bytea;   -- v_raw without the MAC
  v_token_home   text;
  v_topic_offset int;
  v_this_home    record;
BEGIN
  IF p_token IS NULL THEN PERFORM dedup.reject_argument('claim_token', 'is missing'); END IF;
  SELECT home_row.name, home_row.token_inner, home_row.token_outer
    INTO v_this_home
    FROM dedup.home home_row;
  -- Unpadded base64 never has a length of 4n + 1. rpad restores the padding.
  IF octet_length(p_token) < 1024 AND p_token COLLATE "C" ~ E'^dc1\\.[A-Za-z0-9_-]*$'
    AND octet_length(p_token) % 4 <> 1 THEN
    v_raw := decode(rpad(translate(substr(p_token, 5), '-_', '+/'),
                         (octet_length(p_token) - 1) / 4 * 4, '='), 'base64');
    -- Only the canonical encoding is valid: the bits that decoding ignores must be zero. 37 bytes
    -- is the size of the fixed fields.
    IF octet_length(v_raw) > 37
      AND 'dc1.' || translate(encode(v_raw, 'base64'), E'+/=\n', '-_') = p_token THEN
      v_body := substring(v_raw FOR octet_length(v_raw) - 12);
      IF substring(v_raw FROM octet_length(v_raw) - 11)
         = substring(sha256(v_this_home.token_outer || sha256(v_this_home.token_inner || v_body))
                     FOR 12) THEN
        v_token_home := convert_from(substring(v_body FROM 26 FOR get_byte(v_body, 24)), 'UTF8');
        IF v_token_home <> v_this_home.name THEN
          RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = 'claim_token',
            MESSAGE = format('the claim token belongs to home "%s", but this database is home "%s"',
                             v_token_home, v_this_home.name),
            HINT = 'Connect to the database of that home, or use the REST API.';
        END IF;
        v_topic_offset := 25 + get_byte(v_body, 24);   -- of the topic's length, counted from 0
        SELECT * INTO topic, grp FROM dedup.token_scope(substring(v_body FROM v_topic_offset + 1));
        digest := encode(substring(v_body FOR 16), 'hex')::uuid;
        fence := ('x' || encode(substring(v_body FROM 17 FOR 8), 'hex'))::bit(64)::bigint;
        RETURN;
      END IF;
    END IF;
  END IF;
  PERFORM dedup.reject_argument('claim_token', 'is malformed or was not issued by this deployment');
END $$;
