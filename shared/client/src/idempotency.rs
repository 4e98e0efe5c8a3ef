//! Framework-independent rules for idempotent HTTP APIs and webhook receivers, described in `docs/reference/http-idempotency.md`.
//!
//! The `actix` and `tower` modules and `dedup proxy` are built on this module. To support another framework:
//!
//! 1. Call [`KeySource::admit_head`]. Unless it passes or rejects the request, read the body and call [`KeySource::admit`].
//! 2. Create a [`KeyedRequest`] and claim it with [`Api::claim`]. Send any [`Reply`] with its [`Reply::header_bytes`].
//! 3. Run the handler in [`Api::run`]. If it returns an error instead of a response, call [`Api::record_error`].
//! 4. Pass the response to [`Rules::stored`] and [`Api::record`], and then send it.
//! 5. Remove [`NoEffect::HEADER`] from every response, also from those to requests without a key.

mod api;
mod credentials;
mod earlier;
mod encoding;
mod fields;
mod fingerprint;
mod head;
mod key;
#[cfg(any(feature = "actix", feature = "tower"))]
pub(crate) mod middleware;
mod no_effect;
mod paths;
mod reason;
mod reply;
mod request;
mod rules;
mod source;
mod stored_headers;

pub use api::{Api, Begun};
pub(crate) use earlier::CurrentTopics;
pub use fingerprint::Fingerprint;
pub use head::RequestHead;
pub use key::{KeyScope, caller};
pub use no_effect::NoEffect;
pub use paths::AnonymousPaths;
pub use reason::Reason;
pub use reply::Reply;
pub use request::KeyedRequest;
pub use rules::{Admission, OF_A_CONNECTION, Rules};
pub use source::KeySource;
