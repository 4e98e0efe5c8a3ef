-- Stores the results of completed claims: the status, headers and body that duplicates get back.
-- It runs when a consumer completes a claim, or an operator resolves one. A result is stored under
-- the claim's digest (the hash of its key) and fence, in a segment: a partition of dedup.results.

-- Returns the row that stores a completion's result.
--   p_hash     the result's hash, by which a repeated completion is recognized. Null if there is
--              no result, and then there is no row
--   p_omitted  true if the result was too large, so that the caller has left out its body
--   p_keep_ms  the topic's keep_results_ms: how long to keep the result. 0 keeps only its hash.
--              -1 or null keeps it until the key is archived, and is stored as keep_until_ms = 0
--   p_expires  when the key expires, which caps p_keep_ms
CREATE OR REPLACE FUNCTION dedup.result_row(p_segment int, p_now bigint, p_digest uuid,
    p_fence bigint, p_expires bigint, p_keep_ms bigint, p_hash uuid, p_status int,
    p_omitted boolean, p_media_type text, p_headers text, p_body bytea)
  RETURNS SETOF dedup.results LANGUAGE sql IMMUTABLE AS $$
  SELECT p_digest, p_fence, p_segment,
         CASE p_keep_ms WHEN 0 THEN NULL ELSE p_status::smallint END,
         CASE WHEN p_keep_ms >= 0 THEN least(p_now + p_keep_ms, p_expires) ELSE 0 END,
         CASE p_keep_ms WHEN 0 THEN true ELSE p_omitted END,
         p_hash,
         CASE p_keep_ms WHEN 0 THEN NULL ELSE p_media_type END,
         CASE p_keep_ms WHEN 0 THEN '{}' ELSE p_headers END,
         CASE p_keep_ms WHEN 0 THEN NULL ELSE p_body END
   WHERE p_hash IS NOT NULL $$;

-- Inserts the result_row of each completion. The arrays have one element per completion.
CREATE OR REPLACE FUNCTION dedup.insert_results(p_segment int, p_now bigint, p_digests uuid[],
    p_fences bigint[], p_expires bigint[], p_keep_ms bigint[], p_hashes uuid[], p_statuses int[],
    p_omitted boolean[], p_media_types text[], p_headers text[], p_bodies bytea[])
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.results
    SELECT result.*
      FROM (SELECT unnest(p_digests) AS digest, unnest(p_fences) AS fence,
                   unnest(p_expires) AS expires, unnest(p_keep_ms) AS keep_ms,
                   unnest(p_hashes) AS hash, unnest(p_statuses) AS status,
                   unnest(p_omitted) AS omitted, unnest(p_media_types) AS media_type,
                   unnest(p_headers) AS headers, unnest(p_bodies) AS body) item,
           dedup.result_row(p_segment, p_now, item.digest, item.fence, item.expires, item.keep_ms,
             item.hash, item.status, item.omitted, item.media_type, item.headers, item.body) result;
END $$;

-- Says how long a result is kept: `no` if it was not stored, `limited` if the topic's
-- keep_results_ms applies, and null if it stays until the key is archived.
-- `claims/complete_call.rs` has the same rule.
CREATE OR REPLACE FUNCTION dedup.result_kept(is_omitted boolean, is_limited boolean) RETURNS text
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN is_omitted THEN 'no' WHEN is_limited THEN 'limited' END $$;
