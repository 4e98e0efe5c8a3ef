-- Columns that types of the baseline were given since. An older function that is under way would find the type changed beneath it; so nobody may be under way:
-- each holds the layout lock. (Who comes meanwhile waits for this transaction, which replaces the functions, too.)
DO $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM pg_attribute a WHERE a.attrelid = 'dedup.answer'::regclass AND a.attname = 'would_be') THEN
    PERFORM pg_advisory_xact_lock(dedup.lock_class(), dedup.layout_lock_id());
    ALTER TYPE dedup.answer
      ADD ATTRIBUTE first_until timestamptz,    -- outside_window: only before that a key of which nothing is remembered is first
      ADD ATTRIBUTE enforced boolean,           -- false: the topic is only observed, and this is what it would have said:
      ADD ATTRIBUTE would_be text;
  END IF;
  IF NOT EXISTS (SELECT 1 FROM pg_attribute a WHERE a.attrelid = 'dedup.event_answer'::regclass AND a.attname = 'changed') THEN
    PERFORM pg_advisory_xact_lock(dedup.lock_class(), dedup.layout_lock_id());
    ALTER TYPE dedup.settled
      ADD ATTRIBUTE enforced boolean;           -- false: the topic is only observed, and the claim was not the one that counts; nothing was changed
    ALTER TYPE dedup.event_answer
      ADD ATTRIBUTE changed jsonb;              -- as overturned: later events that meet another state now, and are applied, or skipped, as before
  END IF;
END $$;

-- CREATE OR REPLACE cannot remove a result column.
DO $$
BEGIN
  IF EXISTS (SELECT FROM pg_proc p WHERE p.oid = to_regprocedure('dedup.pulse_v1()') AND 'durable' = ANY (p.proargnames)) THEN
    DROP FUNCTION dedup.pulse_v1();
  END IF;
END $$;
