-- Forget jobs, which delete the keys of a topic that were first seen in a range of time, so that
-- they can be accepted again. A service instance queues a job in each home (start_job_v1), and the
-- home's janitor runs it in steps (job_step_v1). Each home needs its own job, because one home's
-- grant of a key may lie inside the range while another's lies outside.
--
-- A key's record (base/record.sql; dedup.fact when decoded) names no topic, so a job goes through
-- the topic's texts: the rows of dedup.claim_texts with each record's group and key. A key can also
-- have further grants (`first` verdicts) from fallback homes, which decide while the key's own home
-- is unreachable. dedup.past_grants keeps those; see fallback/grants.sql.

-- Queues a job. Returns one of:
--   ok             also if the same job exists already
--   job-differs    another job has this id
--   keys-not-kept  the topic lacks keep_key = always, so its completed records have no texts
--   wrong-home, no-topic
CREATE OR REPLACE FUNCTION dedup.start_job_v1(p_home uuid, p_secret bytea, p_job uuid, p_topic text,
    p_group text, p_from bigint, p_to bigint, p_dry_run boolean, p_actor text, p_reason text)
  RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_no_digest constant uuid := '00000000-0000-0000-0000-000000000000';
  v_now       bigint := dedup.now_ms();
  v_topic     dedup.topics;
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN RETURN 'wrong-home'; END IF;
  SELECT topic_row.* INTO v_topic FROM dedup.topics topic_row
   WHERE topic_row.name = p_topic AND NOT topic_row.deleted;
  IF NOT FOUND THEN RETURN 'no-topic'; END IF;
  IF v_topic.keep_key <> 'always' THEN RETURN 'keys-not-kept'; END IF;
  -- The range excludes its end, and is cut off after now, so that later keys stay.
  INSERT INTO dedup.jobs (job_id, topic_id, topic, grp, from_ms, to_ms, dry_run, actor, reason,
      state, at_digest, looked, matched, created_ms, changed_ms)
    VALUES (p_job, v_topic.topic_id, p_topic, p_group, p_from, least(p_to, v_now + 1), p_dry_run,
      p_actor, p_reason, 'queued', v_no_digest, 0, 0, v_now, v_now)
    ON CONFLICT DO NOTHING;
  IF NOT FOUND THEN
    PERFORM FROM dedup.jobs j
      WHERE j.job_id = p_job AND j.topic = p_topic AND j.grp IS NOT DISTINCT FROM p_group
        AND j.from_ms = p_from AND j.to_ms = least(p_to, j.created_ms + 1) AND j.dry_run = p_dry_run;
    RETURN CASE WHEN FOUND THEN 'ok' ELSE 'job-differs' END;
  END IF;
  IF NOT p_dry_run THEN
    INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason)
      VALUES (v_now, p_actor, 'forget-job', p_topic, coalesce(p_group, ''), v_no_digest, p_reason);
  END IF;
  RETURN 'ok';
END $$;

-- Returns a job and its progress. `topic` is null if no job has this id.
CREATE OR REPLACE FUNCTION dedup.job_v1(p_home uuid, p_secret bytea, p_job uuid, OUT status text,
    OUT topic text, OUT grp text, OUT from_ms bigint, OUT to_ms bigint, OUT dry_run boolean,
    OUT state text, OUT looked bigint, OUT matched bigint, OUT created_ms bigint, OUT changed_ms bigint)
  LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT dedup.is_home(p_home, p_secret) THEN status := 'wrong-home'; RETURN; END IF;
  status := 'ok';
  SELECT j.topic, j.grp, j.from_ms, j.to_ms, j.dry_run, j.state, j.looked, j.matched,
         j.created_ms, j.changed_ms
    INTO topic, grp, from_ms, to_ms, dry_run, state, looked, matched, created_ms, changed_ms
    FROM dedup.jobs j WHERE j.job_id = p_job;
END $$;

-- Counts the keys that a job has skipped; see match_in_job.
CREATE OR REPLACE FUNCTION dedup.job_skipped_v1(p_job uuid, OUT unfinished bigint, OUT undated bigint)
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT coalesce(sum(j.unfinished), 0), coalesce(sum(j.undated), 0)
    FROM dedup.jobs j WHERE j.job_id = p_job $$;
GRANT EXECUTE ON FUNCTION dedup.start_job_v1, dedup.job_v1, dedup.job_skipped_v1 TO dedup_service;

-- Whether a time is in the job's range.
CREATE OR REPLACE FUNCTION dedup.is_in_job(p_job dedup.jobs, p_first_seen bigint) RETURNS boolean
  LANGUAGE sql IMMUTABLE AS $$
  SELECT p_first_seen >= p_job.from_ms AND p_first_seen < p_job.to_ms $$;

-- Turns a past grant into its key's record, after a job has removed the old record.
CREATE OR REPLACE FUNCTION dedup.restore_grant(p_grant dedup.past_grants, p_topic int)
  RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  v_record dedup.fact := (
    dedup.kind_found(), p_grant.digest, dedup.fence_base() | nextval('dedup.fence_counter'),
    p_grant.request_hash, p_grant.fingerprint, p_grant.first_seen_ms, p_grant.expires_ms,
    p_grant.ends_ms, p_grant.meta, dedup.now_ms());
BEGIN
  -- A running claim that this home granted keeps its fence, because its token must match the
  -- record. Only the tokens of other homes are mapped to a new fence, which set_origin stores in
  -- dedup.taken.
  IF dedup.is_running(p_grant.meta) AND p_grant.decided_in = (SELECT h.name FROM dedup.home h) THEN
    v_record.fence := p_grant.fence;
  END IF;
  DELETE FROM dedup.past_grants past
   WHERE past.digest = p_grant.digest AND past.decided_in = p_grant.decided_in
     AND past.fence = p_grant.fence;
  v_record.expires := greatest(v_record.expires, dedup.past_grants_until(p_grant.digest));
  PERFORM dedup.insert_copy(dedup.read_layout(), v_record, NULL);
  PERFORM dedup.store_grant_text(p_grant, v_record.fence, p_topic, NULL);
  PERFORM dedup.set_origin(p_grant, v_record);
END $$;

-- Forgets a key whose record is in the job's range, and keeps its grants outside that range. If one
-- of those is still valid, the best becomes the record: done before open before released
-- (row_precedence), and then the oldest. Every home runs the job for its own copy, so the other
-- homes must not follow this forget.
CREATE OR REPLACE FUNCTION dedup.forget_in_range(p_job dedup.jobs, p_digest uuid) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_outside dedup.past_grants[] := ARRAY(
    SELECT g FROM dedup.past_grants g
     WHERE g.digest = p_digest AND NOT dedup.is_in_job(p_job, g.first_seen_ms)
     ORDER BY g.until_ms <= dedup.now_ms(), dedup.row_precedence(g.meta), g.first_seen_ms);
BEGIN
  -- The journal queues the grants that this home made as a fallback for another home.
  DELETE FROM dedup.journal entry
   WHERE entry.digest = p_digest AND NOT dedup.is_in_delivery(entry)
     AND dedup.is_in_job(p_job, entry.first_seen_ms);
  PERFORM dedup.forget_here(p_digest);
  INSERT INTO dedup.past_grants SELECT * FROM unnest(v_outside);
  -- A past grant has its topic, group and key only if it lost to another home's grant or record.
  IF v_outside[1].until_ms > dedup.now_ms() AND v_outside[1].topic IS NOT NULL THEN
    PERFORM dedup.restore_grant(v_outside[1], p_job.topic_id);
  ELSE
    PERFORM dedup.note_forgotten(p_digest, dedup.now_ms());
  END IF;
END $$;

-- For a key whose record is outside the job's range, forgets the grants inside the range that lost
-- a conflict: they overlapped that record, which was kept. Also takes back the time that they added
-- to the record's window.
CREATE OR REPLACE FUNCTION dedup.forget_losers(p_job dedup.jobs, p_digest uuid) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_reservation bigint := dedup.reservation_of(p_digest);
  v_context     dedup.context := dedup.read_layout();
  v_found       dedup.found_record;
  v_record      dedup.fact;
BEGIN
  DELETE FROM dedup.past_grants g
   WHERE g.digest = p_digest AND dedup.is_in_job(p_job, g.first_seen_ms);
  v_found := dedup.segment_record(v_context, p_digest);
  v_record := v_found.fact;
  IF v_record.digest IS NULL THEN RETURN; END IF;
  v_record.expires := greatest((dedup.grant_of(v_record, 0)).expires_ms,
                               dedup.past_grants_until(p_digest));
  IF v_record.expires >= (v_found.fact).expires THEN RETURN; END IF;
  PERFORM dedup.remove_found(v_found);
  PERFORM dedup.insert_copy(v_context, v_record, v_reservation);
  PERFORM dedup.evict_from_caches(p_digest, dedup.now_ms());
END $$;

-- Whether a text belongs to the job's group, and has not been forgotten with its topic or group.
-- Such a forget leaves a floor: a fence below which all claims of that topic or group are void.
CREATE OR REPLACE FUNCTION dedup.is_in_job_group(p_job dedup.jobs, p_text dedup.claim_texts)
  RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (p_job.grp IS NULL OR p_text.grp = p_job.grp) AND NOT EXISTS (
    SELECT FROM dedup.floors f
     WHERE f.topic_id = p_text.topic_id AND f.grp IN ('', p_text.grp) AND p_text.fence < f.fence);
END $$;

-- Classifies the record of a text for a job, or returns null if it has expired or is outside the
-- range:
--   matched     the job forgets it
--   unfinished  it is in progress, in doubt or exhausted
--   undated     it is archived with a period that only overlaps the range
CREATE OR REPLACE FUNCTION dedup.match_in_job(p_context dedup.context, p_job dedup.jobs,
    p_text dedup.claim_texts)
  RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
  v_record dedup.fact := (dedup.segment_record(p_context, p_text.digest)).fact;
BEGIN
  IF dedup.is_present(v_record) THEN
    RETURN CASE
      WHEN NOT EXISTS (SELECT FROM dedup.segment_rows(p_context, ARRAY[p_text.digest]) stored
                        WHERE stored.fence = p_text.fence
                          AND dedup.is_in_job(p_job, stored.first_seen)) THEN NULL
      WHEN NOT dedup.is_done(v_record.meta)
        AND dedup.is_blocking((dedup.key_state(p_job.topic, p_text.digest)).state) THEN 'unfinished'
      ELSE 'matched' END;
  END IF;
  -- An archive knows only the period in which the key was first seen: from first_seen to `ends`.
  v_record := dedup.archived_fact(p_text.digest, p_context.archives, p_context.now_ms);
  RETURN CASE
    WHEN v_record.kind IS DISTINCT FROM dedup.kind_archived()
      OR v_record.ends < p_job.from_ms OR v_record.first_seen >= p_job.to_ms THEN NULL
    WHEN dedup.is_in_job(p_job, v_record.first_seen) AND dedup.is_in_job(p_job, v_record.ends)
      THEN 'matched'
    ELSE 'undated' END;
END $$;

-- Processes p_texts keys of the oldest unfinished job, and saves its progress in the same
-- transaction. `job` is null if there is none.
CREATE OR REPLACE FUNCTION dedup.job_step_v1(p_texts int, OUT job uuid, OUT matched bigint,
    OUT ended boolean)
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
  SET plan_cache_mode = force_generic_plan SET jit = off SET enable_seqscan = off
  SET enable_hashjoin = off SET enable_mergejoin = off SET lock_timeout = '1s' AS $$
DECLARE
  v_locked boolean := dedup.lock_layout();
  v_job    dedup.jobs;
  v_texts  dedup.claim_texts[];
  v_text   dedup.claim_texts;
  v_match  text;
BEGIN
  -- While `dedup reshard` moves keys here, only the changes of their source home may alter them.
  IF dedup.is_receiving() THEN RETURN; END IF;
  SELECT job_row.* INTO v_job FROM dedup.jobs job_row WHERE job_row.state <> 'done'
   ORDER BY job_row.created_ms, job_row.job_id LIMIT 1 FOR UPDATE;
  IF NOT FOUND THEN RETURN; END IF;
  job := v_job.job_id;
  matched := 0;
  v_texts := dedup.texts_of_topic(v_job.topic_id, v_job.at_digest, p_texts);
  FOREACH v_text IN ARRAY v_texts LOOP
    v_job.at_digest := v_text.digest;
    CONTINUE WHEN NOT dedup.is_in_job_group(v_job, v_text);
    v_match := dedup.match_in_job(dedup.read_layout(), v_job, v_text);
    IF v_match = 'unfinished' THEN
      v_job.unfinished := coalesce(v_job.unfinished, 0) + 1;
    ELSIF v_match = 'undated' THEN
      v_job.undated := coalesce(v_job.undated, 0) + 1;
    ELSIF v_match = 'matched' THEN
      matched := matched + 1;
      PERFORM dedup.forget_in_range(v_job, v_text.digest) WHERE NOT v_job.dry_run;
    ELSIF NOT v_job.dry_run AND EXISTS (
      SELECT FROM dedup.past_grants g
       WHERE g.digest = v_text.digest AND dedup.is_in_job(v_job, g.first_seen_ms))
    THEN
      PERFORM dedup.forget_losers(v_job, v_text.digest);
    END IF;
  END LOOP;
  ended := cardinality(v_texts) < p_texts;
  UPDATE dedup.jobs job_row
     SET state = CASE WHEN ended THEN 'done' ELSE 'running' END, at_digest = v_job.at_digest,
         looked = job_row.looked + cardinality(v_texts),
         matched = job_row.matched + job_step_v1.matched,
         unfinished = v_job.unfinished, undated = v_job.undated, changed_ms = dedup.now_ms()
   WHERE job_row.job_id = v_job.job_id;
  IF NOT v_job.dry_run THEN
    PERFORM pg_notify('dedup_forget', (SELECT p.pos::text FROM dedup.forget_position p));
  END IF;
END $$;
GRANT EXECUTE ON FUNCTION dedup.job_step_v1(int) TO dedup_janitor;
