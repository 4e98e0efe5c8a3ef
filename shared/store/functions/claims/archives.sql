-- Looks up a key's digest (its hash) in an archive, for dedup.find_archived (lookup.sql). An
-- archive is the compact, read-only form of old records: binary blocks of sorted digests, cut to
-- their first 9 bytes and stored in dedup.blocks. Many keys share an expiry and flags, so the
-- archive lists each distinct pair once, and a key's entry stores only its class, which is an index
-- into that list.

-- The big-endian integer that starts at byte `at`, counted from 0.
CREATE OR REPLACE FUNCTION dedup.int_at(data bytea, at int) RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT ('x' || encode(substring(data FROM at + 1 FOR 4), 'hex'))::bit(32)::int $$;

CREATE OR REPLACE FUNCTION dedup.bigint_at(data bytea, at int) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT ('x' || encode(substring(data FROM at + 1 FOR 8), 'hex'))::bit(64)::bigint $$;

-- How many of the first `count` bits are set, in the bitmap that starts at byte `at`.
CREATE OR REPLACE FUNCTION dedup.count_bits(data bytea, at int, count int) RETURNS int
  LANGUAGE sql IMMUTABLE AS $$
  SELECT (bit_count(substring(data FROM at + 1 FOR count / 8))
        + bit_count((get_byte(data, at + count / 8) & ((1 << (count % 8)) - 1))::bit(8)))::int $$;

-- Reads the optional details of entry p_index, in a block of p_count entries: its fingerprint, and
-- its inbox receipt, which identifies the consumer's inbox table. From byte p_at, the block has
--   two bitmaps    which entries have a fingerprint, and which have a receipt
--   4 bytes each   the fingerprints
--   16 bytes each  the receipts, each followed by the time at which its key was first seen
-- `dedup_core::cold::details` writes these bytes.
CREATE OR REPLACE FUNCTION dedup.details_in_block(p_data bytea, p_at int, p_count int, p_index int,
    p_class int) RETURNS dedup.block_entry LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_bitmap_bytes int := (p_count + 7) / 8;
  v_at           int;
  v_entry        dedup.block_entry;
BEGIN
  v_entry.class := p_class;
  IF get_bit(p_data, p_at * 8 + p_index) = 1 THEN
    v_at := p_at + 2 * v_bitmap_bytes + 4 * dedup.count_bits(p_data, p_at, p_index);
    v_entry.fingerprint := dedup.int_at(p_data, v_at);
  END IF;
  IF get_bit(p_data, (p_at + v_bitmap_bytes) * 8 + p_index) = 1 THEN
    v_at := p_at + 2 * v_bitmap_bytes + 4 * dedup.count_bits(p_data, p_at, p_count)
      + 16 * dedup.count_bits(p_data, p_at + v_bitmap_bytes, p_index);
    v_entry.inbox_receipt := dedup.bigint_at(p_data, v_at);
    v_entry.first_seen := dedup.bigint_at(p_data, v_at + 8);
  END IF;
  RETURN v_entry;
END $$;

-- Returns the entry of a digest in an intact block. Its class is -1 if the block does not hold the
-- digest, and null if the format is unknown. `dedup_core::cold::block` writes these bytes:
--   header    4 bytes: the version, the length of the prefix, the length of a class, and zero
--   prefix    the leading bytes that all digests of the block share
--   suffixes  the rest of each 9-byte digest, sorted
--   classes   one for each digest
--   details   only in version 2, followed by the number of entries in 2 bytes
CREATE OR REPLACE FUNCTION dedup.entry_in_block(p_data bytea, p_digest uuid)
  RETURNS dedup.block_entry LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
  v_prefix_len int := get_byte(p_data, 1);
  v_suffix_len int := 9 - v_prefix_len;
  v_count      int := CASE get_byte(p_data, 0)
    WHEN 1 THEN (octet_length(p_data) - 4 - v_prefix_len) / (v_suffix_len + get_byte(p_data, 2))
    WHEN 2 THEN get_byte(p_data, octet_length(p_data) - 2) * 256
              + get_byte(p_data, octet_length(p_data) - 1) END;
  v_suffix     bytea := substring(uuid_send(p_digest) FROM v_prefix_len + 1 FOR v_suffix_len);
  -- The search has narrowed to v_size entries, starting at entry v_low.
  v_low        int := 0;
  v_size       int := v_count;
  v_at         int;
  v_class      int;
BEGIN
  IF v_count IS NULL THEN RETURN NULL; END IF;
  -- Bisect only until position() is cheaper than another interpreted step.
  WHILE v_size > 128 LOOP
    v_size := (v_size + 1) / 2;
    IF substring(p_data FROM 5 + v_prefix_len + (v_low + v_size - 1) * v_suffix_len
                        FOR v_suffix_len) < v_suffix THEN
      v_low := least(v_low + v_size, v_count - v_size);
    END IF;
  END LOOP;
  LOOP
    v_at := position(v_suffix IN substring(p_data FROM 5 + v_prefix_len + v_low * v_suffix_len
                                                  FOR v_size * v_suffix_len));
    IF v_at = 0 THEN RETURN '(-1,,,)'::dedup.block_entry; END IF;
    EXIT WHEN (v_at - 1) % v_suffix_len = 0;
    -- The match straddles two entries, so resume at the second one.
    v_low := v_low + (v_at - 1) / v_suffix_len + 1;
    v_size := v_size - (v_at - 1) / v_suffix_len - 1;
  END LOOP;
  IF substring(p_data FROM 5 FOR v_prefix_len) <> substring(uuid_send(p_digest) FOR v_prefix_len) THEN
    RETURN '(-1,,,)'::dedup.block_entry;
  END IF;
  -- Move v_low to the matching entry, and read its class.
  v_low := v_low + (v_at - 1) / v_suffix_len;
  v_at := 4 + v_prefix_len + v_count * v_suffix_len + v_low * get_byte(p_data, 2);
  v_class := CASE get_byte(p_data, 2) WHEN 1 THEN get_byte(p_data, v_at)
                  ELSE get_byte(p_data, v_at) * 256 + get_byte(p_data, v_at + 1) END;
  IF get_byte(p_data, 0) = 1 THEN RETURN (v_class, NULL, NULL, NULL)::dedup.block_entry; END IF;
  RETURN dedup.details_in_block(
    p_data, 4 + v_prefix_len + v_count * (v_suffix_len + get_byte(p_data, 2)),
    v_count, v_low, v_class);
END $$;

-- Finds the block that covers the digest, verifies its checksum and returns the digest's entry.
-- Returns no row if the archive does not hold the digest, and a null class if the block is damaged
-- or missing. The first block starts at zero, so a digest beyond the end of the nearest block means
-- that a block is missing.
--
-- This function and record_of_class are inlined, so they use their caller's planner settings. Those
-- must disable sequential and bitmap scans, or a plan made on an empty table would later read all
-- of it. OFFSET 0 keeps the planner from repeating the lookup wherever `entry` is used.
CREATE OR REPLACE FUNCTION dedup.archived_entry(p_digest uuid, p_archive int)
  RETURNS SETOF dedup.block_entry LANGUAGE sql STABLE AS $$
  SELECT (lookup.entry).*
    FROM (SELECT (
            SELECT CASE WHEN (block.until IS NULL OR p_digest < block.until)
                         AND block.sum = substring(sha256(int4send(p_archive) || uuid_send(block.first)
                               || coalesce(uuid_send(block.until), ''::bytea) || block.data) FOR 8)
                        THEN dedup.entry_in_block(block.data, p_digest) END
              FROM dedup.blocks block
             WHERE block.archive_id = p_archive AND block.first <= p_digest
             ORDER BY block.first DESC
             LIMIT 1) AS entry
          OFFSET 0) lookup
   WHERE (lookup.entry).class IS DISTINCT FROM -1 $$;

-- Returns the expiry and flags of an entry's class, with the archive's time range. `expires` is
-- null if the archive is unreadable. Returns no row if the record has expired, or an operator has
-- deleted it.
--
-- Archives never change, so a deletion hides the key with a row in dedup.tombstones, whose `place`
-- is the negated archive id. A level 0 archive was built from one segment (partition of
-- dedup.claims). That segment's tombstones also apply, until the janitor has moved them.
CREATE OR REPLACE FUNCTION dedup.record_of_class(p_digest uuid, p_archive int, p_class int,
    p_now bigint)
  RETURNS TABLE (expires bigint, flags int, from_ms bigint, to_ms bigint)
  LANGUAGE sql STABLE AS $$
  SELECT archived.expires, archived.flags, archived.from_ms, archived.to_ms
    -- The outer join turns a missing archive into a row of nulls.
    FROM (SELECT) one_row
    LEFT JOIN (SELECT archive.class_expires[p_class + 1] AS expires,
                      archive.class_flags[p_class + 1] AS flags,
                      archive.from_ms, archive.to_ms,
                      CASE WHEN archive.level = 0 THEN archive.inputs[1] END AS segment
                 FROM dedup.archives archive
                WHERE archive.archive_id = p_archive
                LIMIT 1) archived ON true
   WHERE archived.expires IS NULL
      OR p_now < archived.expires AND NOT EXISTS (
           SELECT FROM dedup.tombstones tombstone
            WHERE tombstone.digest = p_digest
              -- unindexed() makes the planner search by digest, not by place.
              AND dedup.unindexed(tombstone.place IN (-p_archive, archived.segment))) $$;
