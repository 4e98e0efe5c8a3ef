-- Events that are the only ones of their entities in a call, of machines that go by arrival: all in one statement. What it reads, entities and records, is of one moment;
-- an entity is changed only if it still is what was read, and its records are made with it alone, so nothing of either happened since. Events of which a record is there are
-- left out (`known`), as are those of p_known, found elsewhere. Raises lock_not_available where somebody holds an entity, or was faster; then nothing was done.
CREATE OR REPLACE FUNCTION dedup.apply_alone(p_machines jsonb[], p_ids int[], p_windows bigint[], p_topic int[], p_entity uuid[], p_name text[], p_record uuid[], p_event text[],
    p_event_id text[], p_request bigint[], p_fp int[], p_lease bigint[], p_expected bigint[], p_occurred bigint[], p_known int[], p_segments int[], p_current int, p_origin bigint,
    p_fence bigint, p_now bigint,
    OUT known int[], OUT n int[], OUT verdict text[], OUT from_state text[], OUT to_state text[], OUT version bigint[], OUT state text[],
    OUT kind int[], OUT record uuid[], OUT fence bigint[], OUT request bigint[], OUT fp int[], OUT expires bigint[], OUT ends bigint[], OUT meta int[])
  LANGUAGE plpgsql SET lock_timeout = '25ms' SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
  v_ours boolean;
BEGIN
  WITH asked AS MATERIALIZED (
    SELECT i.*, e.version, e.state, f.from_state, x.to_state, k.is_known, v.verdict, v.verdict = 'applied' AND NOT k.is_known AS taken,
           CASE WHEN v.verdict = 'applied' AND NOT k.is_known THEN p_fence | nextval('dedup.fence_counter') END AS fence,
           dedup.t_in(p_origin, dedup.after(p_now, p_windows[i.topic])) AS expires, dedup.t_in(p_origin, p_now + coalesce(least(i.lease, p_windows[i.topic]), 0)) AS ends,
           dedup.grant_meta(i.lease IS NOT NULL) AS meta
      FROM unnest(p_topic, p_entity, p_name, p_record, p_event, p_event_id, p_request, p_fp, p_lease, p_expected, p_occurred)
             WITH ORDINALITY i(topic, entity, name, record, event, event_id, request, fp, lease, expected, occurred, n)
      LEFT JOIN LATERAL (SELECT o.version, o.state FROM dedup.entities o WHERE o.digest = i.entity) e ON true
      CROSS JOIN LATERAL (SELECT dedup.stands_in(p_machines[i.topic], e.state, i.event) AS from_state OFFSET 0) f
      CROSS JOIN LATERAL (SELECT dedup.leads_to(p_machines[i.topic], f.from_state, i.event) AS to_state OFFSET 0) x
      CROSS JOIN LATERAL (SELECT i.n = ANY (p_known) OR EXISTS (SELECT 1 FROM unnest(p_segments) s(segment_id)
        CROSS JOIN LATERAL (SELECT 1 FROM dedup.claims c WHERE c.segment_id = s.segment_id AND c.digest = i.record LIMIT 1) c) AS is_known OFFSET 0) k
      CROSS JOIN LATERAL (SELECT CASE WHEN i.expected <> coalesce(e.version, 0) THEN 'conflict' WHEN x.to_state IS NULL THEN 'rejected' ELSE 'applied' END AS verdict OFFSET 0) v),
  changed AS (
    UPDATE dedup.entities e SET version = a.version + 1, state = a.to_state, changed_ms = p_now, final_ms = CASE WHEN dedup.is_final(p_machines[a.topic], a.to_state) THEN p_now END
      FROM asked a WHERE a.taken AND a.version IS NOT NULL AND e.digest = a.entity AND e.version = a.version AND e.state = a.state RETURNING 1),
  begun AS (
    INSERT INTO dedup.entities (digest, topic_id, version, changed_ms, final_ms, state, name)
      SELECT a.entity, p_ids[a.topic], 1, p_now, CASE WHEN dedup.is_final(p_machines[a.topic], a.to_state) THEN p_now END, a.to_state, a.name FROM asked a WHERE a.taken AND a.version IS NULL
      ON CONFLICT DO NOTHING RETURNING 1),
  had AS MATERIALIZED (SELECT (SELECT count(*) FROM changed) + (SELECT count(*) FROM begun) = (SELECT count(*) FROM asked a WHERE a.taken) AS ours),
  records AS (
    INSERT INTO dedup.claims (digest, fence, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta)
      SELECT a.record, a.fence, a.request, p_current, a.fp, dedup.t_in(p_origin, p_now), a.expires, a.ends, a.meta FROM asked a WHERE a.taken AND (SELECT ours FROM had)),
  events AS (
    INSERT INTO dedup.entity_events (entity, version, record, at_ms, occurred_ms, event, from_state, to_state, event_id, compensate)
      SELECT a.entity, coalesce(a.version, 0) + 1, a.record, p_now, a.occurred, a.event, a.from_state, a.to_state, a.event_id,
             dedup.compensation(p_machines[a.topic], a.from_state, a.event) FROM asked a WHERE a.taken AND (SELECT ours FROM had)),
  trimmed AS (
    DELETE FROM dedup.entity_events h USING asked a WHERE a.taken AND a.version >= (p_machines[a.topic] ->> 'history')::int AND h.entity = a.entity
       AND h.version <= a.version + 1 - (p_machines[a.topic] ->> 'history')::int RETURNING h.*),
  -- Cheaper than keep_decisions. If an event id was reused, unique_violation sends the caller there.
  decisions AS (
    INSERT INTO dedup.event_decisions (record, version, at_ms, check_ms, event, from_state, to_state, compensate)
      SELECT t.record, t.version, t.at_ms, dedup.next_decision_check(p_now, p_now), t.event, t.from_state,
             t.to_state, t.compensate FROM trimmed t)
  SELECT array_agg(a.n) FILTER (WHERE a.is_known), (SELECT ours FROM had), array_agg(a.n), array_agg(CASE WHEN NOT a.is_known THEN a.verdict END),
         array_agg(CASE WHEN a.taken THEN a.from_state END), array_agg(a.to_state), array_agg(coalesce(a.version, 0) + a.taken::int), array_agg(CASE WHEN a.state IS NOT NULL THEN a.from_state END),
         array_agg(CASE WHEN a.taken THEN 1 ELSE 7 END), array_agg(a.record), array_agg(a.fence), array_agg(a.request), array_agg(a.fp),
         array_agg(dedup.t_out(p_origin, a.expires)), array_agg(dedup.t_out(p_origin, a.ends)), array_agg(a.meta)
    INTO known, v_ours, n, verdict, from_state, to_state, version, state, kind, record, fence, request, fp, expires, ends, meta FROM asked a;
  IF NOT v_ours THEN RAISE lock_not_available; END IF;
END $$;

-- The call of a service instance. One row of the arrays is one event; those of one entity stand together, in their order. The first p_alone are the only ones of their
-- entities, of machines that go by arrival; these, and then the entities after them, are sorted by digest.
--   p_skip          ids of the filters used for all records; p_maybe_*: (event, segment, or minus an archive) pairs whose filter said "maybe"
--   p_machines      their topics, with the revisions the caller knows; p_topic: index into them, from 1
--   p_event_id, p_lease, p_expected, p_occurred, p_owner   null: none
-- status: as of decide_v2. n: which event a row answers, from 1 (one without a verdict answers none); verdict: as of `dedup.event_result`.
-- A held entity has all of its events
-- `busy`, and costs only itself. extras: by n, what few events have.
CREATE OR REPLACE FUNCTION dedup.apply_events_v1(p_home uuid, p_secret bytea, p_not_after bigint, p_skip uuid[], p_machines text[], p_revisions bigint[], p_alone int,
    p_topic int[], p_entity uuid[], p_name text[], p_record uuid[], p_event text[], p_event_id text[], p_request bigint[], p_fp int[], p_lease bigint[], p_expected bigint[], p_occurred bigint[],
    p_owner text[], p_maybe_item int[], p_maybe_segment int[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT n int[], OUT verdict text[], OUT replayed boolean[], OUT from_state text[], OUT to_state text[], OUT version bigint[],
    OUT applied_ms bigint[], OUT state text[], OUT kind int[], OUT digest uuid[], OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text, OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '25ms' AS $$
#variable_conflict use_column
DECLARE
  v_layout   record;
  d          record;
  a          record;
  g          record;
  v_fence    bigint;
  v_segments int[];
  v_archives int[];
  v_known    int[] := '{}';
  v_one_by_one int := p_alone;         -- events behind this one are looked at entity by entity,
  v_past     int[] := '{}';            -- and these, whose records count no more
  v_told     dedup.event_result[] := '{}';
  v_n        int[] := '{}';            -- which event each of these is of
  v_answers  dedup.event_result[];
  v_busy     dedup.event_result;
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1684366453, 1);   -- ROTATION: the layout below stays true until this transaction ends
  SELECT l.current_segment, l.next_segment, s.origin_ms, h.home_id, h.secret_id, (SELECT pos FROM dedup.forget_position) AS pos,
         dedup.live_segments(p_skip) AS segments, coalesce(dedup.live_archives(p_skip), '{}') AS archives
    INTO v_layout FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment CROSS JOIN dedup.home h;
  PERFORM dedup.guard_snapshot();
  home_ms := dedup.now_ms();
  incarnation := dedup.incarnation();
  IF v_layout.home_id <> p_home OR v_layout.secret_id <> p_secret THEN status := 'wrong-home'; RETURN; END IF;
  IF home_ms > p_not_after THEN status := 'too-late'; RETURN; END IF;
  SELECT array_agg(t.topic_id ORDER BY m.n) AS ids, array_agg(t.window_ms ORDER BY m.n) AS windows, array_agg(t.keep_key ORDER BY m.n) AS keep, array_agg(t.policies -> 'machine' ORDER BY m.n) AS machines
    INTO d FROM unnest(p_machines, p_revisions) WITH ORDINALITY m(name, revision, n)
    JOIN dedup.topics t ON t.name = m.name AND t.revision = m.revision AND NOT t.deleted AND t.revision > 0 AND dedup.is_machine(t.rules);
  IF d.ids IS NULL OR cardinality(d.ids) < cardinality(p_machines) THEN status := 'stale-topics'; RETURN; END IF;
  status := 'ok';
  as_of := v_layout.pos;
  v_fence := dedup.fence_base();
  -- What is known of a record from elsewhere than the segments that no filter excluded.
  IF p_maybe_item <> '{}' THEN
    v_known := ARRAY(SELECT l.n::int FROM dedup.look(p_record, '{}', p_maybe_item, p_maybe_segment) l WHERE l.n <= p_alone);
  END IF;
  IF v_layout.archives <> '{}' OR p_maybe_item <> '{}' THEN
    v_known := v_known || ARRAY(SELECT r.n::int FROM unnest(p_record[:p_alone]) WITH ORDINALITY r(record, n)
      CROSS JOIN LATERAL dedup.look_cold(r.record, v_layout.archives || ARRAY(SELECT x.archive_id FROM unnest(p_maybe_item, p_maybe_segment) m(item, place)
        JOIN dedup.archives x ON x.archive_id = -m.place AND x.state IN ('live', 'dead') AND NOT x.swept WHERE m.item = r.n), home_ms) c WHERE c.hit > 0);
  END IF;
  IF p_alone > 0 THEN
    BEGIN
      SELECT x.* INTO a FROM dedup.apply_alone(d.machines, d.ids, d.windows, p_topic[:p_alone], p_entity[:p_alone], p_name[:p_alone], p_record[:p_alone], p_event[:p_alone], p_event_id[:p_alone],
        p_request[:p_alone], p_fp[:p_alone], p_lease[:p_alone], p_expected[:p_alone], p_occurred[:p_alone], v_known, v_layout.segments, v_layout.current_segment, v_layout.origin_ms, v_fence, home_ms) x;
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
  v_segments := dedup.live_segments('{}');
  v_archives := coalesce(dedup.live_archives('{}'), '{}');
  IF v_known <> '{}' THEN
    SELECT array_agg(x.n) FILTER (WHERE f.kind <> 7), array_agg(dedup.repeated_event(f, o.previous -> x.record::text, (dedup.decision_of(x.entity, x.record)).d, x.request, x.fp)) FILTER (WHERE f.kind <> 7), array_agg(x.n) FILTER (WHERE f.kind = 7)
      INTO v_n, v_told, v_past
      FROM dedup.decide_rows(ARRAY(SELECT (row_number() OVER (ORDER BY k), p_record[k], 1, p_lease[k] IS NOT NULL, p_request[k], p_fp[k], d.windows[p_topic[k]], coalesce(p_lease[k], 0), 0, dedup.machine_rules())::dedup.question
               FROM unnest(v_known) k ORDER BY k), v_segments, v_archives, '{}', '{}', v_layout.current_segment, v_layout.origin_ms, v_layout.next_segment, v_fence, false) o
      CROSS JOIN LATERAL unnest(o.facts) f
      JOIN (SELECT k AS n, p_entity[k] AS entity, p_record[k] AS record, p_request[k] AS request, p_fp[k] AS fp FROM unnest(v_known) k) x ON x.record = f.digest;
  END IF;
  IF v_one_by_one < cardinality(p_entity) OR v_past <> '{}' THEN
    FOR g IN SELECT x.entity, min(x.topic) AS topic, min(x.name) AS name, array_agg(x.n::int ORDER BY x.n) AS n,
                    array_agg((x.record, x.event, x.event_id, x.request, x.fp, x.lease, x.expected, x.occurred, x.owner, NULL)::dedup.event ORDER BY x.n) AS events
               FROM unnest(p_topic, p_entity, p_name, p_record, p_event, p_event_id, p_request, p_fp, p_lease, p_expected, p_occurred, p_owner)
                      WITH ORDINALITY x(topic, entity, name, record, event, event_id, request, fp, lease, expected, occurred, owner, n)
              WHERE x.n > v_one_by_one OR x.n = ANY (v_past) GROUP BY x.entity ORDER BY x.entity LOOP
      BEGIN
        v_answers := dedup.apply_to_entity(d.machines[g.topic], d.ids[g.topic], d.windows[g.topic], g.entity, g.name, g.events, v_segments, v_archives,
          v_layout.current_segment, v_layout.origin_ms, v_layout.next_segment);
      EXCEPTION WHEN lock_not_available OR unique_violation THEN
        v_busy.verdict := 'busy';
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
  IF 1 = ANY (kind) THEN
    PERFORM dedup.topic_used(i, dedup.after(home_ms, w), home_ms) FROM unnest(d.ids, d.windows) t(i, w);
    IF EXISTS (SELECT 1 FROM unnest(p_lease) l WHERE l IS NOT NULL) THEN
      PERFORM dedup.keep_texts(kind, digest, fence, p_record, p_topic, ARRAY(SELECT generate_subscripts(d.ids, 1)), array_fill(true, ARRAY[cardinality(d.ids)]), d.ids, d.keep,
        array_agg(x.n::int ORDER BY x.n), array_agg('default'::text), array_agg(concat_ws('#', x.name, x.event_id) ORDER BY x.n), array_agg(x.owner ORDER BY x.n))
        FROM unnest(p_name, p_event_id, p_owner, p_lease) WITH ORDINALITY x(name, event_id, owner, lease, n) WHERE x.lease IS NOT NULL;
    END IF;
  END IF;
  home_ms := dedup.now_ms();
END $$;
GRANT EXECUTE ON FUNCTION dedup.apply_events_v1(uuid, bytea, bigint, uuid[], text[], bigint[], int, int[], uuid[], text[], uuid[], text[], text[], bigint[], int[], bigint[], bigint[], bigint[],
  text[], int[], int[]) TO dedup_service;
