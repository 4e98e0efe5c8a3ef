-- Judges checks and claims whose keys may have records, and writes the outcome, for
-- dedup.decide_keys (decide.sql) and state machine events. To judge is to compare a request with
-- its key's record, by the rules in verdict.sql. The input is a dedup.found, which is the result of
-- a lookup (lookup.sql) and contains what is stored for each key, in decoded form (dedup.fact). The
-- output is a dedup.decisions: a fence (fencing token) for each new key, and a dedup.decision with
-- the resulting record for every other request.

-- Returns, for each request, its record and verdict, or null if it has no record. If a key is both
-- archived and in dedup.claims, the archived record is used only if the row is expired, released or
-- lapsed (its lease has expired).
CREATE OR REPLACE FUNCTION dedup.judge_records(p_topics dedup.topic_state[],
    p_requests dedup.request[], p_found dedup.found)
  RETURNS dedup.found_record[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_found IS NULL THEN RETURN NULL; END IF;
  -- Each OFFSET 0 makes the planner compute the subquery's columns once, instead of at every use.
  RETURN ARRAY(
    SELECT CASE WHEN (judged.archived).kind IS NOT NULL
                 AND coalesce(judged.verdict, 'expired') IN ('expired', 'released', 'lapsed')
                  THEN (judged.archived, NULL, true,
                        dedup.archived_verdict(judged.archived, judged.incoming))::dedup.found_record
                WHEN judged.verdict IS NOT NULL
                  THEN (judged.record, (judged.in_segment).stored, (judged.in_segment).is_frozen,
                        judged.verdict)::dedup.found_record END
      FROM (SELECT item.*,
                   CASE WHEN (item.record).kind IS NOT NULL
                        THEN dedup.verdict_of(item.record, item.incoming, item.rules) END AS verdict
              FROM (SELECT unnested.*, (unnested.in_segment).fact AS record,
                           p_topics[(unnested.incoming).topic].rules
                      FROM (SELECT unnest(p_requests) AS incoming,
                                   unnest(p_found.records) AS in_segment,
                                   unnest(p_found.archived) AS archived) unnested
                    OFFSET 0) item
            OFFSET 0) judged);
END $$;

-- Acts on the verdicts in p_records, the result of judge_records: grants new keys (stores them and
-- returns `first`), replaces records and renews leases (takeover.sql), each for all requests at
-- once. p_stored are the rows that the lookup read. Raises unique_violation or DD998
-- (dedup.raise_record_changed) if another transaction has changed one of the keys since.
CREATE OR REPLACE FUNCTION dedup.write_decisions(p_context dedup.context,
    p_topics dedup.topic_state[], p_requests dedup.request[], p_records dedup.found_record[],
    p_stored dedup.claims[]) RETURNS dedup.decisions LANGUAGE plpgsql AS $$
DECLARE
  v_fences          bigint[];
  v_decisions       dedup.decision[];
  v_granted_digests uuid[];   -- includes the keys whose records are replaced
  v_replaced_items  int[];
  v_renewed_items   int[];
BEGIN
  IF p_records IS NULL THEN
    v_fences := dedup.grant_keys(p_context, p_topics, p_requests);
    IF array_position(v_fences, NULL) IS NULL THEN
      RETURN (v_fences, v_decisions)::dedup.decisions;
    END IF;
  END IF;
  FOR v_item IN 1 .. cardinality(p_requests) LOOP
    CASE dedup.action_for(p_records[v_item].verdict, p_requests[v_item].first_until, p_context.now_ms)
      WHEN 'keep' THEN
        v_decisions := v_decisions || (v_item, p_records[v_item].fact, NULL)::dedup.decision;
      WHEN 'grant' THEN
        v_granted_digests := v_granted_digests || p_requests[v_item].digest;
      WHEN 'replace' THEN
        v_granted_digests := v_granted_digests || p_requests[v_item].digest;
        v_replaced_items := v_replaced_items || v_item;
      WHEN 'renew' THEN
        v_renewed_items := v_renewed_items || v_item;
      WHEN 'absent' THEN   -- the key has no live record, but the message is too old to be granted
        v_decisions := v_decisions || (v_item,
          dedup.fact_without_record(dedup.kind_absent(), p_requests[v_item].digest, p_context.now_ms),
          NULL)::dedup.decision;
    END CASE;
  END LOOP;
  IF v_fences IS NULL AND v_granted_digests IS NOT NULL THEN
    -- Placeholder rows from a switch of segments would block the inserts (grant.sql).
    PERFORM dedup.delete_reservations(p_context, p_stored, v_granted_digests);
    IF cardinality(v_granted_digests) IS DISTINCT FROM cardinality(v_replaced_items) THEN
      v_fences := dedup.grant_keys(p_context, p_topics, p_requests, p_records);
    END IF;
  END IF;
  IF v_replaced_items IS NOT NULL THEN
    v_decisions := v_decisions
      || dedup.replace_records(p_context, p_topics, p_requests, p_records, v_replaced_items);
  END IF;
  IF v_renewed_items IS NOT NULL THEN
    v_decisions := v_decisions || dedup.renew_leases(p_requests, p_records, v_renewed_items);
  END IF;
  RETURN (coalesce(v_fences, array_fill(NULL::bigint, ARRAY[cardinality(p_requests)])),
          v_decisions)::dedup.decisions;
END $$;

-- Looks up, judges and writes each request in its own subtransaction, so that a locked key fails
-- alone. Every request gets a decision, even for a new key, so the returned fences are all null.
CREATE OR REPLACE FUNCTION dedup.decide_separately(p_context dedup.context,
    p_topics dedup.topic_state[], p_requests dedup.request[])
  RETURNS dedup.decisions LANGUAGE plpgsql SET lock_timeout = '3ms' AS $$
DECLARE
  v_locked_kind int := CASE WHEN dedup.is_sql_caller_open() THEN dedup.kind_busy()
                            ELSE dedup.kind_contended() END;
  v_found       dedup.found;
  v_request     dedup.request;
  v_written     dedup.decisions;
  v_decision    dedup.decision;
  v_decisions   dedup.decision[];
BEGIN
  FOR v_item IN 1 .. cardinality(p_requests) LOOP
    v_request := p_requests[v_item];
    -- The key is reported as locked, unless an attempt succeeds.
    v_decision := (v_item, dedup.fact_without_record(v_locked_kind, v_request.digest, NULL), NULL);
    FOR v_attempt IN 1..4 LOOP
      BEGIN
        p_context.now_ms := dedup.now_ms();
        v_found := dedup.find_records(p_context, ARRAY[v_request.digest], NULL, NULL);
        v_written := dedup.write_decisions(p_context, p_topics, ARRAY[v_request],
          dedup.judge_records(p_topics, ARRAY[v_request], v_found), v_found.stored);
        v_decision.previous := v_written.others[1].previous;
        v_decision.fact := coalesce(v_written.others[1].fact,
          dedup.granted_fact(v_request, v_written.fences[1], 1, p_context.now_ms, p_context.origin_ms));
        EXIT;
      EXCEPTION
        WHEN unique_violation OR SQLSTATE 'DD998' THEN PERFORM dedup.require_fresh_snapshots();
        WHEN lock_not_available THEN EXIT;
      END;
    END LOOP;
    v_decisions[v_item] := v_decision;
  END LOOP;
  RETURN (array_fill(NULL::bigint, ARRAY[cardinality(p_requests)]), v_decisions)::dedup.decisions;
END $$;

-- Raises serialization_failure if the transaction keeps one snapshot throughout. If another
-- transaction has just accepted the key, only a new snapshot can see its record, so a retry would
-- not help.
CREATE OR REPLACE FUNCTION dedup.require_fresh_snapshots() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    RAISE serialization_failure USING HINT = 'Roll back and try again.',
      MESSAGE = 'could not serialize access: a concurrent transaction was granted this key';
  END IF;
END $$;

-- Makes the lookup search the locations of Bloom filter hits for every key, by adding them to the
-- context's lists. A location is the id of a segment (partition of dedup.claims) or the negated id
-- of an archive.
CREATE OR REPLACE FUNCTION dedup.with_locations(p_context dedup.context, p_locations int[])
  RETURNS dedup.context LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF p_locations <> '{}' THEN
    p_context.segments := p_context.segments
      || ARRAY(SELECT DISTINCT location FROM unnest(p_locations) location WHERE location > 0);
    p_context.archives := p_context.archives
      || ARRAY(SELECT DISTINCT -location FROM unnest(p_locations) location WHERE location < 0);
  END IF;
  RETURN p_context;
END $$;
