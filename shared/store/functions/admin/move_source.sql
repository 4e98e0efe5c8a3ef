-- Sends keys to other homes during a move, which is one run of `dedup reshard`. That command calls
-- these functions, as the schema's owner, in the source: the home that hands a region prefix over
-- to other homes, the targets. The source copies its data to the targets, while triggers log
-- further changes in dedup.move_changes. It sends those too, and then hands the prefix over in one
-- commit, the switch. Its row in dedup.moves goes through the states copying, copied, switched and
-- done.
--
-- Triggers also see the writes of applications that call the SQL API, and need no logical
-- replication. A switch in one commit needs no membership protocol. Nothing rebalances shards,
-- because Postgres replication can move a whole shard to another server.

-- Logs the digest (the hash of the key or entity) of a changed row. TG_ARGV[0] names the table.
CREATE OR REPLACE FUNCTION dedup.log_move_change() RETURNS trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_row record;
BEGIN
  IF TG_OP = 'DELETE' THEN v_row := OLD; ELSE v_row := NEW; END IF;
  IF TG_ARGV[0] = 'entity_events' THEN
    INSERT INTO dedup.move_changes (digest, in_table) VALUES (v_row.entity, TG_ARGV[0]);
  ELSIF TG_ARGV[0] = 'event_decisions' THEN
    INSERT INTO dedup.move_changes (digest, in_table) VALUES (v_row.record, TG_ARGV[0]);
  ELSE
    INSERT INTO dedup.move_changes (digest, in_table) VALUES (v_row.digest, TG_ARGV[0]);
  END IF;
  RETURN NULL;
END $$;

-- Keeps autovacuum off the tables of a move until the transaction ends. Autovacuum yields only to a
-- lock request that has waited for deadlock_timeout. Requests do not queue behind this lock mode.
CREATE OR REPLACE FUNCTION dedup.interrupt_autovacuum() RETURNS void
  LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
BEGIN
  -- Wait 1000 ms longer than deadlock_timeout.
  PERFORM set_config('lock_timeout', (s.setting::bigint + 1000)::text, true)
     FROM pg_settings s WHERE s.name = 'deadlock_timeout';
  LOCK dedup.claims, dedup.results, dedup.claim_texts, dedup.event_decisions, dedup.entities,
    dedup.entity_events, dedup.forget_log IN SHARE UPDATE EXCLUSIVE MODE;
END $$;

-- Creates (p_on) or drops the triggers that fill dedup.move_changes. Requests queue behind each
-- table lock, so it gives up on a busy table. Returns whether all tables are done; if not, a later
-- call continues.
CREATE OR REPLACE FUNCTION dedup.log_changes_v1(p_on boolean) RETURNS boolean
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' AS $$
DECLARE
  v_table text;
BEGIN
  IF p_on THEN PERFORM dedup.interrupt_autovacuum(); END IF;
  FOREACH v_table IN ARRAY
    '{claims,results,claim_texts,event_decisions,entities,entity_events,forget_log}'::text[]
  LOOP
    CONTINUE WHEN p_on = EXISTS (
      SELECT FROM pg_trigger
       WHERE tgrelid = ('dedup.' || v_table)::regclass AND tgname = 'log_move_change'
         AND (tgenabled = 'A' OR NOT p_on));
    BEGIN
      IF p_on THEN
        EXECUTE format('CREATE OR REPLACE TRIGGER log_move_change AFTER %2$s ON dedup.%1$I
                          FOR EACH ROW EXECUTE FUNCTION dedup.log_move_change(%1$L)',
          v_table, CASE v_table WHEN 'forget_log' THEN 'INSERT' ELSE 'INSERT OR UPDATE OR DELETE' END);
        -- Also for sessions with session_replication_role = replica.
        EXECUTE format('ALTER TABLE dedup.%I ENABLE ALWAYS TRIGGER log_move_change', v_table);
      ELSE
        EXECUTE format('DROP TRIGGER log_move_change ON dedup.%I', v_table);
      END IF;
      -- The switch cannot block the instances' own statements (api/direct.sql), so this trigger
      -- turns them off. They are waiting for the table, and will see the new version.
      IF v_table = 'claims' THEN PERFORM dedup.refresh_layout_summary(); END IF;
    EXCEPTION WHEN lock_not_available THEN
      RETURN false;
    END;
  END LOOP;
  IF NOT p_on AND pg_relation_size('dedup.move_changes') > 0 THEN TRUNCATE dedup.move_changes; END IF;
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END $$;

-- The janitor's clean-up after an abandoned `dedup reshard`; it does nothing while one is running.
-- Cancels a move that stopped during its first copy or has made no progress for a day, and drops
-- triggers that are no longer needed. Returns whether it cancelled a move.
CREATE OR REPLACE FUNCTION dedup.sweep_moves_v1() RETURNS boolean
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_cancelled boolean;
BEGIN
  IF NOT dedup.is_moving_v1()
    AND NOT EXISTS (SELECT FROM pg_trigger
                     WHERE tgrelid IN ('dedup.claims'::regclass, 'dedup.forget_log'::regclass))
    OR NOT dedup.try_exclude_move()
  THEN
    RETURN false;
  END IF;
  DELETE FROM dedup.moves m
   WHERE m.state = 'copying' OR m.state = 'copied' AND m.touched_ms < dedup.now_ms() - 86400000;
  v_cancelled := FOUND;
  IF NOT EXISTS (SELECT FROM dedup.moves m WHERE m.state = 'copied') THEN
    PERFORM dedup.log_changes_v1(false);
  END IF;
  RETURN v_cancelled;
END $$;
GRANT EXECUTE ON FUNCTION dedup.sweep_moves_v1() TO dedup_janitor;

-- Returns why the prefix cannot move now, or null. p_switching adds the temporary obstacles, which
-- prevent only the switch.
CREATE OR REPLACE FUNCTION dedup.move_obstacle_v1(p_prefix text, p_switching boolean) RETURNS text
  LANGUAGE sql STABLE AS $$
  SELECT coalesce(
    (SELECT format('the move of prefix %s is unfinished; finish or cancel it first', m.prefix)
       FROM dedup.moves m
      WHERE m.state IN ('copying', 'copied', 'switched', 'receiving') AND m.prefix <> p_prefix
      LIMIT 1),
    (SELECT format('topic %s has consistency %s; set it to strong until the move is done',
                   t.name, t.policies ->> 'consistency')
       FROM dedup.topics t
      WHERE NOT t.deleted AND t.policies ->> 'consistency' <> 'strong' LIMIT 1),
    (SELECT 'an import has not published its archive yet; let the janitor run'
       FROM dedup.archives a
      WHERE a.state = 'built' AND a.inputs = '{}' LIMIT 1),
    (SELECT format('a forget job of topic %s is still running', j.topic)
       FROM dedup.jobs j
      WHERE p_switching AND j.state <> 'done' LIMIT 1),
    (SELECT format('topic %s is being changed', t.name)
       FROM dedup.topics t
      WHERE p_switching AND t.revision < 0 AND NOT t.deleted LIMIT 1)) $$;

-- Returns how many logged changes to take in one batch: p_limit, or fewer if their results and
-- events reach p_bytes sooner.
CREATE OR REPLACE FUNCTION dedup.changes_within_v1(p_limit int, p_bytes bigint) RETURNS int
  LANGUAGE sql STABLE SET jit = off SET enable_seqscan = off AS $$
  SELECT coalesce(min(running.changes) FILTER (WHERE running.bytes >= p_bytes), p_limit)::int
    FROM (SELECT row_number() OVER log_order AS changes,
                 sum((SELECT coalesce(sum(coalesce(octet_length(result.body), 0)
                                          + octet_length(result.headers)), 0)
                        FROM dedup.results result WHERE result.digest = change.digest)
                   + (SELECT coalesce(sum(pg_column_size(history)), 0)
                        FROM dedup.entity_events history WHERE history.entity = change.digest))
                   OVER log_order AS bytes
            FROM (SELECT * FROM dedup.move_changes logged ORDER BY logged.id LIMIT p_limit) change
          WINDOW log_order AS (ORDER BY change.id)) running $$;

-- Removes the oldest changes from the log, and returns the current state of their digests as export
-- lines. The caller commits after the targets have stored them. A later change is logged again.
-- Nothing is archived during a move, so a changed record is either a row of dedup.claims or gone.
--   taken, backlog  how many changes were removed, and about how many remain
--   records         those of `digests` whose record changed or was deleted by an operator
--   forgotten       those of `digests` that an operator deleted
--   topics_change   a counter that rises when a topic changes
CREATE OR REPLACE FUNCTION dedup.take_changes_v1(p_limit int, OUT taken int, OUT backlog bigint,
    OUT digests uuid[], OUT records uuid[], OUT forgotten uuid[], OUT lines text[],
    OUT topics_change bigint)
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
  WITH page AS (
    DELETE FROM dedup.move_changes change
     WHERE change.id = ANY (ARRAY(
       SELECT oldest.id FROM dedup.move_changes oldest ORDER BY oldest.id LIMIT p_limit))
    RETURNING change.*)
  SELECT count(*),
         coalesce(pg_sequence_last_value('dedup.move_changes_id_seq') - max(p.id), 0),
         coalesce(array_agg(DISTINCT p.digest), '{}'),
         coalesce(array_agg(DISTINCT p.digest)
                    FILTER (WHERE p.in_table IN ('claims', 'forget_log')), '{}'),
         coalesce(array_agg(DISTINCT p.digest) FILTER (WHERE p.in_table = 'forget_log'), '{}')
    INTO taken, backlog, digests, records, forgotten
    FROM page p;
  lines := ARRAY(
    SELECT dedup.row_line('claims', to_jsonb(claim_row))
      FROM dedup.segment_rows(dedup.read_layout(), records) claim_row
    UNION ALL
    SELECT dedup.row_line('results', to_jsonb(result))
      FROM dedup.results result WHERE result.digest = ANY (digests)
    UNION ALL
    -- A claim's texts (key, group and owner) may be in its own row; see claims/texts.sql.
    (SELECT DISTINCT ON (texts.digest) dedup.row_line('claim_texts', to_jsonb(texts))
       FROM (SELECT * FROM dedup.claim_texts texts WHERE texts.digest = ANY (digests)
             UNION ALL
             SELECT texts.*
               FROM dedup.segment_rows(dedup.read_layout(), digests) claim_row,
                    dedup.text_of(claim_row.digest, claim_row.fence, claim_row.meta) texts) texts
      ORDER BY texts.digest, texts.fence DESC)
    UNION ALL
    SELECT dedup.row_line('event_decisions', to_jsonb(decision))
      FROM dedup.event_decisions decision WHERE decision.record = ANY (digests)
    UNION ALL
    SELECT dedup.row_line('forgotten_keys', to_jsonb(forgotten_key))
      FROM dedup.forgotten_keys forgotten_key WHERE forgotten_key.digest = ANY (forgotten)
    UNION ALL
    SELECT dedup.entity_line(entity, t.name)
      FROM dedup.entities entity JOIN dedup.topics t USING (topic_id)
     WHERE entity.digest = ANY (digests) AND NOT t.deleted);
  topics_change := (SELECT c.n FROM dedup.changes c WHERE c.what = 'topics');
  -- Show progress to sweep_moves_v1, at most once a minute.
  UPDATE dedup.moves m SET touched_ms = dedup.now_ms()
   WHERE m.state = 'copied' AND m.touched_ms < dedup.now_ms() - 60000;
END $$;

-- Returns the arguments of receive_topics_v1 (move_target.sql), which explains them.
CREATE OR REPLACE FUNCTION dedup.send_topics_v1(OUT topics text, OUT floors text, OUT epoch int)
  LANGUAGE sql AS $$
  SELECT header.topics,
         (SELECT coalesce(jsonb_agg(
                   jsonb_build_object('topic', t.name, 'grp', f.grp, 'fence', f.fence)), '[]')::text
            FROM dedup.floors f JOIN dedup.topics t USING (topic_id)),
         header.epoch
    FROM dedup.export_home_v1() header $$;

-- The switch: hands the prefix over. The home gets a new home_id, so that it rejects calls that
-- were routed earlier. It also raises its epoch, the counter in a fence's highest bits, so a fence
-- shows whether it is from before the switch. The caller has sent every change to the targets, and
-- blocks all requests by taking exclusively the lock that each of them shares (dedup.lock_layout).
CREATE OR REPLACE FUNCTION dedup.switch_move_v1(p_prefix text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_move dedup.moves;
BEGIN
  UPDATE dedup.moves move SET state = 'switched', epoch = h.epoch, touched_ms = dedup.now_ms()
    FROM dedup.home h
   WHERE move.prefix = p_prefix AND move.state = 'copied'
    RETURNING move.* INTO STRICT v_move;
  UPDATE dedup.home h SET
    first_home_id = coalesce(h.first_home_id, h.home_id),
    home_id = gen_random_uuid(),
    epoch = dedup.checked_epoch(h.epoch + 1),
    prefixes = CASE WHEN h.name = ANY (v_move.homes) THEN h.prefixes
                    ELSE array_remove(h.prefixes, p_prefix) END;
  PERFORM dedup.record_shards(jsonb_build_object(p_prefix, v_move.homes));
  -- Fails applications' transactions whose snapshot is older than the switch.
  UPDATE dedup.layout SET generation = generation + 1;
  PERFORM pg_notify('dedup_forget', '');   -- wakes the instances
END $$;

-- Removes those of p_texts (the key, group and owner of claims) whose keys belong to another home
-- after the move, together with their unfinished records.
CREATE OR REPLACE FUNCTION dedup.remove_foreign_claims(p_move dedup.moves,
    p_texts dedup.claim_texts[])
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_foreign uuid[] := ARRAY(
    SELECT texts.digest FROM unnest(p_texts) texts
     WHERE dedup.home_of_text_after(p_move, texts) <> (SELECT h.name FROM dedup.home h));
BEGIN
  DELETE FROM dedup.claims c WHERE c.digest = ANY (v_foreign) AND NOT dedup.is_done(c.meta);
  DELETE FROM dedup.claim_texts texts WHERE texts.digest = ANY (v_foreign);
  PERFORM dedup.index_claims(v_foreign);
END $$;

-- After the switch, removes the claims and state machine entities that now belong to other homes,
-- for one page of digests after p_after. Returns the next p_after, or null at the end.
CREATE OR REPLACE FUNCTION dedup.clean_up_move_v1(p_prefix text, p_after uuid, p_limit int)
  RETURNS uuid
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
  SET lock_timeout = '25ms' AS $$
DECLARE
  v_move dedup.moves := (
    SELECT move FROM dedup.moves move WHERE move.prefix = p_prefix AND move.state = 'switched');
  v_page uuid[];
BEGIN
  PERFORM dedup.lock_layout();
  -- Handle the texts in the claims' own rows (claims/texts.sql) before the first page. One that moves
  -- to dedup.claim_texts meanwhile then appears on a later page.
  IF p_after = '00000000-0000-0000-0000-000000000000' THEN
    PERFORM dedup.remove_foreign_claims(v_move, ARRAY(
      SELECT ROW(texts.*)::dedup.claim_texts FROM dedup.texts_in_rows texts));
  END IF;
  v_page := ARRAY(
    (SELECT texts.digest FROM dedup.claim_texts texts
      WHERE texts.digest > p_after ORDER BY 1 LIMIT p_limit)
    UNION ALL
    (SELECT e.digest FROM dedup.entities e
      WHERE e.digest > p_after ORDER BY 1 LIMIT p_limit)
    ORDER BY 1 LIMIT p_limit);
  PERFORM dedup.remove_foreign_claims(v_move, ARRAY(
    SELECT texts FROM dedup.claim_texts texts WHERE texts.digest = ANY (v_page)));
  PERFORM dedup.delete_entities(ARRAY(
    SELECT e.digest FROM dedup.entities e JOIN dedup.topics t USING (topic_id)
     WHERE e.digest = ANY (v_page)
       AND dedup.home_after(v_move, e.name, t.policies ->> 'pinned_region') <> v_move.source));
  RETURN v_page[p_limit];
END $$;
