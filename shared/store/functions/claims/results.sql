-- Stores the results of completed claims: the status, headers and body that duplicates get back.
-- It runs when a consumer completes a claim, or an operator resolves one. A result is stored under
-- the claim's digest (the hash of its key) and fence, in a segment: a partition of dedup.results.

-- Inserts the results of a batch of completions. The arrays have one element per completion:
--   p_hashes   the result's hash, by which a repeated completion is recognized. Null if there is
--              no result, and then nothing is inserted
--   p_omitted  true if the result was too large, so that the caller has left out its body
--   p_keep_ms  the topic's keep_results_ms: how long to keep the result. 0 keeps only its hash.
--              -1 or null keeps it until the key is archived, and is stored as keep_until_ms = 0
--   p_expires  when the key expires, which caps p_keep_ms
CREATE OR REPLACE FUNCTION dedup.insert_results(p_segment int, p_now bigint, p_digests uuid[],
    p_fences bigint[], p_expires bigint[], p_keep_ms bigint[], p_hashes uuid[], p_statuses int[],
    p_omitted boolean[], p_media_types text[], p_headers text[], p_bodies bytea[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.results (digest, fence, segment_id, result_hash, keep_until_ms, omitted,
                             status, media_type, headers, body)
    SELECT item.digest, item.fence, p_segment, item.hash,
           CASE WHEN item.keep_ms >= 0 THEN least(p_now + item.keep_ms, item.expires) ELSE 0 END,
           CASE item.keep_ms WHEN 0 THEN true ELSE item.omitted END,
           CASE item.keep_ms WHEN 0 THEN NULL ELSE item.status END,
           CASE item.keep_ms WHEN 0 THEN NULL ELSE item.media_type END,
           CASE item.keep_ms WHEN 0 THEN '{}' ELSE item.headers END,
           CASE item.keep_ms WHEN 0 THEN NULL ELSE item.body END
      FROM (SELECT unnest(p_digests) AS digest, unnest(p_fences) AS fence,
                   unnest(p_expires) AS expires, unnest(p_keep_ms) AS keep_ms,
                   unnest(p_hashes) AS hash, unnest(p_statuses) AS status,
                   unnest(p_omitted) AS omitted, unnest(p_media_types) AS media_type,
                   unnest(p_headers) AS headers, unnest(p_bodies) AS body) item
     WHERE item.hash IS NOT NULL;
END $$;

-- Says how long a result is kept: `no` if it was not stored, `limited` if the topic's
-- keep_results_ms applies, and null if it stays until the key is archived.
-- `claims/complete_call.rs` has the same rule.
CREATE OR REPLACE FUNCTION dedup.result_kept(is_omitted boolean, is_limited boolean) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN is_omitted THEN 'no' WHEN is_limited THEN 'limited' END $$;
