-- Lets a request take over an existing record: a retry renews its own expired lease, or a new
-- request is granted the key: it gets `first`, and its record replaces the old one. judge.sql calls
-- these functions once it has the verdicts of a batch.
--
-- A dedup.found_record is the result of a lookup: the decoded record (`fact`), its row as it was
-- read (`stored`) and the verdict. p_items are the positions to handle in p_requests and p_records.

-- Renews the expired leases of claims that were retried with the same request id. Each claim keeps
-- its fence (fencing token) and attempt.
CREATE OR REPLACE FUNCTION dedup.renew_leases(p_requests dedup.request[],
    p_records dedup.found_record[], p_items int[]) RETURNS dedup.decision[] LANGUAGE plpgsql AS $$
DECLARE
  v_now       bigint := dedup.now_ms();
  v_item      int;
  v_request   dedup.request;
  v_record    dedup.fact;
  v_rows      dedup.claims[];
  v_renewed   dedup.fact[];
  v_decisions dedup.decision[];
BEGIN
  FOREACH v_item IN ARRAY p_items LOOP
    v_request := p_requests[v_item];
    v_record := dedup.stored_fact(p_records[v_item]);
    v_record.kind := dedup.kind_renewed();
    v_record.at_ms := v_now;
    v_record.ends := v_now + least(v_request.lease_ms, dedup.window_of(v_request, v_now));
    v_rows := v_rows || p_records[v_item].stored;
    v_renewed := v_renewed || v_record;
    -- Past its window the claim may still be held (holds.sql), so return the lookup's expiry.
    IF v_now >= v_record.expires THEN v_record.expires := p_records[v_item].fact.expires; END IF;
    v_decisions := v_decisions || (v_item, v_record, NULL)::dedup.decision;
  END LOOP;
  PERFORM dedup.update_rows(v_rows, v_renewed, 'keep');
  PERFORM dedup.index_claims(ARRAY(SELECT claim.digest FROM unnest(v_rows) claim));
  RETURN v_decisions;
END $$;

-- Deletes records whose window or lease has expired, or that were released, and their texts: the
-- group, key, owner and note (texts.sql). Copies each record to dedup.past_grants, because another
-- region's database may have accepted the same key, as during an outage, and that conflict must
-- still be detected when it reports the key (fallback/grants.sql). Returns, by request, the next
-- attempt's number and the dedup.attempt_json of the old one. After an expired window, the attempts
-- start again at 1.
CREATE OR REPLACE FUNCTION dedup.retire_records(p_topics dedup.topic_state[],
    p_requests dedup.request[], p_records dedup.found_record[], OUT attempts int[],
    OUT replaced jsonb[], OUT highest_fence bigint) LANGUAGE plpgsql AS $$
DECLARE
  v_digests uuid[];
BEGIN
  PERFORM dedup.delete_rows(array_agg(existing.stored), array_agg(existing.is_frozen))
     FROM unnest(p_records) existing;
  -- OFFSET 0 makes the planner extract each record once, instead of at every use.
  WITH old AS MATERIALIZED (
    SELECT item.record, item.verdict <> 'expired' AS in_window, p_topics[item.topic].rules,
           claim_text.owner, claim_text.note
      FROM (SELECT (pair.existing).fact AS record, (pair.existing).stored,
                   (pair.existing).verdict, (pair.incoming).topic
              FROM (SELECT unnest(p_records) AS existing, unnest(p_requests) AS incoming) pair
            OFFSET 0) item
      LEFT JOIN dedup.text_of_row(item.stored) claim_text ON true),
  retired AS (
    INSERT INTO dedup.past_grants
      SELECT past_grant.*
        FROM old prior, dedup.grant_behind(prior.record, prior.rules, prior.owner) past_grant
       WHERE NOT dedup.is_machine(prior.rules))
  SELECT array_agg(CASE WHEN prior.in_window
                        THEN dedup.attempt_of((prior.record).meta) + 1 ELSE 1 END),
         array_agg(CASE WHEN prior.in_window
                        THEN dedup.attempt_json(prior.record, prior.owner, prior.note) END),
         max((prior.record).fence), array_agg((prior.record).digest)
    INTO attempts, replaced, highest_fence, v_digests
    FROM old prior;
  -- clear_origins removes the note of which other database, if any, had accepted each old record.
  PERFORM dedup.clear_origins(v_digests), dedup.delete_texts(v_digests);
END $$;

-- Deletes the old records, and grants their keys to the requests.
CREATE OR REPLACE FUNCTION dedup.replace_records(p_context dedup.context,
    p_topics dedup.topic_state[], p_requests dedup.request[], p_records dedup.found_record[],
    p_items int[]) RETURNS dedup.decision[] LANGUAGE plpgsql AS $$
DECLARE
  v_retired record;
  v_fences  bigint[];
  v_granted dedup.fact[];
BEGIN
  SELECT array_agg(p_requests[chosen]), array_agg(p_records[chosen]) INTO p_requests, p_records
    FROM unnest(p_items) chosen;
  v_retired := dedup.retire_records(p_topics, p_requests, p_records);
  -- An old record may have ended after p_context was read. Its fence may even have a later epoch,
  -- the counter in a fence's highest bits (base/home.sql). Read the time and the epoch again, so
  -- that the new grant has a later time and a higher fence.
  p_context.now_ms := dedup.now_ms();
  IF dedup.fence_epoch(v_retired.highest_fence) > p_context.epoch THEN
    SELECT h.epoch, dedup.timeline() INTO p_context.epoch, p_context.timeline FROM dedup.home h;
  END IF;
  v_fences := dedup.grant_keys(p_context, p_topics, p_requests, p_attempts => v_retired.attempts,
                               p_replaced => v_retired.replaced);
  v_granted := ARRAY(
    SELECT dedup.granted_fact(unnest(p_requests), unnest(v_fences), unnest(v_retired.attempts),
                              p_context.now_ms, p_context.origin_ms));
  PERFORM dedup.store_conflicts_of_regrants(p_topics, p_requests, v_granted);
  RETURN ARRAY(
    SELECT (chosen.item, chosen.granted, dedup.as_previous(chosen.replaced))::dedup.decision
      FROM (SELECT unnest(p_items) AS item, unnest(v_granted) AS granted,
                   unnest(v_retired.replaced) AS replaced) chosen);
END $$;
