-- Instances of earlier releases pass and receive parallel arrays. These functions only convert.

-- With a null p_for, the keys are this home's own.
CREATE OR REPLACE FUNCTION dedup.stand_in_decide_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_skip uuid[], p_topics text[], p_revisions bigint[], p_topic int[], p_claim boolean[],
    p_window bigint[], p_lease bigint[], p_digest uuid[], p_terms int[], p_until bigint[],
    p_request bigint[], p_fp int[], p_maybe_item int[], p_maybe_segment int[], p_text_item int[],
    p_group text[], p_key text[], p_owner text[], p_for text,
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT kind int[], OUT digest uuid[],
    OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[],
    OUT expires bigint[], OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text,
    OUT r_digest uuid[], OUT r_status int[], OUT r_omitted boolean[], OUT r_keep bigint[],
    OUT r_media text[], OUT r_headers text[], OUT r_body bytea[], OUT home_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  v_candidates uuid[] := ARRAY(SELECT p_digest[unnest(p_maybe_item)]);
  v_requests   dedup.request[];
  v_rows       dedup.decide_row[];
  v_call       dedup.decide_row;
BEGIN
  -- If a topic changes after this statement, its revision no longer matches.
  v_requests := ARRAY(
    SELECT (i.digest, i.request, coalesce(nullif(p_window[i.terms], -1), t.window_ms), i.fp,
            p_topic[i.terms],
            CASE WHEN p_claim[i.terms] THEN coalesce(nullif(p_lease[i.terms], -1), t.lease_ms) END,
            i.until, CASE WHEN dedup.takes_issued_keys(t.rules) THEN i.until END,
            x.grp, x.key, x.owner)::dedup.request
      FROM unnest(p_digest, p_request, p_fp, p_terms, p_until)
             WITH ORDINALITY i(digest, request, fp, terms, until, n)
      FULL JOIN unnest(p_text_item, p_group, p_key, p_owner) x(n, grp, key, owner) ON x.n = i.n
      LEFT JOIN dedup.topics t ON t.name = p_topics[p_topic[i.terms]]
     ORDER BY i.n);
  IF p_for IS NULL THEN
    v_rows := ARRAY(SELECT dedup.decide_v3(p_home, p_secret, p_not_after, p_topics, p_revisions,
      p_skip, v_candidates, p_maybe_segment, p_digest, v_requests));
  ELSE
    v_rows := ARRAY(SELECT dedup.fallback_decide_v1(p_home, p_secret, p_not_after, p_topics,
      p_revisions, p_skip, v_candidates, p_maybe_segment, p_digest, v_requests, p_for));
  END IF;
  v_call := v_rows[cardinality(v_rows)];
  v_rows := trim_array(v_rows, 1);
  SELECT v_call.status, v_call.as_of, v_call.incarnation, v_call.home_ms,
         array_agg(f.kind), array_agg(f.digest), array_agg(f.fence), array_agg(f.request_hash),
         array_agg(f.fingerprint), array_agg(f.first_seen), array_agg(f.expires), array_agg(f.ends),
         array_agg(f.meta), array_agg(f.at_ms)
    INTO status, as_of, incarnation, home_ms,
         kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms
    FROM (SELECT g.*
            FROM unnest(v_call.fences) WITH ORDINALITY i(fence, n),
                 dedup.granted_fact(v_requests[i.n], i.fence, 1, v_call.at_ms, v_call.origin_ms) g
           WHERE i.fence IS NOT NULL
          UNION ALL
          SELECT CASE d.kind WHEN dedup.kind_contended() THEN dedup.kind_busy() ELSE d.kind END,
                 p_digest[d.item], d.fence, d.request_hash, d.fingerprint, d.first_seen, d.expires,
                 d.ends, d.meta, d.at_ms
            FROM unnest(v_rows) d) f;
  IF cardinality(v_rows) = 0 THEN RETURN; END IF;
  SELECT jsonb_build_object(
           'previous', jsonb_object_agg(p_digest[d.item], d.previous::jsonb)
                         FILTER (WHERE d.previous IS NOT NULL),
           'owners', jsonb_object_agg(p_digest[d.item], jsonb_build_object('owner', d.owner))
                       FILTER (WHERE d.owner IS NOT NULL))
    INTO extras FROM unnest(v_rows) d;
  SELECT array_agg(p_digest[d.item]), array_agg(d.result_status), array_agg(d.omitted),
         array_agg(d.keep_until_ms), array_agg(d.media_type), array_agg(d.headers), array_agg(d.body)
    INTO r_digest, r_status, r_omitted, r_keep, r_media, r_headers, r_body
    FROM unnest(v_rows) d WHERE d.omitted IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION dedup.decide_v2(p_home uuid, p_secret bytea, p_not_after bigint,
    p_skip uuid[], p_topics text[], p_revisions bigint[], p_topic int[], p_claim boolean[],
    p_window bigint[], p_lease bigint[], p_digest uuid[], p_terms int[], p_until bigint[],
    p_request bigint[], p_fp int[], p_maybe_item int[], p_maybe_segment int[], p_text_item int[],
    p_group text[], p_key text[], p_owner text[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT kind int[], OUT digest uuid[],
    OUT fence bigint[], OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[],
    OUT expires bigint[], OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT extras text,
    OUT r_digest uuid[], OUT r_status int[], OUT r_omitted boolean[], OUT r_keep bigint[],
    OUT r_media text[], OUT r_headers text[], OUT r_body bytea[], OUT home_ms bigint)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT * FROM dedup.stand_in_decide_v1(p_home, p_secret, p_not_after, p_skip, p_topics,
    p_revisions, p_topic, p_claim, p_window, p_lease, p_digest, p_terms, p_until, p_request, p_fp,
    p_maybe_item, p_maybe_segment, p_text_item, p_group, p_key, p_owner, NULL) $$;

CREATE OR REPLACE FUNCTION dedup.finish_arrays(p_digest uuid[], p_rows dedup.finish_row[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT outcome text[],
    OUT forgotten boolean[], OUT keeping int[], OUT digest uuid[], OUT fence bigint[],
    OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT home_ms bigint)
  LANGUAGE plpgsql AS $$
DECLARE
  v_call dedup.finish_row := p_rows[cardinality(p_rows)];
BEGIN
  SELECT v_call.status, v_call.as_of, v_call.incarnation, v_call.home_ms,
         array_agg(CASE d.status WHEN 'forgotten' THEN 'lease-lost' WHEN 'contended' THEN 'busy'
                                 ELSE d.status END),
         array_agg(d.status = 'forgotten'),
         array_agg(CASE d.result_kept WHEN 'limited' THEN 1 WHEN 'no' THEN 2 ELSE 0 END),
         array_agg(CASE WHEN d.fence IS NOT NULL THEN p_digest[d.item] END),
         array_agg(d.fence), array_agg(d.request_hash), array_agg(d.fingerprint),
         array_agg(d.first_seen), array_agg(d.expires), array_agg(d.ends), array_agg(d.meta),
         array_agg(d.at_ms)
    INTO status, as_of, incarnation, home_ms, outcome, forgotten, keeping,
         digest, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms
    FROM (SELECT * FROM unnest(p_rows) d WHERE d.item > 0 AND v_call.status = 'ok' ORDER BY d.item) d;
END $$;

CREATE OR REPLACE FUNCTION dedup.finish_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_op text, p_topic text[], p_group text[], p_digest uuid[], p_fence bigint[], p_failed boolean[],
    p_lease bigint[], p_note text[], p_hash uuid[], p_status int[], p_omitted boolean[],
    p_media text[], p_headers text[], p_body bytea[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT outcome text[],
    OUT forgotten boolean[], OUT keeping int[], OUT digest uuid[], OUT fence bigint[],
    OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT home_ms bigint)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT * FROM dedup.finish_arrays(p_digest, dedup.finish_v3(p_home, p_secret, p_not_after, p_op,
    ARRAY(SELECT ROW(r.*)::dedup.finish_item
            FROM unnest(p_digest, p_fence, p_failed, p_topic, p_group, p_lease, NULL::bigint[],
                        p_note, p_hash, p_status, p_omitted, p_media, p_headers, p_body) r))) $$;

CREATE OR REPLACE FUNCTION dedup.stand_in_finish_v1(p_home uuid, p_secret bytea, p_not_after bigint,
    p_op text, p_topic text[], p_group text[], p_digest uuid[], p_fence bigint[], p_failed boolean[],
    p_lease bigint[], p_note text[], p_hash uuid[], p_status int[], p_omitted boolean[],
    p_media text[], p_headers text[], p_body bytea[],
    OUT status text, OUT as_of bigint, OUT incarnation int, OUT outcome text[],
    OUT forgotten boolean[], OUT keeping int[], OUT digest uuid[], OUT fence bigint[],
    OUT request_hash bigint[], OUT fingerprint int[], OUT first_seen bigint[], OUT expires bigint[],
    OUT ends bigint[], OUT meta int[], OUT at_ms bigint[], OUT home_ms bigint)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT * FROM dedup.finish_arrays(p_digest, dedup.fallback_finish_v2(p_home, p_secret, p_not_after, p_op,
    ARRAY(SELECT ROW(r.*)::dedup.finish_item
            FROM unnest(p_digest, p_fence, p_failed, p_topic, p_group, p_lease, NULL::bigint[],
                        p_note, p_hash, p_status, p_omitted, p_media, p_headers, p_body) r))) $$;

GRANT EXECUTE ON FUNCTION dedup.decide_v2, dedup.stand_in_decide_v1, dedup.finish_v1,
  dedup.stand_in_finish_v1 TO dedup_service;

-- Instances up to release a5f59eaf send events in this form, and not sorted by entity. In the
-- result, n is the event that an element belongs to.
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
  SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
  -- If a machine changes after this, its revision no longer matches.
  v_windows bigint[] := (dedup.find_machines(p_machines, p_revisions)).windows;
  v_events  dedup.incoming_event[];
  v_items   int[];
  v_call    record;
BEGIN
  SELECT array_agg(i.v), array_agg(i.item) INTO v_events, v_items
    FROM (SELECT generate_subscripts(p_entity, 1) AS item,
                 (unnest(p_entity), unnest(p_name), unnest(p_topic), unnest(p_record), unnest(p_event),
                  unnest(p_event_id), unnest(p_request), unnest(p_fp), unnest(p_lease),
                  unnest(p_expected), unnest(p_occurred), unnest(p_owner))::dedup.incoming_event AS v
           ORDER BY unnest(p_entity), 1) i;
  v_call := dedup.apply_events_v2(p_home, p_secret, p_not_after, p_machines,
    CASE WHEN v_windows IS NOT NULL THEN p_revisions END, p_skip,
    ARRAY(SELECT p_record[unnest(p_maybe_item)]), p_maybe_segment, v_events);
  SELECT v_call.status, v_call.as_of, v_call.incarnation, v_call.home_ms,
         array_agg(i.item), array_agg((i.r).verdict), array_agg((i.r).replayed),
         array_agg((i.r).from_state), array_agg((i.r).to_state), array_agg((i.r).version),
         array_agg((i.r).at_ms), array_agg((i.r).state), array_agg((i.f).kind), array_agg((i.f).digest),
         array_agg((i.f).fence), array_agg((i.f).request_hash), array_agg((i.f).fingerprint),
         array_agg((i.f).first_seen), array_agg((i.f).expires), array_agg((i.f).ends),
         array_agg((i.f).meta), array_agg((i.f).at_ms),
         jsonb_object_agg(i.item, jsonb_strip_nulls(jsonb_build_object('compensate', (i.r).compensate,
           'changes', (i.r).changes, 'previous', (i.r).previous, 'owner', (i.r).owner)))
    INTO status, as_of, incarnation, home_ms, n, verdict, replayed, from_state, to_state, version,
         applied_ms, state, kind, digest, fence, request_hash, fingerprint, first_seen, expires, ends,
         meta, at_ms, extras
    FROM (SELECT u.item, u.r,
                 dedup.event_fact(u.v, u.r, u.fence, v_windows[(u.v).machine], v_call.origin_ms) AS f
            FROM (SELECT unnest(v_items) AS item, unnest(v_events) AS v, unnest(v_call.results) AS r,
                         unnest(v_call.fences) AS fence) u
           WHERE v_call.status = 'ok' OFFSET 0) i;
END $$;
GRANT EXECUTE ON FUNCTION dedup.apply_events_v1 TO dedup_service;

CREATE OR REPLACE FUNCTION dedup.sides_v1(OUT for_home text[], OUT apart boolean[], OUT epoch bigint[],
    OUT at_once boolean[], OUT heard_incarnation int[], OUT heard_pos bigint[], OUT entries bigint[],
    OUT age_ms bigint[], OUT in_home text[], OUT in_topic text[], OUT as_of_ms bigint, OUT conflicts bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  WITH s AS MATERIALIZED (SELECT * FROM dedup.fallback_states_v1())
  SELECT *
    FROM (SELECT array_agg(s.key_home), array_agg(s.is_unreachable), array_agg(s.epoch),
                 array_agg(s.is_eventual), array_agg(s.forget_incarnation), array_agg(s.forget_pos),
                 array_agg(s.entries), array_agg(s.age_ms) FROM s WHERE s.key_home IS NOT NULL) homes,
         (SELECT array_agg(s.key_home), array_agg(t) FROM s, unnest(s.topics) t) topics,
         (SELECT s.as_of_ms, s.conflicts FROM s LIMIT 1) own $$;
GRANT EXECUTE ON FUNCTION dedup.sides_v1 TO dedup_service;
