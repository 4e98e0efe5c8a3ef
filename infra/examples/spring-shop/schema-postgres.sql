-- Order ids and event ids are not unique keys here, so that repeated effects are visible.
CREATE TABLE orders (
  row_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  id text NOT NULL,
  state text NOT NULL
);
CREATE INDEX ON orders (id);
CREATE TABLE ledger (
  row_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  event_id text NOT NULL,
  account text NOT NULL,
  amount int NOT NULL
);
CREATE TABLE accounts (id text PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO accounts VALUES ('account-1', 0);
