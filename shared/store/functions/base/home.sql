-- Creates and verifies the identity of a home (this database), which is the one row of dedup.home.
-- `dedup migrate` creates that row. Service instances and janitors check it, so that they never use
-- the wrong database.
--
-- The row also has two counters that keep fences (the fencing tokens of accepted keys) rising when
-- commits are lost. The epoch rises with a restore, import or reshard, and the timeline with a
-- failover (timeline.sql). Together they are the high bits of every fence. The timeline has 11
-- bits, so the incarnation, epoch * 2048 + timeline, is one number that reveals any of those
-- events.

-- `dedup migrate` calls this on every run, after installing the functions. The first run gives the
-- home its identity and first segments (partitions of dedup.claims). Later runs verify that the
-- configuration still matches that identity; region prefixes may only be added. p_min_client is the
-- oldest program version that may connect, and p_functions the hash of these files.
CREATE OR REPLACE FUNCTION dedup.init_home(p_name text, p_region text, p_prefixes text[],
    p_secret bytea, p_schema int, p_min_client int, p_functions text) RETURNS void
  LANGUAGE plpgsql AS $$
DECLARE
  v_home dedup.home;
BEGIN
  SELECT * INTO v_home FROM dedup.home;
  IF FOUND THEN
    IF v_home.name <> p_name OR v_home.region <> p_region THEN
      RAISE EXCEPTION
        'this database belongs to home "%" in region "%", but the configuration expects "%" in "%"',
        v_home.name, v_home.region, p_name, p_region;
    END IF;
    IF p_secret IS NOT NULL AND v_home.secret <> p_secret THEN
      RAISE EXCEPTION
        'this database was initialized with a different secret; DEDUP_SECRET must be the same for all homes';
    END IF;
    IF NOT v_home.prefixes <@ p_prefixes THEN
      RAISE EXCEPTION 'prefixes cannot be removed: this home has %, but the configuration lists %',
        v_home.prefixes, p_prefixes;
    END IF;
    UPDATE dedup.home
       SET prefixes = p_prefixes, schema = p_schema, min_client = p_min_client,
           functions = p_functions;
    PERFORM dedup.choose_timeline();
  ELSE
    -- 54 and 92 are HMAC's inner and outer pad bytes, 0x36 and 0x5c.
    INSERT INTO dedup.home (name, region, prefixes, secret, secret_id, inner_pad, outer_pad,
        schema, min_client, functions)
      VALUES (p_name, p_region, p_prefixes, p_secret,
              substring(sha256('dedup-secret-id'::bytea || p_secret) FOR 8),
              dedup.pad(p_secret, 54), dedup.pad(p_secret, 92), p_schema, p_min_client, p_functions);
    PERFORM dedup.choose_timeline();
    INSERT INTO dedup.heartbeat (at, timeline) VALUES ('-infinity', dedup.timeline());
    PERFORM dedup.prepare_segment_v1();
    UPDATE dedup.segments SET state = 'open', opened_at_ms = origin_ms WHERE segment_id = 1;
    INSERT INTO dedup.layout (current_segment, generation) VALUES (1, 1);
    PERFORM dedup.prepare_segment_v1();
  END IF;
  PERFORM dedup.create_sql_counters();
END $$;

-- Returns the incarnation, which only increases, or 0 on a standby. Cache entries with a lower
-- incarnation are invalid, and a server that reports a lower one is an old primary. Most calls need
-- it, so it is in PL/pgSQL, which caches its plans.
CREATE OR REPLACE FUNCTION dedup.incarnation() RETURNS int LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  IF pg_is_in_recovery() THEN RETURN 0; END IF;
  RETURN (SELECT h.epoch * 2048 + dedup.timeline_of(h.timeline, h.timeline_boot, false)
            FROM dedup.home h);
END $$;

-- Raises an error if the schema is incomplete, or the home is suspended because other homes know of
-- a later state of it, as after a restore (admin/ownership.sql).
CREATE OR REPLACE FUNCTION dedup.require_unsuspended() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  v_reason      text;
  v_is_verified boolean;
BEGIN
  SELECT h.suspended, dedup.is_verified(h.tableoid, h.verified_table, h.verified_start)
    INTO v_reason, v_is_verified FROM dedup.home h;
  IF v_is_verified IS NOT TRUE THEN v_reason := coalesce(dedup.schema_problem(), v_reason); END IF;
  IF v_reason IS NOT NULL THEN RAISE EXCEPTION USING ERRCODE = 'DD002', MESSAGE = v_reason; END IF;
  RETURN true;
END $$;

-- The high bits of a fence that is issued now. Raises an error on a standby, or if the timeline
-- does not fit, because wrapping around would repeat fences. The epoch must then be raised.
CREATE OR REPLACE FUNCTION dedup.fence_base() RETURNS bigint LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_epoch    int;
  v_timeline int;
BEGIN
  SELECT h.epoch, dedup.timeline_of(h.timeline, h.timeline_boot, h.timeline_boot IS NULL)
    INTO v_epoch, v_timeline FROM dedup.home h;
  IF v_timeline NOT BETWEEN 1 AND 2047 THEN PERFORM dedup.reject_timeline(v_timeline); END IF;
  RETURN dedup.fence_prefix(v_epoch, v_timeline);
END $$;

-- Like dedup.incarnation, but 0 if the timeline is unusable. The commands that repair the timeline
-- must still be able to connect.
CREATE OR REPLACE FUNCTION dedup.incarnation_or_zero() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.timeline();
  RETURN dedup.incarnation();
EXCEPTION WHEN SQLSTATE 'DD002' OR object_not_in_prerequisite_state THEN
  RETURN 0;
END $$;

-- Returns the epoch, or raises an error if it exceeds a fence's 8 bits. The CHECK constraint of
-- dedup.home would also fail, but its error prints the whole row, including the secret.
CREATE OR REPLACE FUNCTION dedup.checked_epoch(p_epoch int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
  IF p_epoch > 255 THEN
    RAISE EXCEPTION 'the epoch cannot rise above 255, because fences would repeat; nothing was changed';
  END IF;
  RETURN p_epoch;
END $$;

-- Returns the identity and settings that a program checks when it connects. Only the service role
-- may read the secret (its instances compute digests). secret_id identifies the deployment, so a
-- copy of the database reports its own id; see admin/copies.sql. A program that states its version
-- (programs.sql) compares min_client itself.
CREATE OR REPLACE FUNCTION dedup.hello_v1()
  RETURNS TABLE (home_id uuid, name text, region text, prefixes text[], secret_id bytea,
    secret bytea, epoch int, schema int, min_client int, home_ms bigint, incarnation int,
    in_recovery boolean, fsync boolean, full_page_writes boolean, synchronous_commit text,
    encoding text, standbys text, node text, functions text)
  LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.home_id, h.name, h.region, h.prefixes, coalesce(h.copy_id, h.secret_id), h.secret,
         h.epoch, h.schema, h.min_client, dedup.now_ms(), dedup.incarnation_or_zero(),
         pg_is_in_recovery(), current_setting('fsync')::boolean,
         current_setting('full_page_writes')::boolean, current_setting('synchronous_commit'),
         current_setting('server_encoding'), current_setting('synchronous_standby_names'),
         current_setting('cluster_name'), h.functions
    FROM dedup.home h
   WHERE CASE WHEN dedup.stated_client_version() IS NULL THEN dedup.require_supported_program()
              ELSE true END $$;

GRANT EXECUTE ON FUNCTION dedup.hello_v1() TO dedup_service;

-- Returns the identity of this home, without its secret. home_id is its original id, which its
-- Bloom filters carry even after a reshard or recovery has given it a new one.
CREATE OR REPLACE FUNCTION dedup.home_v1(OUT home_id uuid, OUT name text, OUT region text,
    OUT secret_id bytea, OUT schema int, OUT min_client int, OUT in_recovery boolean,
    OUT home_ms bigint, OUT functions text)
  LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM dedup.require_supported_program();
  SELECT coalesce(h.first_home_id, h.home_id), h.name, h.region, h.secret_id, h.schema, h.min_client,
         pg_is_in_recovery(), dedup.now_ms(), h.functions
    INTO home_id, name, region, secret_id, schema, min_client, in_recovery, home_ms, functions
    FROM dedup.home h;
END $$;
GRANT EXECUTE ON FUNCTION dedup.home_v1() TO dedup_janitor;

-- Raises the epoch, which is the highest part of every fence, and so invalidates all cache entries
-- of this home. The schema's owner calls it after a restore that starts no new timeline (from a
-- dump or a copied data directory), because fences could otherwise be issued twice.
CREATE OR REPLACE FUNCTION dedup.raise_epoch_v1(p_reason text) RETURNS int
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_epoch int;
BEGIN
  IF coalesce(p_reason, '') = '' THEN RAISE EXCEPTION 'a reason is required'; END IF;
  -- Running calls continue with the old epoch, whose fences are lower. A call that replaces a
  -- record of the new epoch reads the epoch again (claims/takeover.sql). The new epoch also exceeds
  -- the one in dedup.ownership, the map in which homes share their latest known states.
  UPDATE dedup.home h SET
    epoch = dedup.checked_epoch(greatest(h.epoch, (own.map -> 'homes' -> h.name ->> 'epoch')::int) + 1),
    timeline = 0, timeline_boot = NULL
    FROM dedup.ownership own RETURNING h.epoch INTO v_epoch;
  -- A restore may have set the fence and id counters back. Lower their recorded sum to match: the
  -- new epoch keeps fences and ids unique.
  UPDATE dedup.ownership own SET issued = dedup.issued_count()
   WHERE own.issued > dedup.issued_count();
  PERFORM dedup.choose_timeline();
  INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason)
    VALUES (dedup.now_ms(), session_user, 'raise-epoch', '', '', '00000000-0000-0000-0000-000000000000',
            p_reason);
  RETURN v_epoch;
END $$;

-- Whether this database is the home that the caller expects. p_secret is the secret's id, not the
-- secret itself.
CREATE OR REPLACE FUNCTION dedup.is_home(p_home uuid, p_secret bytea) RETURNS boolean
  LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM dedup.home h WHERE h.home_id = p_home AND h.secret_id = p_secret);
END $$;

-- Raises an error unless this is the expected home, and its primary server.
CREATE OR REPLACE FUNCTION dedup.require_primary(p_home uuid, p_secret bytea) RETURNS void
  LANGUAGE plpgsql AS $$
BEGIN
  PERFORM dedup.require_home(p_home, p_secret);
  IF pg_is_in_recovery() THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby; connect to the primary';
  END IF;
END $$;
