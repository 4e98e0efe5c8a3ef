//! Migrates a home's schema, as the role that owns it. Only one process migrates a home at a time.
//!
//! Numbered migrations change the tables, and the SQL functions are replaced together ([`super::functions`]).

use dedup_core::{HomeId, HomeTable, Ownership, Secret, ShardMismatch};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Transaction};

use super::AdvisoryLock;
use super::connect::{ConnectError, connect_once};
use super::functions::{self, SCHEMA_VERSION, functions_digest};
use super::preflight::obstacle;
use super::roles::{Access, RESTORE_DEFAULT_PRIVILEGES};
use super::running::running_programs;
use super::shards::{SHARDS_SINCE, call_shards};
use super::tables;
use super::target::PgTarget;

/// The part of the upgrade from release 0.1.0-alpha that needs the current schema.
const FIRST_RELEASE_DATA: &str = include_str!("../../upgrades/21d8ba1_data.sql");
/// The grants that an owner-only home has skipped.
const TABLE_GRANTS: &str = include_str!("../../upgrades/separate_roles.sql");

/// The oldest program that can use a home at [`SCHEMA_VERSION`].
const MIN_CLIENT: i32 = 4;
/// The oldest schema version whose programs can use this one. Those that serve an older home must stop before it is migrated.
const LIVE_UPGRADE_FROM: i32 = 72;
/// The last schema version whose baseline (the first migration) revoked the owner's default privileges in the whole database.
const LAST_TO_REVOKE_DEFAULTS: i32 = 44;

/// Why a migration failed.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// Connecting failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A statement failed.
    #[error("SQL statement failed during migration")]
    Postgres(#[from] tokio_postgres::Error),
    /// A migration failed, or an applied migration differs from this binary's.
    #[error("a migration failed")]
    Refinery(#[from] refinery_core::Error),
    /// A newer binary has migrated the home.
    #[error(
        "the database has schema version {found}, newer than this binary's {SCHEMA_VERSION}; use the newer binary. \
         A migration cannot be undone"
    )]
    NewerHome {
        /// The home's schema version.
        found: i32,
    },
    /// Programs that cannot use the new schema are connected.
    #[error(
        "this home has schema version {schema}, which is too old for a live upgrade, and is still in use by {}; \
         stop the instances of all regions and this home's janitors, and migrate again. The home was not changed",
        programs.join(", ")
    )]
    OldProgramsRunning {
        /// The home's schema version.
        schema: i32,
        /// A description of each.
        programs: Vec<String>,
    },
    /// The login cannot act as the owner of the home's tables.
    #[error("the home belongs to the role {0}; pass --owner {0}, with its password in DEDUP_OWNER_PASSWORD")]
    NotOwner(String),
    /// The configuration would move keys.
    #[error(transparent)]
    Shards(#[from] ShardMismatch),
    /// The configuration omits a prefix of the home.
    #[error("prefixes cannot be removed: this home holds the keys of {0}; keep it in the configuration until `dedup reshard` has moved it")]
    PrefixRemoved(String),
    /// The prefixes may be changing.
    #[error("`dedup reshard` or `dedup recover` is running in this home; wait until it has ended")]
    Resharding,
    /// There is nothing to recover.
    #[error("the database has no schema dedup; restore a backup first, or create an empty home with `dedup migrate`")]
    NoHome,
    /// The home has no secret yet and none was given.
    #[error("a new home requires a secret; set DEDUP_SECRET to 64 hexadecimal digits (the same for all homes)")]
    NoSecret,
    /// An application's database cannot hold a home. The text includes the remedy.
    #[error("{0}")]
    Unsuitable(&'static str),
    /// The switch to separate roles is not prepared.
    #[error(
        "separate roles need the roles dedup_service, dedup_janitor and dedup_app, and a login that owns schema dedup and is a member \
         of dedup_janitor; create the roles, run `GRANT dedup_janitor TO <owner>`, and pass --owner <owner>"
    )]
    RolesMissing,
}

/// The result of a migration.
#[derive(Debug)]
pub struct Migrated {
    /// A description of each applied change.
    pub applied: Vec<String>,
    /// The home had no identity before.
    pub new_home: bool,
    /// The prefixes that it serves.
    pub prefixes: Vec<String>,
    /// The server denies access to the WAL functions, as Aurora does. Fences (the fencing tokens of claims) then contain its number of
    /// restarts in place of its Postgres timeline.
    pub counts_restarts: bool,
    /// Why obsolete functions were not dropped: the user's objects that depend on each.
    pub kept_functions: Vec<String>,
}

/// A home's current state, and the changes that a migration would make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// There is no home yet.
    pub new_home: bool,
    /// The home's schema version, or 0 for a new home.
    pub schema: i32,
    /// The migrations that have not been applied yet.
    pub pending: Vec<String>,
    /// Whether the installed SQL functions differ from this binary's.
    pub functions: bool,
    /// The prefixes that the migration would add.
    pub new_prefixes: Vec<String>,
    ownership: Ownership,
    tables: Tables,
}

/// The state of the tables before a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tables {
    Missing,
    /// Created by release 0.1.0-alpha, whose migration history predates the baseline.
    FirstRelease,
    /// The baseline and possibly later migrations.
    Present(Access),
}

/// Which prefixes a home has after a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prefixes {
    Configured,
    Unchanged,
}

impl Plan {
    /// Whether a migration would change nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.new_home && self.pending.is_empty() && !self.functions && self.new_prefixes.is_empty()
    }

    /// Whether the home's instances and janitors must stop first.
    #[must_use]
    pub fn needs_downtime(&self) -> bool {
        !self.new_home && self.schema < LIVE_UPGRADE_FROM
    }
}

/// Returns the changes that [`migrate`] would make, without making them.
///
/// # Errors
/// Connecting or a statement failed, or the home is newer than this binary.
pub async fn plan_migration(target: &PgTarget, table: &HomeTable, home: HomeId) -> Result<Plan, MigrateError> {
    let client = connect_once(target).await?;
    become_owner(&client).await?;
    plan(&client, table, home, Prefixes::Configured).await
}

/// Reads only the catalog: a query of a missing table would leave an error in the server's log.
async fn inspect_tables(client: &Client) -> Result<Tables, tokio_postgres::Error> {
    let sql = "SELECT pg_get_userbyid(relowner) = 'dedup_janitor',
            EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('dedup.home') AND attname = 'functions')
        FROM pg_class
        WHERE oid = to_regclass('dedup.claims') AND to_regclass('dedup.schema_history') IS NOT NULL /* dedup: plan */";
    Ok(match client.query_opt(sql, &[]).await?.map(|row| (row.get(0), row.get(1))) {
        None => Tables::Missing,
        Some((_, false)) => Tables::FirstRelease,
        Some((true, true)) => Tables::Present(Access::SeparateRoles),
        Some((false, true)) => Tables::Present(Access::OwnerOnly),
    })
}

async fn plan(client: &Client, table: &HomeTable, home: HomeId, wanted: Prefixes) -> Result<Plan, MigrateError> {
    let tables = inspect_tables(client).await?;
    let mut pending = Vec::new();
    let (applied, found): (i32, _) = match tables {
        Tables::Missing => (0, None),
        Tables::FirstRelease => {
            pending.push("the upgrade from release 0.1.0-alpha".to_owned());
            (1, client.query_opt("SELECT schema, '', prefixes, name FROM dedup.home /* dedup: plan */", &[]).await?)
        }
        Tables::Present(_) => (
            client.query_one("SELECT coalesce(max(version), 0)::int FROM dedup.schema_history /* dedup: plan */", &[]).await?.get(0),
            client.query_opt("SELECT schema, functions, prefixes, name FROM dedup.home /* dedup: plan */", &[]).await?,
        ),
    };
    pending.extend(tables::migrations().iter().filter(|m| m.version() > applied).map(|m| format!("V{} {}", m.version(), m.name())));
    let Some(found) = found else {
        if wanted == Prefixes::Unchanged {
            return Err(MigrateError::NoHome);
        }
        let ownership = table.ownership(home, &Ownership::default())?;
        return Ok(Plan {
            new_home: true,
            schema: 0,
            pending,
            functions: true,
            new_prefixes: ownership.prefixes.clone(),
            ownership,
            tables,
        });
    };
    let (schema, functions, prefixes): (i32, String, Vec<String>) = (found.get(0), found.get(1), found.get(2));
    if schema > SCHEMA_VERSION {
        return Err(MigrateError::NewerHome { found: schema });
    }
    let recorded = match schema {
        SHARDS_SINCE.. => call_shards(client).await?.ownership,
        _ => Ownership { prefixes, ..Ownership::default() },
    };
    let ownership = if wanted == Prefixes::Configured { table.ownership(home, &recorded)? } else { recorded.clone() };
    // Another home's database gets a more precise error from dedup.init_home.
    let is_this_home = found.get::<_, &str>(3) == table.get(home).name;
    if let Some(prefix) = recorded.prefixes.iter().find(|prefix| is_this_home && !ownership.prefixes.contains(prefix)) {
        return Err(MigrateError::PrefixRemoved(prefix.clone()));
    }
    let new_prefixes = ownership.prefixes.iter().filter(|prefix| !recorded.prefixes.contains(prefix)).cloned().collect();
    Ok(Plan { new_home: false, schema, pending, functions: functions != functions_digest(), new_prefixes, ownership, tables })
}

/// Migrates one home to [`SCHEMA_VERSION`] and stores its identity. A concurrent migration waits for this one. `access` applies only to a
/// new home.
///
/// # Errors
/// Connecting or a statement failed, or the home is newer than this binary.
pub async fn migrate(
    target: &PgTarget,
    table: &HomeTable,
    home: HomeId,
    secret: Option<&Secret>,
    access: Access,
) -> Result<Migrated, MigrateError> {
    apply(target, table, home, secret, access, Prefixes::Configured).await
}

/// Like [`migrate`] for an existing home, but keeps its prefixes even if the configuration has others.
///
/// # Errors
/// As [`migrate`], or the database has no home.
pub async fn upgrade_schema(target: &PgTarget, table: &HomeTable, home: HomeId) -> Result<Migrated, MigrateError> {
    apply(target, table, home, None, Access::SeparateRoles, Prefixes::Unchanged).await
}

async fn apply(
    target: &PgTarget,
    table: &HomeTable,
    home: HomeId,
    secret: Option<&Secret>,
    access: Access,
    wanted: Prefixes,
) -> Result<Migrated, MigrateError> {
    let mut client = connect_exclusively(target).await?;
    become_owner(&client).await?;
    // If `dedup reshard` moved a prefix between the plan and its commit, the migration would undo that.
    let lock = format!("SELECT pg_try_advisory_lock_shared({}) /* dedup: migrate */", AdvisoryLock::Move);
    if !client.query_one(&lock, &[]).await?.try_get::<_, bool>(0)? {
        return Err(MigrateError::Resharding);
    }
    let plan = plan(&client, table, home, wanted).await?;
    let (home, Ownership { prefixes, shards }) = (table.get(home), &plan.ownership);
    let shards = serde_json::to_string(shards).expect("shard names serialize");
    if plan.new_home && secret.is_none() {
        return Err(MigrateError::NoSecret);
    }
    if plan.needs_downtime() {
        let programs = running_programs(&client).await?;
        if !programs.is_empty() {
            return Err(MigrateError::OldProgramsRunning { schema: plan.schema, programs });
        }
    }
    let access = match plan.tables {
        Tables::Missing if access == Access::OwnerOnly => match obstacle(&client).await? {
            Some(obstacle) => return Err(MigrateError::Unsuitable(obstacle)),
            None => access,
        },
        Tables::Missing => access,
        Tables::FirstRelease => Access::SeparateRoles,
        Tables::Present(access) => {
            tables::update(&mut client).await?;
            access
        }
    };
    let restores_defaults = access == Access::SeparateRoles && !plan.new_home && plan.schema <= LAST_TO_REVOKE_DEFAULTS;
    let secret = secret.map(|secret| secret.expose().as_slice());
    let converted_topics = transact(&mut client, async |tx| {
        match plan.tables {
            Tables::Missing => tables::create(tx, access).await?,
            Tables::FirstRelease => tables::upgrade_first_release(tx).await?,
            Tables::Present(_) => {}
        }
        if restores_defaults {
            tx.batch_execute(RESTORE_DEFAULT_PRIVILEGES).await?;
        }
        if plan.functions {
            functions::apply(tx, access).await?;
        }
        if plan.tables == Tables::FirstRelease {
            tx.batch_execute(FIRST_RELEASE_DATA).await?;
        }
        let sql = "SELECT dedup.init_home($1, $2, $3, $4, $5, $6, $7) /* dedup: identity */";
        tx.execute(sql, &[&home.name, &home.region, prefixes, &secret, &SCHEMA_VERSION, &MIN_CLIENT, &functions_digest()]).await?;
        tx.execute("SELECT dedup.record_shards($1::text::jsonb) /* dedup: identity */", &[&shards]).await?;
        let converted = tx.query("SELECT dedup.convert_hold_topics() /* dedup: migrate */", &[]).await?;
        converted.iter().map(|row| row.try_get(0)).collect::<Result<Vec<String>, _>>()
    })
    .await?;
    let obsolete = transact(&mut client, functions::drop_undefined).await?;
    let dropped = obsolete.iter().filter(|dependents| dependents.is_none()).count();
    let kept_functions = obsolete.into_iter().flatten().collect();
    index_existing_claims(&mut client).await?;
    let mut applied = plan.pending;
    if plan.functions {
        applied.push(format!("SQL functions of schema version {SCHEMA_VERSION}"));
    }
    applied.extend((dropped > 0).then(|| format!("the removal of obsolete SQL functions ({dropped})")));
    applied.extend(converted_topics);
    if restores_defaults {
        applied.push(format!("`{RESTORE_DEFAULT_PRIVILEGES}`, the Postgres default, which an earlier version had revoked for the owner"));
    }
    if !plan.new_home {
        applied.extend(plan.new_prefixes.iter().map(|prefix| format!("the new prefix {prefix}")));
    }
    let counts_restarts = client.query_one("SELECT dedup.counts_restarts_v1() /* dedup: plan */", &[]).await?.try_get(0)?;
    Ok(Migrated { applied, new_home: plan.new_home, prefixes: plan.ownership.prefixes, counts_restarts, kept_functions })
}

/// Returns whether the database has a home with [`Access::SeparateRoles`].
///
/// # Errors
/// Connecting or a statement failed.
pub async fn uses_separate_roles(target: &PgTarget) -> Result<bool, MigrateError> {
    let tables = inspect_tables(&connect_once(target).await?).await?;
    Ok(matches!(tables, Tables::FirstRelease | Tables::Present(Access::SeparateRoles)))
}

/// Grants the privileges of [`Access::SeparateRoles`] in an up-to-date home, in one transaction. This also restores lost ones.
///
/// # Errors
/// Connecting or a statement failed, or the roles are not prepared.
pub async fn separate_roles(target: &PgTarget) -> Result<(), MigrateError> {
    let mut client = connect_exclusively(target).await?;
    let prepared = "SELECT FROM pg_namespace
        WHERE nspname = 'dedup' AND pg_get_userbyid(nspowner) = current_user
          AND to_regrole('dedup_service') IS NOT NULL AND to_regrole('dedup_app') IS NOT NULL
          AND pg_has_role(to_regrole('dedup_janitor'), 'USAGE') /* dedup: roles */";
    client.query_opt(prepared, &[]).await?.ok_or(MigrateError::RolesMissing)?;
    transact(&mut client, async |tx| {
        tx.batch_execute(&format!("SELECT pg_advisory_xact_lock({})", AdvisoryLock::SegmentCreation)).await?;
        functions::apply(tx, Access::SeparateRoles).await?;
        tx.batch_execute(TABLE_GRANTS).await?;
        tx.batch_execute("SELECT dedup.give_segments_to_janitor()").await
    })
    .await
}

/// Switches to the role that owns an existing home. If another role created new functions, the existing functions could not call them.
async fn become_owner(client: &Client) -> Result<(), MigrateError> {
    let sql = "SELECT pg_get_userbyid(c.relowner)::text, pg_has_role(c.relowner, 'MEMBER')
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE n.nspname = 'dedup' AND c.relname = 'home' AND pg_get_userbyid(c.relowner) <> current_user /* dedup: migrate */";
    let Some(row) = client.query_opt(sql, &[]).await? else { return Ok(()) };
    let owner: String = row.try_get(0)?;
    if !row.try_get::<_, bool>(1)? {
        return Err(MigrateError::NotOwner(owner));
    }
    Ok(client.execute("SELECT set_config('role', $1, false) /* dedup: migrate */", &[&owner]).await.map(drop)?)
}

/// Connects and waits for other migrations. Later lock waits are short, because requests queue behind them.
async fn connect_exclusively(target: &PgTarget) -> Result<Client, MigrateError> {
    let client = connect_once(target).await?;
    client.batch_execute(&format!("SELECT pg_advisory_lock({}) /* dedup: one migration at a time */", AdvisoryLock::Migration)).await?;
    client.batch_execute("SET lock_timeout = '250ms' /* dedup: migrate */").await?;
    Ok(client)
}

/// Adds the claims of an earlier release to the index of unfinished claims. Each page commits, so that requests hardly wait,
/// and the next migration continues if this one is interrupted.
async fn index_existing_claims(client: &mut Client) -> Result<(), MigrateError> {
    let sql = "SELECT dedup.backfill_unfinished_claims() /* dedup: migrate */";
    while !transact(client, async |tx| tx.query_one(sql, &[]).await?.try_get::<_, bool>(0)).await? {}
    Ok(())
}

/// Runs `work` in one transaction, and retries after a lock timeout.
async fn transact<T>(
    client: &mut Client,
    work: impl AsyncFn(&Transaction<'_>) -> Result<T, tokio_postgres::Error>,
) -> Result<T, MigrateError> {
    let mut attempt = 1;
    loop {
        let tx = client.transaction().await?;
        match work(&tx).await {
            Ok(value) => return Ok(tx.commit().await.map(|()| value)?),
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) && attempt < functions::ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
        tx.rollback().await?;
        tokio::time::sleep(functions::PAUSE).await;
    }
}

/// Raises the home's epoch, a counter that is the leading part of every fence, and returns the new one. This requires the owner's login.
/// Later fences exceed all earlier ones, and the home's cache entries become invalid.
pub async fn raise_epoch(target: &PgTarget, reason: &str) -> Result<i32, MigrateError> {
    let client = connect_once(target).await?;
    Ok(client.query_one("SELECT dedup.raise_epoch_v1($1) /* dedup: raise epoch */", &[&reason]).await?.try_get(0)?)
}
