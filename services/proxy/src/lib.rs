//! The role `proxy`: gives an HTTP backend the header `Idempotency-Key` of the IETF draft, without a line of its code.
//!
//! Architecture invariant: what may have reached the backend is not sent again by this process, whatever became of it. Whether a repeat of the client
//! may be is for the home of the key to say, by the topic's policy.

mod backend;
mod caller;
mod claims;
mod connections;
mod cors;
mod failure;
mod fetch;
mod handler;
mod metrics;
mod once;
mod outcome;
mod reply;
mod responder;
mod server;
mod service_check;
mod settings;
mod shared;
mod state;

pub use caller::Caller;
pub use cors::parse_origin;
pub use server::{ServeError, serve};
pub use settings::{Settings, WhenAway};
