//! Black-box tests over HTTP and SQL on real servers: several regions, real Postgres and Redis, real processes, real faults.
//!
//! Each test says which promise of the design (P1–P11) or which reported case it attacks, and on which deliberately broken build it was
//! once seen to fail. Run them with `make test`.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on should stop there")]

mod api;
mod away;
mod bad_input;
mod benchmarks;
mod bounds;
mod callers;
mod claims;
mod cold;
mod compatibility;
mod console;
mod crowds;
mod demo;
mod disconnects;
mod distance;
mod documents;
mod edge;
mod edges;
mod equal_keys;
mod fast_path;
mod filter;
mod fitness;
mod forget;
mod forget_all;
mod forget_regions;
mod fuzz;
mod harness;
mod healthcheck;
mod homes;
mod hot_servers;
mod idempotency;
mod identity;
mod ids;
mod inbox;
mod init;
mod isolation;
mod kills;
mod lock_timeouts;
mod logs;
mod machines;
mod mistakes;
mod moved_home;
mod moved_prefix;
mod once;
mod one_call;
mod operations;
mod operators;
mod pace;
mod pinned;
mod policies;
mod providers;
mod proxy;
mod races;
mod rejected_results;
mod repeats;
mod results;
mod rotation;
mod rows;
mod shards;
mod sql_callers;
mod start;
mod telemetry;
mod tidy;
mod tiers;
mod timestamps;
mod tls;
mod topics;
mod unknown;
mod upgrade;
mod waits;
mod watched;
mod windows;
