-- Decides checks and claims: look up, grant the new keys, then handle the others.
--
-- The requests have distinct digests. They are sorted by digest, so that overlapping calls wait for
-- each other instead of deadlocking. The callers set lock_timeout and pin the query plans.

-- p_found is the result of dedup.lookup, if the caller already has one with records in it.
CREATE OR REPLACE FUNCTION dedup.decide(c dedup.context, p_topics dedup.topic_state[],
    p_requests dedup.request[], p_digests uuid[], p_candidates uuid[], p_locations int[],
    p_found dedup.fact[] DEFAULT NULL) RETURNS dedup.decisions LANGUAGE plpgsql AS $$
DECLARE
  v_fences bigint[];
  v_others dedup.decision[];
BEGIN
  FOR attempt IN 1..4 LOOP
    BEGIN
      IF p_found IS NULL OR attempt > 1 THEN
        p_found := dedup.lookup(c, p_digests, p_candidates, p_locations);
      END IF;
      v_fences := dedup.grant_keys(c, p_topics, p_requests, p_found, 1);
      IF array_position(v_fences, NULL) IS NOT NULL THEN
        v_others := dedup.decide_others(c, p_topics, p_requests, p_found, v_fences, p_locations);
      END IF;
      RETURN (v_fences, v_others)::dedup.decisions;
    EXCEPTION
      WHEN unique_violation THEN PERFORM dedup.require_fresh_snapshots();
      WHEN lock_not_available THEN EXIT WHEN dedup.is_sql_caller_open();
    END;
  END LOOP;
  RETURN dedup.decide_separately(dedup.with_locations(c, p_locations), p_topics, p_requests);
END $$;

-- Decides the requests that grant_keys left out.
CREATE OR REPLACE FUNCTION dedup.decide_others(c dedup.context, p_topics dedup.topic_state[],
    p_requests dedup.request[], p_found dedup.fact[], p_fences bigint[], p_locations int[])
  RETURNS dedup.decision[] LANGUAGE plpgsql AS $$
BEGIN
  RETURN ARRAY(
    SELECT CASE
             WHEN (i.f).kind IS NULL THEN
               (i.item, dedup.fact_without_record(dedup.kind_absent(), (i.r).digest, c.now_ms),
                NULL)::dedup.decision
             WHEN (i.f).kind = dedup.kind_found()
              AND dedup.changes_record(dedup.verdict_of(i.f, i.r, p_topics[(i.r).topic].rules)) THEN
               dedup.decide_key((SELECT dedup.with_locations(c, p_locations)), p_topics, i.r, i.item)
             ELSE (i.item, i.f, NULL)::dedup.decision END
      FROM (SELECT generate_subscripts(p_requests, 1) AS item, unnest(p_requests) AS r,
                   unnest(p_found) AS f, unnest(p_fences) AS fence) i
     WHERE i.fence IS NULL);
END $$;

-- Gives each request its own subtransaction, so that a locked key fails alone.
CREATE OR REPLACE FUNCTION dedup.decide_separately(c dedup.context, p_topics dedup.topic_state[],
    p_requests dedup.request[]) RETURNS dedup.decisions LANGUAGE plpgsql SET lock_timeout = '3ms' AS $$
DECLARE
  v_locked int := CASE WHEN dedup.is_sql_caller_open() THEN dedup.kind_busy()
                       ELSE dedup.kind_contended() END;
  v_others dedup.decision[];
BEGIN
  FOR i IN 1 .. cardinality(p_requests) LOOP
    v_others[i] := (i, dedup.fact_without_record(v_locked, p_requests[i].digest, NULL),
                    NULL)::dedup.decision;
    FOR attempt IN 1..4 LOOP
      BEGIN
        v_others[i] := dedup.decide_key(c, p_topics, p_requests[i], i);
        EXIT;
      EXCEPTION
        WHEN unique_violation THEN PERFORM dedup.require_fresh_snapshots();
        WHEN lock_not_available THEN EXIT;
      END;
    END LOOP;
  END LOOP;
  RETURN (array_fill(NULL::bigint, ARRAY[cardinality(p_requests)]), v_others)::dedup.decisions;
END $$;

-- After losing a key to a concurrent grant, only a new snapshot can see the winner's record.
CREATE OR REPLACE FUNCTION dedup.require_fresh_snapshots() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    RAISE serialization_failure USING HINT = 'Roll back and try again.',
      MESSAGE = 'could not serialize access: a concurrent transaction was granted this key';
  END IF;
END $$;

-- Adds the locations of a call's candidates to the segments and archives that are always searched.
CREATE OR REPLACE FUNCTION dedup.with_locations(c dedup.context, p_locations int[])
  RETURNS dedup.context LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_locations <> '{}' THEN
    c.segments := c.segments || ARRAY(SELECT DISTINCT l FROM unnest(p_locations) l WHERE l > 0);
    c.archives := c.archives || ARRAY(SELECT DISTINCT -l FROM unnest(p_locations) l WHERE l < 0);
  END IF;
  RETURN c;
END $$;
