-- Lists and counts unfinished claims: for operators, for the gauge metrics, and before a topic is
-- changed. The cost depends on the claims in the requested states and on those in flight, but not
-- on the other keys of the home.
--
-- A claim is unfinished until it is completed. It is open while its owner has not released it, even
-- after its lease has expired. In a row, `ends` is the end of the lease and `expires` the end of
-- the window. `meta` and `rules` are bit fields with the record's state and the topic's policy
-- (base/record.sql).
--
-- Claims come from the table dedup.unfinished_claims, and from dedup.claims_in_rows
-- (claims/unfinished.sql). `enable_sort = off` makes the latter read its index in order.
--
-- OFFSET 0 keeps the planner from merging a subquery into the outer query, so that it is computed
-- first, or stays one index probe per row.

-- Returns a claim's state as in dedup.record_state, and whether it is held: kept in doubt by
-- `on_failure: hold`, so that it never expires. p_rules is the topic's policy, and p_hold_from the
-- time since which it holds failed work. Returns no row if an operator has deleted all keys of the
-- claim's topic or group (dedup.floors has the first fence after that), or if it is a copy that a
-- reshard left behind.
CREATE OR REPLACE FUNCTION dedup.listed_state(p_claim dedup.unfinished_claims, p_now bigint,
    p_rules int, p_hold_from bigint)
  RETURNS TABLE (state text, is_held boolean) LANGUAGE sql STABLE AS $$
  SELECT judged.state, judged.is_held
    FROM (SELECT dedup.record_state(p_claim.meta, expiry.expires, p_claim.ends, p_now, p_rules) AS state,
                 expiry.is_held
            -- Postgres inlines record_state only if its arguments are cheap, so they are computed
            -- first.
            FROM (SELECT holding.is_held,
                         CASE WHEN holding.is_held THEN dedup.forever() ELSE p_claim.expires END AS expires
                    FROM dedup.is_held(p_claim.meta, p_claim.expires, p_claim.ends, p_now, p_rules,
                                       p_hold_from) holding(is_held)
                  OFFSET 0) expiry
          OFFSET 0) judged
   WHERE (p_claim.has_key OR NOT dedup.is_unlisted_copy(p_claim.fence, judged.state))
     AND NOT EXISTS (SELECT FROM dedup.floors f
                      WHERE f.topic_id = p_claim.topic_id AND f.grp IN ('', p_claim.grp)
                        AND p_claim.fence < f.fence) $$;

-- Returns the claim's listed_state if it passes a list's filters, and otherwise no row. Its note
-- must match the regular expression p_note, its owner or active verifier must match p_owner, and
-- its group must be p_group, unless those are null.
CREATE OR REPLACE FUNCTION dedup.listed_if(p_claim dedup.unfinished_claims, p_now bigint, p_rules int,
    p_hold_from bigint, p_states text[], p_note text, p_owner text, p_group text)
  RETURNS TABLE (state text, is_held boolean) LANGUAGE sql STABLE AS $$
  SELECT listed.* FROM dedup.listed_state(p_claim, p_now, p_rules, p_hold_from) listed
   WHERE CASE WHEN listed.state <> ALL (p_states) OR p_claim.grp <> p_group THEN false
              WHEN p_note IS NULL AND p_owner IS NULL THEN true
              ELSE (SELECT (p_note IS NULL OR claim_text.note ~ p_note)
                       AND (p_owner IS NULL OR claim_text.owner ~ p_owner
                            OR dedup.active_verification_v1(p_claim.digest, p_claim.fence)::jsonb
                                 ->> 'owner' ~ p_owner)
                      FROM dedup.text_of(p_claim.digest, p_claim.fence, p_claim.meta) claim_text) END $$;

-- Keeps those of p_states that the topic's policy allows. `lapsed` means that the lease has expired
-- and the key may be retried.
CREATE OR REPLACE FUNCTION dedup.possible_states(p_states text[], p_rules int) RETURNS text[]
  LANGUAGE sql IMMUTABLE AS $$
  SELECT ARRAY(SELECT state FROM unnest(p_states) state
                WHERE CASE state WHEN 'in_doubt' THEN dedup.has_hold_policy(p_rules)
                                 WHEN 'lapsed' THEN NOT dedup.has_hold_policy(p_rules)
                                 WHEN 'exhausted' THEN dedup.max_attempts(p_rules) > 0
                                 ELSE true END) $$;

-- Returns a page of the claims in p_states (values of dedup.record_state) that follow the position
-- (p_after_topic, p_after). Topics are sorted by their id, and each topic's claims oldest first.
-- The function is STABLE and so reads one snapshot: it cannot miss a text that is being moved.
CREATE OR REPLACE FUNCTION dedup.list_claims(p_topics text[], p_states text[], p_note text, p_owner text,
    p_group text, p_after_topic int, p_after uuid, p_limit int, p_now bigint)
  RETURNS TABLE (topic_id int, list_order uuid, topic text, digest uuid, grp text, key text, owner text,
    note text, state text, fence bigint, first_seen bigint, expires bigint, ends bigint, meta int)
  LANGUAGE plpgsql STABLE AS $$
#variable_conflict use_column
DECLARE
  v_topic record;
  v_rows  int;
BEGIN
  FOR v_topic IN
    SELECT topic_row.topic_id, topic_row.name, topic_row.rules, topic_row.hold_from_ms,
           dedup.possible_states(p_states, topic_row.rules) AS states,
           CASE topic_row.topic_id WHEN p_after_topic THEN p_after
                ELSE '00000000-0000-0000-0000-000000000000' END AS after
      FROM dedup.topics topic_row
     WHERE topic_row.name = ANY (p_topics) AND topic_row.topic_id >= p_after_topic
     ORDER BY topic_row.topic_id
  LOOP
    CONTINUE WHEN v_topic.states = '{}';
    RETURN QUERY
    -- One ordered index scan for the open claims and one for the released ones, each only if
    -- needed.
    WITH open_or_released AS (
      SELECT page.*
        FROM (SELECT true WHERE v_topic.states <> '{released}'
              UNION ALL
              SELECT false WHERE 'released' = ANY (v_topic.states)) wanted(is_open),
             LATERAL (SELECT claim.*, listed.*
                        FROM dedup.unfinished_claims claim,
                             dedup.listed_if(claim, p_now, v_topic.rules, v_topic.hold_from_ms,
                                             v_topic.states, p_note, p_owner, p_group) listed
                       WHERE claim.topic_id = v_topic.topic_id AND claim.is_open = wanted.is_open
                         AND claim.list_order > v_topic.after
                       ORDER BY claim.list_order LIMIT p_limit) page),
    -- Claims that were released on their last attempt, if those scans miss them.
    exhausted AS (
      SELECT claim.*, listed.*
        FROM (SELECT * FROM dedup.unfinished_claims claim
               WHERE 'exhausted' = ANY (v_topic.states) AND 'released' <> ALL (v_topic.states)
                 AND claim.topic_id = v_topic.topic_id AND NOT claim.is_open
                 AND claim.attempt >= dedup.max_attempts(v_topic.rules)
              OFFSET 0) claim,
             dedup.listed_if(claim::dedup.unfinished_claims, p_now, v_topic.rules,
                             v_topic.hold_from_ms, v_topic.states, p_note, p_owner, p_group) listed
       WHERE claim.list_order > v_topic.after),
    -- These are all open.
    in_rows AS (
      SELECT page.*
        FROM dedup.unfrozen_segments() segment,
             LATERAL (SELECT (ordered.claim).*, listed.*
                        FROM (SELECT in_row.claim
                                FROM dedup.claims_in_rows(segment, v_topic.topic_id) in_row
                               WHERE in_row.stored_first_seen
                                  >= dedup.t_in(segment.origin_ms, dedup.first_seen_in(v_topic.after))
                               ORDER BY in_row.stored_first_seen, in_row.digest OFFSET 0) ordered,
                             dedup.listed_if(ordered.claim, p_now, v_topic.rules, v_topic.hold_from_ms,
                                             v_topic.states, p_note, p_owner, p_group) listed
                       WHERE (ordered.claim).list_order > v_topic.after
                       LIMIT p_limit) page
       WHERE v_topic.states <> '{released}')
    SELECT page.topic_id, page.list_order, v_topic.name, page.digest, page.grp,
           claim_text.key, claim_text.owner, claim_text.note, page.state, page.fence, page.first_seen,
           CASE WHEN page.is_held THEN dedup.forever() ELSE page.expires END, page.ends, page.meta
      FROM (SELECT * FROM open_or_released UNION ALL SELECT * FROM exhausted
            UNION ALL SELECT * FROM in_rows
             ORDER BY list_order LIMIT p_limit) page
      LEFT JOIN dedup.text_of(page.digest, page.fence, page.meta) claim_text ON true
     ORDER BY page.list_order;
    GET DIAGNOSTICS v_rows = ROW_COUNT;
    p_limit := p_limit - v_rows;
    EXIT WHEN p_limit = 0;
  END LOOP;
END $$;

-- The service's entry point to list_claims. To get the next page, pass the last row's topic_id and
-- list_order.
CREATE OR REPLACE FUNCTION dedup.open_claims_v2(p_home uuid, p_secret bytea, p_topics text[],
    p_states text[], p_note text, p_owner text, p_after_topic int, p_after uuid, p_limit int,
    p_group text)
  RETURNS TABLE (topic_id int, list_order uuid, topic text, digest uuid, grp text, key text,
    owner text, note text, state text, fence bigint, first_seen bigint, expires bigint, ends bigint,
    meta int, at_ms bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off SET enable_sort = off AS $$
DECLARE
  v_locked boolean := dedup.lock_layout();
  v_now    bigint := dedup.now_ms();
BEGIN
  PERFORM dedup.require_primary(p_home, p_secret);
  RETURN QUERY
  SELECT c.*, v_now
    FROM dedup.list_claims(p_topics, p_states, p_note, p_owner, p_group, p_after_topic, p_after,
                           p_limit, v_now) c;
END $$;

-- Counts the claims of each topic and state. It reads up to p_limit open claims of each topic, and
-- as many again from each segment: the oldest under `on_failure: hold`, so that no key in doubt
-- goes unnoticed, and otherwise the latest. It also reads up to p_limit exhausted claims, and the
-- latest p_released other released ones.
CREATE OR REPLACE FUNCTION dedup.claim_counts(p_topics int[], p_limit int, p_released int, p_now bigint)
  RETURNS TABLE (topic_id int, state text, claims bigint, first_seen bigint)
  LANGUAGE plpgsql STABLE SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
  SET enable_sort = off AS $$
#variable_conflict use_column
BEGIN
  RETURN QUERY
  WITH states AS (
    SELECT claim.topic_id, claim.first_seen, listed.*
      FROM dedup.topics t,
           LATERAL ((SELECT * FROM dedup.unfinished_claims claim
                      WHERE claim.topic_id = t.topic_id AND claim.is_open
                        AND dedup.has_hold_policy(t.rules)
                      ORDER BY claim.list_order
                      LIMIT p_limit)
                    UNION ALL
                    (SELECT * FROM dedup.unfinished_claims claim
                      WHERE claim.topic_id = t.topic_id AND claim.is_open
                        AND NOT dedup.has_hold_policy(t.rules)
                      ORDER BY claim.list_order DESC
                      LIMIT p_limit)
                    UNION ALL
                    (SELECT * FROM dedup.unfinished_claims claim
                      WHERE claim.topic_id = t.topic_id AND NOT claim.is_open
                        AND NOT dedup.is_last_attempt(claim.meta, t.rules)
                      ORDER BY claim.list_order DESC
                      LIMIT p_released)
                    UNION ALL
                    (SELECT * FROM dedup.unfinished_claims claim
                      WHERE claim.topic_id = t.topic_id AND NOT claim.is_open
                        AND claim.attempt >= nullif(dedup.max_attempts(t.rules), 0)
                      LIMIT p_limit)
                    OFFSET 0) claim,
           dedup.listed_state(claim::dedup.unfinished_claims, p_now, t.rules, t.hold_from_ms) listed
     WHERE t.topic_id = ANY (p_topics)
    UNION ALL
    SELECT t.topic_id, (in_row.claim).first_seen, listed.*
      FROM dedup.topics t, dedup.unfrozen_segments() segment,
           LATERAL ((SELECT claim FROM dedup.claims_in_rows(segment, t.topic_id)
                      WHERE dedup.has_hold_policy(t.rules)
                      ORDER BY stored_first_seen LIMIT p_limit)
                    UNION ALL
                    (SELECT claim FROM dedup.claims_in_rows(segment, t.topic_id)
                      WHERE NOT dedup.has_hold_policy(t.rules)
                      ORDER BY stored_first_seen DESC LIMIT p_limit)
                    OFFSET 0) in_row,
           dedup.listed_state(in_row.claim, p_now, t.rules, t.hold_from_ms) listed
     WHERE t.topic_id = ANY (p_topics))
  SELECT listed.topic_id, listed.state, count(*), min(listed.first_seen)
    FROM states listed WHERE listed.state <> 'expired' GROUP BY 1, 2;
END $$;

-- The number of claims in each state, for the console. p_limit is as in claim_counts.
CREATE OR REPLACE FUNCTION dedup.claim_counts_v1(p_home uuid, p_secret bytea, p_topics text[], p_limit int)
  RETURNS TABLE (state text, claims bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.lock_layout(), dedup.require_primary(p_home, p_secret);
  RETURN QUERY
  SELECT c.state, sum(c.claims)::bigint
    FROM dedup.claim_counts(ARRAY(SELECT t.topic_id FROM dedup.topics t WHERE t.name = ANY (p_topics)),
           p_limit, p_limit, dedup.now_ms()) c
   GROUP BY c.state;
END $$;

-- Counts all claims of a topic, or of one of its groups, that keep other workers from getting their
-- keys. `held` counts those that never expire. The numbers are null while `dedup migrate` is still
-- indexing the claims.
CREATE OR REPLACE FUNCTION dedup.count_unfinished(p_topic text, p_group text,
    OUT in_progress bigint, OUT in_doubt bigint, OUT exhausted bigint, OUT held bigint)
  LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
  v_topic dedup.topics := (
    SELECT topic_row FROM dedup.topics topic_row WHERE topic_row.name = p_topic);
  v_now   bigint := dedup.now_ms();
BEGIN
  IF EXISTS (SELECT FROM dedup.unfinished_backfill) THEN RETURN; END IF;
  SELECT count(*) FILTER (WHERE listed.state = 'in_progress'),
         count(*) FILTER (WHERE listed.state = 'in_doubt'),
         count(*) FILTER (WHERE listed.state = 'exhausted'),
         count(*) FILTER (WHERE listed.is_held)
    INTO in_progress, in_doubt, exhausted, held
    FROM (SELECT * FROM dedup.unfinished_claims claim
           WHERE claim.topic_id = v_topic.topic_id AND claim.is_open
          UNION ALL
          SELECT * FROM dedup.unfinished_claims claim
           WHERE claim.topic_id = v_topic.topic_id AND NOT claim.is_open
             AND claim.attempt >= nullif(dedup.max_attempts(v_topic.rules), 0)
          UNION ALL
          SELECT (in_row.claim).*
            FROM dedup.unfrozen_segments() segment,
                 dedup.claims_in_rows(segment, v_topic.topic_id) in_row
          OFFSET 0) claim,
         dedup.listed_state(claim::dedup.unfinished_claims, v_now, v_topic.rules,
                            v_topic.hold_from_ms) listed
   WHERE p_group IS NULL OR claim.grp = p_group;
END $$;

-- The service's entry point to count_unfinished. Returns no row while the numbers are unknown.
CREATE OR REPLACE FUNCTION dedup.count_unfinished_v1(p_home uuid, p_secret bytea, p_topic text, p_group text)
  RETURNS TABLE (in_progress bigint, in_doubt bigint, exhausted bigint)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.lock_layout(), dedup.require_primary(p_home, p_secret);
  RETURN QUERY
  SELECT c.in_progress, c.in_doubt, c.exhausted
    FROM dedup.count_unfinished(p_topic, p_group) c WHERE c.held IS NOT NULL;
END $$;

GRANT EXECUTE ON FUNCTION dedup.open_claims_v2, dedup.claim_counts_v1, dedup.count_unfinished_v1
  TO dedup_service;
