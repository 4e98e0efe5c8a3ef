-- The same in both homes; each service uses its own. No unique key keeps a movement of money from being entered twice: only dedup does.
CREATE SCHEMA IF NOT EXISTS shop;
-- Home of `eu`: orders and stock.
CREATE TABLE shop.orders (id text PRIMARY KEY, state text NOT NULL DEFAULT 'placed', cancelled bool NOT NULL DEFAULT false);
CREATE TABLE shop.stock (item text PRIMARY KEY, pieces int NOT NULL);
-- Home of `us`: payments.
CREATE TABLE shop.accounts (name text PRIMARY KEY, balance int NOT NULL);
CREATE TABLE shop.ledger (order_id text NOT NULL, account text NOT NULL, amount int NOT NULL);
-- Both.
CREATE TABLE shop.outbox (n bigserial PRIMARY KEY, service text NOT NULL, body jsonb NOT NULL);
