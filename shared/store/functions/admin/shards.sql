-- Finds the home that holds a key when several homes, the shards, share its region prefix. The
-- functions for SQL callers use this to reject keys of other homes, and `dedup reshard` to
-- distribute keys. The shard map (dedup.home.shards) is a JSON object with an array of home names
-- for each prefix. A move (dedup.moves) is a run of `dedup reshard`, which hands a prefix over to
-- other homes.

-- The position of a key's shard, from 0. If the key has a {hash tag}, only the tag is hashed.
-- `dedup_core::shard_index` is the same in Rust.
CREATE OR REPLACE FUNCTION dedup.shard_index(p_key text, p_shard_count int) RETURNS int
  LANGUAGE sql STABLE AS $$
  SELECT (('x' || encode(substring(sha256(convert_to(
    coalesce(substring(p_key COLLATE "C" FROM '^[^{]*[{]([^}]+)[}]'), p_key),
    'UTF8')) FOR 4), 'hex'))::bit(32)::bigint % p_shard_count)::int $$;

-- A key's region prefix: the region that its topic is pinned to, or else the text before the colon.
CREATE OR REPLACE FUNCTION dedup.prefix_of(p_key text, p_pinned_region text) RETURNS text
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT coalesce(p_pinned_region, split_part(p_key, ':', 1)) $$;

-- The name of a key's home, or null if the shard map does not list its prefix.
CREATE OR REPLACE FUNCTION dedup.shard_of(p_shards jsonb, p_key text, p_pinned_region text)
  RETURNS text LANGUAGE sql STABLE AS $$
  SELECT p_shards -> dedup.prefix_of(p_key, p_pinned_region)
    ->> dedup.shard_index(
          p_key, jsonb_array_length(p_shards -> dedup.prefix_of(p_key, p_pinned_region))) $$;

-- Raises an error unless p_owner, the home of a key, is null or equals p_home, this home's name.
-- p_argument names the caller's argument that contained the key.
CREATE OR REPLACE FUNCTION dedup.require_shard(p_argument text, p_owner text, p_home text)
  RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF p_owner <> p_home THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = p_argument, DETAIL = p_owner,
      MESSAGE = format('the %s belongs to home "%s", but this database is home "%s"',
                       p_argument, p_owner, p_home),
      HINT = 'Connect to the database of that home, or use the REST API.';
  END IF;
END $$;

-- A home's prefixes, for error messages.
CREATE OR REPLACE FUNCTION dedup.prefix_list(p_prefixes text[]) RETURNS text LANGUAGE sql STABLE AS $$
  SELECT coalesce(nullif(array_to_string(p_prefixes, ', '), ''), 'it serves none') $$;

-- The prefix of the ids and keys that a home issues to SQL callers.
CREATE OR REPLACE FUNCTION dedup.first_prefix(p_prefixes text[]) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  IF p_prefixes = '{}' THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', MESSAGE = 'this home serves no prefix',
      HINT = 'Connect to the database that owns the prefix, or use the REST API.';
  END IF;
  RETURN p_prefixes[1];
END $$;

-- Whether `dedup reshard` is copying keys from or to this home. The copy follows changes to rows
-- only, so the janitor archives nothing meanwhile.
CREATE OR REPLACE FUNCTION dedup.is_moving_v1() RETURNS boolean
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM dedup.moves m WHERE m.state IN ('copying', 'copied', 'receiving')) $$;
GRANT EXECUTE ON FUNCTION dedup.is_moving_v1() TO dedup_janitor;

-- Whether this home is the target of a move. Until the move ends, only changes from the source may
-- alter its keys.
CREATE OR REPLACE FUNCTION dedup.is_receiving() RETURNS boolean LANGUAGE sql STABLE AS $$
  SELECT EXISTS (SELECT FROM dedup.moves m WHERE m.state = 'receiving') $$;

-- The name of a key's home after a move. Keys of other prefixes stay in the source.
CREATE OR REPLACE FUNCTION dedup.home_after(p_move dedup.moves, p_key text, p_pinned_region text)
  RETURNS text LANGUAGE sql STABLE AS $$
  SELECT CASE dedup.prefix_of(p_key, p_pinned_region)
    WHEN p_move.prefix THEN p_move.homes[dedup.shard_index(p_key, cardinality(p_move.homes)) + 1]
    ELSE p_move.source END $$;

-- home_after for the key in a row of dedup.claim_texts, or null if the row has no key.
CREATE OR REPLACE FUNCTION dedup.home_of_text_after(p_move dedup.moves, p_text dedup.claim_texts)
  RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_topic dedup.topics := (
    SELECT topic FROM dedup.topics topic WHERE topic.topic_id = p_text.topic_id);
BEGIN
  IF p_text.key IS NULL THEN RETURN NULL; END IF;
  -- A state machine's event is listed as `entity#event_id`, and the entity selects the shard. Both
  -- parts may contain a #, so find the split whose hash equals the row's digest.
  IF dedup.is_machine(v_topic.rules) THEN
    p_text.key := coalesce((
      SELECT left(p_text.key, split - 1) FROM generate_series(1, length(p_text.key)) split
       WHERE substr(p_text.key, split, 1) = '#'
         AND p_text.digest = dedup.digest_v1(v_topic.name, v_topic.generation, 'default', 0,
               dedup.event_key(left(p_text.key, split - 1), substr(p_text.key, split + 1)))),
      p_text.key);
  END IF;
  RETURN dedup.home_after(p_move, p_text.key, v_topic.policies ->> 'pinned_region');
END $$;

-- Raises an error if a claim is from before a move, unless its stored key shows that it stayed in
-- this home. A claim is that old if its epoch, the counter in its fence's highest bits, is at most
-- that of the move. Only the service can follow a claim to another home; a SQL caller cannot.
CREATE OR REPLACE FUNCTION dedup.require_unmoved_claim(p_digest uuid, p_fence bigint) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (
    SELECT FROM dedup.moves move
     WHERE dedup.fence_epoch(p_fence) <= move.epoch
       AND NOT EXISTS (SELECT FROM dedup.claim_texts texts
                        WHERE texts.digest = p_digest
                          AND dedup.home_of_text_after(move, texts) = move.source)
       AND NOT EXISTS (SELECT FROM dedup.text_in_claim(p_digest, p_fence) texts
                        WHERE dedup.home_of_text_after(move, texts) = move.source))
  THEN
    RAISE EXCEPTION USING ERRCODE = 'DD012', COLUMN = 'claim_token',
      MESSAGE = 'the claim was granted before `dedup reshard`, and its key may be in another home now',
      HINT = 'Nothing was changed. Complete, release or extend it through the REST API.';
  END IF;
END $$;

-- Returns the home's prefixes and shard map. Call it after hello_v1, so that they are at least as
-- new as that function's result. `handovers` is a JSON array with the epoch and the new homes of
-- each move in which this home has handed a prefix over.
CREATE OR REPLACE FUNCTION dedup.shards_v1(OUT prefixes text[], OUT shards text, OUT handovers text,
    OUT first_home_id uuid)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.prefixes, coalesce(h.shards, '{}')::text,
         (SELECT coalesce(jsonb_agg(jsonb_build_object('epoch', m.epoch, 'homes', m.homes)), '[]')::text
            FROM dedup.moves m WHERE m.epoch IS NOT NULL),
         coalesce(h.first_home_id, h.home_id)
    FROM dedup.home h $$;
GRANT EXECUTE ON FUNCTION dedup.shards_v1() TO dedup_service, dedup_janitor;

-- Adds or replaces prefixes in the shard map.
CREATE OR REPLACE FUNCTION dedup.record_shards(p_shards jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF dedup.is_receiving() AND (SELECT h.prefixes <> '{}' FROM dedup.home h) THEN
    RAISE EXCEPTION
      'this home is receiving keys from `dedup reshard`; finish or cancel that command first';
  END IF;
  UPDATE dedup.home h SET shards = coalesce(h.shards, '{}') || p_shards WHERE p_shards <> '{}';
END $$;
