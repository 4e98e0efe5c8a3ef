//! Reads the gauge values (figures) of the region's homes and Redis (`hot`) in the background, so that a Prometheus scrape never waits for
//! them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::figures::{COUNTED_MAX, HomeGauges, call_gauges};
use crate::cache::hot::{HotFigures, HotTier};
use crate::home::link::Lane;
use crate::home::{Home, Homes};
use crate::postgres::{ServerStatus, call_server_status};
use crate::tools::chain::chain;
use crate::tools::watched;

const INTERVAL: Duration = Duration::from_secs(5);
/// Replaces `INTERVAL` after a home or Redis has not responded, as at startup.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Counting claims is followed by a pause this many times as long, which limits it to 5% of a core.
const COUNT_PAUSE_FACTOR: u32 = 19;

/// The latest readings. A home or Redis that has not responded has none.
#[derive(Clone, Default)]
pub struct GaugePoller(Arc<Mutex<Readings>>);

#[derive(Default)]
struct Readings {
    /// By home, read without counting claims, so that a slow count hides no other gauge.
    homes: BTreeMap<String, HomeGauges>,
    /// By home, read with the claim counts.
    claims: BTreeMap<String, HomeGauges>,
    servers: BTreeMap<String, ServerStatus>,
    hot: Option<HotFigures>,
}

impl GaugePoller {
    /// Starts the background task.
    pub fn start(homes: &Homes, hot: Option<HotTier>, stop: &CancellationToken) -> Self {
        let this = Self::default();
        let (figures, homes, stop) = (this.clone(), homes.clone(), stop.clone());
        watched::spawn("figures", async move {
            let homes = join_all(homes.own().map(|home| join(figures.follow_home(home), figures.follow_server(home))));
            stop.run_until_cancelled(async { tokio::join!(homes, figures.follow_redis(hot)) }).await;
        });
        this
    }

    /// Returns the figures of the region's homes without their claims, each with its name.
    pub fn homes(&self) -> Vec<(String, HomeGauges)> {
        self.readings().homes.clone().into_iter().collect()
    }

    /// Returns the figures of the homes that have counted their claims.
    pub fn claims(&self) -> Vec<(String, HomeGauges)> {
        self.readings().claims.clone().into_iter().collect()
    }

    /// Returns the state of the janitor, standbys and WAL archive of the region's homes.
    pub fn servers(&self) -> Vec<(String, ServerStatus)> {
        self.readings().servers.clone().into_iter().collect()
    }

    /// Returns the figures of the region's Redis.
    pub fn hot(&self) -> Option<HotFigures> {
        self.readings().hot
    }

    fn readings(&self) -> MutexGuard<'_, Readings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn follow_home(&self, home: &Home) {
        let (name, mut next_count) = (&home.spec.name, Instant::now());
        loop {
            watched::failpoint("figures");
            let began = Instant::now();
            let Some(figures) = read_home(home, 0).await else {
                self.readings().homes.remove(name);
                self.readings().claims.remove(name);
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let without_claims = began.elapsed();
            self.readings().homes.insert(name.clone(), figures);
            if began >= next_count {
                let counting = Instant::now();
                match read_home(home, COUNTED_MAX).await {
                    Some(figures) => self.readings().claims.insert(name.clone(), figures),
                    None => self.readings().claims.remove(name),
                };
                next_count = began + counting.elapsed().saturating_sub(without_claims) * COUNT_PAUSE_FACTOR;
            }
            sleep_until(began + INTERVAL).await;
        }
    }

    /// Also reads a home that is down, because the loss of its standbys may be the cause.
    async fn follow_server(&self, home: &Home) {
        loop {
            let Some(server) = home.server.verified() else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let call = async |client: &_| call_server_status(client, &server.identity, home.durability).await;
            match home.link.call(Lane::Auxiliary, home.link.timeout(TIMEOUT, 4), call).await {
                Ok(Some(status)) => self.readings().servers.insert(home.spec.name.clone(), status),
                _ => self.readings().servers.remove(&home.spec.name),
            };
            sleep(INTERVAL).await;
        }
    }

    async fn follow_redis(&self, hot: Option<HotTier>) {
        let Some(hot) = hot else { return };
        loop {
            let figures = hot.figures(TIMEOUT).await;
            self.readings().hot = figures;
            sleep(if figures.is_some() { INTERVAL } else { RETRY_PAUSE }).await;
        }
    }
}

/// Counts up to `claims` open claims of each topic.
async fn read_home(home: &Home, claims: i32) -> Option<HomeGauges> {
    let server = home.server.verified().filter(|_| home.rejection().is_none())?;
    let call = async |client: &_| call_gauges(client, &server.identity, claims).await;
    let figures = home.link.call(Lane::Auxiliary, home.link.timeout(TIMEOUT, 4), call).await;
    // Warn only about a failed count. If the home fails altogether, `monitor/probe.rs` reports that.
    if let Some(error) = figures.as_ref().err().filter(|_| claims > 0) {
        tracing::warn!(home = %home.spec.name, error = chain(error), "cannot count the open claims, so their gauges are missing");
    }
    figures.ok()?
}
