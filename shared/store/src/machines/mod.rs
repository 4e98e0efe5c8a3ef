//! Events and entities of state machines.

mod apply;
pub mod calls;
pub mod operation;
pub mod types;

use std::sync::Arc;

use self::operation::Apply;
use crate::batch::queue::Queue;
use crate::tiers::Tiers;

/// The state machines of all homes.
pub struct Machines {
    tiers: Arc<Tiers>,
    /// In the order of the homes.
    queues: Vec<Queue<Apply>>,
}

impl Machines {
    pub(crate) fn start(tiers: &Arc<Tiers>) -> Self {
        Self { tiers: Arc::clone(tiers), queues: tiers.homes.iter().map(|home| Queue::start(home, Arc::default())).collect() }
    }
}
