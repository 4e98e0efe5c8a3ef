//! The way round the home of a key, for topics that want an answer while that is away, or without a trip to it: another home, of this region, stands in for it.
//!
//! Who decides is a row in the stand-in, the same for all instances of the region (`home/journal.rs`). What it grants is provisional: the key's own home takes it in later,
//! and says where it had granted the key, too.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{ClaimToken, Consistency, Fence, Group, HomeId, Key, Topic};
use futures_util::future::join_all;

use super::Ladder;
use super::following::{Following, home_topic};
use crate::home::{Home, Wait};
use crate::model::ask::Absent;
use crate::model::operators::Deed;
use crate::{Answer, Applied, FinishAnswer, FinishOp, Looked, Query, Refusal, RefusalKind, sabotage};

/// Longest a forget waits for homes of other regions to say whether they knew the key.
const OTHER_REGIONS: Duration = Duration::from_millis(500);

/// A home that may decide in place of another one.
pub(super) struct StandIn<'a> {
    id: HomeId,
    pub home: &'a Arc<Home>,
    pub absent: Arc<Absent>,
    /// It decides always, not only while the other one is away.
    pub at_once: bool,
}

/// What forgetting a key did in homes that are not its own.
pub(super) struct ForgottenElsewhere {
    /// It was known in one of them.
    pub removed: bool,
    /// It may be forgotten in one of them.
    pub begun: bool,
}

impl StandIn<'_> {
    /// Answers say who gave them.
    pub fn sign(&self, answers: &mut [Result<Answer, Refusal>]) {
        answers.iter_mut().flatten().for_each(|answer| answer.decided_in = Some(self.id));
    }
}

/// No attempt of the question has reached its home, since that is away.
pub(super) fn is_away<A>(answer: &Result<A, Refusal>) -> bool {
    let unknown = sabotage::is("provisional-in-doubt") && matches!(answer, Err(Refusal { applied: Applied::Unknown, .. }));
    unknown || matches!(answer, Err(Refusal { kind: RefusalKind::HomeUnavailable, applied: Applied::No }))
}

fn is_not_here<A>(answer: &Result<A, Refusal>) -> bool {
    matches!(answer, Err(Refusal { kind: RefusalKind::NotHere, .. }))
}

impl Ladder {
    /// Who may decide in place of a home that is away, where the topic wants that.
    pub(super) fn stand_in(&self, absent: HomeId, topic: &Topic) -> Option<StandIn<'_>> {
        let (id, home) = self.inner.homes.stand_in(absent)?;
        (home.topic(topic)?.policy.policies.consistency != Consistency::Strong).then(|| self.stands_in(id, home, absent, false))
    }

    /// Who is asked before that home, if anybody: always where the topic wants no trip to another region, else if something may be known there alone. Asked of every
    /// question about a key of another region: as a rule nobody stands in for anybody.
    pub(super) fn open_stand_in(&self, absent: HomeId, topic: &Topic) -> Option<StandIn<'_>> {
        let (id, home) = self.inner.homes.stand_in(absent)?;
        let spec = self.table().get(absent);
        // (An instance that has not reached its own home yet knows the topic from the other one.)
        let copy = if home.topics_loaded() { home.topic(topic) } else { self.inner.homes.get(absent).topic(topic) }?;
        let at_once = copy.policy.policies.consistency == Consistency::Eventual && spec.region != home.spec.region;
        (at_once || home.is_asked_first(&spec.name, &copy)).then(|| self.stands_in(id, home, absent, at_once))
    }

    /// Homes besides a key's own that may have decided about it. As a rule there are none.
    pub(super) fn others_that_may_know(&self, absent: HomeId, topic: &Topic) -> Vec<HomeId> {
        // (This region's is known before it says so itself.)
        let mine = self.open_stand_in(absent, topic).map(|stand_in| stand_in.id);
        let name = &self.table().get(absent).name;
        let others = self.table().iter().map(|(id, _)| id).filter(|id| *id != absent && Some(*id) != mine);
        let knows = |id: &HomeId| {
            let home = self.inner.homes.get(*id);
            home.topic(topic).is_some_and(|copy| home.may_know_of(name, &copy))
        };
        mine.into_iter().chain(others.filter(knows)).collect()
    }

    fn stands_in<'a>(&self, id: HomeId, home: &'a Arc<Home>, absent: HomeId, at_once: bool) -> StandIn<'a> {
        StandIn { id, home, absent: Arc::new(Absent { id: absent, name: self.table().get(absent).name.clone() }), at_once }
    }

    /// The stand-in first; what it leaves to the key's home goes there, and what that cannot be asked comes back.
    pub(super) async fn ask_stand_in(
        &self,
        stand_in: &StandIn<'_>,
        topic: &Topic,
        queries: &[&Query<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Answer, Refusal>> {
        let id = stand_in.absent.id;
        if stand_in.at_once {
            stand_in.home.decide_at_once_for(self.inner.homes.get(id), deadline).await;
        }
        let mut answers = self.ask_journal(stand_in, topic, queries, items, deadline).await;
        let (places, left): (Vec<usize>, Vec<usize>) =
            (0..items.len()).filter(|at| is_not_here(&answers[*at])).map(|at| (at, items[at])).unzip();
        if left.is_empty() {
            return answers;
        }
        let mut found = self.ask_owner(id, topic, queries, &left, deadline).await;
        if found.iter().any(is_away) {
            found = self.ask_instead(id, topic, queries, &left, found, deadline).await;
        }
        for (at, answer) in places.into_iter().zip(found) {
            answers[at] = answer;
        }
        answers
    }

    /// What could not be asked of its home, which is away, is asked of the stand-in, if the topic wants that.
    pub(super) async fn ask_instead(
        &self,
        id: HomeId,
        topic: &Topic,
        queries: &[&Query<'_>],
        items: &[usize],
        mut answers: Vec<Result<Answer, Refusal>>,
        deadline: Instant,
    ) -> Vec<Result<Answer, Refusal>> {
        let Some(stand_in) = self.stand_in(id, topic).filter(|_| self.inner.homes.get(id).is_away()) else { return answers };
        if stand_in.home.stand_in_for(&stand_in.absent.name, deadline).await.is_err() {
            return answers;
        }
        let (places, away): (Vec<usize>, Vec<usize>) =
            (0..items.len()).filter(|at| is_away(&answers[*at])).map(|at| (at, items[at])).unzip();
        let found = self.ask_journal(&stand_in, topic, queries, &away, deadline).await;
        for (at, answer) in places.into_iter().zip(found) {
            // (The home came back in this moment: its refusal stands, and whoever asks again is answered.)
            if !is_not_here(&answer) {
                answers[at] = answer;
            }
        }
        answers
    }

    async fn ask_journal(
        &self,
        stand_in: &StandIn<'_>,
        topic: &Topic,
        queries: &[&Query<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Answer, Refusal>> {
        let home = self.inner.homes.get(stand_in.absent.id);
        let mut following = Following::new(stand_in.home, topic, items.len(), deadline);
        while let Some(policy) = following.policy().await {
            let asks: Vec<&Query<'_>> = following.left.iter().map(|at| queries[items[*at]]).collect();
            following.took(self.climb(home, Some(stand_in), &policy, &asks, Wait::new(deadline, queries.len())).await);
        }
        let provisional = following.answers.iter().flatten().filter(|answer| answer.decided_in.is_some()).count();
        home.provisional(provisional);
        following.answers
    }

    /// Ends of claims, of which some were granted in place of their home: there, as long as the home does not have them.
    pub(super) async fn finish_provisional(
        &self,
        mut ends: Vec<(ClaimToken, FinishOp)>,
        deadline: Instant,
    ) -> Vec<Result<FinishAnswer, Refusal>> {
        let mut answers = self.finish_with_successors(ends.clone(), deadline).await;
        let moved = |(end, answer): (&(ClaimToken, FinishOp), &Result<FinishAnswer, Refusal>)| {
            end.0.decided_in.is_some() && (is_not_here(answer) || is_away(answer))
        };
        let left: Vec<usize> = (0..ends.len()).filter(|at| moved((&ends[*at], &answers[*at]))).collect();
        let asked = join_all(left.iter().map(|at| self.at_home(&ends[*at].0, deadline))).await;
        let mut again = Vec::new();
        for (at, found) in left.into_iter().zip(asked) {
            match found {
                Ok(Some(token)) => {
                    ends[at].0 = token;
                    again.push(at);
                }
                // Only the home that granted it could say more.
                Ok(None) if is_away(&answers[at]) => {}
                // Nothing of it is known anywhere. By a fence that no grant has, the home tells what there is instead.
                Ok(None) => {
                    ends[at].0 = ClaimToken { fence: Fence(i64::MAX), decided_in: None, ..ends[at].0.clone() };
                    again.push(at);
                }
                Err(answer) => answers[at] = answer,
            }
        }
        let found = self.finish_with_successors(again.iter().map(|at| ends[*at].clone()).collect(), deadline).await;
        for (at, answer) in again.into_iter().zip(found) {
            answers[at] = answer;
        }
        answers
    }

    /// The token by which the key's home knows a grant of its stand-in; `Ok(None)`: it knows none. `Err`: what its owner is told instead.
    async fn at_home(&self, token: &ClaimToken, deadline: Instant) -> Result<Option<ClaimToken>, Result<FinishAnswer, Refusal>> {
        let Some(decided_in) = token.decided_in else { return Ok(None) };
        let home = self.inner.homes.get(token.home);
        let taken = home.taken(token.digest, &self.table().get(decided_in).name, token.fence, deadline).await.map_err(Err)?;
        match taken {
            None => Ok(None),
            Some(taken) => match taken.fence {
                Some(fence) => Ok(Some(ClaimToken { fence, decided_in: None, ..token.clone() })),
                None => Err(Ok(FinishAnswer::LeaseLost { record: None, forgotten: false, conflict: taken.conflict })),
            },
        }
    }

    /// What a stand-in knows of a key that it may decide about.
    pub(super) async fn look_in_journal(&self, topic: &Topic, group: &Group<'_>, key: &Key<'_>, deadline: Instant) -> Option<Looked> {
        let stand_in = self.open_stand_in(key.home(), topic)?;
        let policy = home_topic(stand_in.home, topic).await.ok()?;
        let looked = stand_in.home.lookup(policy.scope(&self.inner.secret, group).digest(key), deadline).await.ok()?;
        looked.record.is_some().then_some(Looked { decided_in: Some(stand_in.id), ..looked })
    }

    /// Forgets a key where it was decided in place of its home, before that does. `KeyBusy`: it is on its way home.
    /// (Other regions than this one hear of it from the home in any case; they are asked so that it can be told whether there was anything.)
    pub(super) async fn forget_in_journal(&self, key: &Key<'_>, deed: &Deed<'_>, deadline: Instant) -> Result<ForgottenElsewhere, Refusal> {
        let Deed { topic, group, .. } = *deed;
        let mine = self.open_stand_in(key.home(), topic).map(|stand_in| stand_in.id);
        let others = self.others_that_may_know(key.home(), topic);
        let one = async |id: &HomeId| {
            let home = self.inner.homes.get(*id);
            let Ok(policy) = home_topic(home, topic).await else { return Ok(false) };
            let digest = policy.scope(&self.inner.secret, group).digest(key);
            let within = if mine == Some(*id) { deadline } else { deadline.min(Instant::now() + home.timeout(OTHER_REGIONS, 2)) };
            home.forget_for_another(digest, deed, within).await
        };
        let forgotten = join_all(others.iter().map(one)).await;
        let removed = forgotten.iter().any(|known| matches!(known, Ok(true)));
        let begun = removed || forgotten.iter().any(|known| matches!(known, Err(Refusal { applied: Applied::Unknown, .. })));
        match others.iter().zip(forgotten).find(|(id, _)| mine == Some(**id)) {
            Some((_, Err(refusal))) => Err(if begun { Refusal::unknown() } else { refusal }),
            _ => Ok(ForgottenElsewhere { removed, begun }),
        }
    }
}
