CREATE TABLE orders (id varchar(64) NOT NULL, state varchar(16) NOT NULL, INDEX (id));
-- This key makes each effect happen exactly once. It is binary because MySQL compares text
-- without case by default, which would treat two different event ids as one.
CREATE TABLE ledger (
  event_id varbinary(64) PRIMARY KEY,
  account varchar(64) NOT NULL,
  amount int NOT NULL
);
CREATE TABLE accounts (id varchar(64) PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO accounts VALUES ('account-1', 0);
