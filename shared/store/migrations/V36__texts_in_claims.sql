-- A new claim keeps its texts in its own row (functions/claims/texts.sql). topic_id is null if the
-- row has none.
ALTER TABLE dedup.claims
  ADD COLUMN topic_id int,
  ADD COLUMN grp      text,
  ADD COLUMN key      text,
  ADD COLUMN owner    text,
  ADD COLUMN replaced jsonb;

-- A packed text counts while its claim is not done (state 3), unless dedup.claim_texts has it too.
UPDATE dedup.claims claim
   SET topic_id = packed.topic_id, grp = packed.grp, key = packed.key, owner = packed.owner,
       replaced = packed.replaced
  FROM (SELECT item.digest, item.fence, coalesce(item.topic_id, pack.topic_id) AS topic_id,
               item.grp, item.key, item.owner, item.replaced
          FROM dedup.packed_texts pack,
               unnest(pack.digests, pack.fences, pack.topic_ids, pack.groups, pack.keys,
                      pack.owners, pack.replaced) item(digest, fence, topic_id, grp, key, owner, replaced)
       ) packed
 WHERE claim.digest = packed.digest AND claim.fence = packed.fence AND claim.meta & 7 <> 3
   AND NOT EXISTS (SELECT FROM dedup.claim_texts own
                    WHERE own.digest = packed.digest AND own.fence = packed.fence);

-- This also drops the functions that take its rows, and the view dedup.all_texts.
DROP TABLE dedup.packed_texts CASCADE;
DROP TYPE dedup.batch_decision_row, dedup.completion_row CASCADE;

DO $$
DECLARE
  v_segment regclass;
BEGIN
  -- A segment that the janitor is detaching has not got the columns.
  FOR v_segment IN
    SELECT inhrelid FROM pg_inherits WHERE inhparent = 'dedup.claims'::regclass AND NOT inhdetachpending
  LOOP
    EXECUTE format('CREATE INDEX ON %s (topic_id, first_seen) WHERE topic_id IS NOT NULL', v_segment);
  END LOOP;
END $$;

-- The segment that instances may write to with their own statements, or null.
ALTER TABLE dedup.layout_summary ADD COLUMN direct_segment int;

ALTER TYPE dedup.decide_row
  DROP ATTRIBUTE version,
  DROP ATTRIBUTE server_start,
  DROP ATTRIBUTE topic_id,
  DROP ATTRIBUTE used_until;
