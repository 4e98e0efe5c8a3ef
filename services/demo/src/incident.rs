//! The `--incident` scenario: a one-minute retry storm in one region, as after lost acknowledgements, and then a short outage of one home.

use std::time::Duration;

use dedup_testbed::{Mode, Proxy, Testbed};

use crate::screen::say;
use crate::topics::Topic;
use crate::world::World;

/// The index of the region with the retry storm.
const REGION: usize = 0;
/// Normal traffic runs first, because the alert compares the storm with a baseline.
const STORM_START: Duration = Duration::from_secs(45);
const STORM_DURATION: Duration = Duration::from_secs(60);
/// Extra deliveries of each message during the storm.
pub const STORM_REDELIVERIES: usize = 8;

/// The length of the outage: a few seconds more than the instances need to declare the home unreachable.
const OUTAGE_DURATION: Duration = Duration::from_secs(12);

/// Blocks all connections through the TCP proxy in front of a home's Postgres, until this guard is dropped.
struct OutageGuard<'a>(&'a Proxy);

impl<'a> OutageGuard<'a> {
    fn new(proxy: &'a Proxy) -> Self {
        proxy.set_mode(Mode::Refuse);
        proxy.cut();
        Self(proxy)
    }
}

impl Drop for OutageGuard<'_> {
    fn drop(&mut self) {
        self.0.set_mode(Mode::Pass);
    }
}

/// Runs the incident once. Never returns.
pub async fn run(world: &World, testbed: &Testbed) {
    let region = &testbed.regions()[REGION].name;
    tokio::time::sleep(STORM_START).await;
    say(&format!(
        "Incident: retry storm in {region} for {} s. Clients redeliver every message {STORM_REDELIVERIES} times.",
        STORM_DURATION.as_secs()
    ));
    world.set_storm(Some(REGION));
    tokio::time::sleep(STORM_DURATION).await;
    world.set_storm(None);
    outage(testbed).await;
    say("Incident: over");
    std::future::pending().await
}

async fn outage(testbed: &Testbed) {
    let Some((home, proxy)) = testbed.regions().last().and_then(|region| Some((&region.name, region.proxy.as_ref()?))) else { return };
    let topic = Topic::Clicks.name();
    say(&format!(
        "Incident: home {home} is unreachable for {} s. Other regions decide its {topic}; its other topics wait.",
        OUTAGE_DURATION.as_secs()
    ));
    let guard = OutageGuard::new(proxy);
    tokio::time::sleep(OUTAGE_DURATION).await;
    drop(guard);
    let url = testbed.regions()[REGION].instances[0].url();
    say(&format!("Incident: {home} is reachable again and catching up. Keys accepted in two regions: {url}/v1/conflicts?topic={topic}"));
}
