-- The call of a service instance for state machine events.

-- Returns nulls unless every machine has the revision that the instance knows.
CREATE OR REPLACE FUNCTION dedup.read_machines(p_names text[], p_revisions bigint[],
    OUT topics dedup.topic_state[], OUT ids int[], OUT windows bigint[], OUT definitions jsonb[])
  LANGUAGE plpgsql AS $$
BEGIN
  SELECT dedup.read_topics(p_names, p_revisions), array_agg(t.topic_id ORDER BY m.n),
         array_agg(t.window_ms ORDER BY m.n), array_agg(t.policies -> 'machine' ORDER BY m.n)
    INTO topics, ids, windows, definitions
    FROM unnest(p_names, p_revisions) WITH ORDINALITY m(name, revision, n)
    JOIN dedup.topics t ON t.name = m.name AND t.revision = m.revision AND dedup.is_machine(t.rules)
  HAVING count(*) = cardinality(p_names);
END $$;

-- The positions of the digests that have a record outside the segments that apply_alone searches.
CREATE OR REPLACE FUNCTION dedup.found_elsewhere(c dedup.context, p_digests uuid[], p_candidates uuid[],
    p_locations int[]) RETURNS int[] LANGUAGE plpgsql AS $$
BEGIN
  c.segments := '{}';
  RETURN ARRAY(
    SELECT f.ordinality::int
      FROM unnest(dedup.lookup(c, p_digests, p_candidates, p_locations)) WITH ORDINALITY f
     WHERE f.kind IS NOT NULL);
END $$;

-- The fields that few results have, as a JSON object by item.
CREATE OR REPLACE FUNCTION dedup.event_extras(p_items int[], p_results dedup.event_result[])
  RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  RETURN (
    SELECT jsonb_object_agg(x.item, jsonb_strip_nulls(jsonb_build_object(
             'compensate', x.compensate, 'changes', x.changes, 'previous', x.previous, 'owner', x.owner)))
      FROM unnest(p_items, p_results) x(item)
     WHERE num_nonnulls(x.compensate, x.changes, x.previous, x.owner) > 0);
END $$;

-- The arrays from p_topic to p_owner have one element per event, and an entity's events are in order.
--   p_alone     this many events come first: each is the only one of its entity, in a machine that
--               goes by arrival. They are sorted by entity, and so are the others
--   p_topic     the position in p_machines, from 1
--   p_skip      the Bloom filters that the instance probed; p_maybe_* are their hits
-- The status is as in decide_v3. In the result, n is the event that an element belongs to.
-- An element without a verdict is to be ignored.
CREATE OR REPLACE FUNCTION dedup.apply_events_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_skip uuid[], p_machines text[], p_revisions bigint[], p_alone int, p_topic int[], p_entity uuid[],
    p_name text[], p_record uuid[], p_event text[], p_event_id text[], p_request bigint[], p_fp int[],
    p_lease bigint[], p_expected bigint[], p_occurred bigint[], p_owner text[], p_maybe_item int[],
    p_maybe_segment int[], OUT status text, OUT as_of bigint, OUT incarnation int, OUT n int[],
    OUT verdict text[], OUT replayed boolean[], OUT from_state text[], OUT to_state text[],
    OUT version bigint[], OUT applied_ms bigint[], OUT state text[], OUT kind int[], OUT digest uuid[],
    OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[],
    OUT expires bigint[], OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text,
    OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_variable
DECLARE
  c            dedup.context := dedup.read_context(true);
  m            record := dedup.read_machines(p_machines, p_revisions);
  v_candidates uuid[] := ARRAY(SELECT p_record[unnest(p_maybe_item)]);
  v_locations  int[] := dedup.live_locations(c, p_skip, p_maybe_segment);
  v_times      bigint[] := array_fill(c.now_ms, ARRAY[p_alone]);
  v_known      int[];
  v_events     dedup.event[];
  v_repeated   record;
  v_others     record;
BEGIN
  home_ms := c.now_ms;
  incarnation := dedup.incarnation_of(c);
  status := coalesce(dedup.rejection(c, p_home, p_secret, p_not_after),
                     CASE WHEN m.topics IS NULL THEN 'stale-topics' ELSE 'ok' END);
  IF status <> 'ok' THEN RETURN; END IF;
  as_of := c.forget_pos;
  IF c.timeline > 2047 THEN PERFORM dedup.reject_timeline(c.timeline); END IF;
  c := dedup.without_filtered(c, p_skip);
  SELECT a.*, array_fill(false, ARRAY[p_alone]), v_times, v_times, v_times
    INTO v_known, n, verdict, from_state, to_state, version, state, kind, digest, fence, request_hash,
         fingerprint, expires, ends, meta, replayed, first_seen, applied_ms, at_ms
    FROM dedup.apply_alone(c, m.topics, m.definitions, m.ids, m.windows, p_topic[:p_alone],
           p_entity[:p_alone], p_name[:p_alone], p_record[:p_alone], p_event[:p_alone],
           p_event_id[:p_alone], p_request[:p_alone], p_fp[:p_alone], p_lease[:p_alone],
           p_expected[:p_alone], p_occurred[:p_alone], p_owner,
           dedup.found_elsewhere(c, p_record[:p_alone], v_candidates, v_locations)) a
   WHERE p_alone > 0 AND a.fence IS NOT NULL;
  IF v_known IS NOT NULL OR cardinality(n) IS DISTINCT FROM cardinality(p_entity) THEN
    v_events := ARRAY(SELECT ROW(e.*, NULL)::dedup.event FROM unnest(p_record, p_event, p_event_id,
                        p_request, p_fp, p_lease, p_expected, p_occurred, p_owner) e);
    v_repeated := dedup.decide_repeated_events(c, m.topics, m.windows, v_known, p_topic, p_entity, p_name,
      v_events, v_candidates, v_locations);
    v_others := dedup.apply_by_entity(dedup.with_locations(c, v_locations), m.topics, m.definitions,
      m.windows, v_repeated.expired || ARRAY(SELECT generate_subscripts(p_entity, 1) OFFSET cardinality(n)),
      p_topic, p_entity, p_name, v_events, p_alone > 0 AND n IS NULL);
    SELECT n || array_agg(x.item), verdict || array_agg(x.verdict), replayed || array_agg(x.replayed),
           from_state || array_agg(x.from_state), to_state || array_agg(x.to_state),
           version || array_agg(x.version), applied_ms || array_agg(x.at_ms), state || array_agg(x.state),
           kind || array_agg(f.kind), digest || array_agg(f.digest), fence || array_agg(f.fence),
           request_hash || array_agg(f.request_hash), fingerprint || array_agg(f.fingerprint),
           first_seen || array_agg(f.first_seen), expires || array_agg(f.expires),
           ends || array_agg(f.ends), meta || array_agg(f.meta), at_ms || array_agg(f.at_ms)
      INTO n, verdict, replayed, from_state, to_state, version, applied_ms, state, kind, digest, fence,
           request_hash, fingerprint, first_seen, expires, ends, meta, at_ms
      FROM unnest(v_repeated.items || v_others.items, v_repeated.results || v_others.results) x(item),
           LATERAL (SELECT (x.f).*) f;
    extras := dedup.event_extras(v_repeated.items || v_others.items, v_repeated.results || v_others.results);
  END IF;
  home_ms := dedup.now_ms();
END $$;

GRANT EXECUTE ON FUNCTION dedup.apply_events_v1 TO dedup_service;
