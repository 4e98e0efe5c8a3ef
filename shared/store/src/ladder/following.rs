//! Questions follow the home's copy of their topic, which may change under them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};

use crate::home::Home;
use crate::{Refusal, RefusalKind};

/// How often a question follows a topic that changes under it.
const ROUNDS: usize = 3;

/// Questions to one home, and what is answered of them.
pub(super) struct Following<'a, A> {
    home: &'a Home,
    topic: &'a Topic,
    deadline: Instant,
    round: usize,
    /// Of those that were asked, by their index, these are to be asked next.
    pub left: Vec<usize>,
    /// In the order asked.
    pub answers: Vec<Result<A, Refusal>>,
}

impl<'a, A> Following<'a, A> {
    pub fn new(home: &'a Home, topic: &'a Topic, questions: usize, deadline: Instant) -> Self {
        let unknown = Refusal::not_applied(RefusalKind::TopicUnknown);
        let answers = std::iter::repeat_with(|| Err(unknown)).take(questions).collect();
        Self { home, topic, deadline, round: 0, left: (0..questions).collect(), answers }
    }

    /// The policy by which those that are left are to be asked now; `None`: none is left.
    pub async fn policy(&mut self) -> Option<Arc<TopicPolicy>> {
        if self.left.is_empty() {
            return None;
        }
        let policy = if self.round < ROUNDS {
            self.current().await
        } else {
            // The topic is there and changes faster than it can be followed.
            Err(Refusal::not_applied(RefusalKind::Overloaded))
        };
        self.round += 1;
        policy.map_err(|refusal| self.left.drain(..).for_each(|at| self.answers[at] = Err(refusal))).ok()
    }

    /// Takes the answers of those that were left. They are left again where the home says that the topic is another by now.
    pub fn took(&mut self, found: Vec<Result<A, Refusal>>) {
        let mut stale = Vec::new();
        for (at, answer) in std::mem::take(&mut self.left).into_iter().zip(found) {
            if matches!(answer, Err(Refusal { kind: RefusalKind::TopicUnknown, .. })) {
                stale.push(at);
            }
            self.answers[at] = answer;
        }
        self.left = stale;
    }

    async fn current(&self) -> Result<Arc<TopicPolicy>, Refusal> {
        let policy = home_topic(self.home, self.topic).await?;
        if policy.is_closed() { self.opened().await } else { Ok(policy) }
    }

    /// Waits until a topic that the home has closed is open again; as it is then.
    async fn opened(&self) -> Result<Arc<TopicPolicy>, Refusal> {
        const PAUSE: Duration = Duration::from_millis(20);
        while Instant::now() + PAUSE < self.deadline {
            tokio::time::sleep(PAUSE).await;
            if !self.home.topics_as_of(Instant::now()).await {
                continue;
            }
            match live(self.home, self.topic) {
                Some(policy) if policy.is_closed() => {}
                Some(policy) => return Ok(policy),
                None => return Err(Refusal::not_applied(RefusalKind::TopicUnknown)),
            }
        }
        Err(Refusal::not_applied(RefusalKind::KeyBusy))
    }
}

/// Returns the home's own copy of the topic. A topic is unknown only if the home has just said so.
pub(super) async fn home_topic(home: &Home, topic: &Topic) -> Result<Arc<TopicPolicy>, Refusal> {
    if let Some(policy) = live(home, topic) {
        return Ok(policy);
    }
    if let Some(refusal) = home.refusal() {
        return Err(refusal);
    }
    let is_current = home.topics_as_of(Instant::now()).await;
    live(home, topic).ok_or(Refusal::not_applied(if is_current { RefusalKind::TopicUnknown } else { RefusalKind::HomeUnavailable }))
}

fn live(home: &Home, topic: &Topic) -> Option<Arc<TopicPolicy>> {
    home.topic(topic).filter(|copy| !copy.row.deleted).map(|copy| copy.policy)
}
