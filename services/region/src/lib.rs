//! The REST service of one region.
//!
//! `server` starts the listeners and routes requests to `api` and `console`. Both use the shared state in `service`, which is built from
//! `auth`, `dispatch` (claims that wait), `http`, `stats` and `telemetry`. `wire` defines the JSON.
//!
//! Architecture invariant: HTTP statuses and JSON shapes are defined only here. This crate contains no SQL, no Redis commands and no code
//! that decides a verdict.

mod api;
mod auth;
mod console;
mod dispatch;
mod http;
mod live_config;
mod server;
mod service;
mod stats;
mod telemetry;
mod wire;

pub use api::openapi_json;
pub use auth::issuer_keys;
pub use console::grouped;
pub use server::{Reread, ServeError, durability, redis_settings, serve};
pub use wire::time_text;
