-- Home time in ms as a timestamp; forever is null.
CREATE OR REPLACE FUNCTION dedup.at(ms bigint) RETURNS timestamptz LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN ms = 9223372036854775807 THEN NULL ELSE to_timestamp(ms / 1000::float8) END $$;

-- Refuses an argument; nothing was written before.
CREATE OR REPLACE FUNCTION dedup.refuse(argument text, why text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'DD011', MESSAGE = argument || ' ' || why, COLUMN = argument;
END $$;

-- Length and characters of a short text: what `dedup_core::check_text` refuses. `lines`: line breaks and tabs are allowed.
CREATE OR REPLACE FUNCTION dedup.need_text(argument text, t text, most int, lines boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_at int;
BEGIN
  IF octet_length(t) > most THEN
    PERFORM dedup.refuse(argument, format('must be at most %s bytes, has %s', most, octet_length(t)));
  END IF;
  -- ASCII without control characters is the common case.
  IF t COLLATE "C" ~ '^[ -~]*$' THEN RETURN; END IF;
  v_at := length(substring(t COLLATE "C" FROM CASE WHEN lines THEN E'^[^\\u0001-\\u0008\\u000b\\u000c\\u000e-\\u001f\\u007f-\\u009f]*' ELSE E'^[^\\u0001-\\u001f\\u007f-\\u009f]*' END));
  IF v_at < length(t) THEN
    PERFORM dedup.refuse(argument, format('must not contain control characters; there is one at byte %s', octet_length(left(t, v_at))));
  END IF;
END $$;

CREATE OR REPLACE FUNCTION dedup.is_blank(t text) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT t COLLATE "C" ~ E'^[ \\t-\\r\\u0085\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000]*$' $$;

-- Rejects text that is not a valid key in any topic.
CREATE OR REPLACE FUNCTION dedup.need_key(argument text, k text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF k IS NULL THEN PERFORM dedup.refuse(argument, 'is missing'); END IF;
  IF dedup.is_blank(k) THEN PERFORM dedup.refuse(argument, 'must not be empty or blank'); END IF;
  PERFORM dedup.need_text(argument, k, 512, false);
END $$;

-- The full key of a caller's key, as `dedup_core::Key` parses it, but for one rule: a home does not know the prefixes of the others. So
-- where a topic has a default region, a key that may begin with another home's prefix is refused here rather than misunderstood.
CREATE OR REPLACE FUNCTION dedup.full_key(argument text, k text, default_region text, own text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  v_colon  int := strpos(k, ':');
  v_prefix text := split_part(k, ':', 1);
  v_full   text := k;
BEGIN
  PERFORM dedup.need_key(argument, k);
  IF v_colon > 0 AND v_prefix = ANY (own) THEN
    IF dedup.is_blank(substr(k, v_colon + 1)) THEN PERFORM dedup.refuse(argument, 'must not be empty after the region prefix'); END IF;
    RETURN k;
  END IF;
  IF v_colon > 0 AND v_prefix COLLATE "C" ~ '^[A-Za-z0-9._-]{1,32}$' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = argument,
      MESSAGE = format('%s begins with "%s:", which is not a prefix of this home (%s)', argument, v_prefix, dedup.prefix_list(own)),
      HINT = CASE WHEN default_region IS NULL THEN 'Connect to the database that owns the prefix, or use the REST API.'
             ELSE format('If that is part of the key, add the default prefix: %s:%s', default_region, left(k, 80)) END;
  END IF;
  IF default_region IS NULL THEN PERFORM dedup.refuse(argument, 'must be <region>:<rest>, because the topic has no default_region or pinned_region'); END IF;
  IF NOT default_region = ANY (own) THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = argument,
      MESSAGE = format('the topic''s default region "%s" is not a prefix of this home (%s)', default_region, dedup.prefix_list(own)),
      HINT = 'Connect to the database that owns the prefix, or use the REST API.';
  END IF;
  v_full := default_region || ':' || k;
  IF octet_length(v_full) > 512 THEN PERFORM dedup.refuse(argument, format('must be at most 512 bytes, has %s', octet_length(v_full))); END IF;
  RETURN v_full;
END $$;

-- Validates a key of a pinned topic and returns it unchanged.
CREATE OR REPLACE FUNCTION dedup.pinned_key(argument text, k text, pinned_region text, own text[])
  RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.need_key(argument, k);
  IF NOT pinned_region = ANY (own) THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = argument,
      MESSAGE = format('the topic is pinned to "%s", which is not a prefix of this home (%s)',
                       pinned_region, dedup.prefix_list(own)),
      HINT = 'Connect to the database of that region, or use the REST API.';
  END IF;
  RETURN k;
END $$;

-- Returns the key as the topic stores it, or raises an error. The planner inlines this function, so
-- the common case (printable ASCII that belongs to this home) costs no call.
CREATE OR REPLACE FUNCTION dedup.stored_key(argument text, k text, default_region text,
    pinned_region text, own text[]) RETURNS text LANGUAGE sql AS $$
  SELECT CASE
    WHEN pinned_region IS NULL AND k COLLATE "C" ~ '^[!-9;-~]+: *[!-~][ -~]*$'
      AND split_part(k, ':', 1) = ANY (own) AND octet_length(k) <= 512 THEN k
    WHEN pinned_region IS NULL THEN dedup.full_key(argument, k, default_region, own)
    WHEN pinned_region = ANY (own) AND k COLLATE "C" ~ '^[!-~][ -~]*$' AND octet_length(k) <= 512 THEN k
    ELSE dedup.pinned_key(argument, k, pinned_region, own)
  END $$;

-- What a question needs of the home. Read in the statement after the rotation lock was taken.
CREATE OR REPLACE VIEW dedup.desk AS
  SELECT h.name AS home,
         -- A key of a prefix that has left gets an error that names its new home.
         CASE WHEN h.shards IS NULL THEN h.prefixes
              ELSE ARRAY(SELECT unnest(h.prefixes) UNION SELECT jsonb_object_keys(h.shards)) END AS prefixes,
         h.inner_pad, h.outer_pad, h.request_inner, h.request_outer, h.fingerprint_inner, h.fingerprint_outer,
         h.timeline, dedup.fence_prefix(h.epoch, h.timeline) AS fence, l.current_segment AS segment, l.next_segment AS next, s.origin_ms AS origin,
         (SELECT pos FROM dedup.forget_position) AS pos, pg_sequence_last_value('dedup.forgotten') AS forgotten,
         ARRAY(SELECT o.segment_id FROM dedup.segments o WHERE o.state IN ('next', 'sealed', 'frozen')) AS others,   -- with the open one: dedup.live_segments
         (SELECT array_agg(a.archive_id) FROM dedup.archives a WHERE a.state = 'live') AS archives,           -- as dedup.live_archives
         h.shards
    FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment
   CROSS JOIN (SELECT name, prefixes, inner_pad, outer_pad, request_inner, request_outer, fingerprint_inner, fingerprint_outer, epoch, shards,
                      dedup.timeline_of(timeline, timeline_boot, timeline_boot IS NULL) AS timeline
                 FROM dedup.home) h;

-- Run right after that. The snapshot must not have missed a change of layout, a standby grants nothing, and what this transaction is told
-- must not be lost by a crash: synchronous_commit is raised for it, and for it alone. (What is asked here, ask_one asks first.)
CREATE OR REPLACE FUNCTION dedup.steady(timeline int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.guard_snapshot();
  IF timeline = 0 THEN RAISE EXCEPTION 'this server is a standby; connect to the primary' USING ERRCODE = '25006'; END IF;
  IF timeline > 2047 THEN PERFORM dedup.fence_base(); END IF;   -- which says why not
  IF NOT dedup.confirmed_v1() THEN
    RAISE EXCEPTION USING ERRCODE = 'DD003', MESSAGE = 'no synchronous standby has recently confirmed this primary, so its results cannot be trusted',
      HINT = 'Nothing was changed. Retry shortly. If the error persists, another server may have become the primary.';
  END IF;
  IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
END $$;

-- What all keys of a call share must be valid. topic_id: null where there is no such topic.
CREATE OR REPLACE FUNCTION dedup.need_common(topic_id int, revision bigint, topic text, grp text, window_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF topic_id IS NULL THEN
    IF topic IS NULL THEN PERFORM dedup.refuse('topic', 'is missing'); END IF;
    RAISE EXCEPTION USING ERRCODE = 'DD010', COLUMN = 'topic', MESSAGE = format('topic "%s" does not exist in this home', left(topic, 249)),
      HINT = 'Create it with PUT /v1/topics/{topic} or `dedup topics apply`.';
  END IF;
  IF revision < 0 THEN
    RAISE EXCEPTION USING ERRCODE = '55P03', MESSAGE = format('"%s" is temporarily locked while it is being updated, forgotten or deleted', topic),
      HINT = 'Nothing was changed. Roll back and try again.';
  END IF;
  IF grp IS NULL OR grp = '' THEN PERFORM dedup.refuse('grp', 'must not be empty'); END IF;
  PERFORM dedup.need_text('grp', grp, 255, false);
  IF window_ms NOT BETWEEN 1000 AND 31536000000 AND window_ms <> 9223372036854775807 THEN
    PERFORM dedup.refuse('window_ms', 'must be between 1000 and 31536000000 ms, or dedup.forever()');
  END IF;
END $$;

-- Decodes the end of a claim token: the topic's length, the topic and the group. Release 21d8ba1
-- wrote the topic alone. If both layouts fit, the one that names an existing topic applies.
CREATE OR REPLACE FUNCTION dedup.token_scope(p_bytes bytea, OUT topic text, OUT grp text)
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_length int := get_byte(p_bytes, 0);
  v_legacy text := encode(p_bytes, 'escape');
BEGIN
  IF v_length < octet_length(p_bytes) THEN
    topic := convert_from(substring(p_bytes FROM 2 FOR v_length), 'UTF8');
    grp := coalesce(nullif(convert_from(substring(p_bytes FROM 2 + v_length), 'UTF8'), ''), 'default');
    IF v_length < ascii('-') THEN RETURN; END IF;   -- no topic name begins with this byte
    IF EXISTS (SELECT FROM dedup.topics t WHERE t.name = topic)
      OR NOT EXISTS (SELECT FROM dedup.topics t WHERE t.name = v_legacy) THEN RETURN; END IF;
  END IF;
  topic := v_legacy;
  grp := NULL;
END $$;

-- Claim tokens, as `dedup_core::ClaimToken` makes them: dc1. and base64url of digest, fence, home, topic, group (nothing for `default`), and 12 bytes of MAC.
CREATE OR REPLACE FUNCTION dedup.claim_token(p_topic text, p_group text, p_digest uuid, p_fence bigint) RETURNS text LANGUAGE sql STABLE AS $$
  SELECT 'dc1.' || translate(encode(r.raw || substring(sha256(h.token_outer || sha256(h.token_inner || r.raw)) FOR 12), 'base64'), E'+/=\n', '-_')
    FROM dedup.home h CROSS JOIN LATERAL (SELECT uuid_send(p_digest) || int8send(p_fence) || substring(int2send(octet_length(h.name)::int2) FROM 2)
      || convert_to(h.name, 'UTF8') || substring(int2send(octet_length(p_topic)::int2) FROM 2) || convert_to(p_topic, 'UTF8')
      || CASE p_group WHEN 'default' THEN ''::bytea ELSE convert_to(p_group, 'UTF8') END AS raw) r $$;

CREATE OR REPLACE FUNCTION dedup.read_token(p_token text, OUT topic text, OUT grp text, OUT digest uuid, OUT fence bigint) LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_raw  bytea;
  v_body bytea;
  v_home text;
  v_at   int;
  h      record;
BEGIN
  IF p_token IS NULL THEN PERFORM dedup.refuse('claim_token', 'is missing'); END IF;
  SELECT o.name, o.token_inner, o.token_outer INTO h FROM dedup.home o;
  IF octet_length(p_token) < 1024 AND p_token COLLATE "C" ~ E'^dc1\\.[A-Za-z0-9_-]*$' AND octet_length(p_token) % 4 <> 1 THEN
    v_raw := decode(rpad(translate(substr(p_token, 5), '-_', '+/'), (octet_length(p_token) - 1) / 4 * 4, '='), 'base64');
    -- One token has one text: bits that decoding ignores must be zero.
    IF octet_length(v_raw) > 37 AND 'dc1.' || translate(encode(v_raw, 'base64'), E'+/=\n', '-_') = p_token THEN
      v_body := substring(v_raw FOR octet_length(v_raw) - 12);
      IF substring(v_raw FROM octet_length(v_raw) - 11) = substring(sha256(h.token_outer || sha256(h.token_inner || v_body)) FOR 12) THEN
        v_home := convert_from(substring(v_body FROM 26 FOR get_byte(v_body, 24)), 'UTF8');
        IF v_home <> h.name THEN
          RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = 'claim_token', MESSAGE = format('the claim token belongs to home "%s", but this database is home "%s"', v_home, h.name),
            HINT = 'Connect to the database of that home, or use the REST API.';
        END IF;
        v_at := 25 + get_byte(v_body, 24);   -- of the topic's length, counted from 0
        SELECT * INTO topic, grp FROM dedup.token_scope(substring(v_body FROM v_at + 1));
        digest := encode(substring(v_body FOR 16), 'hex')::uuid;
        fence := ('x' || encode(substring(v_body FROM 17 FOR 8), 'hex'))::bit(64)::bigint;
        RETURN;
      END IF;
    END IF;
  END IF;
  PERFORM dedup.refuse('claim_token', 'is malformed or was not issued by this deployment');
END $$;

-- Another transaction holds the key, or changes it as fast as we look.
CREATE OR REPLACE FUNCTION dedup.key_busy() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION USING ERRCODE = 'lock_not_available', MESSAGE = 'key-busy: another open transaction has locked this key or entity, or the database is overloaded',
    HINT = 'Nothing was changed. Roll back and try again in a moment.';
END $$;

CREATE OR REPLACE FUNCTION dedup.with_result(w dedup.answer, p_digest uuid, p_fence bigint, p_now bigint) RETURNS dedup.answer LANGUAGE plpgsql STABLE AS $$
BEGIN
  SELECT r.status, r.media_type, r.headers::jsonb, r.body, r.omitted, dedup.at(r.keep_until_ms)
    INTO w.result_status, w.result_media_type, w.result_headers, w.result_body, w.result_omitted, w.result_expires_at FROM dedup.result_of(p_digest, p_fence, p_now) r;
  w.result_omitted := NOT FOUND OR w.result_omitted;
  RETURN w;
END $$;

-- Of a topic that is only observed: callers are told `first`, and what they would have been told. Whoever would not have been first gets a token that ends nothing.
CREATE OR REPLACE FUNCTION dedup.observed(w dedup.answer, p_topic text, p_group text, p_digest uuid, p_claim boolean) RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  o dedup.answer;
BEGIN
  IF w.verdict = 'first' THEN o := w; ELSE
    o.key := w.key;
    o.replayed := false;
    o.fence := w.fence;
    o.attempt := coalesce(w.attempt, 1);
    IF p_claim THEN o.claim_token := dedup.claim_token(p_topic, p_group, p_digest, 0); END IF;
  END IF;
  o.verdict := 'first'; o.enforced := false; o.would_be := w.verdict;
  RETURN o;
END $$;

-- Shapes what was decided as REST does (`services/region/src/wire/answer.rs`).
CREATE OR REPLACE FUNCTION dedup.shape(f dedup.fact, a dedup.question, p_topic text, p_group text, p_key text, p_previous jsonb) RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  w dedup.answer := dedup.shape_verdict(f, a, p_topic, p_group, p_key, p_previous);
BEGIN
  IF dedup.is_observed(a.rules) THEN RETURN dedup.observed(w, p_topic, p_group, a.digest, a.claim); END IF;
  RETURN w;
END $$;

CREATE OR REPLACE FUNCTION dedup.shape_verdict(f dedup.fact, a dedup.question, p_topic text, p_group text, p_key text, p_previous jsonb) RETURNS dedup.answer LANGUAGE plpgsql AS $$
DECLARE
  w       dedup.answer;
  t       dedup.claim_texts;
  v_judge int := CASE f.kind WHEN 0 THEN dedup.judge_v2(f.meta, f.expires, f.ends, f.request_hash, f.fingerprint, f.at_ms, a.claim, a.request, a.fp, a.rules) ELSE 0 END;
BEGIN
  w.key := p_key;
  IF f.kind IN (3, 5) THEN   -- of a topic that is only observed; else it is an error
    w.verdict := 'undecided';
    RETURN w;
  END IF;
  IF f.kind = 7 THEN
    w.verdict := 'outside_window';
    w.first_until := dedup.at(a.until_ms);
    RETURN w;
  END IF;
  IF f.kind = 6 THEN
    w.verdict := 'duplicate';
    w.fingerprint_checked := false;
    w.expires_at := dedup.at(f.expires);
    w.outcome := dedup.outcome_name(f.meta);
    IF dedup.has_result(f.meta) THEN w := dedup.with_result(w, f.digest, 0, f.at_ms); END IF;
    RETURN w;
  END IF;
  w.first_seen_at := dedup.at(f.first_seen);
  IF v_judge = 4 THEN
    w.verdict := 'mismatch';
    RETURN w;
  END IF;
  w.fence := dedup.fence_text(f.fence);
  w.attempt := dedup.attempt_of(f.meta);
  w.expires_at := dedup.at(f.expires);
  IF v_judge IN (0, 5) THEN
    w.verdict := 'first';
    w.replayed := f.kind <> 1;
    IF w.replayed THEN w.fingerprint_checked := f.fingerprint <> 0 AND a.fp <> 0; END IF;
    IF a.claim THEN
      w.claim_token := dedup.claim_token(p_topic, p_group, f.digest, f.fence);
      w.lease_expires_at := dedup.at(f.ends);
    END IF;
    IF p_previous IS NOT NULL THEN w.previous := p_previous || jsonb_build_object('at', dedup.at((p_previous ->> 'at')::bigint)); END IF;
    RETURN w;
  END IF;
  w.fingerprint_checked := f.fingerprint <> 0 AND a.fp <> 0;
  IF dedup.is_done(f.meta) THEN
    w.verdict := 'duplicate';
    w.outcome := dedup.outcome_name(f.meta);
    w.completed_at := dedup.at(f.ends);
    IF dedup.has_result(f.meta) THEN
      w := dedup.with_result(w, f.digest, f.fence, f.at_ms);
    END IF;
  ELSE
    w.verdict := CASE v_judge WHEN 9 THEN 'in_doubt' WHEN 10 THEN 'exhausted' ELSE 'in_progress' END;
    SELECT o.* INTO t FROM dedup.claim_texts o WHERE o.digest = f.digest AND o.fence = f.fence;
    IF v_judge IN (9, 10) THEN
      w.previous := jsonb_build_object('attempt', dedup.attempt_of(f.meta), 'ended', CASE WHEN dedup.is_released(f.meta) THEN 'released' ELSE 'lapsed' END, 'owner', t.owner, 'note', t.note, 'at', dedup.at(f.ends));
    ELSE
      w.lease_expires_at := dedup.at(f.ends);
      w.owner := t.owner;
    END IF;
  END IF;
  RETURN w;
END $$;

-- Tells a repeat of the same completion from another result; as `dedup_core::StoredResult::hash`.
CREATE OR REPLACE FUNCTION dedup.result_hash(status int, media text, headers text, body bytea) RETURNS uuid LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_status  bytea := convert_to(coalesce(status::text, ''), 'UTF8');
  v_media   bytea := convert_to(coalesce(media, ''), 'UTF8');
  v_headers bytea := convert_to(headers, 'UTF8');
BEGIN
  RETURN encode(substring(sha256(E'\\x01'::bytea || int8send(octet_length(v_status)) || v_status || E'\\x02'::bytea || int8send(octet_length(v_media)) || v_media
    || E'\\x03'::bytea || int8send(octet_length(v_headers)) || v_headers
    || CASE WHEN body IS NULL THEN E'\\x05'::bytea || int8send(0) ELSE E'\\x04'::bytea || int8send(octet_length(body)) || body END) FOR 16), 'hex')::uuid;
END $$;

-- Headers as they are stored: names sorted bytewise, no blanks.
CREATE OR REPLACE FUNCTION dedup.headers_text(headers jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF headers IS NULL THEN RETURN '{}'; END IF;
  IF jsonb_typeof(headers) <> 'object' OR EXISTS (SELECT 1 FROM jsonb_each(headers) e WHERE jsonb_typeof(e.value) <> 'string') THEN
    PERFORM dedup.refuse('result_headers', 'must be an object of strings');
  END IF;
  IF EXISTS (SELECT 1 FROM jsonb_object_keys(headers) k WHERE k !~ '^[!#$%&''*+.^_`|~0-9A-Za-z-]+$') THEN
    PERFORM dedup.refuse('result_headers', 'contains an invalid HTTP header name');
  END IF;
  IF EXISTS (SELECT 1 FROM jsonb_object_keys(headers) k GROUP BY lower(k) HAVING count(*) > 1) THEN
    PERFORM dedup.refuse('result_headers', 'contains a duplicate header name (names are case-insensitive)');
  END IF;
  PERFORM dedup.need_text('result_headers', e.value, 1048576, false) FROM jsonb_each_text(headers) e;
  RETURN (SELECT '{' || coalesce(string_agg(to_json(e.key)::text || ':' || to_json(e.value)::text, ',' ORDER BY e.key COLLATE "C"), '') || '}' FROM jsonb_each_text(headers) e);
END $$;
