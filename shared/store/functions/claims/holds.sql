-- Decides whether a claim is held, for lookups and for the functions that finish claims. A held
-- claim does not expire, but waits for a verification (verify.sql) or an operator. In a topic with
-- `on_failure: hold`, a claim is held if it is released as failed, or if its lease or window ends
-- while it is running.
--
-- The row keeps its original expiry, because nothing writes when a lease expires, and so that a
-- change of the policy rewrites no records. Instead, the lookup reports in the decoded record
-- (dedup.fact) that it never expires, so every verdict treats it correctly without knowing about
-- holds. Code that reads rows directly, such as an export, must test for holds itself.

-- Whether a claim would be held under that policy. `ends` is the end of its lease, and `expires`
-- the end of its window. An open claim is either running or stored as in_doubt (base/record.sql).
CREATE OR REPLACE FUNCTION dedup.is_overdue(meta int, expires bigint, ends bigint, now bigint)
  RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT dedup.is_open(meta) AND (NOT dedup.is_running(meta) OR now >= least(expires, ends)) $$;

-- `rules` are the topic's policy bits (base/record.sql). hold_from is when the topic got the hold
-- policy: claims that had expired by then stay expired.
CREATE OR REPLACE FUNCTION dedup.is_held(meta int, expires bigint, ends bigint, now bigint, rules int,
    hold_from bigint) RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT dedup.has_hold_policy(rules) AND dedup.is_overdue(meta, expires, ends, now)
     AND greatest(expires, ends) > hold_from $$;

-- is_held for a row of dedup.claims, whose times are offsets from its partition's origin_ms. The
-- topic comes from the claim's texts (its topic, group, key and owner; see texts.sql).
-- A claim is not held if an operator has deleted all keys of its topic or group. That
-- stores a minimum fence (fencing token) in dedup.floors, and claims with a lower one count as
-- deleted.
CREATE OR REPLACE FUNCTION dedup.is_held_row(p_row dedup.claims, p_now bigint) RETURNS boolean
  LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
  SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
  v_origin  bigint := (SELECT s.origin_ms FROM dedup.segments s WHERE s.segment_id = p_row.segment_id);
  v_expires bigint := dedup.t_out(v_origin, p_row.expires);
  v_ends    bigint := dedup.t_out(v_origin, p_row.ends);
BEGIN
  IF dedup.is_overdue(p_row.meta, v_expires, v_ends, p_now) IS NOT TRUE THEN RETURN false; END IF;
  -- OFFSET 0 keeps the read of the topic an index probe, instead of a join.
  RETURN EXISTS (
    SELECT FROM dedup.text_of_row(p_row) texts,
           LATERAL (SELECT * FROM dedup.topics t WHERE t.topic_id = texts.topic_id OFFSET 0) topic
     WHERE dedup.is_held(p_row.meta, v_expires, v_ends, p_now, topic.rules, topic.hold_from_ms)
       AND NOT topic.deleted
       AND NOT EXISTS (SELECT FROM dedup.floors floor
                        WHERE floor.topic_id = texts.topic_id AND floor.grp IN ('', texts.grp)
                          AND texts.fence < floor.fence));
END $$;

-- Makes a found record never expire, which is how the lookup reports that it is held.
CREATE OR REPLACE FUNCTION dedup.without_expiry(p_found dedup.found_record)
  RETURNS dedup.found_record LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  v_record dedup.fact := p_found.fact;
BEGIN
  v_record.expires := dedup.forever();
  p_found.fact := v_record;
  RETURN p_found;
END $$;

-- Undoes without_expiry: returns the record with the expiry that its row has. Use this for any
-- record that is written back.
CREATE OR REPLACE FUNCTION dedup.stored_fact(p_found dedup.found_record) RETURNS dedup.fact
  LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_record dedup.fact := p_found.fact;
BEGIN
  IF dedup.is_open(v_record.meta) AND v_record.expires = dedup.forever() THEN
    v_record.expires := (SELECT dedup.t_out(s.origin_ms, (p_found.stored).expires)
                           FROM dedup.segments s
                          WHERE s.segment_id = (p_found.stored).segment_id);
  END IF;
  RETURN v_record;
END $$;

-- Returns the expiry of a claim once its owner or an operator has finished it. A held claim gets a
-- whole new window, because its message is usually still waiting for redelivery. p_record has the
-- expiry of its row (see stored_fact), and its at_ms is the current time.
CREATE OR REPLACE FUNCTION dedup.expiry_after_hold(p_record dedup.fact, p_topic dedup.topics)
  RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    WHEN p_record.expires = dedup.forever() THEN p_record.expires
    WHEN dedup.is_held(p_record.meta, p_record.expires, p_record.ends, p_record.at_ms,
                       p_topic.rules, p_topic.hold_from_ms)
    THEN dedup.after(p_record.at_ms, greatest(p_topic.window_ms, p_record.expires - p_record.first_seen))
    ELSE p_record.expires END $$;

-- Extends two things that must last as long as a record, after expiry_after_hold has given it a new
-- window. One is the latest expiry of the topic's records (dedup.topic_use). The other exists only
-- if another region's database accepted the key, as during an outage of this one: the row of
-- dedup.taken that says which (fallback/grants.sql).
CREATE OR REPLACE FUNCTION dedup.record_new_window(p_record dedup.fact, p_topic_id int) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_until bigint := dedup.origin_until(p_record.first_seen, p_record.expires);
BEGIN
  PERFORM dedup.mark_topic_used(p_topic_id, p_record.expires, p_record.at_ms);
  UPDATE dedup.taken t
     SET expires_ms = p_record.expires,
         origin_until_ms = v_until,
         until_ms = greatest(t.until_ms, v_until)
   WHERE t.digest = p_record.digest AND t.origin_until_ms > 0;
END $$;
