//! Detects that the database given to `dedup recover` is a restored copy whose original is still in use. Recovering the copy would make the
//! original reject requests.

use std::time::Duration;

use dedup_core::{OwnershipMap, Run};
use dedup_store::HotSettings;
use dedup_store::ownership::{HomeLogin, StoredState, Survey, positions_in_redis};

/// A [`Run`] (one server process serving the home) that was last seen longer ago has ended, even if the clocks of the servers differ by a
/// few seconds.
const RECENT_MS: i64 = 10_000;
/// This many reads, [`PAUSE`] apart, leave time for [`Run::served_ms`] to advance once, and for the new value to reach other homes.
const READS: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the address of another server that is serving the home, as far as Redis and the other homes show. `own` is the state of the
/// database to recover, and `known` is what Redis and the homes showed a moment ago.
pub(super) async fn serving_server(
    own: &StoredState,
    known: &OwnershipMap,
    logins: &[HomeLogin],
    redis: Option<&HotSettings>,
) -> Option<String> {
    let before = latest_other_run(own, known)?.last_seen_ms();
    let mut age_ms = own.state.now_ms - before;
    for _ in 0..READS {
        if age_ms > RECENT_MS {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        age_ms += 1_000;
        let mut map = Survey::read(logins).await.map;
        map.merge(&positions_in_redis(&logins[..1], redis).await);
        if let Some(run) = latest_other_run(own, &map).filter(|run| run.last_seen_ms() > before) {
            return Some(run.server.clone());
        }
    }
    None
}

fn latest_other_run<'m>(own: &StoredState, map: &'m OwnershipMap) -> Option<&'m Run> {
    let is_own = |run: &Run| own.current_run().is_some_and(|current| current.opened_ms == run.opened_ms);
    map.runs_of(&own.state.name).iter().filter(|run| !is_own(run)).max_by_key(|run| run.last_seen_ms())
}
