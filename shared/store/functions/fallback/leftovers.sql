-- Finds and removes leftover copies: records that `dedup reshard` left in a home that does not own
-- them. It leaves them because most records store only a hash of their key, which does not reveal
-- their shard. The owning home may have changed or deleted the originals since, so decisions on
-- that home's behalf (decide.sql) and operators' lookups and lists must not trust a copy. A row of
-- dedup.moves describes one reshard's transfer of keys from a source home to the new homes.

-- Returns those of p_digests (hashes of keys) that have a leftover copy here. All of them must
-- belong to the home p_for. A record that this home granted as a fallback for p_for is not a copy.
-- Such a record is still in the journal of undelivered grants or, in an `eventual` topic, is newer
-- than the last reshard.
CREATE OR REPLACE FUNCTION dedup.leftover_copies_v1(p_for text, p_digests uuid[]) RETURNS uuid[]
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_context      dedup.context;
  v_copied_until bigint := (SELECT max(m.touched_ms) FROM dedup.moves m
                             WHERE m.state IN ('switched', 'done', 'received'));
BEGIN
  IF v_copied_until IS NULL THEN RETURN '{}'; END IF;
  -- Unless this home decides `eventual` topics for p_for (sides.at_once), it deletes each record
  -- that it has delivered, so a record of any age is a copy.
  IF NOT EXISTS (SELECT FROM dedup.sides s WHERE s.for_home = p_for AND s.at_once) THEN
    v_copied_until := dedup.forever();
  END IF;
  v_context := dedup.read_layout();
  RETURN ARRAY(
    SELECT candidate.digest FROM (
      SELECT warm.digest FROM dedup.segment_rows(v_context, p_digests) warm
       WHERE warm.first_seen <= v_copied_until AND NOT dedup.is_reservation(warm.fence)
      UNION
      -- Searching as of time 0 includes expired records.
      SELECT archived.digest FROM dedup.archived_facts(p_digests, v_context.archives, 0) archived
       WHERE archived.ends <= v_copied_until) candidate
     WHERE NOT EXISTS (SELECT FROM dedup.journal j WHERE j.digest = candidate.digest)
       AND NOT EXISTS (SELECT FROM dedup.segment_rows(v_context, ARRAY[candidate.digest]) newer
                        WHERE newer.first_seen > v_copied_until));
END $$;
GRANT EXECUTE ON FUNCTION dedup.leftover_copies_v1(text, uuid[]) TO dedup_service;

-- Removes leftover copies before this home decides their keys as a fallback. forget_here deletes a
-- key in this home only.
CREATE OR REPLACE FUNCTION dedup.remove_leftover_copies(p_for text, p_digests uuid[]) RETURNS void
  LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
BEGIN
  IF dedup.leftover_copies_v1(p_for, p_digests) = '{}' THEN RETURN; END IF;
  -- Without the second lock, a concurrent call would remove the grant that replaces a copy.
  PERFORM dedup.lock_layout(), dedup.lock_leftover_copies();
  PERFORM dedup.forget_here(copy_digest)
     FROM unnest(dedup.leftover_copies_v1(p_for, p_digests)) copy_digest;
END $$;

-- Whether lists and gauges omit a claim that is stored without its readable key, so that its shard
-- is unknown. If it was open during a reshard's handover, the old home and all new ones have it.
-- Only the old home lists it, and only while it is in progress or in doubt. In other states,
-- another shard may have granted the key again. The epoch, a counter in a fence's highest bits,
-- rises at the handover, and so shows whether the claim is older.
CREATE OR REPLACE FUNCTION dedup.is_unlisted_copy(p_fence bigint, p_state text) RETURNS boolean
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM dedup.moves) THEN RETURN false; END IF;
  RETURN EXISTS (
    SELECT FROM dedup.home h, dedup.ownership o,
                jsonb_populate_recordset(NULL::dedup.moves, o.map -> 'moves') reshard
     WHERE dedup.fence_epoch(p_fence) <= reshard.epoch
       AND CASE h.name WHEN reshard.source THEN p_state NOT IN ('in_progress', 'in_doubt')
                ELSE h.name = ANY (reshard.homes) END);
END $$;

-- Removes the leftover copies of claims that an operator has resolved by key. All of p_digests must
-- belong to other homes.
CREATE OR REPLACE FUNCTION dedup.remove_claim_copies_v1(p_home uuid, p_secret bytea, p_digests uuid[])
  RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off SET lock_timeout = '1s' AS $$
BEGIN
  PERFORM dedup.lock_layout(), dedup.require_primary(p_home, p_secret);
  PERFORM dedup.forget_here(claim.digest)
     FROM dedup.segment_rows(dedup.read_layout(), p_digests) claim
    WHERE NOT dedup.is_done(claim.meta)
      AND NOT EXISTS (SELECT FROM dedup.journal j WHERE j.digest = claim.digest)
      AND EXISTS (SELECT FROM dedup.ownership o,
                         jsonb_populate_recordset(NULL::dedup.moves, o.map -> 'moves') reshard
                   WHERE dedup.fence_epoch(claim.fence) <= reshard.epoch);
  RETURN true;
END $$;
GRANT EXECUTE ON FUNCTION dedup.remove_claim_copies_v1 TO dedup_service;
