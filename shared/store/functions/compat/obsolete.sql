-- Drops the helpers of earlier releases, which no program calls directly. `dedup migrate` runs this
-- after it has committed the new functions, because calls that began earlier still use the helpers.
-- A call that outlasts the wait fails without effect.
CREATE OR REPLACE FUNCTION dedup.drop_obsolete() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF to_regclass('dedup.desk') IS NULL THEN RETURN; END IF;
  -- A call is seen only once it has taken the layout lock.
  PERFORM pg_sleep(0.2);
  PERFORM dedup.wait_for(dedup.under_way(), 5000);
  DROP VIEW dedup.desk;
  -- Release 0ba50d2
  DROP FUNCTION IF EXISTS dedup.apply_entity, dedup.apply_one, dedup.conflict_side, dedup.keep_grant,
    dedup.open_state, dedup.own_until, dedup.place_event, dedup.stands_now, dedup.told_again,
    dedup.weight, dedup.shape_event(dedup.told, jsonb, text, text, text, boolean);
  -- Release 4e074e5
  DROP FUNCTION IF EXISTS dedup.ask_many, dedup.ask_one, dedup.complete_open, dedup.decide_alone,
    dedup.decide_one, dedup.decide_rows, dedup.end_one, dedup.finish_alone, dedup.finish_one,
    dedup.finish_rows, dedup.grant_many, dedup.grant_new, dedup.journaled, dedup.keep_texts,
    dedup.known_in, dedup.left_to_home, dedup.look, dedup.observed, dedup.refenced,
    dedup.resolve_maybes, dedup.shape, dedup.shape_verdict, dedup.steady, dedup.with_result,
    dedup.readable_archives,
    dedup.apply_to_entity(jsonb, int, bigint, uuid, text, dedup.event[], int[], int[], int, bigint, int),
    dedup.apply_single_event(jsonb, int, bigint, uuid, text, dedup.event, int[], int[], int, bigint, int),
    dedup.apply_alone(jsonb[], int[], bigint[], int[], uuid[], text[], uuid[], text[], text[], bigint[],
      int[], bigint[], bigint[], bigint[], int[], int[], int, bigint, bigint, bigint);
END $$;
