-- Lets an operator find a key without knowing its topic or group. A key is stored only under its
-- digest, a hash of topic, group and key. The home therefore keeps a list of each topic's groups.
-- The service instance reads it (known_groups_v1), computes the key's digest for each pair, and
-- checks which of those exist (stored_keys_v1).

-- Records that a group uses a topic, for up to 1,000 groups.
CREATE OR REPLACE FUNCTION dedup.note_group(p_topic int, p_group text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM dedup.topic_groups g WHERE g.topic_id = p_topic AND g.grp = p_group) THEN
    RETURN;
  END IF;
  INSERT INTO dedup.topic_groups
    SELECT p_topic, p_group
     WHERE (SELECT count(*) FROM dedup.topic_groups g WHERE g.topic_id = p_topic) < 1000;
END $$;

-- Calls note_group for each pair of topic name and group. The list is only a search aid, so the
-- commit does not wait for the disk or a standby.
CREATE OR REPLACE FUNCTION dedup.note_groups_v1(p_topics text[], p_groups text[]) RETURNS boolean
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true);
  PERFORM dedup.note_group(t.topic_id, pair.grp)
     FROM unnest(p_topics, p_groups) pair(topic, grp)
     JOIN dedup.topics t ON t.name = pair.topic;
  RETURN true;
END $$;

-- Returns up to p_limit groups of these topics, other than the default one. Groups with open claims
-- come first. note_group may have missed those, because their claims can come from another home or
-- an older dedup.
CREATE OR REPLACE FUNCTION dedup.known_groups_v1(p_home uuid, p_secret bytea, p_topics text[], p_limit int)
  RETURNS TABLE (topic text, grp text, has_open_claims boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  PERFORM dedup.require_primary(p_home, p_secret);
  RETURN QUERY
  SELECT t.name, known.grp, bool_or(known.is_open)
    FROM dedup.topics t,
         -- Reads only each topic's latest 100,000 open claims per table, to bound the cost.
         LATERAL ((SELECT claim.grp, true AS is_open FROM dedup.unfinished_claims claim
                    WHERE claim.topic_id = t.topic_id AND claim.is_open
                    ORDER BY claim.list_order DESC LIMIT 100000)
                  UNION ALL
                  SELECT (in_row.claim).grp, true
                    FROM dedup.unfrozen_segments() segment,
                         LATERAL (SELECT * FROM dedup.claims_in_rows(segment, t.topic_id)
                                   ORDER BY stored_first_seen DESC LIMIT 100000) in_row
                  UNION ALL
                  SELECT noted.grp, false FROM dedup.topic_groups noted
                   WHERE noted.topic_id = t.topic_id) known
   WHERE t.name = ANY (p_topics) AND known.grp <> 'default'
   GROUP BY 1, 2
   ORDER BY 3 DESC, 1, 2
   LIMIT p_limit;
END $$;

-- Returns those of the digests that have a row in dedup.claims, or may be in an archive.
CREATE OR REPLACE FUNCTION dedup.stored_keys_v1(p_home uuid, p_secret bytea, p_digests uuid[])
  RETURNS SETOF uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET jit = off AS $$
BEGIN
  PERFORM dedup.lock_layout(), dedup.require_primary(p_home, p_secret);
  RETURN QUERY SELECT unnest(dedup.stored_keys(p_digests));
END $$;

GRANT EXECUTE ON FUNCTION dedup.note_groups_v1, dedup.known_groups_v1, dedup.stored_keys_v1 TO dedup_service;
