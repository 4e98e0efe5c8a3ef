//! The incident: for a minute the clients of one region repeat everything, as they do when their acknowledgements get lost. Then nobody reaches one home for a while.

use std::time::Duration;

use dedup_testbed::{Mode, Proxy, Testbed};

use crate::screen::say;
use crate::topics::Topic;
use crate::world::World;

/// The region whose clients retry: the first.
const REGION: usize = 0;
/// First a past, or there would be nothing to be unusual against.
const AFTER: Duration = Duration::from_secs(45);
const LENGTH: Duration = Duration::from_secs(60);
/// Deliveries of a message beside the first, while it lasts.
pub const REPEATS: usize = 8;

/// So long nobody reaches a home: some seconds more than it takes to be sure of that.
const OUTAGE: Duration = Duration::from_secs(12);

/// A line that is cut, until this is dropped.
struct Cut<'a>(&'a Proxy);

impl<'a> Cut<'a> {
    fn new(line: &'a Proxy) -> Self {
        line.set_mode(Mode::Refuse);
        line.cut();
        Self(line)
    }
}

impl Drop for Cut<'_> {
    fn drop(&mut self) {
        self.0.set_mode(Mode::Pass);
    }
}

/// Lets it happen once.
pub async fn happen(world: &World, testbed: &Testbed) {
    let region = &testbed.regions()[REGION].name;
    tokio::time::sleep(AFTER).await;
    say(&format!("Incident: retry storm in {region} for {} s. Clients redeliver every message {REPEATS} times.", LENGTH.as_secs()));
    world.storm(Some(REGION));
    tokio::time::sleep(LENGTH).await;
    world.storm(None);
    outage(testbed).await;
    say("Incident: over");
    std::future::pending().await
}

async fn outage(testbed: &Testbed) {
    let Some((home, line)) = testbed.regions().last().and_then(|region| Some((&region.name, region.proxy.as_ref()?))) else { return };
    let topic = Topic::Clicks.name();
    say(&format!(
        "Incident: home {home} is unreachable for {} s. Other regions decide its {topic}; its other topics wait.",
        OUTAGE.as_secs()
    ));
    let cut = Cut::new(line);
    tokio::time::sleep(OUTAGE).await;
    drop(cut);
    let url = testbed.regions()[REGION].instances[0].url();
    say(&format!("Incident: {home} is reachable again and catching up. Keys accepted in two regions: {url}/v1/conflicts?topic={topic}"));
}
