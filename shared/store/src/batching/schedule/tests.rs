//! The schedule against made-up crowds, homes and clocks: whatever happens, in whatever order.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;
use uuid::Uuid;

use super::*;

/// A question; its caller keeps the other end.
struct Question {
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

impl Waiting for Question {
    fn digest(&self) -> Digest {
        self.digest
    }

    fn request(&self) -> i64 {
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

    fn goes_together(&self) -> bool {
        false
    }

    fn deadline(&self) -> Instant {
        self.caller.deadline
    }

    fn is_abandoned(&self) -> bool {
        self.caller.has_left.get()
    }

    fn held(&self) {
        self.caller.is_held.set(true);
    }
}

/// What a home may say of one key.
#[derive(Debug, Clone, Copy)]
enum Said {
    /// Done with, for all who waited.
    Done,
    /// In progress.
    Open,
    /// Somebody's transaction holds it.
    Held,
    /// No answer: to be asked again.
    Again,
}

#[derive(Debug, Clone)]
enum Step {
    /// Key, request, kind, and what its caller's patience is, ms.
    Ask(Vec<(u16, i64, u8, u64)>),
    /// Many different keys at once.
    Crowd(u16),
    Wait(u64),
    /// One caller goes.
    Leave(prop::sample::Index),
    /// A call ends; so many of those who waited behind an equal question have to ask themselves.
    End(prop::sample::Index, Vec<Said>, bool),
    /// The home is away: what is held is refused.
    Refuse,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let said = prop_oneof![3 => Just(Said::Done), 2 => Just(Said::Open), 2 => Just(Said::Held), 1 => Just(Said::Again)];
    let question = (0..6_u16, 0..3_i64, 0..3_u8, prop_oneof![Just(50_u64), Just(5_000)]);
    vec(
        prop_oneof![
            6 => vec(question, 1..8).prop_map(Step::Ask),
            1 => (1..1_500_u16).prop_map(Step::Crowd),
            4 => (0..40_u64).prop_map(Step::Wait),
            2 => any::<prop::sample::Index>().prop_map(Step::Leave),
            6 => (any::<prop::sample::Index>(), vec(said, 1..8), any::<bool>()).prop_map(|(at, said, again)| Step::End(at, said, again)),
            1 => Just(Step::Refuse),
        ],
        1..60,
    )
}

struct Call {
    entries: Vec<Entry<Question>>,
    is_held_lane: bool,
    began: Instant,
}

struct World {
    schedule: Schedule<Question>,
    lanes: Lanes,
    now: Instant,
    calls: Vec<Call>,
    /// Digest and caller of each question that was ever asked.
    asked: Vec<(Digest, Rc<Caller>)>,
    /// Keys found in progress, and when.
    open: BTreeMap<Digest, Instant>,
    answered: usize,
    abandoned: usize,
}

impl World {
    fn new(lanes: Lanes) -> Self {
        let now = Instant::now();
        let schedule = Schedule::new(now);
        Self { schedule, lanes, now, calls: Vec::new(), asked: Vec::new(), open: BTreeMap::new(), answered: 0, abandoned: 0 }
    }

    fn question(&mut self, key: u16, request: i64, kind: u8, patience_ms: u64) -> Question {
        let digest = Digest(Uuid::from_u128(u128::from(key)));
        let caller = Rc::new(Caller {
            deadline: self.now + Duration::from_millis(patience_ms),
            has_left: Cell::new(false),
            is_held: Cell::new(false),
            is_in_flight: Cell::new(false),
            is_answered: Cell::new(false),
        });
        self.asked.push((digest, Rc::clone(&caller)));
        Question { digest, request, kind, caller }
    }

    fn answer(&mut self, question: Question) {
        question.caller.is_answered.set(true);
        self.answered += 1;
    }

    fn take(&mut self, step: Step) -> TestCaseResult {
        match step {
            Step::Ask(questions) => {
                let questions = questions.into_iter().map(|(key, request, kind, patience)| self.question(key, request, kind, patience));
                let questions = questions.collect();
                self.schedule.enqueue(questions);
            }
            Step::Crowd(n) => {
                let questions = (0..n).map(|key| self.question(100 + key, 0, 0, 5_000)).collect();
                self.schedule.enqueue(questions);
            }
            Step::Wait(ms) => self.wait(Duration::from_millis(ms)),
            Step::Leave(at) if !self.asked.is_empty() => at.get(&self.asked).1.has_left.set(true),
            Step::End(at, said, again) if !self.calls.is_empty() => {
                let call = self.calls.remove(at.index(self.calls.len()));
                self.end(call, &said, again);
            }
            Step::Refuse => {
                for question in self.schedule.give_up_held() {
                    self.answer(question);
                }
            }
            Step::Leave(_) | Step::End(..) => {}
        }
        self.run()
    }

    /// Callers leave at their deadline.
    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.asked.iter().filter(|(_, caller)| caller.deadline <= self.now).for_each(|(_, caller)| caller.has_left.set(true));
    }

    fn end(&mut self, call: Call, said: &[Said], again: bool) {
        let digests = call.entries.iter().map(|e| e.leader.digest).collect();
        let mut left = Left::default();
        for (entry, said) in call.entries.into_iter().zip(said.iter().cycle()) {
            std::iter::once(&entry.leader).chain(&entry.followers).for_each(|q| q.caller.is_in_flight.set(false));
            match said {
                Said::Done | Said::Open => {
                    if matches!(said, Said::Open) {
                        left.open.push(entry.leader.digest);
                        self.open.insert(entry.leader.digest, self.now);
                    }
                    self.answer(entry.leader);
                    if again {
                        left.again.extend(entry.followers);
                    } else {
                        entry.followers.into_iter().for_each(|follower| self.answer(follower));
                    }
                }
                Said::Held => left.held.extend(std::iter::once(entry.leader).chain(entry.followers)),
                Said::Again => left.again.extend(std::iter::once(entry.leader).chain(entry.followers)),
            }
        }
        let took = self.now - call.began;
        self.schedule.end(Ended { digests, left, was_held_lane: call.is_held_lane, took }, self.now);
    }

    /// What the batcher does after each event.
    fn run(&mut self) -> TestCaseResult {
        self.schedule.wake(self.now);
        while let Some(batch) = self.schedule.next(self.lanes, self.now) {
            if batch.entries.is_empty() {
                self.abandoned += batch.abandoned;
                break;
            }
            self.send(batch, false)?;
        }
        if self.schedule.is_held_due(self.now) {
            let batch = self.schedule.next_held(self.now, Duration::ZERO);
            self.send(batch, true)?;
        }
        self.nobody_waits_for_nothing()
    }

    fn flying(&self) -> BTreeSet<Digest> {
        self.calls.iter().flat_map(|call| call.entries.iter().map(|e| e.leader.digest)).collect()
    }

    /// Looks at a call that goes out.
    fn send(&mut self, batch: Batch<Question>, is_held_lane: bool) -> TestCaseResult {
        self.abandoned += batch.abandoned;
        let entries = batch.entries;
        if entries.is_empty() {
            return Ok(());
        }
        prop_assert!(entries.len() <= KEYS_A_CALL, "{} keys in one call", entries.len());
        prop_assert!(entries.is_sorted_by(|a, b| a.leader.digest < b.leader.digest), "different digests, in order");
        prop_assert!(entries.iter().all(|e| e.leader.kind == entries[0].leader.kind), "one kind");
        let flying = self.flying();
        let held = self.held();
        for Entry { leader, followers } in &entries {
            prop_assert!(!flying.contains(&leader.digest), "a digest is in flight twice");
            prop_assert!(!leader.caller.has_left.get(), "nothing is sent for a caller who has left");
            prop_assert!(followers.iter().all(|f| f.digest == leader.digest), "only equal keys share a question");
            prop_assert!(is_held_lane || !held.contains(&leader.digest), "a held key waits in its own lane");
            let rested = self.open.get(&leader.digest).is_none_or(|at| *at + REST <= self.now);
            prop_assert!(rested, "a key in progress is looked at too often");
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
        self.asked.iter().filter(move |(_, caller)| waits(caller))
    }

    /// Keys that somebody's transaction holds, as far as is known.
    fn held(&self) -> BTreeSet<Digest> {
        let held = |caller: &Caller| caller.is_held.get() && !caller.is_answered.get() && !caller.has_left.get();
        self.asked.iter().filter(|(_, caller)| held(caller)).map(|(digest, _)| *digest).collect()
    }

    /// Whoever waits does so for its own key, or for a home that has enough to do; and something will end the waiting.
    fn nobody_waits_for_nothing(&self) -> TestCaseResult {
        let (flying, held) = (self.flying(), self.held());
        let rests = |digest: &Digest| self.open.get(digest).is_some_and(|at| *at + REST > self.now);
        let free = self.waiting().filter(|(digest, _)| !flying.contains(digest) && !held.contains(digest) && !rests(digest)).count();
        let calls = self.calls.iter().filter(|call| !call.is_held_lane).count();
        prop_assert!(free == 0 || calls > 0, "{free} questions wait for nothing");
        prop_assert!(free == 0 || calls >= self.lanes.calls_max || !self.lanes.is_remote, "a remote home has room for {free} questions");
        let wake = self.schedule.next_wake(self.lanes);
        if free > 0 && calls < self.lanes.calls_max {
            prop_assert!(wake.is_some_and(|at| at <= self.now + PATIENCE_MAX + REST), "{free} questions wait for one slow call");
        }
        if self.waiting().next().is_some() && self.calls.is_empty() {
            prop_assert!(wake.is_some_and(|at| at <= self.now + REST + HELD_PAUSE), "nobody comes back to who waits");
        }
        Ok(())
    }

    /// The home answers everything from now on: nobody is left, and nobody was lost.
    fn drain(&mut self) -> TestCaseResult {
        for _ in 0..10_000 {
            if self.schedule.is_idle() {
                let known = self.asked.len();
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

    /// P1, P11 and nobody's time: no digest is in flight twice, each question ends exactly once, a held or open key delays only those who ask
    /// for it, and bounds are kept.
    /// Seen to fail with a kind of questions that waits behind one whose caller has left, with those behind a call that are dropped, without a rest, without a
    /// bound, and with held keys among the others.
    #[test]
    fn each_question_ends_once_and_waits_for_its_own_key_alone(steps in steps(), calls_max in 1..4_usize, is_remote: bool) {
        let mut world = World::new(Lanes { calls_max, is_remote });
        for step in steps {
            world.take(step)?;
        }
        world.drain()?;
    }
}
