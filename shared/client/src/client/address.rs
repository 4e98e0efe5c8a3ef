//! Where a client calls: its own region first, the others while that one is away.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use reqwest::Url;

use crate::{Error, Result};

/// How long an address that gave no reply is asked last.
const AWAY: Duration = Duration::from_secs(5);
/// Nobody who is there takes longer to accept a connection, so another address can be asked soon.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// An instance, or what stands before some.
#[derive(Debug)]
pub struct Address {
    pub base: Url,
    pub http: reqwest::Client,
    verified: bool,
    away_until: Mutex<Option<Instant>>,
    for_renewals: OnceLock<Option<Arc<Self>>>,
}

impl Address {
    pub fn parse(base_url: &str) -> Result<Self> {
        Self::read(base_url, true)
    }

    /// The same, whatever certificate it shows.
    pub fn parse_unverified(base_url: &str) -> Result<Self> {
        Self::read(base_url, false)
    }

    fn read(base_url: &str, verified: bool) -> Result<Self> {
        let base = Url::parse(base_url).map_err(|error| Error::Argument(format!("base_url: {error}")))?;
        if !matches!(base.scheme(), "http" | "https") || base.cannot_be_a_base() {
            return Err(Error::Argument("base_url: must start with http:// or https://".to_owned()));
        }
        Ok(Self { http: http_client(&base, verified)?, base, verified, away_until: Mutex::new(None), for_renewals: OnceLock::new() })
    }

    /// The same address with a connection pool of its own, or `None` if that cannot be created.
    pub fn for_renewals(&self) -> Option<Arc<Self>> {
        self.for_renewals.get_or_init(|| Self::read(self.base.as_str(), self.verified).ok().map(Arc::new)).clone()
    }

    /// Whether it is worth being asked before others. Once it was away long enough, one caller is told so, and finds out for all.
    pub fn is_worth_it(&self) -> bool {
        let mut away_until = self.away_until.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match *away_until {
            Some(until) if now < until => false,
            Some(_) => {
                *away_until = Some(now + AWAY);
                true
            }
            None => true,
        }
    }

    /// Remembers whether a reply came.
    pub fn replied(&self, whether: bool) {
        *self.away_until.lock().unwrap_or_else(PoisonError::into_inner) = (!whether).then(|| Instant::now() + AWAY);
    }
}

fn http_client(base: &Url, verified: bool) -> Result<reqwest::Client> {
    // An error only says that the program chose a provider already.
    _ = rustls::crypto::ring::default_provider().install_default();
    // A redirect would turn a POST into a GET; the service sends none.
    let mut builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).connect_timeout(CONNECT_MAX);
    if base.scheme() == "http" {
        // Plain HTTP must work where the machine has no certificates at all (a slim container).
        builder = builder.tls_certs_only([]);
    }
    if !verified {
        builder = builder.tls_danger_accept_invalid_certs(true);
    }
    if is_loopback(base) {
        // A proxy of the environment is for the world outside, not for this machine.
        builder = builder.no_proxy();
    }
    Ok(builder.build()?)
}

fn is_loopback(base: &Url) -> bool {
    let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
