//! What homes of this region keep of other homes' keys, which they decide about, is forgotten there when its own home forgets it: they follow its forget log, as caches do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::fallback::types::Side;
use crate::home::Home;
use crate::postgres::{call_follow_forgets, call_forgotten};
use crate::{Rejection, watched};

/// Between two looks, if nobody says that there is something.
const PAUSE: Duration = Duration::from_secs(1);
/// Entries that are followed at once.
const PAGE: i32 = 5_000;
const STEP: Duration = Duration::from_secs(4);

/// Follows the logs of all homes that others of this region decide for at once, until the stop.
pub async fn run(homes: Vec<Arc<Home>>, region: String, forgotten: Arc<Notify>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            () = forgotten.notified() => {}
            () = stop.cancelled() => return,
        }
        watched::point("follow");
        let mut open = Vec::new();
        for stand_in in homes.iter().filter(|home| home.spec.region == region) {
            for side in stand_in.sides().sides.iter().filter(|side| side.at_once) {
                open.extend(homes.iter().find(|home| home.spec.name == side.home).map(|home| (stand_in, home, side.clone())));
            }
        }
        join_all(open.into_iter().map(|(stand_in, home, side)| follow(stand_in, home, side))).await;
    }
}

async fn follow(stand_in: &Home, home: &Home, side: Side) {
    let (heard, _) = catch_up(stand_in, home, side.heard).await;
    // The feed reports this position to the key's home, where forget requests wait for it.
    if home.followed.swap(Some(Arc::new(heard))).as_deref() != Some(&heard) {
        home.heartbeat_now.notify_one();
    }
}

/// Applies the forgets after `heard`, for about one [`STEP`]. Returns the new position, and whether it covers all that this instance has read of the log.
pub(crate) async fn catch_up(stand_in: &Home, home: &Home, mut heard: (i32, i64)) -> ((i32, i64), bool) {
    let (read, until) = (home.forgets.read(), Instant::now() + STEP);
    while home.forgets.is_loaded() && heard < read && Instant::now() < until {
        match page(stand_in, home, heard, read).await {
            Ok(further) => heard = further,
            Err(_) => break,
        }
    }
    (heard, heard >= read)
}

/// The next entries; how far the log is followed then. After a failover it is read from its beginning: what was granted since is not touched.
async fn page(stand_in: &Home, home: &Home, heard: (i32, i64), read: (i32, i64)) -> Result<(i32, i64), Rejection> {
    let after = if heard.0 == read.0 { heard.1 } else { 0 };
    let page = home.direct(Instant::now() + STEP, async |client, _| call_forgotten(client, after, PAGE, &stand_in.spec.name).await).await?;
    let last = page.last().map_or(0, |one| one.pos);
    let further = (read.0, if i32::try_from(page.len()) == Ok(PAGE) { last } else { last.max(read.1) });
    let name = home.spec.name.as_str();
    let follow = async |client: &_, who: &_| call_follow_forgets(client, who, name, heard..further, &page).await;
    let sides = stand_in.direct(Instant::now() + STEP, follow).await?.ok_or_else(|| stand_in.other_home())?;
    let stored = sides.of(name).map_or(further, |side| side.heard);
    stand_in.set_sides(sides);
    Ok(stored)
}
