-- Reads a home's topics, tables and state machine entities for `dedup export`, which writes them as
-- JSON lines. `dedup reshard` and `dedup recover` copy data between homes in the same format. The
-- stored keys themselves (records and archives) are read by the crate dedup-maintenance.

-- Lists every table, and how it is exported. A test fails if a table is missing here.
--   rows        as JSON rows, identified by the columns in `key`
--   home rows   the same, but imported only by a home of the same name, because other homes refer
--               to these rows
--   own format  by code that is specific to the table
--   local       deliberately not exported
CREATE OR REPLACE FUNCTION dedup.table_catalog_v1()
  RETURNS TABLE (name text, export text, key text[], note text) LANGUAGE sql IMMUTABLE AS $$
  VALUES
    ('results',         'rows',       '{digest,fence}'::text[], 'by partition, before the records'),
    ('claim_texts',     'rows',       '{digest}',           NULL),
    ('event_decisions', 'rows',       '{record}',           NULL),
    ('forgotten_keys',  'rows',       '{digest}',           NULL),
    ('floors',          'home rows',  '{topic_id,grp}',     NULL),
    ('sides',           'home rows',  '{for_home}',         NULL),
    ('journal',         'home rows',  '{digest,fence}',     NULL),
    ('moved_open',      'home rows',  '{digest}',           NULL),
    ('taken',           'home rows',  '{decided_in,fence}', NULL),
    ('past_grants',     'home rows',  '{digest,decided_in,fence,first_seen_ms}', NULL),
    ('conflicts',       'home rows',  '{id}',               NULL),
    ('jobs',            'home rows',  '{job_id}',           NULL),
    ('audit',           'home rows',  '{id}',               NULL),
    ('filter_runs',     'home rows',  '{topic,grp,run}',    NULL),
    ('ended_sessions',  'home rows',  '{session}',          NULL),
    ('forget_log',      'home rows',  '{pos}',              'before the records, whose import appends to it'),
    ('claims',          'own format', NULL, 'a line per record'),
    ('archives',        'own format', NULL, 'a line per archived record'),
    ('blocks',          'own format', NULL, 'with the archives'),
    ('tombstones',      'own format', NULL, 'forgotten records are left out'),
    ('entities',        'own format', NULL, 'a line per entity'),
    ('entity_events',   'own format', NULL, 'with their entity'),
    ('topics',          'own format', NULL, 'in the header, including machines'),
    ('topic_use',       'own format', NULL, 'with the topics'),
    ('ownership',       'own format', NULL, 'in the header'),
    ('moves',           'own format', NULL, 'in the header; only those that have switched are imported'),
    ('home',            'local',      NULL, 'set by dedup migrate; the import raises the epoch'),
    ('schema_history',  'local',      NULL, 'set by dedup migrate'),
    ('segments',        'local',      NULL, 'physical layout'),
    ('layout',          'local',      NULL, 'physical layout'),
    ('layout_summary',  'local',      NULL, 'physical layout'),
    ('layout_wait',     'local',      NULL, 'about transactions of this server'),
    ('filters',         'local',      NULL, 'rebuilt by the janitor'),
    ('filter_chunks',   'local',      NULL, 'rebuilt by the janitor'),
    ('changes',         'local',      NULL, 'counters that instances watch'),
    ('forget_position', 'local',      NULL, 'the end of this forget log'),
    ('feeds',           'local',      NULL, 'instances register again'),
    ('reconciled',      'local',      NULL, 'instances report it again'),
    ('stats_totals',    'local',      NULL, 'statistics start anew'),
    ('stats_minutes',   'local',      NULL, 'statistics start anew'),
    ('stats_reports',   'local',      NULL, 'instances report again'),
    ('stats_sql_counted', 'local',    NULL, 'about sequences of this database'),
    ('stats_sql_current', 'local',    NULL, 'about sequences of this database'),
    ('heartbeat',       'local',      NULL, 'about the standbys of this server'),
    ('confirmed',       'local',      NULL, 'about the standbys of this server'),
    ('doubt',           'local',      NULL, 'about the standbys of this server'),
    ('janitor_clock',   'local',      NULL, 'about the clock of this server'),
    ('janitor_failures', 'local',     NULL, 'the janitor reports them again'),
    ('damaged_archives', 'local',     NULL, 'physical layout'),
    ('sampled_rows',    'local',      NULL, 'physical layout'),
    ('entity_pass',     'local',      NULL, 'the janitor starts a new pass'),
    ('untrimmed_entities', 'local',   NULL, 'later events request the trim again'),
    ('unfinished_claims', 'local',    NULL, 'rebuilt from the imported claims'),
    ('unfinished_backfill', 'local',  NULL, 'progress of dedup migrate'),
    ('topic_groups',    'local',      NULL, 'noted again as the groups are used'),
    ('legacy_topics',   'local',      NULL, 'an import lists all of its topics'),
    ('id_flushes',      'local',      NULL, 'always empty'),
    ('move_changes',    'local',      NULL, 'progress of dedup reshard'),
    ('imports',         'local',      NULL, 'progress of imports into this database'),
    ('import_sources',  'local',      NULL, 'history of imports into this database'),
    ('imported',        'local',      NULL, 'history of imports into this database') $$;

-- Returns the header of an export. `epoch` is the counter in the highest bits of the home's fences.
-- `reconciled_ms` is the time up to which other homes have delivered the keys that they accepted on
-- its behalf. `topics` is a JSON array that includes state machines and deleted topics. `home_id`
-- is the home's original id, which survives a reshard or recovery.
CREATE OR REPLACE FUNCTION dedup.export_home_v1(OUT home_id uuid, OUT epoch int,
    OUT reconciled_ms bigint, OUT topics text)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT coalesce(h.first_home_id, h.home_id), h.epoch, dedup.reconciled_until(),
    (SELECT coalesce(jsonb_agg(
              to_jsonb(topic)
              - '{topic_id,revision,rules,closing,closing_deletes,closed_until_ms}'::text[]
              || jsonb_build_object('used_until_ms',
                   (SELECT max(used.live_until_ms) FROM dedup.topic_use used
                     WHERE used.topic_id = topic.topic_id))
              ORDER BY topic.name), '[]')::text
       FROM dedup.topics topic)
    FROM dedup.home h $$;

-- Formats a table row as an export line, without the ids of its topic and partition (segment_id),
-- which are local to a database. It runs as its owner because the janitor's role, which fetches
-- from the cursor of export_rows_v1, cannot read the topics.
CREATE OR REPLACE FUNCTION dedup.row_line(p_table text, p_row jsonb) RETURNS text
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF p_row ? 'topic_id' THEN
    p_row := p_row || coalesce((SELECT jsonb_build_object('topic_name', t.name) FROM dedup.topics t
                                 WHERE t.topic_id = (p_row ->> 'topic_id')::int), '{}');
  END IF;
  RETURN '{"table":"' || p_table || '","row":' || (p_row - 'topic_id' - 'segment_id')::text || '}';
END $$;

-- Formats an entity and its events as an export line. p_topic is `machine/<name of the machine>`.
CREATE OR REPLACE FUNCTION dedup.entity_line(p_entity dedup.entities, p_topic text) RETURNS text
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN json_build_object(
    'machine', substr(p_topic, 9),
    'entity', jsonb_strip_nulls(to_jsonb(p_entity) - 'topic_id'),
    'events', (SELECT jsonb_agg(jsonb_strip_nulls(to_jsonb(history)) ORDER BY history.version)
                 FROM dedup.entity_events history WHERE history.entity = p_entity.digest))::text;
END $$;

-- Opens a cursor over the export lines of one table, and returns its name. p_segment selects a
-- partition of dedup.results. dedup.claim_texts has the readable key, group and owner of claims.
-- Its rows are left out if an operator has since deleted all keys of their topic or group, which
-- means that their fence is below the one in dedup.floors. The view dedup.all_texts adds the texts
-- in the claims' own rows (claims/texts.sql). dedup.forget_log lists deleted keys, and its here_only
-- entries concern no other home.
CREATE OR REPLACE FUNCTION dedup.export_rows_v1(p_table text, p_segment int) RETURNS text
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_cursor refcursor := 'dedup_export';
BEGIN
  IF NOT EXISTS (SELECT FROM dedup.table_catalog_v1() listed
                  WHERE listed.name = p_table AND listed.key IS NOT NULL)
  THEN
    RAISE EXCEPTION 'table % cannot be exported as rows', p_table;
  END IF;
  OPEN v_cursor NO SCROLL FOR EXECUTE format(
    'SELECT dedup.row_line(%L, to_jsonb(t)) FROM dedup.%I t %s',
    p_table,
    CASE p_table WHEN 'claim_texts' THEN 'all_texts' ELSE p_table END
      || coalesce('_s' || p_segment, ''),
    CASE p_table
      WHEN 'forget_log' THEN 'WHERE NOT t.here_only ORDER BY t.pos'
      WHEN 'claim_texts' THEN $sql$ WHERE NOT EXISTS (SELECT FROM dedup.floors o
        WHERE o.topic_id = t.topic_id AND o.grp IN ('', t.grp) AND t.fence < o.fence) $sql$ END);
  RETURN v_cursor;
END $$;

-- Returns a page of entities with their events as export lines, in digest order after p_after.
CREATE OR REPLACE FUNCTION dedup.export_entities_v1(p_after uuid, p_limit int)
  RETURNS TABLE (digest uuid, line text)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT e.digest, dedup.entity_line(e, t.name)
    FROM dedup.entities e JOIN dedup.topics t USING (topic_id)
   WHERE e.digest > p_after AND NOT t.deleted
   ORDER BY e.digest LIMIT p_limit $$;

-- Reports what an export of one topic or group would lose.
--   held        the number of keys that are in doubt or exhausted
--   keeps_keys  whether the topic stores the text of every key. If not, all keys would be lost,
--               because nothing else links a record to its topic
CREATE OR REPLACE FUNCTION dedup.export_omissions_v1(p_topic int, p_group text, OUT held bigint,
    OUT keeps_keys boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.lock_layout();
  SELECT counts.in_doubt + counts.exhausted, t.keep_key = 'always' OR dedup.is_machine(t.rules)
    INTO held, keeps_keys
    FROM dedup.topics t, dedup.count_unfinished(t.name, p_group) counts
   WHERE t.topic_id = p_topic;
END $$;

GRANT EXECUTE ON FUNCTION dedup.table_catalog_v1(), dedup.export_home_v1(), dedup.export_omissions_v1,
  dedup.export_rows_v1(text, int), dedup.export_entities_v1(uuid, int) TO dedup_janitor;
