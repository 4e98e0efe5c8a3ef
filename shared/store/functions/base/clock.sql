-- The home's clock, and the encoding of the times in dedup.claims. Every function that decides a
-- window or lease reads the time here. Times are bigint milliseconds since 1970, and the greatest
-- bigint, 9223372036854775807, means forever.

-- The only clock that decides windows and leases. No setting changes it: tests replace this
-- function as the schema's owner.
CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz
  LANGUAGE sql VOLATILE PARALLEL SAFE AS $$ SELECT clock_timestamp() $$;

-- The home's time in whole milliseconds since 1970 (UTC), which is the unit of all times below.
CREATE OR REPLACE FUNCTION dedup.now_ms() RETURNS bigint
  LANGUAGE sql VOLATILE PARALLEL SAFE AS $$
  SELECT floor(date_part('epoch', dedup.now()) * 1000)::bigint $$;

-- Rows of dedup.claims store times as int4 offsets from the origin, the time at which their segment
-- (partition) began: in milliseconds within ±2^30 (12.4 days), and in whole seconds beyond that.
-- They are rounded so that an end is never early and a start is never late. 2147483647 means
-- forever, and decodes to the greatest bigint.
--
-- Times beyond ±2^30 (1073741824) have this separate function, because t_in is inlined, and
-- Postgres sets up all of an inlined expression for every statement.
CREATE OR REPLACE FUNCTION dedup.encode_distant_time(p_origin bigint, p_time bigint) RETURNS int
  LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
BEGIN
  IF p_time = 9223372036854775807 THEN RETURN 2147483647; END IF;
  IF p_time > p_origin THEN
    RETURN least(1073741824 + (p_time - p_origin - 1073741824 + 999) / 1000, 2147483646)::int;
  END IF;
  RETURN greatest(-1073741824 - (p_origin - p_time - 1073741824 + 999) / 1000, -2147483648)::int;
END $$;

-- Encodes a time for storage in the segment that began at p_origin.
CREATE OR REPLACE FUNCTION dedup.t_in(p_origin bigint, p_time bigint) RETURNS int
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN abs(p_time - p_origin) > 1073741824
              THEN dedup.encode_distant_time(p_origin, p_time)
              ELSE (p_time - p_origin)::int END $$;

-- Decodes a stored time: the inverse of t_in.
CREATE OR REPLACE FUNCTION dedup.t_out(p_origin bigint, p_stored int) RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE
    WHEN p_stored = 2147483647 THEN 9223372036854775807
    WHEN p_stored >= 1073741824 THEN p_origin + 1073741824 + (p_stored::bigint - 1073741824) * 1000
    WHEN p_stored < -1073741824 THEN p_origin - 1073741824 + (p_stored::bigint + 1073741824) * 1000
    ELSE p_origin + p_stored END $$;
GRANT EXECUTE ON FUNCTION dedup.now(), dedup.now_ms(), dedup.t_in(bigint, bigint),
  dedup.encode_distant_time(bigint, bigint), dedup.t_out(bigint, int)
  TO dedup_service, dedup_janitor, dedup_app;

-- The end of a window or lease that begins now.
CREATE OR REPLACE FUNCTION dedup.after(now bigint, span bigint) RETURNS bigint
  LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
  SELECT CASE WHEN span = 9223372036854775807 THEN span ELSE now + span END $$;

-- Returns the time until which a message without a record may get the verdict `first`. A key is
-- retained for one window from when it was first seen, which is not before sent_at. After that, the
-- message may have been processed and its record may have expired. A sent_at in the future counts
-- as now.
CREATE OR REPLACE FUNCTION dedup.first_until(sent_at timestamptz, window_ms bigint, now bigint)
  RETURNS bigint LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN sent_at IS NULL OR window_ms = 9223372036854775807 THEN 9223372036854775807
              ELSE least(floor(date_part('epoch', greatest(sent_at, 'epoch')) * 1000), now)::bigint
                   + window_ms END $$;
