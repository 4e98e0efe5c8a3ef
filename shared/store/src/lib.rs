//! The storage tiers: memory (`local`), Redis (`hot`) and the home, the Postgres database that owns a key. A home has recent keys in
//! ordinary tables (`warm`) and older ones in compact archives (`cold`). Start reading at `claims/decide.rs`.
//!
//! Architecture invariant: only this crate and `dedup-maintenance` use SQL or Redis. Only a home decides `first`. The caches hold
//! committed, completed records, so losing one costs latency and never changes a verdict.
//!
//! Each paragraph of modules below is a layer, and imports only earlier ones; `tests/server/repository/layers.rs` checks that. The public
//! modules are for `dedup-maintenance` and the janitor. The other exports are for other crates only: import a name from the module that
//! defines it.

mod tools;

mod metrics;
mod rejection;

pub mod postgres;

mod cache;

pub mod ownership;

mod home;

mod propagation;

mod batch;
pub mod janitor;
mod tiers;
mod topics;

mod fallback;

mod claims;

mod machines;
mod stats;

mod admin;

mod monitor;

mod store;

pub use admin::Admin;
pub use admin::filter_runs::{RunReport, RunState, UnfinishedRun};
pub use admin::find::{Candidates, SEARCHED_MAX};
pub use admin::lookup::{HomeLookup, KeyLookup, TierReport};
pub use admin::resolve::{HeldResult, HeldStatus, RecordName, ResolveHeld};
pub use admin::types::{
    ActiveVerification, AdminAction, AuditDetails, AuditEntry, ClaimActionOutcome, ClaimActionResult, ClaimQuery, ForgetOutcome, Forgotten,
    ForgottenAll, JobSpec, JobStarted, JobView, OpenClaim, OpenClaimCursor, OpenPage, OpenState, Resolution,
};
pub use cache::hot::{
    Connection as RedisConnection, Connector as RedisConnector, HotFigures, HotHealth, HotKind, HotSettings, HotTier, doctor_key,
    info_field,
};
pub use cache::local::{LocalHealth, LocalTier};
pub use claims::Claims;
pub use claims::decision::{Decision, LastVerification, Previous};
pub use claims::equal_keys::BatchResult;
pub use claims::finish::{FinishOp, FinishOutcome};
pub use claims::issue::Issued;
pub use claims::request::{Request, RequestIdentity};
pub use claims::verify::{Verification, Verifier};
pub use fallback::{
    Acknowledgement, Conflict, ConflictQuery, FallbackPhase, FallbackReport, FallbackState, Fallbacks, Granted, read_fallback_report,
};
pub use home::filter_set::FilterHealth;
pub use home::{HomeHealth, HomeSettings, Homes};
pub use janitor::list::SegmentInfo;
pub use machines::Machines;
pub use machines::types::{ChangedEvent, Changes, Effect, Entity, EntityEvents, Event, EventDecision, EventQuery, PastEvent};
pub use metrics::{LATENCY_SECONDS, StoreMetrics};
pub use ownership::{HomeLogin, OutsideCopy, Survey, check_same_copy, positions_in_redis};
pub use postgres::{
    Access, ArchiveFailure, CLIENT_VERSION, ConnectError, Durability, HomeDescription, HomeProblem, MigrateError, Migrated, PgTarget, Plan,
    ReadPosition, SCHEMA_VERSION, ServerStatus, ShardState, Standbys, TaskFailure, WalArchive, call_wal_archive, check_home, connect_once,
    create_database, create_default_topic, describe_home, migrate, plan_migration, raise_epoch, separate_roles, upgrade_schema,
    uses_separate_roles,
};
pub use propagation::RegionProgress;
pub use rejection::{Applied, Rejection, RejectionKind};
pub use stats::{
    AGE_BOUNDS_SECONDS, COUNTED_MAX, ClaimCounts, Counts, DuplicateAges, FailureStreak, GaugePoller, HomeGauges, HomeStats, InstanceHealth,
    InstanceReport, NewCounts, SegmentGauges, SeriesStats, Source, SqlVerdicts, Statistic, StatsHistory, StatsReport,
};
pub use store::{Store, StoreSettings};
pub use tools::chain::chain;
pub use tools::log_limit::LogLimit;
pub use tools::timeouts::longer_in_tests;
pub use tools::watched;
pub use topics::Topics;
pub use topics::changes::{SettingChange, SettingChanges};
pub use topics::types::{DeleteOutcome, ForgetAll, ForgetAllOutcome, PutOutcome, PutTopic, TopicSpec, TopicTag, TopicsError};
pub use topics::unfinished::Unfinished;

/// The psql script that creates a home's roles and database. An administrator runs it before [`migrate`].
pub const BOOTSTRAP: &str = include_str!("../bootstrap.sql");
