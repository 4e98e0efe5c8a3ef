-- `dedup recover --as-copy` calls these functions to make a restored home part of a separate
-- deployment, called a copy. Homes belong to one deployment if they report the same deployment id:
-- dedup.home.copy_id in a copy, and the id of the secret in an original. Redis keys contain that id
-- too, so a copy never shares cache entries with its original.

-- Returns the id of this home's copy and of the deployment that it was made from, or nulls in an
-- original.
CREATE OR REPLACE FUNCTION dedup.copy_v1(OUT copy_id bytea, OUT copy_of bytea)
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.copy_id, h.copy_of FROM dedup.home h $$;
GRANT EXECUTE ON FUNCTION dedup.copy_v1() TO dedup_service;

-- Moves the home into a copy, and returns the copy's id. p_ids are the ids of existing copies, and
-- p_origins the ids of the deployments that they were made from. The home joins the first copy that
-- was made from its own deployment, or else starts a new one. A repeated call stays in the same
-- copy, unless the database was restarted or restored in between, which dedup.opened_as() reveals
-- (ownership.sql).
CREATE OR REPLACE FUNCTION dedup.become_copy_v1(p_ids bytea[], p_origins bytea[]) RETURNS bytea
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_home      dedup.home := (SELECT this_home FROM dedup.home this_home FOR UPDATE);
  v_is_repeat boolean := v_home.copied_as = dedup.opened_as();
  v_origin    bytea := CASE WHEN v_is_repeat THEN v_home.copy_of
                            ELSE coalesce(v_home.copy_id, v_home.secret_id) END;
  v_id        bytea := coalesce(
    p_ids[array_position(p_origins, v_origin)],
    CASE WHEN v_is_repeat THEN v_home.copy_id
         ELSE substring(sha256(uuid_send(gen_random_uuid())) FOR 8) END);
BEGIN
  UPDATE dedup.home SET copy_id = v_id, copy_of = v_origin, copied_as = dedup.opened_as();
  -- Unregister the service instances of the original deployment, which dedup.feeds lists.
  DELETE FROM dedup.feeds;
  RETURN v_id;
END $$;

-- Puts a home that `dedup migrate` has just created into the copy that its other homes belong to.
CREATE OR REPLACE FUNCTION dedup.join_copy_v1(p_id bytea, p_origin bytea) RETURNS void
  LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  UPDATE dedup.home SET copy_id = p_id, copy_of = p_origin $$;
