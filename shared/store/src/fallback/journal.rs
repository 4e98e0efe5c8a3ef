//! The journal: what a home decided in place of others, on its way to them.
//!
//! Each instance looks after the journals of its region's homes; the home lets one of them at a time. Whatever is lost on the way is sent again, and a home knows what it
//! has taken in.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Consistency, Digest, Fence, RequestHash};
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::follow;
use crate::admin::types::AdminAction;
use crate::fallback::types::{Side, Sides, Taken};
use crate::home::{Home, TopicCopy};
use crate::postgres::{
    CallError, Entries, Identity, Left, call_decide_at_once, call_journal_forget, call_journal_moved, call_journal_next, call_set_side,
    call_take_in, call_taken,
};
use crate::{Rejection, RejectionKind, watched};

/// Between two looks at whether anything is to be sent.
const PAUSE: Duration = Duration::from_millis(250);
/// Entries that are sent together: some 100 ms of the home's time.
const ENTRIES: i32 = 2_000;
/// Of these, so many are on their way at once, so that a long line is used. If it breaks just then, their claims cannot be ended until it is back.
const PAGES: usize = 4;
/// After so long it is looked at anew who else has a journal.
const ROUND: Duration = Duration::from_secs(5);
/// Longest one step takes: less than the turn of a process.
const STEP: Duration = Duration::from_secs(8);
/// So long a home is away, or back, before anything is made of it.
const SURE: Duration = Duration::from_secs(1);
/// Between two looks at whether something has arrived.
const ARRIVES: Duration = Duration::from_millis(30);

impl Home {
    /// Takes what the home says of whom it stands in for.
    pub(crate) fn set_sides(&self, sides: Sides) {
        self.sides.store(Arc::new(sides));
    }

    /// For whom the home stands in.
    pub fn sides(&self) -> Arc<Sides> {
        self.sides.load_full()
    }

    /// Whether a question about a key of another home is to be asked here first, where the topic does not say that it always is.
    pub fn decides_first(&self, home: &str, copy: &TopicCopy) -> bool {
        let policy = &copy.policy;
        self.sides.load().decides_first(home, &policy.topic, policy.policies.consistency, copy.row.changed_ms)
    }

    /// Whether it may have decided about keys of another home that this does not know of yet, or not any more.
    pub fn may_know_of(&self, home: &str, copy: &TopicCopy) -> bool {
        copy.policy.policies.consistency == Consistency::Eventual || self.decides_first(home, copy)
    }

    /// What it decides for another home, if it ever did.
    pub fn side(&self, home: &str) -> Option<Side> {
        let sides = self.sides.load();
        if sides.sides.is_empty() { None } else { sides.sides.iter().find(|side| side.home == home).cloned() }
    }

    /// It has been away long enough for another one to stand in.
    pub fn is_unreachable(&self) -> bool {
        let status = self.status.load();
        !status.up && status.tried && status.since.elapsed() >= SURE
    }

    /// Whether an earlier attempt of this request may have committed in this home.
    pub fn has_unknown_outcome(&self, digest: Digest, request: RequestHash) -> bool {
        self.unknown_outcomes.contains((digest, request.get()))
    }

    fn is_back(&self) -> bool {
        let status = self.status.load();
        status.up && status.since.elapsed() >= SURE
    }

    /// From now on this home decides for `home`, in the whole region.
    pub async fn begin_fallback_for(&self, home: &str, deadline: Instant) -> Result<(), Rejection> {
        // Everybody who asks finds out at once that the home is away; one of them says so.
        let gate = tokio::time::timeout_at(deadline.into(), self.sides_gate.lock()).await;
        let _gate = gate.map_err(|_| Rejection::not_applied(RejectionKind::HomeUnavailable))?;
        match self.side(home) {
            Some(side) if side.apart => Ok(()),
            side => self.set_side(home, side.map_or(0, |side| side.epoch), true, deadline).await,
        }
    }

    /// From now on this home decides about keys of `home`, which is in another region, where their topic says so. If that cannot be said, the key's home is asked.
    pub async fn begin_eventual_for(&self, home: &Self, deadline: Instant) {
        let name = home.spec.name.as_str();
        let does = || self.sides.load().of(name).is_some_and(|side| side.at_once);
        if does() {
            return;
        }
        let Ok(_gate) = tokio::time::timeout_at(deadline.into(), self.sides_gate.lock()).await else { return };
        if !does() {
            let heard = home.forgets.read();
            let call = async |client: &_, who: &_| call_decide_at_once(client, who, name, heard).await;
            if let Ok(Some(sides)) = self.direct(deadline, call).await {
                self.set_sides(sides);
            }
        }
    }

    async fn set_side(&self, home: &str, epoch: i64, apart: bool, deadline: Instant) -> Result<(), Rejection> {
        let call = async |client: &_, who: &_| call_set_side(client, who, home, epoch, apart).await;
        let sides = self.direct(deadline, call).await?.ok_or_else(|| self.other_home())?;
        tracing::info!(home, stand_in = %self.spec.name, apart, "fallback state of home refreshed");
        self.set_sides(sides);
        Ok(())
    }

    /// Counts answers that were given in its place.
    pub fn provisional(&self, answers: usize) {
        self.metrics.provisional(&self.spec.name, answers);
    }

    /// Forgets a key of another home here; whether it was known. What is on its way there is waited for.
    pub async fn forget_for_another(&self, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<bool, Rejection> {
        loop {
            let left = self.direct(deadline, async |client, who| call_journal_forget(client, who, digest, action).await).await?;
            match left.ok_or_else(|| self.other_home())? {
                Left::OnItsWay if Instant::now() + ARRIVES < deadline => tokio::time::sleep(ARRIVES).await,
                Left::OnItsWay => return Err(Rejection::not_applied(RejectionKind::KeyBusy)),
                left => return Ok(left == Left::Removed),
            }
        }
    }

    /// A call about a journal that is under way.
    async fn carry<T>(
        &self,
        call: impl AsyncFnOnce(&deadpool_postgres::Client, &Identity) -> Result<T, CallError>,
    ) -> Result<T, Rejection> {
        match self.rejection() {
            Some(refusal) => Err(refusal),
            None => self.on_line(self.journal_line().await, Instant::now() + STEP, call).await,
        }
    }

    /// What a grant of another home is here; `None`: nothing of it has come here.
    pub async fn taken(&self, digest: Digest, decided_in: &str, fence: Fence, deadline: Instant) -> Result<Option<Taken>, Rejection> {
        self.direct(deadline, async |client, who| call_taken(client, who, digest, decided_in, fence).await).await
    }
}

/// Sends the journals of the region's homes to where they belong, until the stop.
pub async fn run(homes: Vec<Arc<Home>>, region: String, stop: CancellationToken) {
    let mover = Uuid::new_v4();
    while !stop.is_cancelled() {
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            () = stop.cancelled() => return,
        }
        watched::point("journal");
        let mut open = Vec::new();
        for stand_in in homes.iter().filter(|home| home.spec.region == region) {
            for side in stand_in.sides().sides.iter().filter(|side| side.is_open()) {
                open.extend(homes.iter().find(|home| home.spec.name == side.home).map(|home| (stand_in, home, side.clone())));
            }
        }
        join_all(open.into_iter().map(|(stand_in, home, side)| bring_home(stand_in, home, side, mover))).await;
    }
}

/// All that one home has to tell another one, once that is back.
async fn bring_home(stand_in: &Home, home: &Home, side: Side, mover: Uuid) {
    if !home.is_back() || stand_in.rejection().is_some() {
        return;
    }
    if side.apart && stand_in.set_side(&side.home, side.epoch, false, Instant::now() + STEP).await.is_err() {
        return;
    }
    // Forgets go first, while the journal still shows which archived grants are newer than they are.
    if side.at_once && !follow::catch_up(stand_in, home, side.heard).await.1 {
        return;
    }
    let (at, until) = (Mutex::new(0), Instant::now() + ROUND);
    let pages = (0..PAGES).map(|_| async { while Instant::now() < until && send(stand_in, home, mover, &at).await.unwrap_or(false) {} });
    join_all(pages).await;
    stand_in.heartbeat_now.notify_one();
}

/// The next page after a place in the journal, while others are on their way; whether there may be more.
async fn send(stand_in: &Home, home: &Home, mover: Uuid, at: &Mutex<i64>) -> Result<bool, Rejection> {
    let (name, from) = (home.spec.name.as_str(), stand_in.spec.name.as_str());
    let Entries { ids, lines } = {
        let mut at = at.lock().await;
        let after = *at;
        let next = async |client: &_, who: &_| call_journal_next(client, who, name, mover, ENTRIES, after).await;
        let entries = stand_in.carry(next).await?;
        let Some(last) = entries.ids.last() else { return Ok(false) };
        *at = *last;
        entries
    };
    let take = async |client: &_, who: &_| call_take_in(client, who, from, &lines).await;
    let Some(done) = home.carry(take).await? else { return Ok(false) };
    let taken: Vec<i64> = done.iter().filter_map(|at| ids.get(usize::try_from(*at - 1).ok()?).copied()).collect();
    let moved = async |client: &_, who: &_| call_journal_moved(client, who, name, &taken).await;
    if !stand_in.carry(moved).await? {
        return Err(stand_in.other_home());
    }
    home.metrics.reconciled(name, taken.len());
    // What somebody's transaction holds comes with the next round, and so does what is only just being written.
    Ok(i32::try_from(ids.len()).is_ok_and(|n| n > ENTRIES / 2))
}
