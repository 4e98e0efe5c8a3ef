-- Events that are the only ones of their entities in a call, of machines that go by arrival: all in one statement. What it reads, entities and records, is of one moment;
-- an entity is changed only if it still is what was read, and its records are made with it alone, so nothing of either happened since. Events of which a record is there are
-- left out (`known`), as are those of p_known, found elsewhere. Raises lock_not_available where somebody holds an entity, or was faster; then nothing was done.
CREATE OR REPLACE FUNCTION dedup.apply_alone(c dedup.context, p_topics dedup.topic_state[], p_machines jsonb[], p_ids int[], p_windows bigint[], p_topic int[], p_entity uuid[], p_name text[], p_record uuid[], p_event text[],
    p_event_id text[], p_request bigint[], p_fp int[], p_lease bigint[], p_expected bigint[], p_occurred bigint[], p_owner text[], p_known int[],
    OUT known int[], OUT n int[], OUT verdict text[], OUT from_state text[], OUT to_state text[], OUT version bigint[], OUT state text[],
    OUT kind int[], OUT record uuid[], OUT fence bigint[], OUT request bigint[], OUT fp int[], OUT expires bigint[], OUT ends bigint[], OUT meta int[])
  LANGUAGE plpgsql SET lock_timeout = '25ms' SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
  v_ours     boolean;
  v_requests dedup.request[];
BEGIN
  WITH asked AS MATERIALIZED (
    SELECT i.*, e.version, e.state, f.from_state, x.to_state, k.is_known, v.verdict, v.verdict = 'applied' AND NOT k.is_known AS taken,
           dedup.t_in(c.origin_ms, dedup.after(c.now_ms, p_windows[i.topic])) AS expires, dedup.t_in(c.origin_ms, c.now_ms + coalesce(least(i.lease, p_windows[i.topic]), 0)) AS ends,
           dedup.grant_meta(i.lease IS NOT NULL) AS meta
      FROM unnest(p_topic, p_entity, p_name, p_record, p_event, p_event_id, p_request, p_fp, p_lease, p_expected, p_occurred)
             WITH ORDINALITY i(topic, entity, name, record, event, event_id, request, fp, lease, expected, occurred, n)
      LEFT JOIN LATERAL (SELECT o.version, o.state FROM dedup.entities o WHERE o.digest = i.entity) e ON true
      CROSS JOIN LATERAL (SELECT dedup.stands_in(p_machines[i.topic], e.state, i.event) AS from_state OFFSET 0) f
      CROSS JOIN LATERAL (SELECT dedup.leads_to(p_machines[i.topic], f.from_state, i.event) AS to_state OFFSET 0) x
      CROSS JOIN LATERAL (SELECT i.n = ANY (p_known) OR EXISTS (SELECT 1 FROM unnest(c.segments) s(segment_id)
        CROSS JOIN LATERAL (SELECT 1 FROM dedup.claims r WHERE r.segment_id = s.segment_id AND r.digest = i.record LIMIT 1) r) AS is_known OFFSET 0) k
      CROSS JOIN LATERAL (SELECT CASE WHEN i.expected <> coalesce(e.version, 0) THEN 'conflict' WHEN x.to_state IS NULL THEN 'rejected' ELSE 'applied' END AS verdict OFFSET 0) v),
  changed AS (
    UPDATE dedup.entities e SET version = a.version + 1, state = a.to_state, changed_ms = c.now_ms, final_ms = CASE WHEN dedup.is_final(p_machines[a.topic], a.to_state) THEN c.now_ms END
      FROM asked a WHERE a.taken AND a.version IS NOT NULL AND e.digest = a.entity AND e.version = a.version AND e.state = a.state RETURNING 1),
  begun AS (
    INSERT INTO dedup.entities (digest, topic_id, version, changed_ms, final_ms, state, name)
      SELECT a.entity, p_ids[a.topic], 1, c.now_ms, CASE WHEN dedup.is_final(p_machines[a.topic], a.to_state) THEN c.now_ms END, a.to_state, a.name FROM asked a WHERE a.taken AND a.version IS NULL
      ON CONFLICT DO NOTHING RETURNING 1),
  had AS MATERIALIZED (SELECT (SELECT count(*) FROM changed) + (SELECT count(*) FROM begun) = (SELECT count(*) FROM asked a WHERE a.taken) AS ours),
  events AS (
    INSERT INTO dedup.entity_events (entity, version, record, at_ms, occurred_ms, event, from_state, to_state, event_id, compensate)
      SELECT a.entity, coalesce(a.version, 0) + 1, a.record, c.now_ms, a.occurred, a.event, a.from_state, a.to_state, a.event_id,
             dedup.compensation(p_machines[a.topic], a.from_state, a.event) FROM asked a WHERE a.taken AND (SELECT ours FROM had)),
  trimmed AS (
    DELETE FROM dedup.entity_events h USING asked a WHERE a.taken AND a.version >= (p_machines[a.topic] ->> 'history')::int AND h.entity = a.entity
       AND h.version <= a.version + 1 - (p_machines[a.topic] ->> 'history')::int RETURNING h.*),
  -- Cheaper than keep_decisions. If an event id was reused, unique_violation sends the caller there.
  decisions AS (
    INSERT INTO dedup.event_decisions (record, version, at_ms, check_ms, event, from_state, to_state, compensate)
      SELECT t.record, t.version, t.at_ms, dedup.next_decision_check(c.now_ms, c.now_ms), t.event, t.from_state,
             t.to_state, t.compensate FROM trimmed t)
  SELECT array_agg(a.n) FILTER (WHERE a.is_known), (SELECT ours FROM had), array_agg(a.n), array_agg(CASE WHEN NOT a.is_known THEN a.verdict END),
         array_agg(CASE WHEN a.taken THEN a.from_state END), array_agg(a.to_state), array_agg(coalesce(a.version, 0) + a.taken::int), array_agg(CASE WHEN a.state IS NOT NULL THEN a.from_state END),
         array_agg(CASE WHEN a.taken THEN 1 ELSE 7 END), array_agg(a.record), array_agg(a.request), array_agg(a.fp),
         array_agg(dedup.t_out(c.origin_ms, a.expires)), array_agg(dedup.t_out(c.origin_ms, a.ends)), array_agg(a.meta),
         array_agg(dedup.event_request(a.record, a.request, p_windows[a.topic], a.fp, a.topic, a.lease, CASE WHEN NOT a.taken THEN 0 END, a.name, a.event_id, p_owner[a.n]))
    INTO known, v_ours, n, verdict, from_state, to_state, version, state, kind, record, request, fp, expires, ends, meta, v_requests FROM asked a;
  IF NOT v_ours THEN RAISE lock_not_available; END IF;
  fence := dedup.grant_keys(c, p_topics, v_requests, NULL, 1);
END $$;

-- The call of a service instance. One row of the arrays is one event; those of one entity stand together, in their order. The first p_alone are the only ones of their
-- entities, of machines that go by arrival; these, and then the entities after them, are sorted by digest.
--   p_skip          ids of the filters used for all records; p_maybe_*: (event, segment, or minus an archive) pairs whose filter said "maybe"
--   p_machines      their topics, with the revisions the caller knows; p_topic: index into them, from 1
--   p_event_id, p_lease, p_expected, p_occurred, p_owner   null: none
-- status: as of decide_v3. n: which event a row answers, from 1 (one without a verdict answers none); verdict: as of `dedup.event_result`.
-- A held entity has all of its events
-- `busy` or `contended`, and costs only itself. extras: by n, what few events have.
CREATE OR REPLACE FUNCTION dedup.apply_events_v1(p_home uuid, p_secret bytea, p_not_after bigint, p_skip uuid[], p_machines text[], p_revisions bigint[], p_alone int,
    p_topic int[], p_entity uuid[], p_name text[], p_record uuid[], p_event text[], p_event_id text[], p_request bigint[], p_fp int[], p_lease bigint[], p_expected bigint[], p_occurred bigint[],
    p_owner text[], p_maybe_item int[], p_maybe_segment int[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT n int[], OUT verdict text[], OUT replayed boolean[], OUT from_state text[], OUT to_state text[], OUT version bigint[],
    OUT applied_ms bigint[], OUT state text[], OUT kind int[], OUT digest uuid[], OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '25ms'
  SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
DECLARE
  c          dedup.context := dedup.read_context(true);
  v_topics   dedup.topic_state[] := dedup.read_topics(p_machines, p_revisions);
  d          record;
  a          record;
  g          record;
  v_maybes   uuid[] := ARRAY(SELECT p_record[unnest(p_maybe_item)]);
  v_known    int[] := '{}';
  v_one_by_one int := p_alone;         -- events behind this one are looked at entity by entity,
  v_past     int[] := '{}';            -- and these, whose records count no more
  v_told     dedup.event_result[] := '{}';
  v_n        int[] := '{}';            -- which event each of these is of
  v_answers  dedup.event_result[];
  v_busy     dedup.event_result;
BEGIN
  home_ms := c.now_ms;
  incarnation := dedup.incarnation_of(c);
  status := dedup.rejection(c, p_home, p_secret, p_not_after);
  IF status IS NOT NULL THEN RETURN; END IF;
  SELECT array_agg(t.topic_id ORDER BY m.n) AS ids, array_agg(t.window_ms ORDER BY m.n) AS windows, array_agg(t.policies -> 'machine' ORDER BY m.n) AS machines
    INTO d FROM unnest(p_machines, p_revisions) WITH ORDINALITY m(name, revision, n)
    JOIN dedup.topics t ON t.name = m.name AND t.revision = m.revision AND NOT t.deleted AND t.revision > 0 AND dedup.is_machine(t.rules);
  IF v_topics IS NULL OR d.ids IS NULL OR cardinality(d.ids) < cardinality(p_machines) THEN status := 'stale-topics'; RETURN; END IF;
  status := 'ok';
  as_of := c.forget_pos;
  IF c.timeline > 2047 THEN PERFORM dedup.reject_timeline(c.timeline); END IF;
  p_maybe_segment := dedup.live_locations(c, p_skip, p_maybe_segment);
  c := dedup.without_filtered(c, p_skip);
  -- apply_alone searches only the context's segments.
  IF p_alone > 0 AND (c.archives <> '{}' OR v_maybes <> '{}') THEN
    v_known := ARRAY(SELECT f.ordinality::int FROM unnest(dedup.lookup(c, p_record[:p_alone], v_maybes, p_maybe_segment)) WITH ORDINALITY f WHERE f.kind IS NOT NULL);
  END IF;
  IF p_alone > 0 THEN
    BEGIN
      SELECT x.* INTO a FROM dedup.apply_alone(c, v_topics, d.machines, d.ids, d.windows, p_topic[:p_alone], p_entity[:p_alone], p_name[:p_alone], p_record[:p_alone], p_event[:p_alone], p_event_id[:p_alone],
        p_request[:p_alone], p_fp[:p_alone], p_lease[:p_alone], p_expected[:p_alone], p_occurred[:p_alone], p_owner, v_known) x;
      n := a.n; verdict := a.verdict; from_state := a.from_state; to_state := a.to_state; version := a.version; state := a.state;
      kind := a.kind; digest := a.record; fence := a.fence; request_hash := a.request; fingerprint := a.fp; expires := a.expires; ends := a.ends; meta := a.meta;
      replayed := array_fill(false, ARRAY[p_alone]);
      first_seen := array_fill(home_ms, ARRAY[p_alone]);
      applied_ms := first_seen;
      at_ms := first_seen;
      v_known := a.known;
    EXCEPTION WHEN lock_not_available OR unique_violation THEN
      v_one_by_one := 0;
      v_known := NULL;
      PERFORM set_config('lock_timeout', '3ms', true);
    END;
  END IF;
  IF v_known <> '{}' THEN
    SELECT array_agg(x.n) FILTER (WHERE x.has_record),
           array_agg(dedup.repeated_event(o.fact, o.previous, (dedup.decision_of(p_entity[x.n], p_record[x.n])).d, p_request[x.n], p_fp[x.n])) FILTER (WHERE x.has_record),
           array_agg(x.n) FILTER (WHERE NOT x.has_record)
      INTO v_n, v_told, v_past
      FROM unnest((dedup.decide(c, v_topics,
             ARRAY(SELECT dedup.event_request(p_record[k], p_request[k], d.windows[p_topic[k]], p_fp[k], p_topic[k], p_lease[k], 0, p_name[k], p_event_id[k], p_owner[k])
                     FROM unnest(v_known) k),
             ARRAY(SELECT p_record[unnest(v_known)]), v_maybes, p_maybe_segment)).others) o
     CROSS JOIN LATERAL (SELECT v_known[o.item] AS n, (o.fact).kind <> dedup.kind_absent() AS has_record) x;
  END IF;
  IF v_one_by_one < cardinality(p_entity) OR v_past <> '{}' THEN
    c := dedup.with_locations(c, p_maybe_segment);
    FOR g IN SELECT x.entity, min(x.topic) AS topic, min(x.name) AS name, array_agg(x.n::int ORDER BY x.n) AS n,
                    array_agg((x.record, x.event, x.event_id, x.request, x.fp, x.lease, x.expected, x.occurred, x.owner, NULL)::dedup.event ORDER BY x.n) AS events
               FROM unnest(p_topic, p_entity, p_name, p_record, p_event, p_event_id, p_request, p_fp, p_lease, p_expected, p_occurred, p_owner)
                      WITH ORDINALITY x(topic, entity, name, record, event, event_id, request, fp, lease, expected, occurred, owner, n)
              WHERE x.n > v_one_by_one OR x.n = ANY (v_past) GROUP BY x.entity ORDER BY x.entity LOOP
      BEGIN
        v_answers := dedup.apply_to_entity(c, d.machines[g.topic], v_topics[g.topic], d.windows[g.topic], g.entity, g.name, g.events);
      EXCEPTION WHEN lock_not_available OR unique_violation THEN
        v_busy.verdict := coalesce(v_busy.verdict, CASE WHEN dedup.is_sql_caller_open() THEN 'busy' ELSE 'contended' END);
        v_answers := array_fill(v_busy, ARRAY[cardinality(g.n)]);
        PERFORM set_config('lock_timeout', '3ms', true);
      END;
      v_told := v_told || v_answers;
      v_n := v_n || g.n;
    END LOOP;
  END IF;
  IF v_n <> '{}' THEN
    SELECT apply_events_v1.n || array_agg(x.n), apply_events_v1.verdict || array_agg(x.verdict), apply_events_v1.replayed || array_agg(x.replayed), apply_events_v1.from_state || array_agg(x.from_state),
           apply_events_v1.to_state || array_agg(x.to_state), apply_events_v1.version || array_agg(x.version), apply_events_v1.applied_ms || array_agg(x.at_ms), apply_events_v1.state || array_agg(x.state),
           apply_events_v1.kind || array_agg((x.f).kind), apply_events_v1.digest || array_agg((x.f).digest), apply_events_v1.fence || array_agg((x.f).fence),
           apply_events_v1.request_hash || array_agg((x.f).request_hash), apply_events_v1.fingerprint || array_agg((x.f).fingerprint), apply_events_v1.first_seen || array_agg((x.f).first_seen),
           apply_events_v1.expires || array_agg((x.f).expires), apply_events_v1.ends || array_agg((x.f).ends), apply_events_v1.meta || array_agg((x.f).meta), apply_events_v1.at_ms || array_agg((x.f).at_ms),
           jsonb_object_agg(x.n, jsonb_strip_nulls(jsonb_build_object('compensate', x.compensate, 'changes', x.changes, 'previous', x.previous, 'owner', x.owner)))
             FILTER (WHERE x.compensate IS NOT NULL OR x.changes IS NOT NULL OR x.previous IS NOT NULL OR x.owner IS NOT NULL)::text
      INTO n, verdict, replayed, from_state, to_state, version, applied_ms, state, kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, extras
      FROM unnest(v_n, v_told) x(n, verdict, replayed, from_state, to_state, version, at_ms, state, compensate, changes, previous, owner, f);
  END IF;
  home_ms := dedup.now_ms();
END $$;
GRANT EXECUTE ON FUNCTION dedup.apply_events_v1(uuid, bytea, bigint, uuid[], text[], bigint[], int, int[], uuid[], text[], uuid[], text[], text[], bigint[], int[], bigint[], bigint[], bigint[],
  text[], int[], int[]) TO dedup_service;
