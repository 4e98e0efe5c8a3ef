//! Periodically deletes the rows of `dedup.packed_texts` in this region's homes.
//!
//! A record has only the hash of its key. So that operators can list claims, a home also stores their groups, keys and owners ("texts"), up
//! to 32 new claims to a row. A sweep deletes such a row, and gives each claim that is still open a row of its own; see
//! `functions/claims/texts.sql`.
//!
//! The janitor sweeps too, but it may be stopped or paused, and every list of claims reads all packed rows.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::home::link::Lane;
use crate::home::{Home, Homes};
use crate::postgres::calls::scalar;
use crate::tools::chain::chain;

const PAUSE: Duration = Duration::from_secs(2);
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(homes: Homes, stop: CancellationToken) {
    let sweeps = async {
        loop {
            tokio::time::sleep(PAUSE).await;
            for home in homes.own() {
                sweep(home).await;
            }
        }
    };
    stop.run_until_cancelled(sweeps).await;
}

async fn sweep(home: &Home) {
    let sql = "SELECT dedup.sweep_packed_texts_v1($1) /* dedup: sweep packed texts */";
    let mut next = Some(0_i64);
    while let Some(after) = next.filter(|_| home.rejection().is_none()) {
        let page = home.link.call(Lane::Auxiliary, home.link.timeout(PAGE_TIMEOUT, 4), async |client| scalar(client, sql, &[&after]).await);
        next = page.await.unwrap_or_else(|error| {
            // Requests and the health probe report a home that fails.
            tracing::debug!(home = %home.spec.name, error = chain(&error), "cannot sweep packed claim texts");
            None
        });
    }
}
