//! Property test of the schedule, with simulated callers, home and clock.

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
    has_left: Cell<bool>,
    is_held: Cell<bool>,
    is_in_flight: Cell<bool>,
    is_answered: Cell<bool>,
}

impl Waiting for TestItem {
    fn digest(&self) -> Digest {
        self.digest
    }

    fn request_id(&self) -> i64 {
        self.request
    }

    fn class(&self) -> Class {
        Class { kind: self.kind.into(), large_topic: None }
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
        self.caller.has_left.get()
    }

    fn locked(&self) {
        self.caller.is_held.set(true);
    }
}

/// The home's reply for one key.
#[derive(Debug, Clone, Copy)]
enum Said {
    Done,
    /// The claim is in progress.
    Open,
    Locked,
    /// The request must be retried.
    Again,
}

#[derive(Debug, Clone)]
enum Step {
    /// Key, request id, kind and timeout in milliseconds.
    Request(Vec<(u16, i64, u8, u64)>),
    /// Many different keys at once.
    Crowd(u16),
    Wait(u64),
    /// One caller disconnects.
    Leave(prop::sample::Index),
    /// A call ends with these replies. The flag is whether its followers need a call of their own.
    End(prop::sample::Index, Vec<Said>, bool),
    /// The home is unreachable, so requests for locked keys are rejected.
    Refuse,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let said = prop_oneof![3 => Just(Said::Done), 2 => Just(Said::Open), 2 => Just(Said::Locked), 1 => Just(Said::Again)];
    let question = (0..6_u16, 0..3_i64, 0..3_u8, prop_oneof![Just(50_u64), Just(5_000)]);
    vec(
        prop_oneof![
            6 => vec(question, 1..8).prop_map(Step::Request),
            1 => (1..1_500_u16).prop_map(Step::Crowd),
            4 => (0..40_u64).prop_map(Step::Wait),
            2 => any::<prop::sample::Index>().prop_map(Step::Leave),
            6 => (any::<prop::sample::Index>(), vec(said, 1..8), any::<bool>()).prop_map(|(at, said, retry)| Step::End(at, said, retry)),
            1 => Just(Step::Refuse),
        ],
        1..60,
    )
}

struct Call {
    entries: Vec<Entry<TestItem>>,
    is_held_lane: bool,
    began: Instant,
}

struct World {
    schedule: Schedule<TestItem>,
    lanes: Lanes,
    now: Instant,
    calls: Vec<Call>,
    submitted: Vec<(Digest, Rc<Caller>)>,
    /// Keys found in progress, and when.
    open: BTreeMap<Digest, Instant>,
    answered: usize,
    abandoned: usize,
}

impl World {
    fn new(lanes: Lanes) -> Self {
        let now = Instant::now();
        let schedule = Schedule::new(now);
        Self { schedule, lanes, now, calls: Vec::new(), submitted: Vec::new(), open: BTreeMap::new(), answered: 0, abandoned: 0 }
    }

    fn question(&mut self, key: u16, request: i64, kind: u8, patience_ms: u64) -> TestItem {
        let digest = Digest(Uuid::from_u128(u128::from(key)));
        let caller = Rc::new(Caller {
            deadline: self.now + Duration::from_millis(patience_ms),
            has_left: Cell::new(false),
            is_held: Cell::new(false),
            is_in_flight: Cell::new(false),
            is_answered: Cell::new(false),
        });
        self.submitted.push((digest, Rc::clone(&caller)));
        TestItem { digest, request, kind, caller }
    }

    fn respond(&mut self, question: TestItem) {
        question.caller.is_answered.set(true);
        self.answered += 1;
    }

    fn take(&mut self, step: Step) -> TestCaseResult {
        match step {
            Step::Request(questions) => {
                let questions = questions.into_iter().map(|(key, request, kind, timeout)| self.question(key, request, kind, timeout));
                let questions = questions.collect();
                self.schedule.enqueue(questions);
            }
            Step::Crowd(n) => {
                let questions = (0..n).map(|key| self.question(100 + key, 0, 0, 5_000)).collect();
                self.schedule.enqueue(questions);
            }
            Step::Wait(ms) => self.wait(Duration::from_millis(ms)),
            Step::Leave(at) if !self.submitted.is_empty() => at.get(&self.submitted).1.has_left.set(true),
            Step::End(at, said, retry) if !self.calls.is_empty() => {
                let call = self.calls.remove(at.index(self.calls.len()));
                self.end(call, &said, retry);
            }
            Step::Refuse => {
                for question in self.schedule.take_locked() {
                    self.respond(question);
                }
            }
            Step::Leave(_) | Step::End(..) => {}
        }
        self.run()
    }

    /// Callers leave at their deadline.
    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.submitted.iter().filter(|(_, caller)| caller.deadline <= self.now).for_each(|(_, caller)| caller.has_left.set(true));
    }

    fn end(&mut self, call: Call, said: &[Said], retry: bool) {
        let digests = call.entries.iter().map(|e| e.leader.digest).collect();
        let mut unfinished = Unfinished::default();
        for (entry, said) in call.entries.into_iter().zip(said.iter().cycle()) {
            std::iter::once(&entry.leader).chain(&entry.followers).for_each(|q| q.caller.is_in_flight.set(false));
            match said {
                Said::Done | Said::Open => {
                    if matches!(said, Said::Open) {
                        unfinished.open.push(entry.leader.digest);
                        self.open.insert(entry.leader.digest, self.now);
                    }
                    self.respond(entry.leader);
                    if retry {
                        unfinished.retry.extend(entry.followers);
                    } else {
                        entry.followers.into_iter().for_each(|follower| self.respond(follower));
                    }
                }
                Said::Locked => unfinished.locked.extend(std::iter::once(entry.leader).chain(entry.followers)),
                Said::Again => unfinished.retry.extend(std::iter::once(entry.leader).chain(entry.followers)),
            }
        }
        let took = self.now - call.began;
        self.schedule.end(Ended { digests, unfinished, was_locked_lane: call.is_held_lane, took }, self.now);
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
        self.nobody_waits_for_nothing()
    }

    fn flying(&self) -> BTreeSet<Digest> {
        self.calls.iter().flat_map(|call| call.entries.iter().map(|e| e.leader.digest)).collect()
    }

    /// Checks the invariants of a batch, and starts its call.
    fn send(&mut self, batch: Batch<TestItem>, is_held_lane: bool) -> TestCaseResult {
        self.abandoned += batch.abandoned;
        let entries = batch.entries;
        if entries.is_empty() {
            return Ok(());
        }
        prop_assert!(entries.len() <= KEYS_PER_CALL, "{} keys in one call", entries.len());
        prop_assert!(entries.is_sorted_by(|a, b| a.leader.digest < b.leader.digest), "different digests, in order");
        prop_assert!(entries.iter().all(|e| e.leader.kind == entries[0].leader.kind), "one kind");
        let flying = self.flying();
        let locked = self.locked();
        for Entry { leader, followers } in &entries {
            prop_assert!(!flying.contains(&leader.digest), "a digest is in flight twice");
            prop_assert!(!leader.caller.has_left.get(), "nothing is sent for a caller who has left");
            prop_assert!(followers.iter().all(|f| f.digest == leader.digest), "only equal keys share a question");
            prop_assert!(is_held_lane || !locked.contains(&leader.digest), "a held key waits in its own lane");
            let cooled = self.open.get(&leader.digest).is_none_or(|at| *at + COOLDOWN <= self.now);
            prop_assert!(cooled, "a key in progress is looked at too often");
            for question in std::iter::once(leader).chain(followers) {
                question.caller.is_held.set(false);
                question.caller.is_in_flight.set(true);
            }
        }
        let in_lane: Vec<&Call> = self.calls.iter().filter(|call| call.is_held_lane == is_held_lane).collect();
        let may_overtake = in_lane.iter().all(|call| call.entries[0].leader.kind != entries[0].leader.kind);
        let allowed = if is_held_lane { 1 } else { self.lanes.calls_max + if may_overtake { OVERTAKING_MAX } else { 0 } };
        prop_assert!(in_lane.len() < allowed, "{} calls at once", in_lane.len() + 1);
        self.calls.push(Call { entries, is_held_lane, began: self.now });
        Ok(())
    }

    fn waiting(&self) -> impl Iterator<Item = &(Digest, Rc<Caller>)> {
        let waits = |caller: &Caller| !caller.has_left.get() && !caller.is_answered.get() && !caller.is_in_flight.get();
        self.submitted.iter().filter(move |(_, caller)| waits(caller))
    }

    fn locked(&self) -> BTreeSet<Digest> {
        let locked = |caller: &Caller| caller.is_held.get() && !caller.is_answered.get() && !caller.has_left.get();
        self.submitted.iter().filter(|(_, caller)| locked(caller)).map(|(digest, _)| *digest).collect()
    }

    /// A request waits only for its own key or a busy home, and a call or timer will wake it.
    fn nobody_waits_for_nothing(&self) -> TestCaseResult {
        let (flying, locked) = (self.flying(), self.locked());
        let rests = |digest: &Digest| self.open.get(digest).is_some_and(|at| *at + COOLDOWN > self.now);
        let free = self.waiting().filter(|(digest, _)| !flying.contains(digest) && !locked.contains(digest) && !rests(digest)).count();
        let calls = self.calls.iter().filter(|call| !call.is_held_lane).count();
        prop_assert!(free == 0 || calls > 0, "{free} questions wait for nothing");
        prop_assert!(free == 0 || calls >= self.lanes.calls_max || !self.lanes.is_remote, "a remote home has room for {free} questions");
        let wake = self.schedule.next_wake(self.lanes);
        if free > 0 && calls < self.lanes.calls_max {
            prop_assert!(wake.is_some_and(|at| at <= self.now + SLOW_CALL_MAX + COOLDOWN), "{free} questions wait for one slow call");
        }
        if self.waiting().next().is_some() && self.calls.is_empty() {
            prop_assert!(wake.is_some_and(|at| at <= self.now + COOLDOWN + LOCK_RETRY_PAUSE), "nobody comes back to who waits");
        }
        Ok(())
    }

    /// Lets all further calls succeed, and checks that no request is stuck or lost.
    fn drain(&mut self) -> TestCaseResult {
        for _ in 0..10_000 {
            if self.schedule.is_idle() {
                let known = self.submitted.len();
                prop_assert!(self.waiting().next().is_none(), "a question was lost");
                prop_assert_eq!(self.answered + self.abandoned, known, "each question ends once: answered, or left by its caller");
                return Ok(());
            }
            if let Some(call) = self.calls.pop() {
                self.end(call, &[Said::Done], false);
            } else if let Some(wake) = self.schedule.next_wake(self.lanes) {
                self.wait(wake.saturating_duration_since(self.now));
            }
            self.run()?;
        }
        Err(TestCaseError::fail("it never comes to rest"))
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, max_shrink_iters: 100_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// P1, P11: no digest is in flight twice, each request ends exactly once, a locked or open key delays no other key, and all
    /// limits hold.
    /// Seen to fail with a class stuck behind an abandoned request, with parked requests dropped, without the cooldown, without a
    /// limit, and with locked keys in ordinary calls.
    #[test]
    fn each_question_ends_once_and_waits_for_its_own_key_alone(steps in steps(), calls_max in 1..4_usize, is_remote: bool) {
        let mut world = World::new(Lanes { calls_max, is_remote });
        for step in steps {
            world.take(step)?;
        }
        world.drain()?;
    }
}
