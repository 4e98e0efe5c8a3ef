//! Assigns requests to calls: group commit without a timer. It does no I/O and reads no clock.
//!
//! On an idle home, a request is sent at once. Requests that arrive during a call share the next one, and its commit.
//!
//! A digest (the hash that identifies a key) is in at most one call at a time. Equal requests that were queued together share one entry. A
//! request whose digest is already in flight waits for a later call, because a result read before it arrived could be stale.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use dedup_core::Digest;

use crate::tools::digest_hash::DigestBuild;

/// The work of one call, in keys. Only a single item can exceed it, and then it gets a call of its own.
pub const KEYS_PER_CALL: usize = 512;
/// Queue length that justifies a second call to a nearby home. One call then computes while the other waits for the disk.
const PARALLEL_FROM: usize = 64;
/// A call that exceeds both this and twice the typical duration probably waits for a lock or the disk, so others may pass it.
const SLOW_CALL: Duration = Duration::from_millis(20);
const SLOW_CALL_MAX: Duration = Duration::from_millis(200);
/// For up to this long during a small call to a nearby home, new requests do not wake the batcher. They usually wait for that call anyway.
const SHORT_CALL: Duration = Duration::from_millis(1);
/// The pause between lookups of an in-progress key. It bounds the load that many waiters on one claim can cause.
const COOLDOWN: Duration = Duration::from_millis(20);
/// Batch size while keys are still locked, because each can make the home wait a few milliseconds.
const LOCKED_KEYS_PER_CALL: usize = 64;
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(25);
/// A locked key is not retried this close to the deadline, so that the caller gets `key-busy` and not an unknown outcome.
const LOCK_RETRY_MARGIN: Duration = Duration::from_millis(100);
/// How many calls may start beyond the usual limit (overtake), so that one [`CallType`] does not wait behind the calls of another.
const OVERTAKING_MAX: usize = 2;

/// The type of call that an item needs. Only items of the same type share a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallType {
    /// The operation's code for the SQL function to call and, if the home decides in place of another one, for that home.
    pub kind: u32,
    /// Set if the item is part of a large request. It is [`ALL_TOPICS`], or a hash of the topic if the call can be slow.
    pub large_topic: Option<u64>,
}

/// The [`CallType::large_topic`] of a call that combines large requests of any topics.
pub const ALL_TOPICS: u64 = 0;

/// A queued request.
pub trait Waiting {
    fn digest(&self) -> Digest;
    /// A number that only retries of this request share.
    fn request_id(&self) -> i64;
    fn call_type(&self) -> CallType;
    /// The work that it brings into its call, in keys.
    fn size(&self) -> usize;
    /// Whether several requests for its digest may be sent in one call.
    fn allows_equal_keys(&self) -> bool;
    fn deadline(&self) -> Instant;
    /// Whether its caller has stopped waiting, in which case it must not be sent.
    fn is_abandoned(&self) -> bool;
    /// Records that another transaction has locked its key.
    fn locked(&self);
    /// Whether it has reached its time limit for a locked key.
    fn gives_up(&self, now: Instant) -> bool;
}

/// The limit on concurrent calls to a home. Each call occupies one lane.
#[derive(Debug, Clone, Copy)]
pub struct Lanes {
    pub calls_max: usize,
    /// Remote calls mostly wait for the network, so even small ones run concurrently.
    pub is_remote: bool,
}

/// A request to send, and the requests for the same digest whose responses may be derived from it.
pub struct Entry<I> {
    pub leader: I,
    pub followers: Vec<I>,
}

/// The entries of one call, sorted by digest, and what was set aside while collecting them.
pub struct Batch<I> {
    pub entries: Vec<Entry<I>>,
    /// The digest and request id of each request that has another attempt in flight or in this batch.
    pub repeated: Vec<(Digest, i64)>,
    /// The number of items dropped because their callers stopped waiting.
    pub abandoned: usize,
    /// The number of items whose keys were already known to be locked.
    pub locked: usize,
    /// Items that gave up waiting for a locked key.
    pub busy: Vec<I>,
}

impl<I> Default for Batch<I> {
    fn default() -> Self {
        Self { entries: Vec::new(), repeated: Vec::new(), abandoned: 0, locked: 0, busy: Vec::new() }
    }
}

/// The work that remains after a call.
pub struct Unfinished<I> {
    /// Items to put at the front of the queue.
    pub retry: Vec<I>,
    /// Items whose keys were locked.
    pub locked: Vec<I>,
    /// Keys that were in progress, and need a cooldown.
    pub in_progress: Vec<Digest>,
}

impl<I> Default for Unfinished<I> {
    fn default() -> Self {
        Self { retry: Vec::new(), locked: Vec::new(), in_progress: Vec::new() }
    }
}

/// A finished call.
pub struct Ended<I> {
    pub digests: Vec<Digest>,
    pub unfinished: Unfinished<I>,
    /// Whether it was a retry of locked keys, from [`Schedule::next_locked`].
    pub was_locked_lane: bool,
    pub took: Duration,
}

pub struct Schedule<I> {
    queue: VecDeque<I>,
    /// Items that wait for the end of the call that has their digest.
    parked: HashMap<Digest, Vec<I>, DigestBuild>,
    /// The [`Waiting::request_id`] that was sent for each digest.
    in_flight: HashMap<Digest, i64, DigestBuild>,
    /// Items whose keys another Postgres transaction has locked. They are retried in separate calls.
    locked: VecDeque<I>,
    /// The number of items in `locked` for each digest.
    locked_digests: HashMap<Digest, usize, DigestBuild>,
    /// Keys that were just in progress, with the items that wait for the next lookup.
    cooling_down: HashMap<Digest, Vec<I>, DigestBuild>,
    /// When each cooldown ends, earliest first.
    wakes: VecDeque<(Instant, Digest)>,
    /// The calls in flight, each with its first digest.
    calls: Vec<(Digest, CallType)>,
    /// When to look for a call type that waits behind another; `None` while the queue is empty.
    overtake_at: Option<Instant>,
    last_start: Instant,
    /// The moving average of call durations.
    typical: Duration,
    /// Whether a retry of locked keys is in flight.
    locked_call: bool,
    /// Whether the last retry of locked keys found all of them free.
    locks_cleared: bool,
    /// When locked keys were last retried, or the first one was found.
    locks_checked: Instant,
}

impl<I: Waiting> Schedule<I> {
    pub fn new(now: Instant) -> Self {
        Self {
            queue: VecDeque::new(),
            parked: HashMap::default(),
            in_flight: HashMap::default(),
            locked: VecDeque::new(),
            locked_digests: HashMap::default(),
            cooling_down: HashMap::default(),
            wakes: VecDeque::new(),
            calls: Vec::new(),
            overtake_at: None,
            last_start: now,
            typical: Duration::ZERO,
            locked_call: false,
            locks_cleared: false,
            locks_checked: now,
        }
    }

    pub fn enqueue(&mut self, items: Vec<I>) {
        self.queue.extend(items);
    }

    /// Whether nothing is queued or in flight.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && !self.locked_call && self.queue.is_empty() && self.locked.is_empty() && self.cooling_down.is_empty()
    }

    /// Returns the next batch if another call may start. Even a batch without entries may have items that were set aside.
    pub fn next(&mut self, lanes: Lanes, now: Instant) -> Option<Batch<I>> {
        if self.queue.is_empty() {
            self.overtake_at = None;
            return None;
        }
        let has_lane = self.calls.len() < lanes.calls_max && self.should_start_call(lanes, now);
        let call_type = if has_lane { None } else { Some(self.overtaking_call_type(lanes, now)?) };
        let mut batch = self.take(call_type);
        self.start(&mut batch.entries);
        if let Some(first) = batch.entries.first() {
            self.calls.push((first.leader.digest(), first.leader.call_type()));
            self.last_start = now;
        }
        Some(batch)
    }

    /// Returns a waiting call type that has no call in flight, once the queue has not been empty for [`SLOW_CALL`]. Oversized items do not
    /// overtake: they would only block another connection.
    fn overtaking_call_type(&mut self, lanes: Lanes, now: Instant) -> Option<CallType> {
        if now < *self.overtake_at.get_or_insert(now + SLOW_CALL) {
            return None;
        }
        self.overtake_at = Some(now + SLOW_CALL);
        if self.calls.len() >= lanes.calls_max + OVERTAKING_MAX {
            return None;
        }
        self.queue
            .iter()
            .filter(|item| item.size() <= KEYS_PER_CALL)
            .map(Waiting::call_type)
            .find(|call_type| self.calls.iter().all(|(_, running)| running != call_type))
    }

    /// Whether to start a call now. Each has a fixed cost in CPU time and a commit, so a concurrent call to a nearby home pays
    /// off only for a long queue or behind a slow call.
    fn should_start_call(&self, lanes: Lanes, now: Instant) -> bool {
        let waited = now.saturating_duration_since(self.last_start);
        self.calls.is_empty() || lanes.is_remote || self.queue.len() >= PARALLEL_FROM || waited > self.slow_call_threshold()
    }

    fn slow_call_threshold(&self) -> Duration {
        (self.typical * 2).clamp(SLOW_CALL, SLOW_CALL_MAX)
    }

    /// Returns until when the batcher may leave new requests in its channel, unless a call ends first (see [`SHORT_CALL`]).
    pub fn busy_until(&self, lanes: Lanes, now: Instant) -> Option<Instant> {
        let is_short_call = !lanes.is_remote && matches!(self.calls[..], [(_, CallType { large_topic: None, .. })]);
        Some(self.last_start + SHORT_CALL).filter(|until| is_short_call && now < *until)
    }

    /// Returns when to poll the schedule again if no event arrives first.
    pub fn next_wake(&self, lanes: Lanes) -> Option<Instant> {
        let cooled = self.wakes.front().map(|(at, _)| *at);
        let slow_call_at = (!self.queue.is_empty() && (1..lanes.calls_max).contains(&self.calls.len()))
            .then(|| self.last_start + self.slow_call_threshold() + Duration::from_millis(1));
        cooled.into_iter().chain(slow_call_at).chain(self.overtake_at).chain(self.lock_retry_at()).min()
    }

    /// Requeues the items whose cooldown has ended. They go first, because they have waited longest.
    pub fn wake(&mut self, now: Instant) {
        while let Some((_, digest)) = self.wakes.front().copied().filter(|(at, _)| *at <= now) {
            self.wakes.pop_front();
            let cooled = self.cooling_down.remove(&digest).unwrap_or_default();
            self.ahead(cooled);
        }
    }

    /// Puts items at the front of the queue, keeping their order.
    fn ahead(&mut self, items: Vec<I>) {
        items.into_iter().rev().for_each(|item| self.queue.push_front(item));
    }

    /// Takes one call's items from the queue: those of `call_type`, or else of the first item's type.
    ///
    /// On the way, it moves items whose keys are in flight, cooling down or locked to those waiting lists. Items that only do not fit this
    /// call return to the front of the queue.
    fn take(&mut self, mut call_type: Option<CallType>) -> Batch<I> {
        let mut batch: Batch<I> = Batch { entries: Vec::with_capacity(self.queue.len().min(KEYS_PER_CALL)), ..Batch::default() };
        let entries = &mut batch.entries;
        let mut at: HashMap<Digest, usize, DigestBuild> = HashMap::with_capacity_and_hasher(entries.capacity(), DigestBuild::default());
        let mut later = Vec::new();
        // The digests in `later`. Their other items must wait too, to keep their order.
        let mut deferred: HashSet<Digest, DigestBuild> = HashSet::default();
        let mut keys = 0;
        let overtakes = call_type.is_some();
        while keys < KEYS_PER_CALL {
            let Some(item) = self.queue.pop_front() else { break };
            let (digest, request) = (item.digest(), item.request_id());
            if deferred.contains(&digest) || (keys + item.size() > KEYS_PER_CALL && (keys > 0 || overtakes)) {
                deferred.insert(digest);
                later.push(item);
            } else if let Some(i) = at.get(&digest) {
                if entries[*i].leader.request_id() == request {
                    batch.repeated.push((digest, request));
                }
                if item.allows_equal_keys() {
                    keys += item.size();
                    entries.push(Entry { leader: item, followers: Vec::new() });
                } else {
                    entries[*i].followers.push(item);
                }
            } else if let Some(in_flight_request) = self.in_flight.get(&digest) {
                if *in_flight_request == request {
                    batch.repeated.push((digest, request));
                }
                self.parked.entry(digest).or_default().push(item);
            } else if let Some(waiting) = self.cooling_down.get_mut(&digest) {
                waiting.push(item);
            } else if self.locked_digests.contains_key(&digest) {
                batch.locked += 1;
                self.add_locked(item);
            } else if item.is_abandoned() {
                batch.abandoned += 1;
            } else if *call_type.get_or_insert(item.call_type()) != item.call_type() {
                deferred.insert(digest);
                later.push(item);
            } else {
                keys += item.size();
                at.insert(digest, entries.len());
                entries.push(Entry { leader: item, followers: Vec::new() });
            }
        }
        self.ahead(later);
        batch
    }

    fn add_locked(&mut self, item: I) {
        item.locked();
        *self.locked_digests.entry(item.digest()).or_default() += 1;
        self.locked.push_back(item);
    }

    fn remove_locked(&mut self, digest: &Digest) {
        if let Some(count) = self.locked_digests.get_mut(digest) {
            *count -= 1;
            if *count == 0 {
                self.locked_digests.remove(digest);
            }
        }
    }

    /// Returns `None` if no key is locked or a retry is in flight.
    fn lock_retry_at(&self) -> Option<Instant> {
        let pause = if self.locks_cleared { Duration::ZERO } else { LOCK_RETRY_PAUSE };
        (!self.locked.is_empty() && !self.locked_call).then(|| self.locks_checked + pause)
    }

    /// Whether it is time to retry the locked keys.
    pub fn is_lock_retry_due(&self, now: Instant) -> bool {
        self.lock_retry_at().is_some_and(|at| at <= now)
    }

    /// Removes and returns all items that wait for a lock.
    pub fn take_locked(&mut self) -> VecDeque<I> {
        self.locked_digests.clear();
        std::mem::take(&mut self.locked)
    }

    /// Returns the next batch of locked keys. They use a separate lane, so that they delay no other key.
    pub fn next_locked(&mut self, now: Instant, round_trip: Duration) -> Batch<I> {
        let keys_max = if self.locks_cleared { KEYS_PER_CALL } else { LOCKED_KEYS_PER_CALL };
        let mut batch: Batch<I> = Batch::default();
        let entries = &mut batch.entries;
        let mut at: HashMap<Digest, usize, DigestBuild> = HashMap::default();
        let mut back = VecDeque::new();
        let mut deferred: HashSet<Digest, DigestBuild> = HashSet::default();
        while let Some(item) = self.locked.pop_front() {
            let digest = item.digest();
            if item.is_abandoned() {
                self.remove_locked(&digest);
                batch.abandoned += 1;
            } else if item.gives_up(now) {
                self.remove_locked(&digest);
                batch.busy.push(item);
            } else if let Some(entry) = at.get(&digest).and_then(|i| entries.get_mut(*i)) {
                self.remove_locked(&digest);
                if item.allows_equal_keys() {
                    entries.push(Entry { leader: item, followers: Vec::new() });
                } else {
                    entry.followers.push(item);
                }
            } else if entries.len() < keys_max
                && !deferred.contains(&digest)
                && item.deadline() > now + LOCK_RETRY_MARGIN + round_trip * 2
                && !self.in_flight.contains_key(&digest)
                && !self.cooling_down.contains_key(&digest)
                && entries.first().is_none_or(|e| e.leader.call_type().kind == item.call_type().kind)
            {
                self.remove_locked(&digest);
                at.insert(digest, entries.len());
                entries.push(Entry { leader: item, followers: Vec::new() });
            } else {
                deferred.insert(digest);
                back.push_back(item);
            }
        }
        self.locked = back;
        self.locks_cleared = false;
        self.locks_checked = now;
        if !batch.entries.is_empty() {
            self.locked_call = true;
            self.start(&mut batch.entries);
        }
        batch
    }

    fn start(&mut self, entries: &mut [Entry<I>]) {
        // The sort must be stable, so that requests for one digest keep their order.
        entries.sort_by_cached_key(|e| e.leader.digest());
        self.in_flight.extend(entries.iter().map(|e| (e.leader.digest(), e.leader.request_id())));
    }

    /// Frees the digests of a finished call, and requeues its remaining work.
    pub fn end_call(&mut self, ended: Ended<I>, now: Instant) {
        let Unfinished { retry, locked, in_progress } = ended.unfinished;
        if ended.was_locked_lane || self.locked.is_empty() {
            self.locks_checked = now;
        }
        if ended.was_locked_lane {
            self.locked_call = false;
            self.locks_cleared = locked.is_empty();
        } else {
            self.calls.retain(|(first, _)| Some(first) != ended.digests.first());
            self.typical = (self.typical * 7 + ended.took) / 8;
        }
        locked.into_iter().for_each(|item| self.add_locked(item));
        self.ahead(retry);
        for digest in &ended.digests {
            self.in_flight.remove(digest);
        }
        for digest in in_progress {
            let waiting = self.parked.remove(&digest).unwrap_or_default();
            self.cooling_down.entry(digest).or_default().extend(waiting);
            self.wakes.push_back((now + COOLDOWN, digest));
        }
        for digest in &ended.digests {
            let parked = self.parked.remove(digest).unwrap_or_default();
            self.ahead(parked);
        }
    }
}

#[cfg(test)]
mod tests;
