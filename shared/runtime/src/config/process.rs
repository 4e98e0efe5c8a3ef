//! The top-level settings: the instance's identity, listen addresses, startup and shutdown.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::Serialize;

use super::RawConfig;
use super::check::{Checker, LABEL, REGION};

const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);

/// The top-level settings of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ProcessConfig {
    /// `region`: the serving region, `[a-z0-9-]{1,32}`. Required; never guessed from the host.
    pub region: String,
    /// `instance`: the name of this process, `[A-Za-z0-9._-]{1,64}`. Instances that share a file set `DEDUP_INSTANCE`. Default: region +
    /// `-1`.
    pub instance: String,
    /// `listen`: address of the REST API. Default `127.0.0.1:8080`. Port 0 picks a free port. A non-loopback address requires
    /// authentication.
    pub listen: SocketAddr,
    /// `admin_listen`: address that serves `/healthz`, `/readyz`, `/metrics` and `/console` instead of `listen`. Default: none.
    pub admin_listen: Option<SocketAddr>,
    /// `http_workers`: threads that serve HTTP, 0..=256, 0 = one per core. Default 2.
    pub http_workers: usize,
    /// `request_deadline_ms`: how long a request may take before it fails with 503, milliseconds, 100..=60,000. Default 5,000.
    pub request_deadline_ms: u64,
    /// `shutdown_grace_ms`: how long requests and tasks may finish after a stop signal, milliseconds, 0..=600,000. Default 30,000.
    pub shutdown_grace_ms: u64,
    /// `drain_ms`: how long requests are still accepted after a stop signal while `/readyz` returns 503, so that load balancers can remove
    /// the instance first, milliseconds, 0..=60,000. Default 1,000.
    pub drain_ms: u64,
    /// `allow_weak_durability`: start even if a home may lose an acknowledged claim in a crash, as with `fsync` off. Default false.
    pub allow_weak_durability: bool,
    /// `pin_new_topics`: new topics and state machines that name no region store all their keys in this one. Default false.
    pub pin_new_topics: bool,
    /// `removed_homes`: the homes that were removed with their keys, so that no action or total needs them. Default: none.
    pub removed_homes: Vec<String>,
    /// `allowed_hosts`: the `Host` values accepted without authentication, besides loopback names. `*` allows any. Default: none.
    pub allowed_hosts: Vec<String>,
    /// `allowed_origins`: the `Origin` values accepted without authentication, besides the service's own. `*` allows any. Default: none.
    pub allowed_origins: Vec<String>,
}

pub(super) fn check(raw: &RawConfig, check: &mut Checker) -> ProcessConfig {
    let region = raw.region.clone().unwrap_or_default();
    if raw.region.is_none() {
        check.error("region", "is required; name the region this instance serves, using 1 to 32 characters from a-z 0-9 -");
    } else {
        check.name("region", &region, 32, REGION);
    }
    if let Some(name) = &raw.instance {
        check.name("instance", name, 64, LABEL);
    }
    let instance = raw.instance.clone().unwrap_or_else(|| format!("{region}-1"));
    let listen = raw.listen.as_deref().and_then(|text| address("listen", text, check)).unwrap_or(LISTEN_DEFAULT);
    if !listen.ip().is_loopback() && raw.callers.is_empty() && raw.jwt.is_none() {
        check.error(
            "listen",
            format!("{listen}: without authentication the service binds to loopback only; add [[callers]] or listen on 127.0.0.1"),
        );
    }
    let admin_listen = raw.admin_listen.as_deref().and_then(|text| address("admin_listen", text, check));
    if admin_listen == Some(listen) && listen.port() != 0 {
        check.error("admin_listen", format!("{listen} is already used by `listen`; choose a different port or remove this setting"));
    }
    ProcessConfig {
        region,
        instance,
        listen,
        admin_listen,
        http_workers: check.number("http_workers", raw.http_workers, 2_u16, 0..=256).into(),
        request_deadline_ms: check.number("request_deadline_ms", raw.request_deadline_ms, 5_000, 100..=60_000),
        shutdown_grace_ms: check.number("shutdown_grace_ms", raw.shutdown_grace_ms, 30_000, 0..=600_000),
        drain_ms: check.number("drain_ms", raw.drain_ms, 1_000, 0..=60_000),
        allow_weak_durability: raw.allow_weak_durability.unwrap_or(false),
        pin_new_topics: raw.pin_new_topics,
        removed_homes: raw.removed_homes.clone(),
        allowed_hosts: names(
            "allowed_hosts",
            &raw.allowed_hosts,
            "a host name or IP address without a port, or *",
            |text| !text.contains("://") && !has_port(text),
            check,
        ),
        allowed_origins: names(
            "allowed_origins",
            &raw.allowed_origins,
            "scheme://host or scheme://host:port, or *",
            |text| text.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/')),
            check,
        ),
    }
}

/// Validates a list in which each entry must be `*` or pass the given test.
fn names(field: &str, list: &[String], expected: &str, is_valid: impl Fn(&str) -> bool, check: &mut Checker) -> Vec<String> {
    for (i, text) in list.iter().enumerate() {
        if text != "*" && (text.is_empty() || text.contains(char::is_whitespace) || !is_valid(text)) {
            check.error(format!("{field}[{i}]"), format!("{text:?} must be {expected}"));
        }
    }
    list.to_vec()
}

fn has_port(text: &str) -> bool {
    text.contains(':') && text.parse::<IpAddr>().is_err()
}

fn address(field: &str, text: &str, check: &mut Checker) -> Option<SocketAddr> {
    let address = text.parse().ok();
    if address.is_none() {
        check.error(field, format!("{text:?} is not a valid address; expected ip:port, for example 127.0.0.1:8080 or [::1]:8080"));
    }
    address
}
