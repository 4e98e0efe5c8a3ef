-- Creates the roles and the database of a home. Run it once with psql as a superuser.
-- The psql variables `owner`, `service` and `janitor` hold the passwords (psql -v owner=…).
-- If they are unset, the roles have no password.
\set ON_ERROR_STOP on
\if :{?owner}
\else
\set owner ''
\set service ''
\set janitor ''
\endif
-- CREATEROLE: the migration creates any missing group roles.
CREATE ROLE dedup_owner LOGIN CREATEROLE PASSWORD :'owner';
CREATE ROLE dedup_service;
CREATE ROLE dedup_janitor;
GRANT dedup_service, dedup_janitor TO dedup_owner WITH ADMIN OPTION;
CREATE ROLE dedup_svc LOGIN PASSWORD :'service' IN ROLE dedup_service;
CREATE ROLE dedup_jan LOGIN PASSWORD :'janitor' IN ROLE dedup_janitor;
CREATE DATABASE dedup OWNER dedup_owner ENCODING 'UTF8' TEMPLATE template0;
