-- Order ids and event ids are not unique keys here, so that repeated effects are visible.
CREATE TABLE orders (
  row_id bigint AUTO_INCREMENT PRIMARY KEY,
  id varchar(64) NOT NULL,
  state varchar(16) NOT NULL,
  INDEX (id)
);
CREATE TABLE ledger (
  row_id bigint AUTO_INCREMENT PRIMARY KEY,
  event_id varchar(64) NOT NULL,
  account varchar(64) NOT NULL,
  amount int NOT NULL
);
CREATE TABLE accounts (id varchar(64) PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO accounts VALUES ('account-1', 0);
