//! Reads the gauges of the region's homes and Redis in the background, so that a scrape never waits for them.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::figures::{HomeFigures, call_gauges};
use crate::cache::hot::{HotFigures, HotTier};
use crate::home::link::Lane;
use crate::home::{Home, Homes};
use crate::tools::watched;

const INTERVAL: Duration = Duration::from_secs(5);
/// After a home has not responded, as at startup.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The latest readings. A home or Redis that has not responded has none.
#[derive(Clone, Default)]
pub struct Figures(Arc<ArcSwap<Readings>>);

#[derive(Default)]
struct Readings {
    homes: Vec<(String, HomeFigures)>,
    hot: Option<HotFigures>,
}

impl Figures {
    /// Starts the background task.
    pub fn start(homes: &Homes, hot: Option<HotTier>, stop: &CancellationToken) -> Self {
        let (this, homes, stop) = (Self::default(), homes.clone(), stop.clone());
        let latest = Arc::clone(&this.0);
        watched::spawn("figures", async move {
            let mut next = Instant::now();
            while stop.run_until_cancelled(sleep_until(next)).await.is_some() {
                watched::point("figures");
                let (began, mut found) = (Instant::now(), Vec::new());
                for home in homes.own() {
                    found.extend(read_home(home).await.map(|figures| (home.spec.name.clone(), figures)));
                }
                let hot = if let Some(hot) = &hot { hot.figures(TIMEOUT).await } else { None };
                next = if found.len() < homes.own().count() { Instant::now() + RETRY_PAUSE } else { began + INTERVAL };
                latest.store(Arc::new(Readings { homes: found, hot }));
            }
        });
        this
    }

    /// Returns the figures of the region's homes, each with its name.
    pub fn homes(&self) -> Vec<(String, HomeFigures)> {
        self.0.load().homes.clone()
    }

    /// Returns the figures of the region's Redis.
    pub fn hot(&self) -> Option<HotFigures> {
        self.0.load().hot
    }
}

async fn read_home(home: &Home) -> Option<HomeFigures> {
    let known = home.server.verified().filter(|_| home.rejection().is_none())?;
    let call = async |client: &_| call_gauges(client, &known.identity).await;
    home.link.call(Lane::LockedKeys, home.link.timeout(TIMEOUT, 4), call).await.ok()?
}
