-- Stores and probes the Bloom filters of archives, the read-only form of old records
-- (archives.sql). The janitor stores the filters. Instances probe copies in memory, and lookup.sql
-- probes the stored ones for callers that have no copy, in order to skip the archives that cannot
-- hold a key.
--
-- A filter is a list of 32-byte blocks, and all bits of one key are in the same block. It is stored
-- as chunks of 8,192 blocks, each split into pages of 30 blocks (960 bytes). Each page is a row of
-- dedup.filter_chunks, sized so that eight rows fill one 8 kB heap page. `dedup_core::cold::filter`
-- defines the bits, which follow Parquet's split-block Bloom filter.

-- The checksum also covers the page's position and the filter's size, because both decide which
-- bits a key has. The shifts pack the three numbers into one seed.
CREATE OR REPLACE FUNCTION dedup.page_checksum(data bytea, filter_id uuid, blocks bigint, chunk int,
    page int) RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT hash_array(ARRAY[data])
    # (uuid_hash_extended(filter_id, (blocks << 32) + (chunk << 9) + page) >> 32)::int $$;

-- Splits one chunk into pages and stores them. p_blocks is the size of the whole filter.
CREATE OR REPLACE FUNCTION dedup.store_filter_chunk_v1(p_filter uuid, p_blocks bigint, p_chunk int,
    p_data bytea) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO dedup.filter_chunks (filter_id, n, page, data, checksum)
    SELECT p_filter, p_chunk, page, data, dedup.page_checksum(data, p_filter, p_blocks, p_chunk, page)
      FROM generate_series(0, (octet_length(p_data) - 1) / 960) page,
           substring(p_data FROM page * 960 + 1 FOR 960) data $$;
GRANT EXECUTE ON FUNCTION dedup.store_filter_chunk_v1(uuid, bigint, int, bytea) TO dedup_janitor;

-- Tests the bit that the hash and salt select in the 32-bit word that starts at bit word_at. The
-- bit's number is the top 5 bits of their 32-bit product.
CREATE OR REPLACE FUNCTION dedup.has_filter_bit(data bytea, word_at bigint, hash int, salt bigint)
  RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT get_bit(data, word_at + ((hash * salt) >> 27 & 31)) = 1 $$;

-- Tests the block that starts at bit `at` of a page. A key sets one bit in each of its eight words.
-- The constants are Parquet's salts.
CREATE OR REPLACE FUNCTION dedup.block_may_hold(data bytea, at bigint, hash int) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT dedup.has_filter_bit(data, at, hash, x'47b6137b'::bigint)
     AND dedup.has_filter_bit(data, at + 32, hash, x'44974d91'::bigint)
     AND dedup.has_filter_bit(data, at + 64, hash, x'8824ad5b'::bigint)
     AND dedup.has_filter_bit(data, at + 96, hash, x'a2b7289d'::bigint)
     AND dedup.has_filter_bit(data, at + 128, hash, x'705495c7'::bigint)
     AND dedup.has_filter_bit(data, at + 160, hash, x'2df1424b'::bigint)
     AND dedup.has_filter_bit(data, at + 192, hash, x'9efc4947'::bigint)
     AND dedup.has_filter_bit(data, at + 224, hash, x'5c6bfb31'::bigint) $$;

-- Returns each pair of a digest (a key's hash) and an archive that may hold it. The digest's first
-- 32 bits (`high`) select the block, and the next 32 (`low`) select the bits in it. A page that is
-- missing, damaged or without a checksum excludes nothing. OFFSET 0 makes the planner compute each
-- value once.
CREATE OR REPLACE FUNCTION dedup.probe_filters(p_digests uuid[], p_archives int[])
  RETURNS TABLE (digest uuid, archive int) LANGUAGE sql STABLE AS $$
  WITH keys AS MATERIALIZED (
    SELECT head.digest, head.bits::bit(32)::bigint AS high, head.bits::bigint::bit(32)::int AS low
      FROM (SELECT digest, ('x' || encode(uuid_send(digest), 'hex'))::bit(64) AS bits
              FROM unnest(p_digests) digest OFFSET 0) head)
  SELECT probe.digest, probe.archive
    FROM (SELECT hashed.digest, hashed.low, archive, bloom.*,
                 (hashed.high * bloom.blocks) >> 32 AS block
            FROM unnest(p_archives) archive
            LEFT JOIN LATERAL (
              SELECT f.filter_id, f.bytes / 32 AS blocks
                FROM dedup.filters f
               WHERE f.filter_id = (SELECT a.filter_id FROM dedup.archives a
                                     WHERE a.archive_id = archive)
                 AND f.place = -archive OFFSET 0) bloom ON true
           CROSS JOIN keys hashed OFFSET 0) probe
   WHERE (SELECT CASE
                   WHEN stored.checksum IS NULL THEN true
                   WHEN stored.checksum = dedup.page_checksum(stored.data, probe.filter_id,
                                                              probe.blocks, stored.n, stored.page)
                     THEN dedup.block_may_hold(stored.data, probe.block % 8192 % 30 * 256, probe.low)
                 END
            FROM dedup.filter_chunks stored
           WHERE stored.filter_id = probe.filter_id
             AND stored.n = (probe.block / 8192)::int
             AND stored.page = (probe.block % 8192 / 30)::smallint) IS NOT FALSE $$;
