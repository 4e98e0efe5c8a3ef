-- The one list of the indexes, constraints, triggers and partitions that a home must have.
-- health/schema.sql compares the catalog with it to detect a partial restore, and `dedup recover`
-- recreates missing objects from it. A test compares it with a new home, so a migration that adds
-- an object must add it here.

-- Returns one row per object. `detail` is an index's predicate, a constraint's definition, a
-- trigger's name or a partition's parent. is_essential says that verdicts depend on the object. The
-- column `one` is the key of a table that has a single row.
CREATE OR REPLACE FUNCTION dedup.required_objects()
  RETURNS TABLE (relation text, kind text, columns text, detail text, is_essential boolean)
  LANGUAGE sql STABLE AS $$
  -- Every table with a key is listed, because pg_restore builds a key only after the table's COPY.
  SELECT pkey.relation, 'primary key', pkey.columns, NULL, true FROM (VALUES
    ('archives', 'archive_id'), ('audit', 'id'), ('blocks', 'archive_id, first'), ('changes', 'what'),
    ('claim_texts', 'digest'), ('confirmed', 'one'), ('conflicts', 'id'),
    ('damaged_archives', 'archive_id'), ('doubt', 'one'),
    ('ended_sessions', 'session'), ('entities', 'digest'), ('entity_events', 'entity, version'),
    ('entity_pass', 'one'), ('event_decisions', 'record'), ('feeds', 'process'),
    ('filter_runs', 'topic, grp, run'),
    ('filter_chunks', 'filter_id, n, page'), ('filters', 'filter_id'), ('floors', 'topic_id, grp'),
    ('forget_log', 'pos'), ('forget_position', 'one'), ('forgotten_keys', 'digest'), ('heartbeat', 'one'),
    ('home', 'one'), ('id_flushes', 'id'), ('import_sources', 'number'), ('imported', 'source, kind, id'),
    ('imports', 'import_id'), ('janitor_clock', 'one'), ('janitor_failures', 'task'),
    ('jobs', 'job_id'), ('journal', 'digest, fence'), ('legacy_topics', 'name'),
    ('layout', 'one'), ('layout_summary', 'one'), ('layout_wait', 'one'), ('move_changes', 'id'),
    ('moved_open', 'digest'), ('moves', 'prefix, source'), ('ownership', 'one'),
    ('reconciled', 'one'), ('sampled_rows', 'relation'),
    ('schema_history', 'version'), ('segments', 'segment_id'), ('sides', 'for_home'),
    ('stats_minutes', 'topic, home, minute'), ('stats_reports', 'process'), ('stats_sql_counted', 'topic'),
    ('stats_sql_current', 'one'), ('stats_totals', 'topic, home'), ('taken', 'decided_in, fence'),
    ('tombstones', 'digest, place'), ('topics', 'topic_id'),
    ('unfinished_backfill', 'after'), ('unfinished_claims', 'digest'),
    ('untrimmed_entities', 'digest, version')) pkey(relation, columns)
  UNION ALL VALUES
    ('import_sources', 'unique key', 'home_id', NULL, true),
    ('topics', 'unique key', 'name', NULL, true),
    -- The columns are those whose updates fire the trigger. state_changed rebuilds the one row of
    -- dedup.layout_summary (base/summary.sql).
    ('archives', 'trigger', 'state, filter_id', 'state_changed', true),
    ('floors', 'trigger', NULL, 'state_changed', true),
    -- `timeline` is left out: an application's transaction may update it, and must not lock the
    -- summary's row.
    ('home', 'trigger', 'home_id, secret_id, name, prefixes, shards, epoch, functions',
     'state_changed', true),
    ('layout', 'trigger', NULL, 'state_changed', true),
    ('segments', 'trigger', 'state, filter_id, origin_ms', 'state_changed', true),
    ('topics', 'trigger', NULL, 'state_changed', true),
    ('topics', 'trigger', NULL, 'create_sql_counters', false),
    ('claims', 'trigger', NULL, 'claims_truncated', false),
    -- The counter must not be behind the value noted in dedup.ownership, as it is in a copy of the
    -- database that was made without sequences.
    ('fence_counter', 'sequence value', NULL, NULL, true)
  UNION ALL
  -- Each segment is a partition of both dedup.claims and dedup.results. A prepared one holds no
  -- keys, so it is not essential yet. dedup.rotate_begin_v1 checks it before it receives any.
  SELECT per_segment.parent || '_s' || s.segment_id, per_segment.kind, per_segment.columns,
         per_segment.detail,
         s.state <> 'prepared' AND per_segment.kind IN ('partition', 'unique index')
    FROM dedup.segments s, (VALUES
      ('claims', 'partition', NULL, 'claims'),
      ('claims', 'unique index', 'digest', NULL),
      ('claims', 'replica identity', 'digest', NULL),
      ('claims', 'index', 'topic_id, first_seen', 'topic_id IS NOT NULL'),
      ('results', 'replica identity', 'digest, fence', NULL),
      ('results', 'partition', NULL, 'results'),
      ('results', 'unique index', 'digest, fence', NULL),
      ('results', 'index', 'keep_until_ms', 'keep_until_ms > 0 AND NOT omitted'))
      per_segment(parent, kind, columns, detail)
   WHERE s.state IN ('prepared', 'next', 'open', 'sealed', 'frozen')
  UNION ALL
  SELECT idx.relation, 'index', idx.columns, idx.predicate, false FROM (VALUES
    ('audit', 'topic, id', NULL), ('audit', 'digest', NULL),
    ('claim_texts', 'topic_id, digest', 'topic_id IS NOT NULL'),
    ('conflicts', 'digest', NULL), ('conflicts', 'topic, id', NULL),
    ('conflicts', 'id', 'acknowledged_ms IS NULL'), ('conflicts', 'topic, id', 'acknowledged_ms IS NULL'),
    ('conflicts', 'acknowledged_ms', 'acknowledged_ms IS NOT NULL'),
    ('ended_sessions', 'until', NULL), ('entities', 'topic_id, final_ms', NULL),
    ('event_decisions', 'check_ms', NULL), ('forget_log', 'at_ms, pos', NULL), ('forget_log', 'digest', NULL),
    ('forgotten_keys', 'at_ms', NULL), ('journal', 'for_home, id', NULL),
    ('journal', 'for_home, first_seen_ms', NULL), ('journal', 'for_home, topic', NULL),
    ('journal', 'for_home, topic, ends_ms', 'id < 0'), ('moved_open', 'until_ms', NULL),
    ('past_grants', 'until_ms', NULL), ('past_grants', 'digest, until_ms', NULL),
    ('stats_minutes', 'keep_until', NULL), ('taken', 'digest', NULL), ('taken', 'until_ms', NULL),
    ('taken', 'digest', 'origin_until_ms > 0 OR first_seen_ms IS NULL'), ('tombstones', 'place', NULL),
    ('unfinished_claims', 'topic_id, is_open, list_order', 'topic_id IS NOT NULL'),
    ('unfinished_claims', 'topic_id, attempt', 'NOT is_open'), ('topic_groups', 'topic_id, grp', NULL),
    ('topic_use', 'topic_id, live_until_ms', NULL), ('topics', 'name', 'keep_key = ''always'''))
    idx(relation, columns, predicate)
  UNION ALL
  SELECT con.relation, 'constraint', con.columns, con.definition, false FROM (VALUES
    ('archives', 'archive_id', 'CHECK (archive_id > 0)'),
    ('archives', 'state', 'CHECK (state IN (''built'', ''live'', ''dead''))'),
    ('changes', 'what', 'CHECK (what IN (''topics'', ''segments''))'),
    ('home', 'epoch', 'CHECK (epoch BETWEEN 1 AND 255)'),
    ('home', 'secret', 'CHECK (octet_length(secret) = 32)'),
    ('jobs', 'state', 'CHECK (state IN (''queued'', ''running'', ''done''))'),
    ('layout', 'current_segment', 'FOREIGN KEY (current_segment) REFERENCES dedup.segments'),
    ('layout', 'next_segment', 'FOREIGN KEY (next_segment) REFERENCES dedup.segments'),
    ('segments', 'segment_id', 'CHECK (segment_id > 0)'),
    ('segments', 'state',
     'CHECK (state IN (''prepared'', ''next'', ''open'', ''sealed'', ''frozen'', ''cold'', ''dropped''))'),
    ('topics', 'keep_key', 'CHECK (keep_key IN (''open'', ''always'', ''never''))'),
    ('topics', 'name', 'CHECK (name ~ ''^(machine/)?[A-Za-z0-9._-]{1,249}$'')'),
    ('topics', 'version', 'CHECK (version > 0)')) con(relation, columns, definition)
  UNION ALL
  -- The tables that have a single row.
  SELECT unnest(ARRAY['confirmed', 'doubt', 'entity_pass', 'forget_position', 'heartbeat', 'home',
                      'janitor_clock', 'layout', 'layout_summary', 'layout_wait', 'ownership', 'reconciled',
                      'stats_sql_current']), 'constraint', 'one', 'CHECK (one)', false $$;
