-- The conventions and helpers that all calls from service instances share, and dedup.finish_v3,
-- with which instances release and extend claims. A dedup.context is the state of the home at the
-- start of a call (claims/context.sql). A dedup.decision has a request's position in its batch, the
-- key's decoded record (a dedup.fact), and the previous attempt if the request replaced one.
--
-- Each call is one statement, and so one round trip. p_home and p_secret identify the home and
-- deployment that the instance expects, and p_not_after is the deadline on the home's clock. The
-- call returns rows for its items and then one row for itself:
--   status       ok, or why nothing was done: wrong-home, too-late, or stale-topics if the
--                instance's copy of a topic is outdated
--   as_of        the last position in the log of keys that operators have deleted. A later entry
--                for a key invalidates the result that the instance caches from this call
--   incarnation  a number that rises with every failover or restore (base/home.sql)
--   home_ms      the home's time
--   confirmed    false if no required standby has confirmed this primary (base/confirmed.sql)

-- Turns decisions into the rows that an instance receives. It adds the claim's owner and previous
-- attempt, which dedup.text_of reads (claims/texts.sql), and the stored result, and looks each up
-- only for the records that can have one. OFFSET 0 keeps those conditions inside the subqueries,
-- where they skip the lookup. kind_granted marks a record that this call wrote with the verdict
-- `first`.
CREATE OR REPLACE FUNCTION dedup.decision_rows(p_decisions dedup.decision[])
  RETURNS SETOF dedup.decide_row LANGUAGE sql STABLE AS $$
  SELECT decided.item, (decided.rec).kind, (decided.rec).fence, (decided.rec).request_hash,
         (decided.rec).fingerprint, (decided.rec).first_seen, (decided.rec).expires,
         (decided.rec).ends, (decided.rec).meta, (decided.rec).at_ms,
         CASE WHEN dedup.is_open((decided.rec).meta) THEN texts.owner END,
         -- The previous attempt.
         CASE WHEN (decided.rec).kind = dedup.kind_granted() THEN decided.previous
              WHEN dedup.is_running((decided.rec).meta)
                AND (decided.rec).at_ms < (decided.rec).ends THEN
                CASE WHEN dedup.attempt_of((decided.rec).meta) > 1
                     THEN dedup.as_previous(texts.replaced) END
              WHEN NOT dedup.is_done((decided.rec).meta) THEN
                dedup.attempt_json(decided.rec, texts.owner, texts.note)
                || jsonb_build_object('verification',
                                      dedup.verification_in(texts.replaced, decided.rec))
         END::text,
         result.status, result.omitted, result.keep_until_ms, result.media_type, result.headers,
         result.body,
         -- These belong to the call's last row.
         NULL::text AS status, NULL::bigint AS as_of, NULL::int AS incarnation,
         NULL::bigint AS home_ms, NULL::boolean AS confirmed, NULL::bigint AS origin_ms,
         NULL::bigint[] AS fences
    FROM unnest(p_decisions) decided(item, rec, previous)
    LEFT JOIN LATERAL (
      SELECT * FROM dedup.text_of((decided.rec).digest, (decided.rec).fence, (decided.rec).meta)
       WHERE (decided.rec).kind <> dedup.kind_granted() AND NOT dedup.is_done((decided.rec).meta)
      OFFSET 0) texts ON true
    LEFT JOIN LATERAL (
      SELECT * FROM dedup.result_of((decided.rec).digest, (decided.rec).fence, (decided.rec).at_ms)
       WHERE dedup.has_result((decided.rec).meta) OFFSET 0) result ON true $$;

-- The last row of a call that returns dedup.decide_row. The instance builds the records of new keys
-- from their fences, the call's time (at_ms) and the base time of stored times (origin_ms).
CREATE OR REPLACE FUNCTION dedup.decide_call_row(p_context dedup.context, p_status text,
    p_fences bigint[]) RETURNS dedup.decide_row LANGUAGE plpgsql AS $$
DECLARE
  v_row dedup.decide_row;
BEGIN
  v_row.status := p_status;
  v_row.at_ms := p_context.now_ms;
  v_row.origin_ms := p_context.origin_ms;
  v_row.fences := p_fences;
  v_row.as_of := p_context.forget_pos;
  v_row.incarnation := dedup.incarnation_of(p_context);
  v_row.home_ms := dedup.now_ms();
  v_row.confirmed := dedup.is_confirmed();
  RETURN v_row;
END $$;

-- The last row of a call that returns dedup.finish_row.
CREATE OR REPLACE FUNCTION dedup.finish_call_row(p_context dedup.context, p_status text)
  RETURNS dedup.finish_row LANGUAGE plpgsql AS $$
DECLARE
  v_row dedup.finish_row;
BEGIN
  v_row.status := p_status;
  v_row.as_of := p_context.forget_pos;
  v_row.incarnation := dedup.incarnation_of(p_context);
  v_row.home_ms := dedup.now_ms();
  v_row.confirmed := dedup.is_confirmed();
  RETURN v_row;
END $$;

-- Applies one operation to claims: complete, extend, one of the releases in claims/release.sql, or
-- not_happened, which reports that the work of a key in doubt never ran (claims/verify.sql).
-- Completions in a key's own home use complete_batch.sql instead.
CREATE OR REPLACE FUNCTION dedup.finish_v3(p_home uuid, p_secret bytea, p_not_after bigint,
    p_operation text, p_requests dedup.finish_item[])
  RETURNS dedup.finish_row[] LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET jit = off
  SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
  v_context dedup.context := dedup.read_context(true);
  v_status  text := coalesce(dedup.rejection(v_context, p_home, p_secret, p_not_after), 'ok');
  v_rows    dedup.finish_row[];
BEGIN
  IF v_status = 'ok' AND p_requests <> '{}' THEN
    v_rows := dedup.finish(v_context, p_operation, p_requests);
  END IF;
  RETURN v_rows || dedup.finish_call_row(v_context, v_status);
END $$;

GRANT EXECUTE ON FUNCTION dedup.finish_v3 TO dedup_service;
