//! The ladder: local, then hot, then the home. The one place that orders the tiers.

mod conflicts;
mod events;
pub(crate) mod first_until;
mod following;
mod issue;
mod operators;
mod shards;
mod stand_in;

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{ClaimToken, Digest, Group, HomeId, HomeTable, Key, Record, Secret, State, Tier, Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use self::first_until::{Bounds, bounds};
use self::following::{Following, home_topic};
pub use self::issue::Issued;
use self::stand_in::StandIn;
use crate::home::{Home, Homes, Wait};
use crate::tiers::cached::Cached;
use crate::tiers::digests::Scoped;
use crate::tiers::hot::HotTier;
use crate::tiers::local::LocalTier;
use crate::tools::trace::Traced;
use crate::topics::Topics;
use crate::{Answer, Ask, Basis, Finish, FinishAnswer, FinishOp, Looked, Query, Refusal, RefusalKind, Texts, sabotage};

/// What one cache knows of a key.
#[derive(Debug, Clone)]
pub struct TierReport {
    /// Which.
    pub tier: Tier,
    /// The record it holds.
    pub record: Option<Arc<Record>>,
    /// Whether it would be believed, or why not.
    pub state: &'static str,
}

/// What every tier knows of a key.
#[derive(Debug, Clone)]
pub struct LookedUp {
    /// Local and hot.
    pub caches: Vec<TierReport>,
    /// The home: the truth.
    pub home: Result<Looked, Refusal>,
    /// Questions about the key are decided in this region, by what is known there.
    pub at_once: bool,
}

/// All tiers in order.
#[derive(Clone)]
pub struct Ladder {
    inner: Arc<Inner>,
}

struct Inner {
    homes: Homes,
    topics: Topics,
    local: LocalTier,
    hot: Option<HotTier>,
    secret: Secret,
}

/// What decides whether cached values of a home may be believed right now.
struct Belief<'a> {
    home: &'a Home,
    identity: Option<(Uuid, i32)>,
    /// Upper bound of home time; the end of time before the home was first heard of.
    now_ms: i64,
}

impl<'a> Belief<'a> {
    fn of(home: &'a Home) -> Self {
        Self { home, identity: home.cache_identity(), now_ms: home.clock.cache_bound_ms().unwrap_or(i64::MAX) }
    }

    /// Why a value is not believed.
    fn doubt(&self, digest: &Digest, cached: &Cached) -> Option<&'static str> {
        if self.identity != Some((cached.home_id, cached.incarnation)) {
            Some("from another home or incarnation")
        } else if !self.home.forgets.allows(digest, cached.as_of) && !sabotage::is("back-fill-after-forget") {
            Some("forgotten since, or the forget log is not loaded")
        } else if self.now_ms >= cached.record.expires_ms {
            Some("past its window")
        } else if cached.record.result.as_ref().and_then(|r| r.keep_until_ms).is_some_and(|until| self.now_ms >= until) {
            Some("its result is kept no longer")
        } else {
            None
        }
    }
}

impl Ladder {
    /// Puts the tiers together.
    pub fn new(homes: Homes, topics: Topics, local: LocalTier, hot: Option<HotTier>, secret: Secret) -> Self {
        Self { inner: Arc::new(Inner { homes, topics, local, hot, secret }) }
    }

    /// The homes.
    pub fn homes(&self) -> &Homes {
        &self.inner.homes
    }

    /// The table of homes.
    pub fn table(&self) -> &Arc<HomeTable> {
        self.inner.homes.table()
    }

    /// The topics.
    pub fn topics(&self) -> &Topics {
        &self.inner.topics
    }

    /// The local tier.
    pub fn local(&self) -> &LocalTier {
        &self.inner.local
    }

    /// The hot tier, if there is one.
    pub fn hot(&self) -> Option<&HotTier> {
        self.inner.hot.as_ref()
    }

    /// The secret.
    pub fn secret(&self) -> &Secret {
        &self.inner.secret
    }

    /// Answers questions of one topic, in order. The keys must differ; see [`Self::decide_batch`].
    pub async fn ask(&self, topic: &Topic, queries: &[&Query<'_>], deadline: Instant) -> Vec<Result<Answer, Refusal>> {
        let mut answers: Vec<Option<Result<Answer, Refusal>>> = vec![None; queries.len()];
        let homes = by_home(queries.iter().map(|query| query.key.home()));
        if let [(home, items)] = homes.as_slice() {
            return self.ask_home(*home, topic, queries, items, deadline).await;
        }
        let asked = homes.iter().map(|(home, items)| self.ask_home(*home, topic, queries, items, deadline));
        for ((_, items), found) in homes.iter().zip(join_all(asked).await) {
            for (i, answer) in items.iter().zip(found) {
                answers[*i] = Some(answer);
            }
        }
        answers.into_iter().map(|a| a.unwrap_or(Err(Refusal::not_applied(RefusalKind::StoreUnavailable)))).collect()
    }

    /// Of its own home, as long as that can be asked.
    async fn ask_home(
        &self,
        id: HomeId,
        topic: &Topic,
        queries: &[&Query<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Answer, Refusal>> {
        if let Some(stand_in) = self.open_stand_in(id, topic) {
            return self.ask_stand_in(&stand_in, topic, queries, items, deadline).await;
        }
        let answers = self.ask_owner(id, topic, queries, items, deadline).await;
        if answers.iter().any(stand_in::is_away) { self.ask_instead(id, topic, queries, items, answers, deadline).await } else { answers }
    }

    async fn ask_owner(
        &self,
        id: HomeId,
        topic: &Topic,
        queries: &[&Query<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Answer, Refusal>> {
        let home = self.inner.homes.get(id);
        let mut following = Following::new(home, topic, items.len(), deadline);
        while let Some(policy) = following.policy().await {
            let asks: Vec<&Query<'_>> = following.left.iter().map(|at| queries[items[*at]]).collect();
            following.took(self.climb(home, None, &policy, &asks, Wait::new(deadline, queries.len())).await);
        }
        following.answers
    }

    /// Tier by tier, for one home; or, where it is away, up to the one that stands in for it.
    async fn climb(
        &self,
        home: &Arc<Home>,
        stand_in: Option<&StandIn<'_>>,
        policy: &Arc<TopicPolicy>,
        queries: &[&Query<'_>],
        wait: Wait,
    ) -> Vec<Result<Answer, Refusal>> {
        let digests = self.digests(policy, queries);
        let last = stand_in.map_or(home, |stand_in| stand_in.home);
        let bounds: Vec<_> = queries.iter().map(|query| bounds(last, policy, &self.inner.secret, query)).collect();
        let decided = |i: usize, cached: &Cached, now_ms, tier| {
            bounds[i].is_ok().then(|| cached.answer(digests[i], &queries[i].question(), now_ms, tier)).flatten()
        };
        let found = self.cached(home, &digests, decided).await;
        let refused = bounds.iter().map(|bounds| bounds.err().map(Err));
        let mut answers: Vec<Option<Result<Answer, Refusal>>> =
            refused.zip(found).map(|(refused, found)| refused.or(found.map(Ok))).collect();
        if stand_in.is_some() {
            // What may have reached the home is the home's to say.
            let doubt = |i: usize| {
                home.is_in_doubt(digests[i], queries[i].request.hash(&self.inner.secret)) && !sabotage::is("provisional-in-doubt")
            };
            let left = answers.iter_mut().enumerate().filter(|(i, answer)| answer.is_none() && doubt(*i));
            left.for_each(|(_, answer)| *answer = Some(Err(Refusal::not_applied(RefusalKind::NotHere))));
        }
        let misses: Vec<usize> = (0..queries.len()).filter(|i| answers[*i].is_none()).collect();
        if !misses.is_empty() {
            let ask = |i: &usize| bounds[*i].ok().map(|bounds| self.ask_of(policy, digests[*i], queries[*i], bounds, stand_in));
            let asks = misses.iter().filter_map(ask).collect();
            let mut span = Traced::tier("home", &last.spec.name, misses.len());
            let mut found = last.decide(asks, wait).await;
            span.answered(found.iter().flatten().count());
            drop(span);
            if let Some(stand_in) = stand_in {
                stand_in.sign(&mut found);
            }
            for (i, answer) in misses.into_iter().zip(found) {
                // What the archive tells lacks what caches compare and repeat; it is asked for again.
                if let Ok(answer) = &answer
                    && answer.tier != Tier::Cold
                    && answer.decided_in.is_none()
                {
                    self.keep(home, digests[i], &answer.record, answer.basis);
                }
                answers[i] = Some(answer);
            }
        }
        answers.into_iter().map(|a| a.unwrap_or(Err(Refusal::not_applied(RefusalKind::StoreUnavailable)))).collect()
    }

    /// What the caches above the home know of records: `decided` says what it amounts to, if anything.
    async fn cached<A>(&self, home: &Home, digests: &[Digest], decided: impl Fn(usize, &Cached, i64, Tier) -> Option<A>) -> Vec<Option<A>> {
        let name = &home.spec.name;
        let mut span = Traced::tier("local", name, digests.len());
        let belief = Belief::of(home);
        let answer = |belief: &Belief<'_>, i: usize, cached: &Cached, tier| {
            belief.doubt(&digests[i], cached).is_none().then(|| decided(i, cached, belief.now_ms, tier)).flatten()
        };
        let local = |(i, digest)| self.inner.local.get(digest).and_then(|cached| answer(&belief, i, &cached, Tier::Local));
        let mut answers: Vec<Option<A>> = digests.iter().enumerate().map(local).collect();
        let misses: Vec<usize> = (0..digests.len()).filter(|i| answers[*i].is_none()).collect();
        span.answered(digests.len() - misses.len());
        drop(span);
        // What Redis hardly ever finds is asked of a near home at once; a distant one, or one that is away, is worth every look.
        if let Some(hot) = &self.inner.hot
            && !misses.is_empty()
            && (home.is_remote() || home.refusal().is_some() || hot.is_worth_asking())
        {
            let mut span = Traced::tier("hot", name, misses.len());
            let found = hot.get(misses.iter().map(|i| digests[*i]).collect()).await;
            span.answered(found.iter().flatten().count());
            drop(span);
            let belief = Belief::of(home);
            for (i, cached) in misses.into_iter().zip(found) {
                if let Some(cached) = cached
                    && let Some(hit) = answer(&belief, i, &cached, Tier::Hot)
                {
                    self.inner.local.put(digests[i], cached);
                    answers[i] = Some(hit);
                }
            }
        }
        answers
    }

    /// Digests of the questions; what questions of one group share is hashed once.
    fn digests(&self, policy: &TopicPolicy, queries: &[&Query<'_>]) -> Vec<Digest> {
        let mut digests = Vec::with_capacity(queries.len());
        let mut current: Option<Scoped<'_>> = None;
        for query in queries {
            let scoped = match current.take().filter(|scoped| *scoped.group == query.group) {
                Some(scoped) => scoped,
                None => self.inner.local.digests.of(policy, &query.group, &self.inner.secret),
            };
            digests.push(current.insert(scoped).digest(&query.key));
        }
        digests
    }

    fn ask_of(&self, policy: &Arc<TopicPolicy>, digest: Digest, query: &Query<'_>, bounds: Bounds, stand_in: Option<&StandIn<'_>>) -> Ask {
        let texts = query.claim || policy.keep_key == dedup_core::KeepKey::Always || stand_in.is_some();
        Ask {
            digest,
            topic: Arc::clone(policy),
            claim: query.claim,
            request: query.request.hash(&self.inner.secret),
            fingerprint: query.fingerprint,
            window: bounds.window,
            lease_ms: query.lease_ms,
            first_until_ms: bounds.first_until_ms,
            texts: texts.then(|| {
                Box::new(Texts { group: query.group.clone().into_owned(), key: query.key.clone().into_owned(), owner: query.owner.clone() })
            }),
            absent: stand_in.map(|stand_in| Arc::clone(&stand_in.absent)),
        }
    }

    /// After the commit: a done record goes up the ladder.
    fn keep(&self, home: &Home, digest: Digest, record: &Arc<Record>, basis: Basis) {
        let (Some((home_id, _)), Some(now_ms)) = (home.cache_identity(), home.clock.cache_bound_ms()) else { return };
        let Some(cached) = Cached::of(record, basis, home_id) else { return };
        if now_ms >= record.expires_ms {
            return;
        }
        if let (Some(hot), State::Done) = (&self.inner.hot, record.state) {
            hot.put(digest, cached.clone(), now_ms);
        }
        self.inner.local.put(digest, cached);
    }

    /// Completes, releases or extends, in order. Equal tokens in one call are folded by the batcher into later calls.
    pub async fn finish(&self, ends: Vec<(ClaimToken, FinishOp)>, deadline: Instant) -> Vec<Result<FinishAnswer, Refusal>> {
        if ends.iter().any(|(token, _)| token.decided_in.is_some()) {
            return self.finish_provisional(ends, deadline).await;
        }
        self.finish_with_successors(ends, deadline).await
    }

    async fn finish_by_home(&self, ends: &[(ClaimToken, FinishOp)], deadline: Instant) -> Vec<Result<FinishAnswer, Refusal>> {
        let mut by_home: Vec<(HomeId, Vec<usize>, Vec<Finish>)> = Vec::new();
        let n = ends.len();
        for (i, (token, op)) in ends.iter().cloned().enumerate() {
            let home = token.decided_in.unwrap_or(token.home);
            let topic_lease_ms = self.inner.homes.get(home).topic(&token.topic).map_or(30_000, |c| c.policy.lease_ms);
            let finish = Finish { token, op, topic_lease_ms };
            match by_home.iter_mut().find(|(h, ..)| *h == home) {
                Some((_, items, finishes)) => {
                    items.push(i);
                    finishes.push(finish);
                }
                None => by_home.push((home, vec![i], vec![finish])),
            }
        }
        let mut answers: Vec<Option<Result<FinishAnswer, Refusal>>> = vec![None; n];
        let asked = by_home.into_iter().map(|(id, items, finishes)| async move {
            let home = self.inner.homes.get(id);
            // (What was decided in another home's place is for no cache of it.)
            let digests: Vec<Option<Digest>> = finishes.iter().map(|f| f.token.decided_in.is_none().then_some(f.token.digest)).collect();
            let mut span = Traced::tier("home", &home.spec.name, finishes.len());
            let found = home.finish(finishes, Wait::new(deadline, n)).await;
            span.answered(found.iter().flatten().count());
            drop(span);
            for (digest, answer) in digests.iter().zip(&found) {
                if let (Some(digest), Ok(FinishAnswer::Applied { record, basis, bounded: false, .. })) = (digest, answer) {
                    self.keep(home, *digest, record, *basis);
                }
            }
            (items, found)
        });
        for (items, found) in join_all(asked).await {
            for (i, answer) in items.into_iter().zip(found) {
                answers[i] = Some(answer);
            }
        }
        answers.into_iter().map(|a| a.unwrap_or(Err(Refusal::not_applied(RefusalKind::StoreUnavailable)))).collect()
    }

    /// Reads a key in every tier without claiming; `Err` only where the home knows no such topic.
    pub async fn lookup(&self, topic: &Topic, group: &Group<'_>, key: &Key<'_>, deadline: Instant) -> Result<LookedUp, Refusal> {
        let at_once = self.open_stand_in(key.home(), topic).is_some_and(|stand_in| stand_in.at_once);
        if let Some(looked) = self.look_in_journal(topic, group, key, deadline).await {
            // (No cache holds what is not in the key's home yet.)
            return Ok(LookedUp { caches: Vec::new(), home: Ok(looked), at_once });
        }
        let home = self.inner.homes.get(key.home());
        let policy = home_topic(home, topic).await?;
        let digest = policy.scope(&self.inner.secret, group).digest(key);
        let mut caches = Vec::new();
        let belief = Belief::of(home);
        let report = |tier, cached: Option<Cached>| {
            let state = cached.as_ref().map_or("absent", |c| belief.doubt(&digest, c).unwrap_or("believed"));
            TierReport { tier, record: cached.map(|c| c.record), state }
        };
        caches.push(report(Tier::Local, self.inner.local.get(&digest)));
        if let Some(hot) = &self.inner.hot {
            caches.push(report(Tier::Hot, hot.peek(digest).await));
        }
        Ok(LookedUp { caches, home: home.lookup(digest, deadline).await, at_once })
    }
}

/// Which of some things concern which home.
fn by_home(homes: impl Iterator<Item = HomeId>) -> Vec<(HomeId, Vec<usize>)> {
    let mut by_home: Vec<(HomeId, Vec<usize>)> = Vec::new();
    for (i, home) in homes.enumerate() {
        match by_home.iter_mut().find(|(h, _)| *h == home) {
            Some((_, items)) => items.push(i),
            None => by_home.push((home, vec![i])),
        }
    }
    by_home
}
