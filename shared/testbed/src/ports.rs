//! Starts servers on free loopback ports.

pub(crate) use dedup_embedded::ports::free;

use crate::Error;

/// Starts a server on a free port. Between our look and its bind somebody else may take that one: then on another.
pub(crate) async fn start_on_free<T>(start: impl AsyncFn(u16) -> Result<T, Error>) -> Result<T, Error> {
    const TRIES: usize = 5;
    let mut tries = 0;
    loop {
        tries += 1;
        match start(free().map_err(Error::io("find a free port"))?).await {
            Err(Error::Start { log_tail, .. }) if was_taken(&log_tail) && tries < TRIES => {}
            other => return other,
        }
    }
}

/// Whether a server's log says that somebody else has its port.
fn was_taken(log_tail: &str) -> bool {
    let log = log_tail.to_ascii_lowercase();
    log.contains("address already in use") || log.contains("addrinuse")
}
