-- Tracks the grants (`first` verdicts) of a key in its own home, to detect conflicts: two homes
-- granting it at overlapping times. That can happen when a fallback home decides keys on this
-- home's behalf, for example during an outage. It delivers its grants later, as journal entries
-- (entries.sql), and reconcile.sql then calls these functions. Requests and the janitor call them
-- when they replace or drop a record.
--
--   dedup.fact         A key's stored record, decoded (base/record.sql).
--   dedup.past_grants  The grants that were replaced or lost a conflict. Its row type describes any
--                      grant, stored or not. A grant excludes other owners until its until_ms.
--   dedup.taken        The grants that have arrived from fallback homes. decided_in and fence are
--                      the granting home and its fence, and home_fence is the fence in this home.
--
-- If a record in this home was created from such a grant, that grant is the record's origin. Its
-- row in dedup.taken is then marked with origin_until_ms > 0, the time until which it must be kept.

-- Returns the time before which all grants of fallback homes have arrived. Homes that stay silent
-- for a week are not waited for, because the rows of that time may be archived or dropped by then.
CREATE OR REPLACE FUNCTION dedup.reconciled_until() RETURNS bigint LANGUAGE sql VOLATILE AS $$
  SELECT least(
    greatest((SELECT r.until_ms FROM dedup.reconciled r), dedup.now_ms() - 604800000),
    dedup.now_ms()) $$;

CREATE OR REPLACE FUNCTION dedup.reconciled_until_v1() RETURNS bigint
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT dedup.reconciled_until() $$;
GRANT EXECUTE ON FUNCTION dedup.reconciled_until_v1() TO dedup_janitor;

-- Stores the time for reconciled_until. p_until comes from other homes' clocks, so a minute is
-- subtracted for their skew and open transactions.
CREATE OR REPLACE FUNCTION dedup.set_reconciled_v1(p_until bigint) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
  INSERT INTO dedup.reconciled (until_ms) VALUES (least(p_until, dedup.now_ms()) - 60000)
    ON CONFLICT (one) DO UPDATE SET until_ms = excluded.until_ms $$;
GRANT EXECUTE ON FUNCTION dedup.set_reconciled_v1(bigint) TO dedup_service;

-- Returns the value of origin_until_ms for a record. That is later than the record's expiry,
-- because an archive rounds the expiry up by at most a day.
CREATE OR REPLACE FUNCTION dedup.origin_until(first_seen bigint, expires bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN expires = dedup.forever() THEN expires
              ELSE expires + least(expires - first_seen, 86400000) END $$;

-- Stores p_grant as the origin of p_record, and maps the grant's claim token to the record's fence.
-- A grant that was read from an archive has the fence 0.
CREATE OR REPLACE FUNCTION dedup.set_origin(p_grant dedup.past_grants, p_record dedup.fact)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_until bigint := dedup.origin_until(p_record.first_seen,
    dedup.present_until(p_record.meta, p_record.expires, p_record.ends));
BEGIN
  INSERT INTO dedup.taken AS t (decided_in, fence, digest, home_fence, until_ms, first_seen_ms,
      expires_ms, origin_until_ms)
    VALUES (p_grant.decided_in, CASE p_grant.fence WHEN 0 THEN p_record.fence ELSE p_grant.fence END,
      p_grant.digest, p_record.fence, v_until, p_grant.first_seen_ms, p_grant.expires_ms, v_until)
    ON CONFLICT (decided_in, fence) DO UPDATE SET
      home_fence = excluded.home_fence,
      until_ms = greatest(t.until_ms, v_until),
      first_seen_ms = excluded.first_seen_ms,
      expires_ms = excluded.expires_ms,
      origin_until_ms = v_until;
END $$;

-- Returns one row: the grant from which a record stems. It has the home, fence and window of the
-- record's origin, or those of the record itself if it has no origin.
CREATE OR REPLACE FUNCTION dedup.grant_behind(p_record dedup.fact, p_rules int, p_owner text)
  RETURNS SETOF dedup.past_grants LANGUAGE sql STABLE AS $$
  SELECT p_record.digest, coalesce(origin.fence, p_record.fence),
         coalesce(origin.decided_in, (SELECT h.name FROM dedup.home h)), p_record.request_hash,
         coalesce(origin.first_seen_ms, p_record.first_seen),
         coalesce(origin.expires_ms, p_record.expires), p_record.ends, p_record.meta, p_owner,
         dedup.exclusive_until(p_record.meta, coalesce(origin.expires_ms, p_record.expires),
                               p_record.ends, p_rules),
         p_record.fingerprint, NULL::text AS topic, NULL::text AS grp, NULL::text AS key
    FROM (SELECT) one   -- yields a row even if there is no origin
    -- Match by first_seen, because operators change a record's fence. Stored times may be a second
    -- early, hence the margin of 2000 ms. An archived record (fence 0) was first seen at some time
    -- between first_seen and ends. Rows from earlier releases have no first_seen_ms.
    LEFT JOIN (
      SELECT * FROM dedup.taken arrived
       WHERE arrived.digest = p_record.digest
         AND (arrived.origin_until_ms > 0 OR arrived.first_seen_ms IS NULL)
         AND CASE
           WHEN arrived.first_seen_ms IS NULL THEN arrived.home_fence = p_record.fence
           WHEN p_record.fence = 0 THEN arrived.origin_until_ms > p_record.at_ms
             AND arrived.first_seen_ms BETWEEN p_record.first_seen - 2000 AND p_record.ends + 2000
             AND arrived.expires_ms <= p_record.expires   -- else it belongs to a later record
           ELSE abs(arrived.first_seen_ms - p_record.first_seen) < 2000 END
       ORDER BY arrived.first_seen_ms DESC
       LIMIT 1) origin ON true $$;

-- Like grant_behind, but looks up the record's owner itself.
CREATE OR REPLACE FUNCTION dedup.grant_of(p_record dedup.fact, p_rules int) RETURNS dedup.past_grants
  LANGUAGE plpgsql AS $$
DECLARE
  v_owner text := (dedup.read_text(p_record)).owner;
BEGIN
  RETURN (SELECT source_grant FROM dedup.grant_behind(p_record, p_rules, v_owner) source_grant);
END $$;

-- Unmarks the origins of records that were replaced or removed. Their rows stay for at most 30
-- days, the longest dedup.entry_retention_ms, so that an entry that is sent again is still
-- recognised.
CREATE OR REPLACE FUNCTION dedup.clear_origins(p_digests uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE dedup.taken t SET
    origin_until_ms = 0,
    until_ms = least(t.until_ms, dedup.now_ms() + 2592000000)
   WHERE t.digest = ANY (p_digests) AND t.origin_until_ms > 0;
END $$;

-- Keeps the grant of a record that is being replaced, until no journal can hold one that overlaps
-- it. This applies to every topic: an unreachable home may already have a new `consistency` for it.
CREATE OR REPLACE FUNCTION dedup.retire_grant(p_grant dedup.past_grants) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO dedup.past_grants VALUES (p_grant.*);
  PERFORM dedup.clear_origins(ARRAY[p_grant.digest]);
END $$;

-- Until when the key's past grants exclude other owners, or null if it has none.
CREATE OR REPLACE FUNCTION dedup.past_grants_until(p_digest uuid) RETURNS bigint
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  -- OFFSET 0 keeps max() off the index on until_ms; see base/planner.sql.
  RETURN (SELECT max(of_key.until_ms)
            FROM (SELECT past.until_ms FROM dedup.past_grants past
                   WHERE past.digest = p_digest OFFSET 0) of_key);
END $$;

-- Whether each grant began before the other had stopped excluding other owners.
CREATE OR REPLACE FUNCTION dedup.grants_overlap(p_grant dedup.past_grants, p_other dedup.past_grants)
  RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT p_grant.first_seen_ms < p_other.until_ms AND p_other.first_seen_ms < p_grant.until_ms $$;

-- Whether both were granted to retries of one request. An inbox receipt replaces the request hash
-- (base/record.sql), so a retry that has completed with one is reported as a false conflict.
CREATE OR REPLACE FUNCTION dedup.is_same_request(p_grant dedup.past_grants, p_other dedup.past_grants)
  RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT p_grant.request_hash = p_other.request_hash
     AND dedup.is_check(p_grant.meta) = dedup.is_check(p_other.meta) $$;

-- One side of a conflict, as the API returns it. Times are in ms.
CREATE OR REPLACE FUNCTION dedup.grant_json(p_grant dedup.past_grants) RETURNS jsonb
  LANGUAGE sql IMMUTABLE AS $$
  SELECT jsonb_build_object('decided_in', p_grant.decided_in, 'fence', p_grant.fence,
    'state', dedup.state_name(p_grant.meta), 'failed', dedup.is_failed(p_grant.meta),
    'first_seen', p_grant.first_seen_ms, 'ends', p_grant.ends_ms, 'owner', p_grant.owner) $$;

-- Stores a conflict if two grants overlap and are of different requests. Returns its id, or null.
CREATE OR REPLACE FUNCTION dedup.store_conflict(p_winner dedup.past_grants, p_loser dedup.past_grants)
  RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  v_id bigint;
BEGIN
  IF dedup.grants_overlap(p_winner, p_loser) AND NOT dedup.is_same_request(p_winner, p_loser) THEN
    INSERT INTO dedup.conflicts (found_ms, digest, topic, grp, key, sides)
      VALUES (dedup.now_ms(), p_winner.digest, coalesce(p_winner.topic, p_loser.topic),
        coalesce(p_winner.grp, p_loser.grp), coalesce(p_winner.key, p_loser.key),
        jsonb_build_array(dedup.grant_json(p_winner), dedup.grant_json(p_loser)))
      RETURNING id INTO v_id;
  END IF;
  RETURN v_id;
END $$;

-- Stores the conflicts of keys that this home has just granted again, with the new records p_facts.
-- A claim that lost a conflict can outlast the winner, and then overlaps this home's next grant.
CREATE OR REPLACE FUNCTION dedup.store_conflicts_of_regrants(p_topics dedup.topic_state[],
    p_requests dedup.request[], p_facts dedup.fact[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM dedup.past_grants past WHERE past.until_ms > p_facts[1].at_ms LIMIT 1;
  IF NOT FOUND THEN RETURN; END IF;
  -- Only a grant that lost in reconciliation has its topic set. OFFSET 0 and dedup.unindexed keep
  -- the lookup one probe of the index on digest per key.
  PERFORM dedup.store_conflict(dedup.grant_of(regrant.rec, p_topics[(regrant.req).topic].rules),
                              overlapping.lost)
     FROM (SELECT unnest(p_requests) AS req, unnest(p_facts) AS rec) regrant,
          LATERAL (SELECT past AS lost FROM dedup.past_grants past
                    WHERE past.digest = (regrant.rec).digest
                      AND dedup.unindexed(past.until_ms > (regrant.rec).at_ms)
                      AND past.topic IS NOT NULL
                   OFFSET 0) overlapping;
END $$;

-- Fills in until_ms for the grants that release 0.1.0-beta stored without it.
UPDATE dedup.past_grants SET until_ms = dedup.exclusive_until(meta, expires_ms, ends_ms, 0)
 WHERE until_ms = 0;
