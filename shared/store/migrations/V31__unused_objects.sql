-- Removes what only the programs of releases before 0.4.0 used. An object stays if a user's object depends on it.

-- The janitor of release 0.4.0 still names this table, so it stays while a live upgrade from 0.4.0 is possible.
TRUNCATE dedup.import_rows;

DO $$
DECLARE
  -- Releases up to 0.4.0 did not mark their functions (functions/base/inventory.sql). These are the
  -- names under which one of them defined a function that no longer exists.
  v_names text[] := '{
    acknowledge_v1, after_completions, apply_alone, apply_by_entity, apply_entity, apply_events_v1, apply_one,
    apply_single_event, apply_to_entity, archived_class, archived_record, as_finish_items, ask_many, ask_one,
    at_once, audit_v1, batch_responses, carry_one, change_claim, changed_too_often, changes_record,
    choose_records, class_in_block, clear_origin, commits_wait_v1, complete_claims, complete_open,
    conflict_side, decide, decide_alone, decide_by_time, decide_event, decide_for_caller, decide_in_rounds,
    decide_key, decide_new_v1, decide_new_v2, decide_one, decide_others, decide_repeated_events, decide_rows,
    decide_v1, decide_v2, decide_v3, decision_of, delete_row, delete_texts, drop_obsolete, end_one,
    event_extras, event_request, fallback_finish_v1, feed_seen_v1, feed_seen_v2, find_claims, find_record,
    find_rows, finish, finish_alone, finish_arrays, finish_claim, finish_claims, finish_exclusion,
    finish_for_caller, finish_one, finish_open_v1, finish_open_v3, finish_rows, finish_separately, finish_v1,
    finish_v2, finished_claim, follow_forgets_v1, forgets_v1, forgotten_v1, found_elsewhere, gauges_v1,
    gauges_v2, grant_keys, grant_many, grant_new, grant_new_checks, hold_journal, import_entities_v1,
    import_key, import_topics_v1, import_warm_v1, imported_facts, insert_records, insert_row, journal_ended,
    journal_finish, journal_operator_action, journaled, keep_decisions, keep_grant, keep_texts, known_event,
    known_in, latest, left_to_home, line_up, list_conflict_with_archive, list_conflicts_of_regrant,
    live_archives, live_segments, load_one, login_setting, look, look_cold, lookup, not_granted, note_wait,
    observed, open_claims_v1, open_state, own_until, place_event, put_topic_v1, put_topic_v2, read_machines,
    readable_archives, receipt_of, refenced, remove_foreign_claims, remove_record, remove_row, renew_lease,
    repeated_event, replace_record, replaces_record, reserve, resolve_maybes, restore_record,
    retire_expired_row, revised_decision, settle_history, shape, shape_event, shape_verdict, sides_v1,
    sorted_history, stand_in_decide_v1, stand_in_finish_v1, stands_now, steady, store_decision, store_event,
    store_map_v1, store_notes, store_results, store_texts, sweep_decisions, sweep_decisions_v1, take_new,
    take_one, terms_of, told_again, topics_v1, trim_histories, trim_v1, try_finish, unchanged_row, under_way,
    wait_for, weight, with_result, with_valid_result}';
  v_types text[] := '{ask, event, question, told, row_terms, finish_request}';
  v_statement text;
BEGIN
  FOR v_statement IN
    WITH functions AS (
      SELECT p.oid, p.oid::regprocedure AS signature FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
       WHERE n.nspname = 'dedup' AND p.proname = ANY (v_names)
         AND p.proowner = (SELECT c.relowner FROM pg_class c WHERE c.oid = 'dedup.home'::regclass)),
    types AS (
      SELECT t.oid, t.typarray FROM pg_type t WHERE t.typnamespace = 'dedup'::regnamespace AND t.typname = ANY (v_types))
    SELECT statement FROM (
      SELECT 1, 'DROP VIEW IF EXISTS dedup.desk'
      UNION ALL
      -- Running instances of 0.4.0 need some of these until the new functions have replaced their callers.
      SELECT 2, format('COMMENT ON ROUTINE %s IS %L', f.signature, 'Defined by dedup: 0.4.0 or earlier') FROM functions f
      UNION ALL
      SELECT DISTINCT 3, format('DROP ROUTINE %s', f.signature)
        FROM functions f JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = ('pg_proc'::regclass, f.oid, 'pg_type'::regclass)
        JOIN types t ON d.refobjid IN (t.oid, t.typarray)
      UNION ALL
      SELECT 4, format('DROP TYPE %s', t.oid::regtype) FROM types t) steps (step, statement)
     ORDER BY step
  LOOP
    BEGIN
      EXECUTE v_statement;
    EXCEPTION WHEN dependent_objects_still_exist THEN NULL;
    END;
  END LOOP;
END $$;
