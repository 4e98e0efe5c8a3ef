//! One base URL of the service, with its connection pool and reachability.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use reqwest::Url;

use crate::{Error, Result};

/// How long the other addresses are preferred to one that failed to respond.
const COOLDOWN: Duration = Duration::from_secs(5);
/// A healthy server accepts a connection sooner, and a short timeout makes failover fast.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// An instance, or a load balancer in front of several.
#[derive(Debug)]
pub struct Address {
    pub base: Url,
    pub http: reqwest::Client,
    verifies_tls: bool,
    cooldown_until: Mutex<Option<Instant>>,
    for_renewals: OnceLock<Option<Arc<Self>>>,
}

impl Address {
    pub fn parse(base_url: &str) -> Result<Self> {
        Self::build(base_url, true)
    }

    /// Like `parse`, but accepts any TLS certificate.
    pub fn parse_unverified(base_url: &str) -> Result<Self> {
        Self::build(base_url, false)
    }

    fn build(base_url: &str, verifies_tls: bool) -> Result<Self> {
        let base = Url::parse(base_url).map_err(|error| Error::Argument(format!("base_url: {error}")))?;
        if !matches!(base.scheme(), "http" | "https") || base.cannot_be_a_base() {
            return Err(Error::Argument("base_url: must start with http:// or https://".to_owned()));
        }
        Ok(Self {
            http: http_client(&base, verifies_tls)?,
            base,
            verifies_tls,
            cooldown_until: Mutex::new(None),
            for_renewals: OnceLock::new(),
        })
    }

    /// Returns the same address with a separate connection pool for the thread that renews leases, or `None` if that cannot be created.
    pub fn for_renewals(&self) -> Option<Arc<Self>> {
        self.for_renewals.get_or_init(|| Self::build(self.base.as_str(), self.verifies_tls).ok().map(Arc::new)).clone()
    }

    /// Whether to try this address before later ones. Once an unreachable address's cooldown has ended, this returns true to a single
    /// caller, whose request probes it for all.
    pub fn should_try(&self) -> bool {
        let mut cooldown_until = self.cooldown_until.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match *cooldown_until {
            Some(until) if now < until => false,
            Some(_) => {
                *cooldown_until = Some(now + COOLDOWN);
                true
            }
            None => true,
        }
    }

    /// Records whether the address responded. If it did not, its cooldown starts.
    pub fn record_reachability(&self, has_responded: bool) {
        *self.cooldown_until.lock().unwrap_or_else(PoisonError::into_inner) = (!has_responded).then(|| Instant::now() + COOLDOWN);
    }
}

fn http_client(base: &Url, verifies_tls: bool) -> Result<reqwest::Client> {
    // A redirect would turn a POST into a GET; the service sends none.
    let mut builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).connect_timeout(CONNECT_TIMEOUT);
    if base.scheme() == "http" {
        // Plain HTTP must work where the machine has no certificates at all (a slim container).
        builder = builder.tls_certs_only([]);
    }
    if !verifies_tls {
        builder = builder.tls_danger_accept_invalid_certs(true);
    }
    if is_loopback(base) {
        // A proxy from the environment variables must not receive loopback traffic.
        builder = builder.no_proxy();
    }
    Ok(builder.build()?)
}

fn is_loopback(base: &Url) -> bool {
    let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
