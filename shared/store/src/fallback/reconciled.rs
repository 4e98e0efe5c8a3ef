//! Tells each home of this region up to when the other homes have delivered their journals. Until then it keeps earlier
//! grants, because an entry that arrives later may conflict with one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use tokio_util::sync::CancellationToken;

use crate::home::Home;
use crate::postgres::{call_delivered_until, call_set_reconciled};
use crate::{Rejection, watched};

const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reports until the stop.
pub async fn run(homes: Vec<Arc<Home>>, region: String, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        watched::point("reconciled");
        // After a failure the home keeps its earlier time, which is safe.
        join_all(homes.iter().filter(|home| home.spec.region == region).map(|home| report(home, &homes))).await;
    }
}

async fn report(home: &Arc<Home>, homes: &[Arc<Home>]) -> Result<(), Rejection> {
    let (name, deadline) = (home.spec.name.as_str(), Instant::now() + TIMEOUT);
    let others = homes.iter().filter(|other| !Arc::ptr_eq(other, home));
    let delivered = try_join_all(others.map(|other| delivered_until(other, name, deadline))).await?;
    let until_ms = delivered.into_iter().min().unwrap_or(i64::MAX);
    home.direct(deadline, async |client, _| call_set_reconciled(client, until_ms).await).await
}

async fn delivered_until(sender: &Home, receiver: &str, deadline: Instant) -> Result<i64, Rejection> {
    sender.direct(deadline, async |client, _| call_delivered_until(client, receiver).await).await
}
