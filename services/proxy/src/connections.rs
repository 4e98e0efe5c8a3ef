//! Turns off keep-alive when a listener nears its connection limit. Otherwise new clients would wait for idle connections to time out.

use std::sync::Arc;

use actix_web::dev::Extensions;

/// The part of the limit that idle connections must leave free.
const SPARE_CONNECTIONS: usize = 64;

/// Each open connection holds a clone.
struct ConnectionGuard;

/// Counts the open connections of one listener.
pub struct Connections {
    open: Arc<ConnectionGuard>,
    keep_alive_max: usize,
}

impl Connections {
    pub fn new(limit: usize) -> Self {
        Self { open: Arc::new(ConnectionGuard), keep_alive_max: limit - SPARE_CONNECTIONS.min(limit / 2) }
    }

    /// Counts a connection for as long as its `data` exists.
    pub fn track(&self, data: &mut Extensions) {
        data.insert(Arc::clone(&self.open));
    }

    /// Whether a connection must close after its response.
    pub fn are_near_limit(&self) -> bool {
        Arc::strong_count(&self.open) - 1 > self.keep_alive_max
    }
}
