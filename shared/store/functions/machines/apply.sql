-- Events that are the only ones of their entities in a call, of machines that go by arrival: all in one statement. What it reads, entities and records, is of one moment;
-- an entity is changed only if it still is what was read, and its records are made with it alone, so nothing of either happened since. Events of which a record is there are
-- left out (`known`), as are those of p_known, found elsewhere. If an entity is locked or has changed, nothing is done and `fence` is null.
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
EXCEPTION WHEN lock_not_available OR unique_violation THEN
  fence := NULL;
END $$;

-- Decides the events at p_items, which have a record. `expired` lists those whose record no longer counts.
CREATE OR REPLACE FUNCTION dedup.decide_repeated_events(c dedup.context, p_topics dedup.topic_state[],
    p_windows bigint[], p_items int[], p_topic int[], p_entity uuid[], p_name text[],
    p_events dedup.event[], p_candidates uuid[], p_locations int[],
    OUT items int[], OUT results dedup.event_result[], OUT expired int[]) LANGUAGE plpgsql AS $$
DECLARE
  d dedup.decisions;
BEGIN
  IF p_items IS NULL THEN RETURN; END IF;
  d := dedup.decide_for_instance(c, p_topics,
    ARRAY(SELECT dedup.event_request(e.record, e.request, p_windows[p_topic[i]], e.fp, p_topic[i],
                                     e.lease_ms, 0, p_name[i], e.event_id, e.owner)
            FROM unnest(p_items) i, LATERAL (SELECT (p_events[i]).*) e),
    ARRAY(SELECT p_events[i].record FROM unnest(p_items) i), p_candidates, p_locations);
  SELECT array_agg(e.item) FILTER (WHERE e.has_record),
         array_agg(dedup.repeated_event(o.fact, o.previous,
                     (dedup.decision_of(p_entity[e.item], e.record)).d, e.request, e.fp))
           FILTER (WHERE e.has_record),
         array_agg(e.item) FILTER (WHERE NOT e.has_record)
    INTO items, results, expired
    FROM unnest(d.others) o,
         LATERAL (SELECT p_items[o.item] AS item, (p_events[p_items[o.item]]).*,
                         (o.fact).kind <> dedup.kind_absent() AS has_record) e;
END $$;

-- Applies the events at p_items, with one subtransaction per entity, so that a locked entity fails
-- alone. Once the call has met a lock, it waits less for further ones.
CREATE OR REPLACE FUNCTION dedup.apply_by_entity(c dedup.context, p_topics dedup.topic_state[],
    p_machines jsonb[], p_windows bigint[], p_items int[], p_topic int[], p_entity uuid[], p_name text[],
    p_events dedup.event[], p_met_lock boolean, OUT items int[], OUT results dedup.event_result[])
  LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
DECLARE
  g        record;
  v_locked dedup.event_result;
BEGIN
  IF p_met_lock THEN PERFORM set_config('lock_timeout', '3ms', true); END IF;
  FOR g IN
    SELECT p_entity[i] AS entity, min(p_topic[i]) AS topic, min(p_name[i]) AS name,
           array_agg(i ORDER BY i) AS items, array_agg(p_events[i] ORDER BY i) AS events
      FROM unnest(p_items) i
     GROUP BY 1
     ORDER BY 1
  LOOP
    BEGIN
      results := results || dedup.apply_to_entity(c, p_machines[g.topic], p_topics[g.topic],
                                                  p_windows[g.topic], g.entity, g.name, g.events);
    EXCEPTION WHEN lock_not_available OR unique_violation THEN
      v_locked.verdict := coalesce(v_locked.verdict,
                                   CASE WHEN dedup.is_sql_caller_open() THEN 'busy' ELSE 'contended' END);
      results := results || array_fill(v_locked, ARRAY[cardinality(g.items)]);
      PERFORM set_config('lock_timeout', '3ms', true);
    END;
    items := items || g.items;
  END LOOP;
END $$;
