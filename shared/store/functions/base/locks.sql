-- The advisory locks that the other SQL functions take, each behind a function that names it.
-- `postgres/locks.rs` names those that programs also take directly: 1 to 4, and 31. Releases that
-- run side by side share the numbers, so none may change.
--
-- A lock is held until the transaction ends, unless its comment says otherwise. The functions
-- return a value because PL/pgSQL runs an assignment faster than PERFORM.

-- The first key of every lock: "dedu" in ASCII.
CREATE OR REPLACE FUNCTION dedup.lock_class() RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT 1684366453 $$;

CREATE OR REPLACE FUNCTION dedup.layout_lock_id() RETURNS int LANGUAGE sql IMMUTABLE AS $$
  SELECT 1 $$;

-- The layout is the list of the segments (partitions of dedup.claims) and archives that hold keys.
-- Take this lock before the statement that reads the layout or a topic. Each step of a layout or
-- topic change waits for the transactions that held it during the previous step.
CREATE OR REPLACE FUNCTION dedup.lock_layout() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock_shared(dedup.lock_class(), dedup.layout_lock_id()) IS NOT NULL $$;

-- Serializes the creation of segments, each of which takes the next id (janitor/prepare.sql).
CREATE OR REPLACE FUNCTION dedup.lock_segment_creation() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 3) IS NOT NULL $$;

-- Lets only one heartbeat at a time wait for a standby (confirmed.sql).
CREATE OR REPLACE FUNCTION dedup.try_lock_heartbeat() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_try_advisory_xact_lock(dedup.lock_class(), 10) $$;

-- Lets only one session at a time track the readers of an old layout (janitor/settle.sql).
CREATE OR REPLACE FUNCTION dedup.try_lock_layout_wait() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_try_advisory_xact_lock(dedup.lock_class(), 11) $$;

-- The fallback state says whether this home stands in for another region's, as during an outage
-- (fallback/state.sql). Take this lock before the statement that reads it.
CREATE OR REPLACE FUNCTION dedup.lock_fallback_state() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock_shared(dedup.lock_class(), 20) IS NOT NULL $$;

-- Take this lock to change the fallback state. It waits until each key that was accepted for
-- another home under the old state is in dedup.journal, the queue for delivery to that home.
CREATE OR REPLACE FUNCTION dedup.lock_fallback_change() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 20) IS NOT NULL $$;

-- Serializes reconciliation, in which this home merges the keys that other homes accepted while
-- they stood in for it, and now deliver. Two concurrent deliveries of the same key would not see
-- each other's record.
CREATE OR REPLACE FUNCTION dedup.lock_reconciliation() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 21) IS NOT NULL $$;

-- Waits for a running delivery, and blocks new ones.
CREATE OR REPLACE FUNCTION dedup.exclude_reconciliation() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock_shared(dedup.lock_class(), 21) IS NOT NULL $$;

-- Serializes operators' deletions of one key. The digest's first byte selects one of 256 locks, so
-- the numbers from 1024 on are reserved for this.
CREATE OR REPLACE FUNCTION dedup.lock_forget(p_digest uuid) RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 1024 + get_byte(uuid_send(p_digest), 0)) IS NOT NULL $$;

-- Allows one import at a time. This lock is held until the session ends.
CREATE OR REPLACE FUNCTION dedup.try_lock_import() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_try_advisory_lock(dedup.lock_class(), 30) $$;

-- Returns false while `dedup reshard` or `dedup recover` is running.
CREATE OR REPLACE FUNCTION dedup.try_exclude_move() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_try_advisory_xact_lock_shared(dedup.lock_class(), 31) $$;

-- Serializes the removal of records that `dedup reshard` has left behind (fallback/leftovers.sql).
CREATE OR REPLACE FUNCTION dedup.lock_leftover_copies() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 32) IS NOT NULL $$;

-- Marks an application's transaction, which may stay open for any time. It blocks nothing.
CREATE OR REPLACE FUNCTION dedup.mark_sql_caller() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock_shared(dedup.lock_class(), 40) IS NOT NULL $$;

-- Serializes reports of statistics, which update the same rows in different orders.
CREATE OR REPLACE FUNCTION dedup.lock_statistics() RETURNS boolean LANGUAGE sql AS $$
  SELECT pg_advisory_xact_lock(dedup.lock_class(), 50) IS NOT NULL $$;

-- The other transactions that hold lock p_id in this database. objsubid 2 marks an advisory lock
-- with two int keys.
CREATE OR REPLACE FUNCTION dedup.lock_holders(p_id int)
  RETURNS TABLE (pid int, virtualtransaction text) LANGUAGE sql STABLE AS $$
  SELECT l.pid, l.virtualtransaction FROM pg_locks l
   WHERE (l.locktype, l.classid, l.objid, l.objsubid) = ('advisory', dedup.lock_class(), p_id, 2)
     AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
     AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid() $$;

-- Whether another session has an open transaction that mark_sql_caller has marked. That transaction
-- may be the reason for a lock timeout.
CREATE OR REPLACE FUNCTION dedup.is_sql_caller_open() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN EXISTS (SELECT FROM dedup.lock_holders(40));
END $$;

-- Whether a session holds the janitor's leader lock.
CREATE OR REPLACE FUNCTION dedup.has_janitor() RETURNS boolean LANGUAGE sql AS $$
  SELECT EXISTS (SELECT FROM dedup.lock_holders(4)) $$;

-- Rolls back work that was decided on rows that have changed since. The caller then reads them
-- again.
CREATE OR REPLACE FUNCTION dedup.raise_record_changed() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  RAISE SQLSTATE 'DD998' USING MESSAGE = 'a record or entity changed concurrently';
END $$;
