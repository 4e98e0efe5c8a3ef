-- Normalizes a topic's failure policy, when a topic is saved and when `dedup migrate` upgrades a
-- home. `on_failure: hold` keeps the key of failed work in doubt. It is also stored as `on_lapse:
-- hold`, because the column dedup.topics.rules (the policy as bits) is generated from on_lapse.

-- Returns policies as they are stored: a hold sets both fields and removes `consistency`. Releases
-- up to 0.4.0 allowed on_lapse alone, and a hold together with a `consistency` that lets another
-- home decide keys. That home cannot know that a key is held.
CREATE OR REPLACE FUNCTION dedup.stored_policies(policies jsonb) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN 'hold' IN (policies ->> 'on_failure', policies ->> 'on_lapse')
              THEN policies - 'consistency' || '{"on_failure": "hold", "on_lapse": "hold"}'
              ELSE policies END $$;

-- Converts the topics that those releases stored, and returns a description of each change. All
-- homes compute the same result, so the topics' versions need not rise. The revision, this home's
-- change counter for a topic, keeps its sign, because a negative one stops the topic's requests
-- during a change (topics.sql).
CREATE OR REPLACE FUNCTION dedup.convert_hold_topics() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
  v_topic record;
BEGIN
  FOR v_topic IN
    SELECT * FROM dedup.topics stored
     WHERE stored.policies <> dedup.stored_policies(stored.policies)
     ORDER BY stored.name
  LOOP
    UPDATE dedup.topics stored
       SET policies = dedup.stored_policies(stored.policies),
           revision = sign(stored.revision) * dedup.changed('topics')
     WHERE stored.topic_id = v_topic.topic_id;
    CONTINUE WHEN v_topic.deleted;
    RETURN NEXT format('on_failure = hold%s for topic %s, which had %s',
      CASE WHEN v_topic.policies ? 'consistency' THEN ' and consistency = strong' END, v_topic.name,
      CASE WHEN v_topic.policies ? 'consistency'
           THEN 'a hold policy with consistency = ' || (v_topic.policies ->> 'consistency')
           ELSE 'only on_lapse = hold' END);
  END LOOP;
END $$;
