//! Why a home is down. The messages appear in health reports and logs.
//!
//! A prefix moves when `dedup reshard` gives its keys to another home. That raises the home's epoch, a counter that a recovery raises too.

use crate::postgres::quorum::split_brain_risk;
use crate::postgres::{Cause, Durability, HomeProblem, Pulse, TIMED_OUT};

#[derive(Debug, thiserror::Error)]
pub enum DownReason {
    #[error("not connected yet")]
    Starting,
    #[error(transparent)]
    Failed(#[from] Cause),
    #[error("{TIMED_OUT}")]
    TimedOut,
    #[error("the connection was closed")]
    Disconnected,
    #[error("Postgres rejected the login of a new connection")]
    LoginRejected,
    #[error("schema dedup does not exist, or this role has no access to it")]
    NoSchema,
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    FailedChecks(Vec<HomeProblem>),
    /// The home's own explanation: its schema is incomplete, or it is suspended.
    #[error("{0}")]
    ReportedByHome(String),
    #[error("reached the wrong database server ({0})")]
    WrongServer(String),
    #[error("response came from an outdated primary")]
    OutdatedPrimary,
    #[error("the home's epoch has changed")]
    EpochChanged,
    #[error("a prefix has moved; waiting for earlier requests to end")]
    AwaitsRoutedRequests,
    #[error("a prefix has moved, and the home has yet to follow")]
    BehindMove,
    #[error("no synchronous standby has recently confirmed this primary, so its results cannot be trusted")]
    Unconfirmed,
    #[error("a wait for synchronous replication was cancelled; the home is unavailable until a standby catches up")]
    ReplicationWaitCancelled,
    #[error("the database is no longer durable (fsync or full_page_writes was turned off)")]
    NotDurable,
    /// No standby confirms commits, or two primaries could both be confirmed.
    #[error("{0}")]
    WeakQuorum(String),
    #[error("the database became a standby")]
    Standby,
}

impl DownReason {
    /// Fails if `pulse`, the response to a heartbeat, shows that the home must not be used. Its incarnation is a counter that rises with
    /// each failover or restore, and a standby reports 0.
    pub fn check(pulse: &Pulse, durability: Durability) -> Result<(), Self> {
        if !(durability.allow_weak || durability.durable_storage || pulse.durable) {
            return Err(Self::NotDurable);
        }
        if durability.lacks_standby(&pulse.standbys) {
            return Err(Self::WeakQuorum(HomeProblem::NoStandby.to_string()));
        }
        let split = split_brain_risk(&pulse.standbys, &pulse.node, durability.standby_names_include_primary);
        if let Some(why) = split.filter(|_| !durability.allow_weak) {
            return Err(Self::WeakQuorum(why));
        }
        if pulse.incarnation == 0 {
            return Err(Self::Standby);
        }
        Ok(())
    }
}
