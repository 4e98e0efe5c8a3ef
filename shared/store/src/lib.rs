//! Every tier's bytes and the ladder over them: local (moka), hot (Redis), warm (the home's Postgres).
//!
//! Architecture invariant: SQL and Redis are spoken here and nowhere else. The home alone says `first`; the tiers above it only ever hold
//! committed, immutable facts (`tiers`), so losing one costs latency and never a verdict.
//!
//! The floors, from above: `claims`, `ladder`, `topics`, `home`, `batching`, `tiers`, `postgres`, `model`, `tools`. Each knows only those below it.

mod batching;
mod claims;
mod doctor;
mod home;
mod janitor;
mod ladder;
mod metrics;
mod model;
mod postgres;
mod tiers;
mod tools;
mod topics;

pub use claims::equal_keys::BatchResult;
pub use doctor::{Finding, Grade, HomeProbe, HomeReport, home_secret, probe_home, probe_redis};
pub use home::{Around, Figures, HomeHealth, HomeSettings, Homes, TopicCopy};
pub use janitor::{
    ClockGuard, ExportScope, Exported, ExportedHome, ExportedId, ExportedRecord, HomeTopic, Import, ImportRow, Janitor, JanitorError,
    JanitorSettings, KeptKey, Loaded, RecordRow, Reshard, ReshardStep, Restore, RestoreBegun, RestoreRefused, Round, Staging, TableScope,
};
pub use ladder::{Issued, Ladder, LookedUp, TierReport};
pub use metrics::{LATENCY_SECONDS, StoreMetrics};
pub use model::ask::{Absent, Answer, Ask, Basis, Finish, FinishAnswer, FinishOp, Looked, Previous, Texts};
pub use model::events::{Changes, Effect, Entity, EntityEvents, Event, EventAnswer, EventQuery, PastEvent, TimedId};
pub use model::figures::{ClaimCounts, HomeFigures, SegmentFigures, SqlVerdicts};
pub use model::filters::FilterHealth;
pub use model::journal::{Acknowledgement, Conflict, ConflictQuery, Granted, Side, Sides};
pub use model::operators::{
    AuditEntry, Deed, Ended, EndedAnywhere, Forgotten, ForgottenAll, JobSpec, JobStarted, JobView, OpenAt, OpenClaim, OpenPage, OpenState,
    Resolution, Spread,
};
pub use model::query::{Query, Request};
pub use model::refusal::{Applied, Refusal, RefusalKind};
pub use model::segments::SegmentInfo;
pub use model::topics::{DeleteOutcome, ForgotAll, PutOutcome, PutTopic, TopicSpec, TopicTag, TopicsError};
pub use postgres::{
    Access, CLIENT_VERSION, ConnectError, Durability, Hello, HomeProblem, MigrateError, Migrated, PgTarget, Plan, SCHEMA_VERSION,
    ShardState, ask_home, check_home, connect_once, create_database, create_default_topic, migrate, plan_migration, raise_epoch,
    separate_roles, uses_separate_roles,
};
pub use tiers::hot::{HotFigures, HotHealth, HotKind, HotSettings, HotTier};
pub use tiers::local::{LocalHealth, LocalTier};
pub use tools::chain::chain;
pub(crate) use tools::sabotage;
pub use tools::watched;
pub use topics::Topics;

/// What makes a home's roles and database: for psql, as an administrator, before [`migrate`].
pub const BOOTSTRAP: &str = include_str!("../bootstrap.sql");
