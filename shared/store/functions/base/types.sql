-- Prepares the changes to types and signatures that CREATE OR REPLACE cannot make. `dedup migrate`
-- runs this file in the transaction that replaces the functions.

-- Adds the attributes that the baseline migration's types lack. These types are the rows that the
-- SQL API returns: dedup.answer for a check or claim, dedup.settled for a completion, release or
-- extension, and dedup.event_answer for a state machine event.
--
-- A type must not change while an older function is using it. Every call holds the advisory lock of
-- dedup.lock_layout in shared mode, so this takes it exclusively. New calls wait for this
-- transaction, which also replaces the functions.
DO $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM pg_attribute a
                  WHERE a.attrelid = 'dedup.answer'::regclass AND a.attname = 'would_be') THEN
    PERFORM pg_advisory_xact_lock(dedup.lock_class(), dedup.layout_lock_id());
    ALTER TYPE dedup.answer
      -- With outside_window: the time until which a key without a record could have been first.
      ADD ATTRIBUTE first_until timestamptz,
      -- False in observe mode, where would_be has the real verdict.
      ADD ATTRIBUTE enforced boolean,
      ADD ATTRIBUTE would_be text;
  END IF;
  IF NOT EXISTS (SELECT 1 FROM pg_attribute a
                  WHERE a.attrelid = 'dedup.event_answer'::regclass AND a.attname = 'changed') THEN
    PERFORM pg_advisory_xact_lock(dedup.lock_class(), dedup.layout_lock_id());
    ALTER TYPE dedup.settled
      -- False if the topic is in observe mode and the claim did not own the key, so nothing
      -- changed.
      ADD ATTRIBUTE enforced boolean;
    ALTER TYPE dedup.event_answer
      -- After a late event: the later events that keep their verdict, but start from another state.
      ADD ATTRIBUTE changed jsonb;
  END IF;
END $$;

-- CREATE OR REPLACE cannot remove a result column.
DO $$
BEGIN
  IF EXISTS (SELECT FROM pg_proc p
              WHERE p.oid = to_regprocedure('dedup.pulse_v1()') AND 'durable' = ANY (p.proargnames)) THEN
    DROP FUNCTION dedup.pulse_v1();
  END IF;
END $$;

-- CREATE OR REPLACE cannot rename or add a parameter, or remove its default. The functions of
-- earlier releases that need such a change are renamed to make room for their successors. They are
-- dropped once running calls have ended (inventory.sql).
DO $$
DECLARE
  v_function record;
BEGIN
  FOR v_function IN
    SELECT p.oid::regprocedure AS signature, p.proname FROM pg_proc p
     WHERE p.pronamespace = 'dedup'::regnamespace AND p.proname NOT LIKE '%\_replaced'
       AND starts_with(obj_description(p.oid, 'pg_proc'), 'Defined by dedup: ')
       -- Applications call next_ids, so its parameter keeps its one-letter name.
       AND (EXISTS (SELECT FROM unnest(p.proargnames) parameter WHERE length(parameter) = 1)
              AND p.proname <> 'next_ids'
            OR (p.proname, p.pronargs) IN (('open_claims_v2', 9), ('conflicts_v1', 8))
            OR p.proname IN ('forget_v1', 'journal_forget_v1', 'resolve_v1', 'force_release_v1',
                             'open_claims_v2', 'conflicts_v1')
              AND p.pronargdefaults > 0)
  LOOP
    EXECUTE format('ALTER FUNCTION %s RENAME TO %I', v_function.signature, v_function.proname || '_replaced');
  END LOOP;
END $$;
