//! Operator actions and diagnostics.

mod audit;
pub mod filter_runs;
pub mod find;
mod forget;
mod forget_all;
mod jobs;
mod last_forgotten;
pub mod lookup;
pub mod open_claims;
pub mod resolve;
mod sessions;
pub mod types;

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Digest, Key};

use self::types::AdminAction;
use crate::fallback::Fallbacks;
use crate::home::Home;
use crate::machines::calls::call_event_claim;
use crate::rejection::Rejection;
use crate::tiers::Tiers;
use crate::topics::Topics;
use crate::topics::groups::SeenGroups;
use crate::topics::retry::home_topic;

/// The operator API, over all homes and tiers.
pub struct Admin {
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) topics: Topics,
    pub(crate) fallbacks: Fallbacks,
    pub(crate) groups: SeenGroups,
}

impl Admin {
    async fn digest_of(&self, home: &Home, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<Digest, Rejection> {
        // The digest depends on the topic's generation, which rises when the whole topic is forgotten.
        home.topics.refresh(Instant::now()).await;
        let policy = home_topic(&self.tiers.homes, home, action.topic).await?;
        // Claim lists show a state machine's event as `entity#event_id`. That does not determine its digest, so the home looks it up.
        if action.topic.machine().is_some() {
            let find = async |client: &_, _: &_| call_event_claim(client, action.topic.as_str(), key.as_str()).await;
            if let Some(digest) = home.direct(deadline, find).await? {
                return Ok(digest);
            }
        }
        Ok(policy.scope(&self.tiers.secret, action.group).digest(key))
    }
}
