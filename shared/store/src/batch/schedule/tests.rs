//! Tests of the schedule, with simulated callers, home and clock.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;
use uuid::Uuid;

use super::*;

struct TestItem {
    digest: Digest,
    request: i64,
    kind: u8,
    caller: Rc<Caller>,
}

struct Caller {
    deadline: Instant,
    is_disconnected: Cell<bool>,
    is_locked: Cell<bool>,
    is_in_flight: Cell<bool>,
    has_response: Cell<bool>,
}

impl Waiting for TestItem {
    fn digest(&self) -> Digest {
        self.digest
    }

    fn request_id(&self) -> i64 {
        self.request
    }

    fn call_type(&self) -> CallType {
        CallType { kind: self.kind.into(), large_topic: None }
    }

    fn gives_up(&self, _: Instant) -> bool {
        false
    }

    fn size(&self) -> usize {
        1
    }

    fn allows_equal_keys(&self) -> bool {
        false
    }

    fn deadline(&self) -> Instant {
        self.caller.deadline
    }

    fn is_abandoned(&self) -> bool {
        self.caller.is_disconnected.get()
    }

    fn locked(&self) {
        self.caller.is_locked.set(true);
    }
}

/// The home's reply for one key.
#[derive(Debug, Clone, Copy)]
enum Reply {
    Done,
    /// The claim is in progress.
    InProgress,
    Locked,
    /// The request must be retried.
    Retry,
}

#[derive(Debug, Clone)]
enum Step {
    /// Key, request id, kind and timeout in milliseconds.
    Request(Vec<(u16, i64, u8, u64)>),
    /// Many different keys at once.
    Burst(u16),
    Wait(u64),
    /// One caller disconnects.
    Disconnect(prop::sample::Index),
    /// A call ends with these replies. The flag is whether its followers need a call of their own.
    EndCall(prop::sample::Index, Vec<Reply>, bool),
    /// The home is unreachable, so requests for locked keys are rejected.
    RejectLocked,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let reply = prop_oneof![3 => Just(Reply::Done), 2 => Just(Reply::InProgress), 2 => Just(Reply::Locked), 1 => Just(Reply::Retry)];
    let item = (0..6_u16, 0..3_i64, 0..3_u8, prop_oneof![Just(50_u64), Just(5_000)]);
    vec(
        prop_oneof![
            6 => vec(item, 1..8).prop_map(Step::Request),
            1 => (1..1_500_u16).prop_map(Step::Burst),
            4 => (0..40_u64).prop_map(Step::Wait),
            2 => any::<prop::sample::Index>().prop_map(Step::Disconnect),
            6 => (any::<prop::sample::Index>(), vec(reply, 1..8), any::<bool>()).prop_map(|(at, replies, retry)| Step::EndCall(at, replies, retry)),
            1 => Just(Step::RejectLocked),
        ],
        1..60,
    )
}

struct Call {
    entries: Vec<Entry<TestItem>>,
    is_locked_lane: bool,
    began: Instant,
}

struct World {
    schedule: Schedule<TestItem>,
    lanes: Lanes,
    now: Instant,
    calls: Vec<Call>,
    submitted: Vec<(Digest, Rc<Caller>)>,
    /// Keys found in progress, and when.
    in_progress: BTreeMap<Digest, Instant>,
    responded: usize,
    abandoned: usize,
}

impl World {
    fn new(lanes: Lanes) -> Self {
        let now = Instant::now();
        let schedule = Schedule::new(now);
        Self { schedule, lanes, now, calls: Vec::new(), submitted: Vec::new(), in_progress: BTreeMap::new(), responded: 0, abandoned: 0 }
    }

    fn item(&mut self, key: u16, request: i64, kind: u8, timeout_ms: u64) -> TestItem {
        let digest = Digest(Uuid::from_u128(u128::from(key)));
        let caller = Rc::new(Caller {
            deadline: self.now + Duration::from_millis(timeout_ms),
            is_disconnected: Cell::new(false),
            is_locked: Cell::new(false),
            is_in_flight: Cell::new(false),
            has_response: Cell::new(false),
        });
        self.submitted.push((digest, Rc::clone(&caller)));
        TestItem { digest, request, kind, caller }
    }

    fn respond(&mut self, item: TestItem) {
        item.caller.has_response.set(true);
        self.responded += 1;
    }

    fn take(&mut self, step: Step) -> TestCaseResult {
        match step {
            Step::Request(items) => {
                let items = items.into_iter().map(|(key, request, kind, timeout)| self.item(key, request, kind, timeout));
                let items = items.collect();
                self.schedule.enqueue(items);
            }
            Step::Burst(n) => {
                let items = (0..n).map(|key| self.item(100 + key, 0, 0, 5_000)).collect();
                self.schedule.enqueue(items);
            }
            Step::Wait(ms) => self.wait(Duration::from_millis(ms)),
            Step::Disconnect(at) if !self.submitted.is_empty() => at.get(&self.submitted).1.is_disconnected.set(true),
            Step::EndCall(at, replies, retry) if !self.calls.is_empty() => {
                let call = self.calls.remove(at.index(self.calls.len()));
                self.end_call(call, &replies, retry);
            }
            Step::RejectLocked => {
                for item in self.schedule.take_locked() {
                    self.respond(item);
                }
            }
            Step::Disconnect(_) | Step::EndCall(..) => {}
        }
        self.run()
    }

    /// Callers disconnect at their deadline.
    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.submitted.iter().filter(|(_, caller)| caller.deadline <= self.now).for_each(|(_, caller)| caller.is_disconnected.set(true));
    }

    fn end_call(&mut self, call: Call, replies: &[Reply], retry: bool) {
        let digests = call.entries.iter().map(|e| e.leader.digest).collect();
        let mut unfinished = Unfinished::default();
        for (entry, reply) in call.entries.into_iter().zip(replies.iter().cycle()) {
            std::iter::once(&entry.leader).chain(&entry.followers).for_each(|item| item.caller.is_in_flight.set(false));
            match reply {
                Reply::Done | Reply::InProgress => {
                    if matches!(reply, Reply::InProgress) {
                        unfinished.in_progress.push(entry.leader.digest);
                        self.in_progress.insert(entry.leader.digest, self.now);
                    }
                    self.respond(entry.leader);
                    if retry {
                        unfinished.retry.extend(entry.followers);
                    } else {
                        entry.followers.into_iter().for_each(|follower| self.respond(follower));
                    }
                }
                Reply::Locked => unfinished.locked.extend(std::iter::once(entry.leader).chain(entry.followers)),
                Reply::Retry => unfinished.retry.extend(std::iter::once(entry.leader).chain(entry.followers)),
            }
        }
        let took = self.now - call.began;
        self.schedule.end_call(Ended { digests, unfinished, was_locked_lane: call.is_locked_lane, took }, self.now);
    }

    /// Mirrors the batcher's loop.
    fn run(&mut self) -> TestCaseResult {
        self.schedule.wake(self.now);
        while let Some(batch) = self.schedule.next(self.lanes, self.now) {
            if batch.entries.is_empty() {
                self.abandoned += batch.abandoned;
                break;
            }
            self.send(batch, false)?;
        }
        if self.schedule.is_lock_retry_due(self.now) {
            let batch = self.schedule.next_locked(self.now, Duration::ZERO);
            self.send(batch, true)?;
        }
        self.check_progress()
    }

    fn in_flight(&self) -> BTreeSet<Digest> {
        self.calls.iter().flat_map(|call| call.entries.iter().map(|e| e.leader.digest)).collect()
    }

    /// Checks the invariants of a batch, and starts its call.
    fn send(&mut self, batch: Batch<TestItem>, is_locked_lane: bool) -> TestCaseResult {
        self.abandoned += batch.abandoned;
        let entries = batch.entries;
        if entries.is_empty() {
            return Ok(());
        }
        prop_assert!(entries.len() <= KEYS_PER_CALL, "{} keys in one call", entries.len());
        prop_assert!(entries.is_sorted_by(|a, b| a.leader.digest < b.leader.digest), "different digests, in order");
        prop_assert!(entries.iter().all(|e| e.leader.kind == entries[0].leader.kind), "one kind");
        let in_flight = self.in_flight();
        let locked = self.locked();
        for Entry { leader, followers } in &entries {
            prop_assert!(!in_flight.contains(&leader.digest), "a digest is in flight twice");
            prop_assert!(!leader.caller.is_disconnected.get(), "nothing is sent for a disconnected caller");
            prop_assert!(followers.iter().all(|f| f.digest == leader.digest), "only equal keys share an entry");
            prop_assert!(is_locked_lane || !locked.contains(&leader.digest), "a locked key waits in its own lane");
            let cooled = self.in_progress.get(&leader.digest).is_none_or(|at| *at + COOLDOWN <= self.now);
            prop_assert!(cooled, "a key in progress is polled too often");
            for item in std::iter::once(leader).chain(followers) {
                item.caller.is_locked.set(false);
                item.caller.is_in_flight.set(true);
            }
        }
        let in_lane: Vec<&Call> = self.calls.iter().filter(|call| call.is_locked_lane == is_locked_lane).collect();
        let may_overtake = in_lane.iter().all(|call| call.entries[0].leader.kind != entries[0].leader.kind);
        let allowed = if is_locked_lane { 1 } else { self.lanes.calls_max + if may_overtake { OVERTAKING_MAX } else { 0 } };
        prop_assert!(in_lane.len() < allowed, "{} calls at once", in_lane.len() + 1);
        self.calls.push(Call { entries, is_locked_lane, began: self.now });
        Ok(())
    }

    fn waiting(&self) -> impl Iterator<Item = &(Digest, Rc<Caller>)> {
        let waits = |caller: &Caller| !caller.is_disconnected.get() && !caller.has_response.get() && !caller.is_in_flight.get();
        self.submitted.iter().filter(move |(_, caller)| waits(caller))
    }

    fn locked(&self) -> BTreeSet<Digest> {
        let locked = |caller: &Caller| caller.is_locked.get() && !caller.has_response.get() && !caller.is_disconnected.get();
        self.submitted.iter().filter(|(_, caller)| locked(caller)).map(|(digest, _)| *digest).collect()
    }

    /// A request waits only for its own key or a busy home, and a call or timer will wake it.
    fn check_progress(&self) -> TestCaseResult {
        let (in_flight, locked) = (self.in_flight(), self.locked());
        let is_cooling_down = |digest: &Digest| self.in_progress.get(digest).is_some_and(|at| *at + COOLDOWN > self.now);
        let free = self
            .waiting()
            .filter(|(digest, _)| !in_flight.contains(digest) && !locked.contains(digest) && !is_cooling_down(digest))
            .count();
        let calls = self.calls.iter().filter(|call| !call.is_locked_lane).count();
        prop_assert!(free == 0 || calls > 0, "{free} requests wait with no call in flight");
        prop_assert!(free == 0 || calls >= self.lanes.calls_max || !self.lanes.is_remote, "a remote home has capacity for {free} requests");
        let wake = self.schedule.next_wake(self.lanes);
        if free > 0 && calls < self.lanes.calls_max {
            prop_assert!(wake.is_some_and(|at| at <= self.now + SLOW_CALL_MAX + COOLDOWN), "{free} requests wait for one slow call");
        }
        if self.waiting().next().is_some() && self.calls.is_empty() {
            prop_assert!(wake.is_some_and(|at| at <= self.now + COOLDOWN + LOCK_RETRY_PAUSE), "no timer wakes the waiting requests");
        }
        Ok(())
    }

    /// Lets all further calls succeed, and checks that no request is stuck or lost.
    fn drain(&mut self) -> TestCaseResult {
        for _ in 0..10_000 {
            if self.schedule.is_idle() {
                let known = self.submitted.len();
                prop_assert!(self.waiting().next().is_none(), "a request was lost");
                prop_assert_eq!(self.responded + self.abandoned, known, "each request gets one response or is abandoned");
                return Ok(());
            }
            if let Some(call) = self.calls.pop() {
                self.end_call(call, &[Reply::Done], false);
            } else if let Some(wake) = self.schedule.next_wake(self.lanes) {
                self.wait(wake.saturating_duration_since(self.now));
            }
            self.run()?;
        }
        Err(TestCaseError::fail("the schedule never becomes idle"))
    }
}

#[test]
fn a_locked_key_is_retried_only_if_the_reply_can_arrive_before_the_deadline() {
    for (time_left_ms, round_trip_ms, retries) in [(101, 0, 1), (100, 0, 0), (201, 50, 1), (200, 50, 0)] {
        let mut world = World::new(Lanes { calls_max: 1, is_remote: false });
        world.take(Step::Request(vec![(0, 0, 0, time_left_ms)])).expect("the invariants hold");
        let call = world.calls.remove(0);
        world.end_call(call, &[Reply::Locked], false);
        let batch = world.schedule.next_locked(world.now, Duration::from_millis(round_trip_ms));
        assert_eq!(batch.entries.len(), retries, "{time_left_ms} ms left, round trip of {round_trip_ms} ms");
    }
}

#[test]
fn a_request_does_not_pass_an_earlier_one_of_another_kind_for_its_key() {
    for is_locked_lane in [false, true] {
        let mut world = World::new(Lanes { calls_max: 1, is_remote: false });
        let items = [(1, 0, 0), (2, 1, 1), (2, 2, 0)].map(|(key, request, kind)| world.item(key, request, kind, 5_000));
        let batch = if is_locked_lane {
            items.into_iter().for_each(|item| world.schedule.add_locked(item));
            world.schedule.next_locked(world.now, Duration::ZERO)
        } else {
            world.schedule.enqueue(items.into());
            world.schedule.next(world.lanes, world.now).expect("a lane is free")
        };
        assert_eq!(batch.entries.iter().map(|entry| entry.leader.request).collect::<Vec<_>>(), [0], "locked lane: {is_locked_lane}");
    }
}

#[test]
fn new_requests_go_unnoticed_only_during_the_start_of_a_nearby_call() {
    for is_remote in [false, true] {
        let mut world = World::new(Lanes { calls_max: 2, is_remote });
        let start = world.now;
        let busy_until = |world: &World, now| world.schedule.busy_until(world.lanes, now);
        assert_eq!(busy_until(&world, start), None, "before the call");
        world.take(Step::Request(vec![(0, 0, 0, 5_000)])).expect("the invariants hold");
        assert_eq!(busy_until(&world, start), (!is_remote).then_some(start + SHORT_CALL));
        assert_eq!(busy_until(&world, start + SHORT_CALL), None, "during a slow call");
        let call = world.calls.remove(0);
        world.end_call(call, &[Reply::Done], false);
        assert_eq!(busy_until(&world, start), None, "after the call");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, max_shrink_iters: 100_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// No digest is in flight twice, each request ends exactly once, a locked or in-progress key delays no other key, and all limits hold.
    #[test]
    fn each_request_finishes_once_and_waits_only_for_its_own_key(steps in steps(), calls_max in 1..4_usize, is_remote: bool) {
        let mut world = World::new(Lanes { calls_max, is_remote });
        for step in steps {
            world.take(step)?;
        }
        world.drain()?;
    }
}
