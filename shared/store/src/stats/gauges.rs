//! What gauges show of the stores themselves: read every some seconds in the background, so that a scrape waits for nobody.

use crate::watched;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::figures::{HomeFigures, call_gauges};
use crate::cache::hot::{HotFigures, HotTier};
use crate::home::link::Lane;
use crate::home::{Home, Homes};

/// Between two readings.
const EVERY: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(2);
/// The latest readings.
#[derive(Clone, Default)]
pub struct Figures {
    inner: Arc<Mutex<Read>>,
}

#[derive(Default)]
struct Read {
    homes: Vec<(String, HomeFigures)>,
    hot: Option<HotFigures>,
}

impl Figures {
    /// Begins to read: the region's homes, and its Redis. A store that does not answer has no figures until it does again.
    pub fn start(homes: &Homes, hot: Option<HotTier>, stop: &CancellationToken) -> Self {
        let this = Self::default();
        let own: Vec<Arc<Home>> = homes.own().cloned().collect();
        let (read, stop) = (this.clone(), stop.clone());
        watched::spawn("figures", async move {
            let mut ticks = tokio::time::interval(EVERY);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = ticks.tick() => {}
                    () = stop.cancelled() => return,
                }
                watched::point("figures");
                let mut found = Vec::with_capacity(own.len());
                for home in &own {
                    if let Some(figures) = read_home(home).await {
                        found.push((home.spec.name.clone(), figures));
                    }
                }
                let hot = match &hot {
                    Some(hot) => hot.figures(PATIENCE).await,
                    None => None,
                };
                // The first look may come before the homes are known: it is repeated soon.
                if found.len() < own.len() {
                    ticks.reset_after(EVERY / 5);
                }
                *read.inner.lock().unwrap_or_else(PoisonError::into_inner) = Read { homes: found, hot };
            }
        });
        this
    }

    /// Of each home of the region that answered.
    pub fn homes(&self) -> Vec<(String, HomeFigures)> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner).homes.clone()
    }

    /// Of the region's Redis, if it answered.
    pub fn hot(&self) -> Option<HotFigures> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner).hot
    }
}

async fn read_home(home: &Home) -> Option<HomeFigures> {
    let known = home.server.verified().filter(|_| home.rejection().is_none())?;
    let call = async |client: &_| call_gauges(client, &known.identity).await;
    home.link.call(Lane::LockedKeys, home.link.timeout(PATIENCE, 4), call).await.ok()?
}
