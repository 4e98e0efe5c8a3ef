//! Takes a server out of its load balancer's rotation without failing a request.

use std::io;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use socket2::{SockFilter, SockRef};

/// HAProxy marks a server as down after three failed checks, which are two seconds apart by default.
const CHECKS_FAIL_WITHIN: Duration = Duration::from_secs(7);
/// After this long without a readiness check, no load balancer is waiting for one to fail.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// The time for the last accepted connections to send their requests.
const LAST_REQUESTS: Duration = Duration::from_millis(250);

/// Whether a process is shutting down, and when its readiness was last checked.
#[derive(Debug, Default)]
pub struct Drain {
    has_begun: AtomicBool,
    last_check: Mutex<Option<Instant>>,
}

impl Drain {
    /// Whether readiness checks must fail, and responses must close their connections.
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// Records a request for `/readyz`.
    pub fn record_readiness_check(&self) {
        *self.last_check.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Drains for `minimum`, and for longer while a load balancer still has to notice, but then at most for `grace` more.
    /// `listener` is a duplicate of the server's socket. Afterwards the server can stop.
    pub async fn run(&self, listener: TcpListener, minimum: Duration, grace: Duration) {
        let began = Instant::now();
        self.has_begun.store(true, Ordering::Relaxed);
        if minimum.is_zero() {
            return;
        }
        tokio::time::sleep(minimum).await;
        let latest = began + CHECKS_FAIL_WITHIN.min(minimum + grace);
        while let Some(until) = self.next_check_due().map(|due| due.min(latest)).filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until.into()).await;
        }
        match ignore_new_connections(&listener) {
            Ok(()) => tokio::time::sleep(LAST_REQUESTS).await,
            Err(error) => tracing::debug!(%error, "failed to stop new connections before closing the listener"),
        }
    }

    fn next_check_due(&self) -> Option<Instant> {
        self.last_check.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at + CHECK_INTERVAL_MAX)
    }
}

/// Drops the first packet of every new connection. Closing the listener would reset the connections that it has not yet
/// accepted, whose clients may have sent a request. A client that never connected can safely try another server.
fn ignore_new_connections(listener: &TcpListener) -> io::Result<()> {
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_ANY_BIT: u16 = 0x45;
    const RETURN_LENGTH: u16 = 0x06;
    const TCP_FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    // Accepted connections inherit the filter, so it must pass all other packets.
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, TCP_FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_ANY_BIT, 0, 1, SYN),
        SockFilter::new(RETURN_LENGTH, 0, 0, 0),
        SockFilter::new(RETURN_LENGTH, 0, 0, u32::MAX),
    ])
}
