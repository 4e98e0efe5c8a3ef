-- dedup.heartbeat.at is the last time that a commit required a synchronous standby. It used to start at the
-- home's creation, which would make a new home without standbys look as if it had lost them.
UPDATE dedup.heartbeat SET at = '-infinity' WHERE current_setting('synchronous_standby_names') = '';
