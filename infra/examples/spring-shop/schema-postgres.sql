-- Orders and ledger rows have no unique keys here, so that repeated effects are visible.
CREATE TABLE orders (id text NOT NULL, state text NOT NULL);
CREATE INDEX ON orders (id);
CREATE TABLE ledger (event_id text NOT NULL, account text NOT NULL, amount int NOT NULL);
CREATE TABLE accounts (id text PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO accounts VALUES ('account-1', 0);
