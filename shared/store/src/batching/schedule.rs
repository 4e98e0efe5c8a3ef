//! Group commit without a timer: who goes into which call. It asks no home and reads no clock; whoever runs it says what time it is.
//!
//! Whoever waits while earlier calls are in flight goes into the next one: idle, a single claim leaves at once; busy, hundreds of keys
//! share one commit. In one call, and among the calls in flight, there is at most one question per digest; an equal one that waited gets
//! its own verdict from the facts, or goes into a later call. A question that arrives when its digest is in flight waits for that call to
//! end and then asks anew: an answer read before it was asked could be out of date. If that answer was "in progress",
//! the digest rests a moment first, so that a crowd around one open claim costs the home a bounded number of looks.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use dedup_core::Digest;

use crate::tools::digest_hash::DigestBuild;

/// The work of one call, in keys. Only a single item can exceed it, and then it gets a call of its own.
pub const KEYS_A_CALL: usize = 512;
/// Keys that are worth a call of their own beside one in flight to a local home: the one computes while the other waits for the disk.
const PARALLEL_FROM: usize = 64;
/// A local call that takes longer, and twice as long as calls do of late, is waiting for something (a held key, the disk), and others should
/// not wait with it.
const PATIENCE: Duration = Duration::from_millis(20);
const PATIENCE_MAX: Duration = Duration::from_millis(200);
/// Between two looks at a key that is in progress: at most 50 a second, however many ask.
const REST: Duration = Duration::from_millis(20);
/// Held keys asked for in one call while some still are: each may cost the home a few milliseconds of waiting.
const HELD_A_CALL: usize = 64;
const HELD_PAUSE: Duration = Duration::from_millis(25);
/// A held key is not asked for again this close to its caller's deadline, so that "busy" stays the answer rather than "unknown".
const HELD_MARGIN: Duration = Duration::from_millis(100);
/// Extra calls for classes that would otherwise wait behind the calls of another class.
const OVERTAKING_MAX: usize = 2;

/// Only items of one class share a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Class {
    /// Selects the SQL function, and the home that a fallback home decides for.
    pub kind: u32,
    /// A hash of the topic, if the item is part of a large request. Such calls can be slow, so other topics stay out of them.
    pub large_topic: Option<u64>,
}

/// One question that waits for its call.
pub trait Waiting {
    fn digest(&self) -> Digest;
    /// What repetitions of one request have in common; of different requests it differs.
    fn request(&self) -> i64;
    fn class(&self) -> Class;
    /// The work that it brings into its call, in keys.
    fn size(&self) -> usize;
    /// Whether others of its digest may be in the same call.
    fn goes_together(&self) -> bool;
    fn deadline(&self) -> Instant;
    /// Its caller has gone: nothing may be sent for it any more.
    fn is_abandoned(&self) -> bool;
    /// It waits for somebody's open transaction from now on.
    fn held(&self);
    /// Whether it has waited for that transaction as long as it may.
    fn gives_up(&self, now: Instant) -> bool;
}

/// How many calls the home takes at once.
#[derive(Debug, Clone, Copy)]
pub struct Lanes {
    pub calls_max: usize,
    /// Each call waits mostly for the network, so that none needs a reason to go beside others.
    pub is_remote: bool,
}

/// A leader with the equal questions that waited behind it.
pub struct Entry<I> {
    pub leader: I,
    pub followers: Vec<I>,
}

/// What goes out together: different digests, sorted by digest.
pub struct Batch<I> {
    pub entries: Vec<Entry<I>>,
    /// Requests of which another attempt is under way, or goes out with these.
    pub repeated: Vec<(Digest, i64)>,
    /// So many were left out because nobody waits for them any more.
    pub abandoned: usize,
    /// So many were found to be held already.
    pub held: usize,
    /// Held items that wait no longer.
    pub busy: Vec<I>,
}

impl<I> Default for Batch<I> {
    fn default() -> Self {
        Self { entries: Vec::new(), repeated: Vec::new(), abandoned: 0, held: 0, busy: Vec::new() }
    }
}

/// What a call left to do.
pub struct Left<I> {
    /// To be asked again, before all others.
    pub again: Vec<I>,
    /// Found held.
    pub held: Vec<I>,
    /// Found in progress.
    pub open: Vec<Digest>,
}

impl<I> Default for Left<I> {
    fn default() -> Self {
        Self { again: Vec::new(), held: Vec::new(), open: Vec::new() }
    }
}

/// A call that is over.
pub struct Ended<I> {
    pub digests: Vec<Digest>,
    pub left: Left<I>,
    pub was_held_lane: bool,
    pub took: Duration,
}

pub struct Schedule<I> {
    queue: VecDeque<I>,
    parked: HashMap<Digest, Vec<I>, DigestBuild>,
    /// With what each asks for ([`Waiting::request`]).
    in_flight: HashMap<Digest, i64, DigestBuild>,
    held: VecDeque<I>,
    held_digests: HashMap<Digest, usize, DigestBuild>,
    /// In progress a moment ago, with those who wait for the next look.
    resting: HashMap<Digest, Vec<I>, DigestBuild>,
    /// When each may be looked at again, earliest first.
    wakes: VecDeque<(Instant, Digest)>,
    /// The calls in flight, each with its first digest.
    calls: Vec<(Digest, Class)>,
    /// When to look for a class that waits behind another; `None` while the queue is empty.
    overtake_at: Option<Instant>,
    last_start: Instant,
    /// How long calls take of late.
    typical: Duration,
    held_call: bool,
    /// The last call for held keys found none held any more.
    held_clear: bool,
    /// When held keys were last asked for, or the first of them found.
    held_seen: Instant,
}

impl<I: Waiting> Schedule<I> {
    pub fn new(now: Instant) -> Self {
        Self {
            queue: VecDeque::new(),
            parked: HashMap::default(),
            in_flight: HashMap::default(),
            held: VecDeque::new(),
            held_digests: HashMap::default(),
            resting: HashMap::default(),
            wakes: VecDeque::new(),
            calls: Vec::new(),
            overtake_at: None,
            last_start: now,
            typical: Duration::ZERO,
            held_call: false,
            held_clear: false,
            held_seen: now,
        }
    }

    pub fn enqueue(&mut self, items: Vec<I>) {
        self.queue.extend(items);
    }

    /// Nothing waits and nothing is in flight.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && !self.held_call && self.queue.is_empty() && self.held.is_empty() && self.resting.is_empty()
    }

    /// The next call, if the home may have one more in flight. (Without entries: only what it says beside them counts.)
    pub fn next(&mut self, lanes: Lanes, now: Instant) -> Option<Batch<I>> {
        if self.queue.is_empty() {
            self.overtake_at = None;
            return None;
        }
        let has_lane = self.calls.len() < lanes.calls_max && self.worth_another(lanes, now);
        let class = if has_lane { None } else { Some(self.overtaking_class(lanes, now)?) };
        let mut batch = self.take(class);
        self.start(&mut batch.entries);
        if let Some(first) = batch.entries.first() {
            self.calls.push((first.leader.digest(), first.leader.class()));
            self.last_start = now;
        }
        Some(batch)
    }

    /// Returns a waiting class that has no call in flight, once the queue has not been empty for [`PATIENCE`].
    /// Oversized items do not overtake: they would only block another connection.
    fn overtaking_class(&mut self, lanes: Lanes, now: Instant) -> Option<Class> {
        if now < *self.overtake_at.get_or_insert(now + PATIENCE) {
            return None;
        }
        self.overtake_at = Some(now + PATIENCE);
        if self.calls.len() >= lanes.calls_max + OVERTAKING_MAX {
            return None;
        }
        self.queue
            .iter()
            .filter(|item| item.size() <= KEYS_A_CALL)
            .map(Waiting::class)
            .find(|class| self.calls.iter().all(|(_, running)| running != class))
    }

    /// Whether what waits should go out beside calls in flight, rather than share the next call. A call has a fixed price (some hundred
    /// microseconds of the home's time, a commit), so beside another one only a large part is worth it; or anything, if that one is slow.
    fn worth_another(&self, lanes: Lanes, now: Instant) -> bool {
        let waited = now.saturating_duration_since(self.last_start);
        self.calls.is_empty() || lanes.is_remote || self.queue.len() >= PARALLEL_FROM || waited > self.patience()
    }

    fn patience(&self) -> Duration {
        (self.typical * 2).clamp(PATIENCE, PATIENCE_MAX)
    }

    /// When something is to be done even if nothing happens before.
    pub fn next_wake(&self, lanes: Lanes) -> Option<Instant> {
        let rested = self.wakes.front().map(|(at, _)| *at);
        let impatient = (!self.queue.is_empty() && (1..lanes.calls_max).contains(&self.calls.len()))
            .then(|| self.last_start + self.patience() + Duration::from_millis(1));
        rested.into_iter().chain(impatient).chain(self.overtake_at).chain(self.held_at()).min()
    }

    /// Those who waited out a rest go first: they have waited longest.
    pub fn wake(&mut self, now: Instant) {
        while let Some((_, digest)) = self.wakes.front().copied().filter(|(at, _)| *at <= now) {
            self.wakes.pop_front();
            let rested = self.resting.remove(&digest).unwrap_or_default();
            self.ahead(rested);
        }
    }

    /// Puts these before all others, in their order.
    fn ahead(&mut self, items: Vec<I>) {
        items.into_iter().rev().for_each(|item| self.queue.push_front(item));
    }

    /// Takes one call's items from the queue: those of `class`, or else of the first item's class.
    fn take(&mut self, mut class: Option<Class>) -> Batch<I> {
        let mut batch: Batch<I> = Batch { entries: Vec::with_capacity(self.queue.len().min(KEYS_A_CALL)), ..Batch::default() };
        let entries = &mut batch.entries;
        let mut at: HashMap<Digest, usize, DigestBuild> = HashMap::with_capacity_and_hasher(entries.capacity(), DigestBuild::default());
        let mut later = VecDeque::new();
        let mut keys = 0;
        let overtakes = class.is_some();
        while keys < KEYS_A_CALL {
            let Some(item) = self.queue.pop_front() else { break };
            let (digest, request) = (item.digest(), item.request());
            if keys + item.size() > KEYS_A_CALL && (keys > 0 || overtakes) {
                later.push_back(item);
            } else if let Some(i) = at.get(&digest) {
                if entries[*i].leader.request() == request {
                    batch.repeated.push((digest, request));
                }
                if item.goes_together() {
                    keys += item.size();
                    entries.push(Entry { leader: item, followers: Vec::new() });
                } else {
                    entries[*i].followers.push(item);
                }
            } else if let Some(under_way) = self.in_flight.get(&digest) {
                if *under_way == request {
                    batch.repeated.push((digest, request));
                }
                self.parked.entry(digest).or_default().push(item);
            } else if let Some(waiting) = self.resting.get_mut(&digest) {
                waiting.push(item);
            } else if self.held_digests.contains_key(&digest) {
                batch.held += 1;
                self.hold(item);
            } else if item.is_abandoned() {
                batch.abandoned += 1;
            } else if *class.get_or_insert(item.class()) != item.class() {
                later.push_back(item);
            } else {
                keys += item.size();
                at.insert(digest, entries.len());
                entries.push(Entry { leader: item, followers: Vec::new() });
            }
        }
        later.append(&mut self.queue);
        self.queue = later;
        batch
    }

    fn hold(&mut self, item: I) {
        item.held();
        *self.held_digests.entry(item.digest()).or_default() += 1;
        self.held.push_back(item);
    }

    fn unhold(&mut self, digest: &Digest) {
        if let Some(count) = self.held_digests.get_mut(digest) {
            *count -= 1;
            if *count == 0 {
                self.held_digests.remove(digest);
            }
        }
    }

    /// When held keys are to be asked for again; `None`: there are none, or a call for them is in flight.
    fn held_at(&self) -> Option<Instant> {
        let pause = if self.held_clear { Duration::ZERO } else { HELD_PAUSE };
        (!self.held.is_empty() && !self.held_call).then(|| self.held_seen + pause)
    }

    /// Whether they are now.
    pub fn is_held_due(&self, now: Instant) -> bool {
        self.held_at().is_some_and(|at| at <= now)
    }

    /// Everything that is held, to be asked no more.
    pub fn give_up_held(&mut self) -> VecDeque<I> {
        self.held_digests.clear();
        std::mem::take(&mut self.held)
    }

    /// The next call for held keys. They have a lane of their own, so that only they wait.
    pub fn next_held(&mut self, now: Instant, round_trip: Duration) -> Batch<I> {
        let room = if self.held_clear { KEYS_A_CALL } else { HELD_A_CALL };
        let mut batch: Batch<I> = Batch::default();
        let entries = &mut batch.entries;
        let mut at: HashMap<Digest, usize, DigestBuild> = HashMap::default();
        let mut back = VecDeque::new();
        while let Some(item) = self.held.pop_front() {
            let digest = item.digest();
            if item.is_abandoned() {
                self.unhold(&digest);
                batch.abandoned += 1;
            } else if item.gives_up(now) {
                self.unhold(&digest);
                batch.busy.push(item);
            } else if let Some(entry) = at.get(&digest).and_then(|i| entries.get_mut(*i)) {
                self.unhold(&digest);
                if item.goes_together() {
                    entries.push(Entry { leader: item, followers: Vec::new() });
                } else {
                    entry.followers.push(item);
                }
            } else if entries.len() < room
                && item.deadline() > now + HELD_MARGIN + round_trip * 2
                && !self.in_flight.contains_key(&digest)
                && !self.resting.contains_key(&digest)
                && entries.first().is_none_or(|e| e.leader.class().kind == item.class().kind)
            {
                self.unhold(&digest);
                at.insert(digest, entries.len());
                entries.push(Entry { leader: item, followers: Vec::new() });
            } else {
                back.push_back(item);
            }
        }
        self.held = back;
        self.held_clear = false;
        self.held_seen = now;
        if !batch.entries.is_empty() {
            self.held_call = true;
            self.start(&mut batch.entries);
        }
        batch
    }

    fn start(&mut self, entries: &mut [Entry<I>]) {
        // (Those of one digest stay in their order.)
        entries.sort_by_key(|e| e.leader.digest());
        self.in_flight.extend(entries.iter().map(|e| (e.leader.digest(), e.leader.request())));
    }

    /// A call is over: its digests are free again.
    pub fn end(&mut self, ended: Ended<I>, now: Instant) {
        let Left { again, held, open } = ended.left;
        if ended.was_held_lane || self.held.is_empty() {
            self.held_seen = now;
        }
        if ended.was_held_lane {
            self.held_call = false;
            self.held_clear = held.is_empty();
        } else {
            self.calls.retain(|(first, _)| Some(first) != ended.digests.first());
            self.typical = (self.typical * 7 + ended.took) / 8;
        }
        held.into_iter().for_each(|item| self.hold(item));
        self.ahead(again);
        for digest in &ended.digests {
            self.in_flight.remove(digest);
        }
        for digest in open {
            let waiting = self.parked.remove(&digest).unwrap_or_default();
            self.resting.entry(digest).or_default().extend(waiting);
            self.wakes.push_back((now + REST, digest));
        }
        for digest in &ended.digests {
            let parked = self.parked.remove(digest).unwrap_or_default();
            self.ahead(parked);
        }
    }
}

#[cfg(test)]
mod tests;
