-- Grants the keys of requests, whatever their topics and terms.

CREATE OR REPLACE FUNCTION dedup.window_of(r dedup.request, now bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$ SELECT greatest(r.window_ms, r.keep_until - now) $$;

-- The record that a grant stored. An instance builds the same in `claims/request.rs`.
CREATE OR REPLACE FUNCTION dedup.granted_fact(r dedup.request, p_fence bigint, p_attempt int,
    p_now bigint, p_origin bigint) RETURNS dedup.fact LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_window bigint := dedup.window_of(r, p_now);
  t        dedup.row_terms := dedup.terms_of(p_origin, p_now, v_window, r.lease_ms, p_attempt);
BEGIN
  RETURN (dedup.kind_granted(), r.digest, p_fence, r.request_hash, r.fingerprint, p_now,
          dedup.t_out(p_origin, t.expires), dedup.t_out(p_origin, t.ends), t.meta, p_now)::dedup.fact;
END $$;

-- Grants each request that has no record in p_found and is not past its first_until. Returns the
-- fences by request, and null for the others. Raises unique_violation if another transaction has
-- granted one of the keys since the lookup.
CREATE OR REPLACE FUNCTION dedup.grant_keys(c dedup.context, p_topics dedup.topic_state[],
    p_requests dedup.request[], p_found dedup.fact[], p_attempt int)
  RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
  a        record;
  v_fences bigint[];
BEGIN
  IF p_found IS NOT NULL AND array_position(p_found, NULL) IS NULL THEN
    RETURN array_fill(NULL::bigint, ARRAY[cardinality(p_found)]);
  END IF;
  SELECT array_agg(CASE WHEN i.is_new THEN (i.r).digest END) AS digests,
         array_agg((i.r).request_hash) AS hashes,
         array_agg((i.r).fingerprint) AS fingerprints,
         array_agg(dedup.terms_of(c.origin_ms, c.now_ms, i.window_ms, i.lease_ms, p_attempt)) AS terms,
         bool_or((i.r).grp IS NOT NULL) AS has_texts,
         every(dedup.after(c.now_ms, i.window_ms) <= coalesce(p_topics[(i.r).topic].used_until, 0))
           AS is_used
    INTO a
    FROM (SELECT u.r, dedup.window_of(u.r, c.now_ms) AS window_ms, (u.r).lease_ms,
                 (u.found).kind IS NULL AND (c.now_ms >= (u.r).first_until) IS NOT TRUE AS is_new
            FROM (SELECT unnest(p_requests) AS r, unnest(p_found) AS found) u OFFSET 0) i;
  IF c.next_segment IS NOT NULL THEN PERFORM dedup.reserve_keys(c.next_segment, a.digests); END IF;
  v_fences := dedup.insert_records(c.current_segment, dedup.fence_prefix(c.epoch, c.timeline),
    c.forget_pos, c.forget_count, a.digests, a.hashes, a.fingerprints, a.terms);
  IF a.has_texts THEN
    PERFORM dedup.store_texts(p_topics[r.topic].topic_id, array_agg(r.digest),
              array_agg(v_fences[r.ordinality]), array_agg(r.grp),
              CASE WHEN p_topics[r.topic].keep_key <> 'never' THEN array_agg(r.key) END,
              array_agg(r.owner))
       FROM unnest(p_requests) WITH ORDINALITY r
      WHERE v_fences[r.ordinality] IS NOT NULL AND r.grp IS NOT NULL
        AND (r.lease_ms IS NOT NULL OR p_topics[r.topic].keep_key = 'always')
      GROUP BY r.topic;
  END IF;
  IF NOT a.is_used THEN
    PERFORM dedup.topic_used(p_topics[(i.r).topic].topic_id,
                             dedup.after(c.now_ms, max(dedup.window_of(i.r, c.now_ms))), c.now_ms)
       FROM (SELECT unnest(p_requests) AS r, unnest(v_fences) AS fence) i
      WHERE i.fence IS NOT NULL
      GROUP BY (i.r).topic;
  END IF;
  RETURN v_fences;
END $$;

-- During a rotation, other transactions may already insert into the next segment. A reservation
-- there makes both meet in one unique index. Its fence tells it apart from a later reservation.
CREATE OR REPLACE FUNCTION dedup.reserve_keys(p_segment int, p_digests uuid[])
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_long_ago constant int := -2147483648;
BEGIN
  INSERT INTO dedup.claims
      (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
    SELECT digest, nextval('dedup.fence_counter'), 0, p_segment, 0,
           v_long_ago, v_long_ago, v_long_ago, dedup.reservation_meta()
      FROM unnest(p_digests) digest
     WHERE digest IS NOT NULL;
END $$;
