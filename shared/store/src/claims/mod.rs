//! Checks and claims, and the completion, release or extension of a claim.
//!
//! `decide` turns a `request` into a `decision`, from a cache or through `decide_call`. `finish` ends a claim, through
//! `complete_call` or `finish_call`. `direct` has the statements, and `home_state` what they rely on.
//! `verify` lets a claim verify a key in doubt.

mod complete_call;
mod decide;
pub mod decide_call;
pub mod decision;
mod direct;
pub mod equal_keys;
pub mod finish;
pub mod finish_call;
mod first_until;
mod home_state;
mod ids;
pub mod issue;
mod provisional;
pub mod request;
pub mod response_rows;
mod shards;
pub mod verify;

use std::sync::Arc;

use dedup_core::HomeId;

use self::decide_call::Decide;
use self::finish_call::Finish;
use self::ids::IdQueue;
use crate::batch::queue::Queue;
use crate::fallback::Fallbacks;
use crate::tiers::Tiers;
use crate::topics::groups::SeenGroups;

/// The API for checks and claims. It also issues keys and allocates unique ids.
pub struct Claims {
    tiers: Arc<Tiers>,
    fallbacks: Fallbacks,
    groups: SeenGroups,
    /// In the order of the homes.
    queues: Vec<Queues>,
}

struct Queues {
    decide: Queue<Decide>,
    finish: Queue<Finish>,
    ids: IdQueue,
}

impl Claims {
    pub(crate) fn start(tiers: &Arc<Tiers>, fallbacks: &Fallbacks, groups: &SeenGroups) -> Self {
        let queues = |home| {
            let state = Arc::default();
            Queues { decide: Queue::start(home, Arc::clone(&state)), finish: Queue::start(home, state), ids: IdQueue::default() }
        };
        Self {
            tiers: Arc::clone(tiers),
            fallbacks: fallbacks.clone(),
            groups: groups.clone(),
            queues: tiers.homes.iter().map(queues).collect(),
        }
    }

    fn queues(&self, home: HomeId) -> &Queues {
        &self.queues[usize::from(home.0)]
    }
}
