-- Validates and normalizes the arguments of the SQL API (callers.sql), which applications call
-- inside their own transactions. These calls bypass the service, so this file repeats the
-- validation that `dedup_core` does for REST. A key has the form `<region>:<rest>`, unless its
-- topic names a region. An invalid argument raises DD011, and a key of another home raises DD012.

-- Raises the error for an invalid argument. Callers validate before they write anything.
CREATE OR REPLACE FUNCTION dedup.reject_argument(argument text, reason text) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'DD011', MESSAGE = argument || ' ' || reason, COLUMN = argument;
END $$;

-- Validates the length in bytes and the characters of a text, like `dedup_core::check_text`. With
-- p_is_multiline, line breaks and tabs are allowed.
CREATE OR REPLACE FUNCTION dedup.validate_text(p_argument text, p_text text, p_max_bytes int,
    p_is_multiline boolean) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_valid_chars int;
BEGIN
  IF octet_length(p_text) > p_max_bytes THEN
    PERFORM dedup.reject_argument(p_argument,
      format('must be at most %s bytes, has %s', p_max_bytes, octet_length(p_text)));
  END IF;
  -- ASCII without control characters is the common case.
  IF p_text COLLATE "C" ~ '^[ -~]*$' THEN RETURN; END IF;
  v_valid_chars := length(substring(p_text COLLATE "C" FROM CASE
    WHEN p_is_multiline THEN E'^[^\\u0001-\\u0008\\u000b\\u000c\\u000e-\\u001f\\u007f-\\u009f]*'
    ELSE E'^[^\\u0001-\\u001f\\u007f-\\u009f]*' END));
  IF v_valid_chars < length(p_text) THEN
    PERFORM dedup.reject_argument(p_argument,
      format('must not contain control characters; there is one at byte %s',
             octet_length(left(p_text, v_valid_chars))));
  END IF;
END $$;

-- Whether a text is empty or has only Unicode white space.
CREATE OR REPLACE FUNCTION dedup.is_blank(p_text text) RETURNS boolean
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT p_text COLLATE "C"
    ~ E'^[ \\t-\\r\\u0085\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000]*$' $$;

-- Rejects text that is not a valid key in any topic.
CREATE OR REPLACE FUNCTION dedup.validate_key(p_argument text, p_key text) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_key IS NULL THEN PERFORM dedup.reject_argument(p_argument, 'is missing'); END IF;
  IF octet_length(p_key) <= 512 AND dedup.is_blank(p_key) THEN
    PERFORM dedup.reject_argument(p_argument, 'must not be empty or blank');
  END IF;
  PERFORM dedup.validate_text(p_argument, p_key, 512, false);
END $$;

-- Returns a key with its region prefix. It parses like `dedup_core::Key`, except that a home does
-- not know the prefixes of other homes. It therefore rejects every key that begins with something
-- like a prefix but not its own, even if the topic has a default region. p_own_prefixes are this
-- home's prefixes, and p_argument is the name for error messages.
CREATE OR REPLACE FUNCTION dedup.full_key(p_argument text, p_key text, p_default_region text,
    p_own_prefixes text[])
  RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  v_colon    int := strpos(p_key, ':');
  v_prefix   text := split_part(p_key, ':', 1);
  v_full_key   text := p_key;
BEGIN
  PERFORM dedup.validate_key(p_argument, p_key);
  IF v_colon > 0 AND v_prefix = ANY (p_own_prefixes) THEN
    IF dedup.is_blank(substr(p_key, v_colon + 1)) THEN
      PERFORM dedup.reject_argument(p_argument, 'must not be empty after the region prefix');
    END IF;
    RETURN p_key;
  END IF;
  IF v_colon > 0 AND v_prefix COLLATE "C" ~ '^[A-Za-z0-9._-]{1,32}$' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = p_argument,
      MESSAGE = format('%s begins with "%s:", which is not a prefix of this home (%s)',
                       p_argument, v_prefix, dedup.prefix_list(p_own_prefixes)),
      HINT = CASE WHEN p_default_region IS NULL
               THEN 'Connect to the database that owns the prefix, or use the REST API.'
             ELSE format('If that is part of the key, add the default prefix: %s:%s',
                         p_default_region, left(p_key, 80)) END;
  END IF;
  IF p_default_region IS NULL THEN
    PERFORM dedup.reject_argument(p_argument,
      'must be <region>:<rest>, because the topic has no default_region or pinned_region');
  END IF;
  IF NOT p_default_region = ANY (p_own_prefixes) THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = p_argument,
      MESSAGE = format('the topic''s default region "%s" is not a prefix of this home (%s)',
                       p_default_region, dedup.prefix_list(p_own_prefixes)),
      HINT = 'Connect to the database that owns the prefix, or use the REST API.';
  END IF;
  v_full_key := p_default_region || ':' || p_key;
  IF octet_length(v_full_key) > 512 THEN
    PERFORM dedup.reject_argument(p_argument,
      format('must be at most 512 bytes, has %s', octet_length(v_full_key)));
  END IF;
  RETURN v_full_key;
END $$;

-- Validates a key of a topic with a pinned_region, which needs no prefix, and returns it unchanged.
CREATE OR REPLACE FUNCTION dedup.pinned_key(p_argument text, p_key text, p_pinned_region text,
    p_own_prefixes text[])
  RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.validate_key(p_argument, p_key);
  IF NOT p_pinned_region = ANY (p_own_prefixes) THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = p_argument,
      MESSAGE = format('the topic is pinned to "%s", which is not a prefix of this home (%s)',
                       p_pinned_region, dedup.prefix_list(p_own_prefixes)),
      HINT = 'Connect to the database of that region, or use the REST API.';
  END IF;
  RETURN p_key;
END $$;

-- Returns the key as the topic stores it, or raises an error. The planner inlines this function, so
-- the common case (printable ASCII that belongs to this home) costs no call. The patterns accept
-- only printable ASCII that is not blank, and `[!-9;-~]` is any such character but a space or
-- colon.
CREATE OR REPLACE FUNCTION dedup.stored_key(p_argument text, p_key text, p_default_region text,
    p_pinned_region text, p_own_prefixes text[]) RETURNS text LANGUAGE sql AS $$
  SELECT CASE
    WHEN p_pinned_region IS NULL
      AND octet_length(p_key) <= 512 AND p_key COLLATE "C" ~ '^[!-9;-~]+: *[!-~][ -~]*$'
      AND split_part(p_key, ':', 1) = ANY (p_own_prefixes)
      THEN p_key
    WHEN p_pinned_region IS NULL
      THEN dedup.full_key(p_argument, p_key, p_default_region, p_own_prefixes)
    WHEN p_pinned_region = ANY (p_own_prefixes)
      AND octet_length(p_key) <= 512 AND p_key COLLATE "C" ~ '^[!-~][ -~]*$'
      THEN p_key
    ELSE dedup.pinned_key(p_argument, p_key, p_pinned_region, p_own_prefixes)
  END $$;

-- Validates the topic, group and window of a call. topic_id is null if the topic does not exist.
-- The topic's revision (change counter) is negative while the topic is being changed.
CREATE OR REPLACE FUNCTION dedup.validate_scope(topic_id int, revision bigint, topic text, grp text,
    window_ms bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF topic_id IS NULL THEN
    IF topic IS NULL THEN PERFORM dedup.reject_argument('topic', 'is missing'); END IF;
    RAISE EXCEPTION USING ERRCODE = 'DD010', COLUMN = 'topic',
      MESSAGE = format('topic "%s" does not exist in this home', left(topic, 249)),
      HINT = 'Create it with PUT /v1/topics/{topic} or `dedup topics apply`.';
  END IF;
  IF revision < 0 THEN
    RAISE EXCEPTION USING ERRCODE = '55P03',
      MESSAGE = format('"%s" is temporarily locked while it is being updated, forgotten or deleted',
                       topic),
      HINT = 'Nothing was changed. Roll back and try again.';
  END IF;
  IF grp IS NULL OR grp = '' THEN PERFORM dedup.reject_argument('grp', 'must not be empty'); END IF;
  PERFORM dedup.validate_text('grp', grp, 255, false);
  -- From a second to 365 days, or dedup.forever().
  IF window_ms NOT BETWEEN 1000 AND 31536000000 AND window_ms <> 9223372036854775807 THEN
    PERFORM dedup.reject_argument('window_ms',
      'must be between 1000 and 31536000000 ms, or dedup.forever()');
  END IF;
END $$;

-- Hashes a result, to distinguish a repeated completion from one with another result. Each part is
-- a tag byte, its length and its bytes. Tag 5 distinguishes a missing body from an empty one. It
-- must match `dedup_core::StoredResult::hash`.
CREATE OR REPLACE FUNCTION dedup.result_hash(status int, media text, headers text, body bytea)
  RETURNS uuid LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_status  bytea := convert_to(coalesce(status::text, ''), 'UTF8');
  v_media   bytea := convert_to(coalesce(media, ''), 'UTF8');
  v_headers bytea := convert_to(headers, 'UTF8');
BEGIN
  RETURN encode(substring(sha256(
    E'\\x01'::bytea || int8send(octet_length(v_status)) || v_status
    || E'\\x02'::bytea || int8send(octet_length(v_media)) || v_media
    || E'\\x03'::bytea || int8send(octet_length(v_headers)) || v_headers
    || CASE WHEN body IS NULL THEN E'\\x05'::bytea || int8send(0)
            ELSE E'\\x04'::bytea || int8send(octet_length(body)) || body END
  ) FOR 16), 'hex')::uuid;
END $$;

-- Validates result headers and returns them as stored: JSON without spaces, sorted bytewise by
-- name.
CREATE OR REPLACE FUNCTION dedup.headers_text(headers jsonb) RETURNS text
  LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF headers IS NULL THEN RETURN '{}'; END IF;
  IF jsonb_typeof(headers) <> 'object'
    OR EXISTS (SELECT 1 FROM jsonb_each(headers) header
                WHERE jsonb_typeof(header.value) <> 'string') THEN
    PERFORM dedup.reject_argument('result_headers', 'must be an object of strings');
  END IF;
  IF EXISTS (SELECT 1 FROM jsonb_object_keys(headers) header_name
              WHERE header_name !~ '^[!#$%&''*+.^_`|~0-9A-Za-z-]+$') THEN
    PERFORM dedup.reject_argument('result_headers', 'contains an invalid HTTP header name');
  END IF;
  IF EXISTS (SELECT 1 FROM jsonb_object_keys(headers) header_name
              GROUP BY lower(header_name) HAVING count(*) > 1) THEN
    PERFORM dedup.reject_argument('result_headers',
      'contains a duplicate header name (names are case-insensitive)');
  END IF;
  PERFORM dedup.validate_text('result_headers', header.value, 1048576, false)
     FROM jsonb_each_text(headers) header;
  RETURN (
    SELECT '{' || coalesce(string_agg(to_json(header.key)::text || ':' || to_json(header.value)::text,
                                      ',' ORDER BY header.key COLLATE "C"), '') || '}'
      FROM jsonb_each_text(headers) header);
END $$;

-- Validates a lease in ms against the topic's maximum. Null passes, and means the topic's default.
CREATE OR REPLACE FUNCTION dedup.validate_lease(p_lease bigint, p_max bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF p_lease NOT BETWEEN 1000 AND greatest(p_max, 1000) THEN
    PERFORM dedup.reject_argument('lease_ms',
      format('must be between 1000 and %s', greatest(p_max, 1000)));
  END IF;
END $$;
