//! Reads a home's identity and settings, and checks that it is the expected home and safe to use.

use dedup_core::{DeploymentId, HomeId, HomeSpec, HomeTable, Secret, ShardMismatch};
use tokio_postgres::GenericClient;
use uuid::Uuid;

use super::calls::from_row;
use super::connect::{ConnectError, connect_once};
use super::functions::{SCHEMA_VERSION, functions_digest};
use super::quorum::split_brain_risk;
use super::shards::{SHARDS_SINCE, ShardState, call_shards};
use super::target::PgTarget;

/// This release, in the numbering of the homes' `min_client`. It rises by one with each release.
pub const CLIENT_VERSION: i32 = 4;

/// A home's identity and settings, which a program reads when it connects.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "columns of dedup.hello_v1, named there")]
pub struct HomeDescription {
    pub home_id: Uuid,
    pub name: String,
    pub region: String,
    pub prefixes: Vec<String>,
    pub secret_id: Vec<u8>,
    pub secret: Vec<u8>,
    /// A counter that rises with a recovery or reshard. It is the first part of every fence (the fencing token of a claim).
    pub epoch: i32,
    pub schema: i32,
    /// The oldest [`CLIENT_VERSION`] that may use the home.
    pub min_client: i32,
    pub home_ms: i64,
    /// The epoch and the Postgres timeline in one number, or 0 without a usable timeline.
    pub incarnation: i32,
    pub in_recovery: bool,
    pub fsync: bool,
    pub full_page_writes: bool,
    pub synchronous_commit: String,
    pub encoding: String,
    /// `synchronous_standby_names`.
    pub standbys: String,
    /// `cluster_name`, which identifies this server if it is set.
    pub node: String,
    /// The digest of the installed SQL functions.
    pub functions: String,
    /// The home's shard map, and the prefixes that `dedup reshard` has moved away from it.
    pub shards: ShardState,
    /// Equals `secret_id`, except in a copy made by `dedup recover --as-copy`, which has a random id.
    pub deployment: DeploymentId,
}

impl HomeDescription {
    /// Whether `dedup recover --as-copy` has separated the home from its original deployment.
    pub fn is_copy(&self) -> bool {
        self.deployment.0[..] != self.secret_id[..]
    }
}

/// Which durability checks the configuration waives for a home.
#[derive(Debug, Clone, Copy, Default)]
pub struct Durability {
    /// All checks (`allow_weak_durability`).
    pub allow_weak: bool,
    /// The checks of `fsync`, `full_page_writes` and a missing standby (`durable_storage`).
    pub durable_storage: bool,
    /// One name in `synchronous_standby_names` is the primary's, and does not count as a standby.
    pub standby_names_include_primary: bool,
    /// The connection string lists several hosts, so the home is expected to fail over.
    pub has_several_hosts: bool,
}

impl Durability {
    /// Whether a failover would lose acknowledged keys, given the home's `synchronous_standby_names`.
    pub fn lacks_standby(self, standbys: &str) -> bool {
        self.has_several_hosts && standbys.trim().is_empty() && !self.allow_weak && !self.durable_storage
    }
}

/// Why a home cannot be used. The messages say how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HomeProblem {
    /// The database has never been migrated.
    #[error("schema dedup does not exist, or this role has no access to it; run `dedup migrate` and grant dedup_service to the role")]
    NotMigrated,
    /// The database belongs to a different home.
    #[error("the database belongs to home {found:?} in region {region:?}, which does not match the [[homes]] entry {expected:?}")]
    WrongHome {
        /// The home's name in the database.
        found: String,
        /// The home's region in the database.
        region: String,
        /// The configured name.
        expected: String,
    },
    /// The prefixes differ.
    #[error(
        "the database has prefixes {found:?}, but the configuration gives this home {expected:?}; the ownership lines of \
         `dedup doctor` show which is outdated. `dedup migrate` records a new prefix, and only `dedup reshard` moves one"
    )]
    Prefixes {
        /// The prefixes in the database.
        found: Vec<String>,
        /// The configured prefixes.
        expected: Vec<String>,
    },
    /// The shard maps differ.
    #[error(transparent)]
    Shards(ShardMismatch),
    /// The database was initialized with a different secret.
    #[error("the database was initialized with a different secret; DEDUP_SECRET must be the same for all homes")]
    OtherSecret,
    /// The secret matches, but the database belongs to another copy of the deployment.
    #[error(
        "the database belongs to another deployment than the other homes, because one of them is a copy made by `dedup recover --as-copy`"
    )]
    OtherDeployment,
    /// The database requires a newer binary.
    #[error("the database requires client version {needed} or newer, but this binary has {CLIENT_VERSION}; upgrade dedup")]
    ProgramTooOld {
        /// The oldest client version that the database accepts.
        needed: i32,
    },
    /// The schema is too old for this binary.
    #[error("the database has schema version {found}, but this binary requires {needed}; run `dedup migrate`")]
    SchemaTooOld {
        /// The database's schema version.
        found: i32,
        /// The required schema version.
        needed: i32,
    },
    /// The schema version matches, but the SQL functions differ.
    #[error(
        "the SQL functions in the database differ from this binary's, although both have schema version {SCHEMA_VERSION}; \
         run `dedup migrate` with the binary you want to use"
    )]
    OtherFunctions,
    /// The server is a standby.
    #[error("the database is a standby; connect to the primary")]
    Standby,
    /// The database could lose acknowledged commits.
    #[error("the database is not durable: {0} (set allow_weak_durability = true to start anyway)")]
    WeakDurability(String),
    /// `fsync` or `full_page_writes` is off.
    #[error(
        "the database is not durable: {0} is off (if the provider's storage is durable without it, set durable_storage = true \
         for this home, or DEDUP_HOMES__0__DURABLE_STORAGE=true under `dedup start`; or set allow_weak_durability = true to start anyway)"
    )]
    UnsyncedStorage(&'static str),
    /// It can fail over to a server that lacks acknowledged keys.
    #[error(
        "the database is not durable: the home lists several hosts, but synchronous_standby_names is empty, so a failover would accept \
         acknowledged keys again (if the provider replicates the storage, set durable_storage = true for this home; or set \
         allow_weak_durability = true to start anyway)"
    )]
    NoStandby,
    /// Two primaries could both be confirmed by standbys.
    #[error("{0} (set allow_weak_durability = true to start anyway)")]
    SplitBrain(String),
    /// The encoding is not UTF8, which could corrupt keys.
    #[error("the database's encoding is {0}, not UTF8")]
    Encoding(String),
}

impl HomeProblem {
    /// Whether the home's prefixes differ from the configuration, which a restore can cause too.
    pub fn is_about_prefixes(&self) -> bool {
        matches!(self, Self::Prefixes { .. } | Self::Shards(_))
    }
}

/// Reads the home's identity and settings. Returns `None` if there is no dedup schema that this role may use.
pub async fn call_hello(client: &impl GenericClient) -> Result<Option<HomeDescription>, tokio_postgres::Error> {
    use tokio_postgres::error::SqlState;
    // Check that the function exists first, or each attempt would leave an error in the server's log.
    let has_hello = "SELECT EXISTS (SELECT 1 FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = 'dedup' AND p.proname = 'hello_v1') /* dedup: hello */";
    if !client.query_typed_one(has_hello, &[]).await?.get::<_, bool>(0) {
        return Ok(None);
    }
    let row = match client.query_typed_one("SELECT * FROM dedup.hello_v1() /* dedup: hello */", &[]).await {
        Ok(row) => row,
        Err(e)
            if e.code().is_some_and(|c| {
                [SqlState::INVALID_SCHEMA_NAME, SqlState::UNDEFINED_FUNCTION, SqlState::INSUFFICIENT_PRIVILEGE].contains(c)
            }) =>
        {
            return Ok(None);
        }
        Err(e) => return Err(e),
    };
    let shards = match row.try_get("schema")? {
        SHARDS_SINCE.. => call_shards(client).await?,
        _ => ShardState::unsharded(row.try_get("prefixes")?, row.try_get("home_id")?),
    };
    // Release 0.1.0-alpha lacks these columns.
    let [standbys, node, functions] = ["standbys", "node", "functions"].map(|column| row.try_get(column).unwrap_or_default());
    let deployment = DeploymentId(row.try_get::<_, &[u8]>("secret_id")?.try_into().unwrap_or_default());
    let secret_id = row.try_get::<_, &[u8]>("secret")?.try_into().map(|bytes| Secret::new(bytes).id().to_vec()).unwrap_or_default();
    Ok(Some(from_row!(row, HomeDescription {
        home_id, name, region, prefixes, secret, epoch, schema, min_client, home_ms, incarnation, in_recovery, fsync,
        full_page_writes, synchronous_commit, encoding; shards, standbys, node, functions, deployment, secret_id
    })))
}

/// Connects to a home and reads its [`HomeDescription`]. Returns `None` if it has no dedup schema that this role may use.
pub async fn describe_home(target: &PgTarget) -> Result<Option<HomeDescription>, ConnectError> {
    let client = connect_once(target).await?;
    call_hello(&client).await.map_err(ConnectError::Connect)
}

/// Returns whether this binary can use a home's SQL functions. The functions of a newer schema also support older binaries.
pub fn is_schema_compatible(schema: i32, functions: &str) -> bool {
    schema > SCHEMA_VERSION || (schema == SCHEMA_VERSION && functions == functions_digest())
}

/// Compares a home with its configuration, and returns all problems. `secret_id` identifies this process's secret, if it is known.
pub fn check_home(
    hello: &HomeDescription,
    table: &HomeTable,
    home: HomeId,
    secret_id: Option<[u8; 8]>,
    durability: Durability,
) -> Vec<HomeProblem> {
    let HomeSpec { name, region, .. } = table.get(home);
    let mut problems = Vec::new();
    if hello.name != *name || hello.region != *region {
        problems.push(HomeProblem::WrongHome { found: hello.name.clone(), region: hello.region.clone(), expected: name.to_owned() });
    }
    let sorted = |p: &[String]| {
        let mut p = p.to_vec();
        p.sort();
        p
    };
    let recorded = &hello.shards.ownership;
    match table.ownership(home, recorded) {
        Ok(wanted) if sorted(&wanted.prefixes) == sorted(&recorded.prefixes) => {}
        Ok(wanted) => problems.push(HomeProblem::Prefixes { found: recorded.prefixes.clone(), expected: wanted.prefixes }),
        Err(mismatch) => problems.push(HomeProblem::Shards(mismatch)),
    }
    if secret_id.is_some_and(|ours| ours[..] != hello.secret_id[..]) {
        problems.push(HomeProblem::OtherSecret);
    }
    if hello.min_client > CLIENT_VERSION {
        problems.push(HomeProblem::ProgramTooOld { needed: hello.min_client });
    }
    if hello.schema < SCHEMA_VERSION {
        problems.push(HomeProblem::SchemaTooOld { found: hello.schema, needed: SCHEMA_VERSION });
    } else if !is_schema_compatible(hello.schema, &hello.functions) {
        problems.push(HomeProblem::OtherFunctions);
    }
    if hello.in_recovery {
        problems.push(HomeProblem::Standby);
    }
    if !durability.allow_weak {
        for (on, name) in [(hello.fsync, "fsync"), (hello.full_page_writes, "full_page_writes")] {
            if !on && !durability.durable_storage {
                problems.push(HomeProblem::UnsyncedStorage(name));
            }
        }
        // `remote_write` is too weak, because the standby's operating system may crash too.
        if matches!(hello.synchronous_commit.as_str(), "off" | "local" | "remote_write") {
            problems.push(HomeProblem::WeakDurability(format!("synchronous_commit is {}", hello.synchronous_commit)));
        }
        problems
            .extend(split_brain_risk(&hello.standbys, &hello.node, durability.standby_names_include_primary).map(HomeProblem::SplitBrain));
    }
    if durability.lacks_standby(&hello.standbys) {
        problems.push(HomeProblem::NoStandby);
    }
    if hello.encoding != "UTF8" {
        problems.push(HomeProblem::Encoding(hello.encoding.clone()));
    }
    problems
}
