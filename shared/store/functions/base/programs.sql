-- Rejects programs (service instances, janitors and commands) that are too old for this home's
-- schema. `dedup migrate` stores the oldest version that the home serves.

-- Returns the client version that this session's program has stated (postgres/settings.rs).
CREATE OR REPLACE FUNCTION dedup.stated_client_version() RETURNS int LANGUAGE sql STABLE AS $$
  SELECT nullif(current_setting('dedup.client_version', true), '')::int $$;

-- Raises an error if the session's program states no version, or one below min_client, the oldest
-- that the home serves. It runs when a program connects, in each heartbeat of an instance, and in
-- each round of a janitor.
CREATE OR REPLACE FUNCTION dedup.require_supported_program() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF coalesce(dedup.stated_client_version(), 0) < (SELECT h.min_client FROM dedup.home h) THEN
    RAISE SQLSTATE 'DD002' USING MESSAGE =
      'this database was migrated by a newer version of dedup, and no longer serves this one; upgrade this program';
  END IF;
  RETURN true;
END $$;
