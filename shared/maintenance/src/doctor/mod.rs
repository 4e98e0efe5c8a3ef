//! Probes for people: is a home, or the region's Redis, fit for the service, and if not, how is it mended?
//!
//! A probe changes no stored data. The command that prints the findings knows no SQL.

mod health;
mod ownership;
mod publications;
mod redis;

use std::time::{Duration, Instant, SystemTime};

use dedup_core::{HomeId, HomeTable, Ownership, Secret};
use dedup_store::chain;
use dedup_store::postgres::{
    ConnectError, Durability, Hello, HomeProblem, JsonText, MigrateError, PgTarget, call_hello, check_home, connect_once, open_feed, serves,
};
use dedup_store::{CLIENT_VERSION, SCHEMA_VERSION, longer_in_tests};
use tokio::time::timeout;
use tokio_postgres::Client;

pub use self::health::{home_refusal, probe_hosts};
pub use self::ownership::probe_ownership;
pub use self::redis::probe_redis;

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// As it should be.
    Ok,
    /// The service works, but less well or less safely than it could.
    Warn,
    /// The service does not work like this.
    Fail,
}

/// One line of the checklist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How it ended.
    pub grade: Grade,
    /// What was seen.
    pub what: String,
    /// What to do about it.
    pub mend: Option<String>,
}

impl Finding {
    /// All is well.
    pub fn ok(what: impl Into<String>) -> Self {
        Self { grade: Grade::Ok, what: what.into(), mend: None }
    }

    /// Something to improve.
    pub fn warn(what: impl Into<String>, mend: impl Into<String>) -> Self {
        Self { grade: Grade::Warn, what: what.into(), mend: Some(mend.into()) }
    }

    /// Something to mend first.
    pub fn fail(what: impl Into<String>, mend: impl Into<String>) -> Self {
        Self { grade: Grade::Fail, what: what.into(), mend: Some(mend.into()) }
    }
}

/// What to look at in a home.
pub struct HomeProbe<'a> {
    /// Where it is and who logs in.
    pub target: &'a PgTarget,
    /// The table of homes.
    pub table: &'a HomeTable,
    /// Its place in that table.
    pub home: HomeId,
    /// The environment variable that holds its password, for advice.
    pub password_env: &'a str,
    /// Id of the deployment's secret, if known.
    pub secret_id: Option<[u8; 8]>,
    /// Connections one instance keeps to it for calls (one more is its feed, one for operators).
    pub connections: usize,
    /// It is behind the ownership map, which explains any difference in its prefixes.
    pub is_suspended: bool,
    /// The durability checks that are waived.
    pub durability: Durability,
}

/// What was seen of a home.
pub struct HomeReport {
    /// The checklist.
    pub findings: Vec<Finding>,
    /// Id of the secret it was made with, if it told.
    pub secret_id: Option<[u8; 8]>,
    /// The role that owns the schema, or would create it, unless the service's login has that role.
    pub owner: Option<String>,
}

/// The Postgres release lines the tests run on (`make matrix`).
const TESTED_MAJORS: std::ops::RangeInclusive<i32> = 15..=18;
const CLOCK_APART_MS_MAX: i64 = 5_000;
const PATIENCE: Duration = Duration::from_secs(3);

/// The secret a home was made with; `None` if it was never migrated.
///
/// # Errors
/// No connection, or a home that does not tell.
pub async fn home_secret(target: &PgTarget) -> Result<Option<Secret>, MigrateError> {
    let client = connect_once(target).await?;
    let hello = call_hello(&client).await?;
    Ok(hello.and_then(|h| <[u8; 32]>::try_from(h.secret).ok()).map(Secret::new))
}

/// Looks at one home.
pub async fn probe_home(probe: &HomeProbe<'_>) -> HomeReport {
    let warning = |warning| Finding::warn(format!("settings: {warning}"), "correct the home's `postgres` setting or the environment");
    let mut report = HomeReport { findings: probe.target.warnings().iter().map(warning).collect(), secret_id: None, owner: None };
    let ended = check(probe, &mut report).await;
    report.findings.extend(ended.err());
    report
}

/// Fails with the finding that makes further checks impossible.
async fn check(probe: &HomeProbe<'_>, report: &mut HomeReport) -> Result<(), Finding> {
    let client = connect_once(probe.target).await.map_err(|error| match error {
        ConnectError::Tls { cause, advice } => Finding::fail(format!("connection: {cause}"), advice),
        ConnectError::TransactionPooler => Finding::fail(format!("direct: {error}"), "change the host or port of this home"),
        _ => Finding::fail(format!("connection: {}", chain(&error)), health::connection_advice(&error, probe.password_env)),
    })?;
    let mut no_schema = Finding::fail(
        "schema: the dedup schema is missing, or this user cannot access it",
        "run `dedup migrate`, then as the schema owner grant the role dedup_service to this user",
    );
    match within(facts(&client)).await {
        Ok(facts) => {
            report.findings.extend(facts.judge(probe));
            if facts.member && facts.has_home {
                let what = "schema: dedup_service has lost its privileges, as after `pg_restore --no-privileges`";
                no_schema = Finding::fail(what, "wait for any running restore to end, or else run `dedup migrate --separate-roles`");
            }
            report.owner = facts.other_owner;
        }
        Err(why) => report.findings.push(Finding::fail(format!("connection: {why}"), "check the Postgres log")),
    }
    report.findings.push(notifications(probe.target, &client).await);
    report.findings.extend(publications::check(&client).await);
    let (asked, advice) = (Instant::now(), "wait for any running restore to end, and check the Postgres log");
    let hello = within(call_hello(&client)).await;
    let hello = hello.map_err(|why| Finding::fail(format!("schema: cannot read the home's identity: {why}"), advice))?.ok_or(no_schema)?;
    report.secret_id = hello.secret_id.as_slice().try_into().ok();
    check_identity(probe, &hello, report);
    report.findings.push(clock(hello.home_ms, asked));
    report.findings.extend(fences(&client).await);
    if serves(hello.schema, &hello.functions) && hello.name == probe.table.get(probe.home).name {
        report.findings.extend(health::check(&client, &hello.name, probe.is_suspended && hello.incarnation > 0).await);
        if !hello.standbys.is_empty() && hello.incarnation > 0 {
            report.findings.push(health::confirmation(probe.target).await);
        }
    }
    Ok(())
}

fn check_identity(probe: &HomeProbe<'_>, hello: &Hello, report: &mut HomeReport) {
    let problems = check_home(hello, probe.table, probe.home, probe.secret_id, Durability { allow_weak: false, ..probe.durability });
    let id = dedup_core::hex(&hello.secret_id);
    let compared = if probe.secret_id.is_some() { "matches the deployment secret" } else { "the reference for the other homes" };
    let storage =
        if probe.durability.durable_storage { "provided by the storage (durable_storage)" } else { "fsync on, full_page_writes on" };
    let fine = [
        ("identity", format!("home {} in region {}, id {}", hello.name, hello.region, hello.home_id)),
        ("prefixes", describe_prefixes(&hello.shards.ownership)),
        ("secret", format!("id {id}, {compared}")),
        (
            "schema",
            format!(
                "version {} (this binary needs {SCHEMA_VERSION}), minimum client version {} (this binary is {CLIENT_VERSION})",
                hello.schema, hello.min_client
            ),
        ),
        ("primary", format!("accepts writes, timeline {}, epoch {}", hello.incarnation % 2048, hello.epoch)),
        (
            "quorum",
            if hello.standbys.is_empty() { "no standbys are required".into() } else { "the standby quorum prevents split brain".into() },
        ),
        ("durability", format!("{storage}, synchronous_commit {}", hello.synchronous_commit)),
        ("encoding", hello.encoding.clone()),
    ];
    for (aspect, fine) in fine.into_iter().filter(|(aspect, _)| *aspect != "prefixes" || !probe.is_suspended) {
        let wrong: Vec<&HomeProblem> = problems.iter().filter(|problem| aspect_and_mend(problem).0 == aspect).collect();
        if wrong.is_empty() {
            report.findings.push(Finding::ok(format!("{aspect}: {fine}")));
        }
        for problem in wrong {
            let (what, mend) = (format!("{aspect}: {problem}"), aspect_and_mend(problem).1);
            let allowed = matches!(aspect, "durability" | "quorum") && probe.durability.allow_weak;
            report.findings.push(if allowed { Finding::warn(what, mend) } else { Finding::fail(what, mend) });
        }
    }
}

fn describe_prefixes(ownership: &Ownership) -> String {
    let describe = |prefix: &String| match ownership.shards.get(prefix) {
        Some(homes) => format!("{prefix} (sharded over {})", homes.join(", ")),
        None => prefix.clone(),
    };
    if ownership.prefixes.is_empty() { "none".into() } else { ownership.prefixes.iter().map(describe).collect::<Vec<_>>().join(", ") }
}

fn aspect_and_mend(problem: &HomeProblem) -> (&'static str, &'static str) {
    match problem {
        HomeProblem::WrongHome { .. } => {
            ("identity", "correct this home's host, port and dbname, or its name and region, in the configuration")
        }
        HomeProblem::Prefixes { .. } => {
            ("prefixes", "list each prefix where the ownership lines below place it; run `dedup migrate` only for a new prefix")
        }
        HomeProblem::Shards(_) => ("prefixes", "use the same [shards], in the same order, in every configuration"),
        HomeProblem::OtherSecret => (
            "secret",
            "set DEDUP_SECRET to the deployment secret; if this home is new and empty, drop it and migrate again with that secret",
        ),
        HomeProblem::NotMigrated | HomeProblem::SchemaTooOld { .. } | HomeProblem::OtherFunctions => {
            ("schema", "run `dedup migrate` with this version of dedup")
        }
        HomeProblem::ProgramTooOld { .. } => ("schema", "upgrade dedup"),
        HomeProblem::Standby => ("primary", "point the home at its primary, or list all hosts: host=a,b port=5432,5432"),
        HomeProblem::UnsyncedStorage(_) => ("durability", "on your own server, enable the setting in postgresql.conf and reload Postgres"),
        HomeProblem::WeakDurability(_) => {
            ("durability", "enable the setting in postgresql.conf (or remove the ALTER ROLE/DATABASE override) and reload Postgres")
        }
        HomeProblem::Splits(_) => (
            "quorum",
            "list each standby by a unique application_name and require at least half of them: ANY 1 (a, b) or ANY 2 (a, b, c); \
             if the list includes the primary, set cluster_name or see docs/operate/durability.md",
        ),
        HomeProblem::Encoding(_) => ("encoding", "recreate the database with ENCODING 'UTF8'"),
    }
}

/// What the server says of itself and of our login.
#[derive(serde::Deserialize)]
struct Facts {
    user: String,
    superuser: bool,
    owner: bool,
    other_owner: Option<String>,
    member: bool,
    has_home: bool,
    /// Who owns `dedup.claims`.
    claims_owner: Option<String>,
    version: i32,
    connections_max: i32,
    connections_reserved: i32,
    connections_used: i32,
    standbys: String,
}

async fn facts(client: &Client) -> Result<Facts, tokio_postgres::Error> {
    let sql = "SELECT to_json(facts)::text FROM (SELECT current_user::text AS user, r.rolsuper AS superuser,
         coalesce((SELECT pg_has_role(nspowner, 'USAGE') FROM pg_namespace WHERE nspname = 'dedup'), false) AS owner,
         (SELECT pg_get_userbyid(o)::text FROM coalesce((SELECT nspowner FROM pg_namespace WHERE nspname = 'dedup'),
            (SELECT datdba FROM pg_database WHERE datname = current_database())) o WHERE NOT pg_has_role(o, 'USAGE')) AS other_owner,
         coalesce((SELECT pg_has_role(oid, 'USAGE') FROM pg_roles WHERE rolname = 'dedup_service'), false) AS member,
         EXISTS (SELECT FROM pg_proc WHERE proname = 'hello_v1' AND pronamespace = to_regnamespace('dedup')) AS has_home,
         (SELECT pg_get_userbyid(relowner)::text FROM pg_class WHERE relname = 'claims' AND relnamespace = to_regnamespace('dedup')) AS claims_owner,
         current_setting('server_version_num')::int AS version,
         current_setting('max_connections')::int AS connections_max,
         current_setting('superuser_reserved_connections')::int + coalesce(current_setting('reserved_connections', true)::int, 0) AS connections_reserved,
         (SELECT sum(numbackends) FROM pg_stat_database)::int AS connections_used,
         current_setting('synchronous_standby_names') AS standbys
       FROM pg_roles r WHERE r.rolname = current_user) facts /* dedup: doctor */";
    let JsonText(facts) = client.query_one(sql, &[]).await?.try_get(0)?;
    Ok(facts)
}

impl Facts {
    fn judge(&self, probe: &HomeProbe<'_>) -> Vec<Finding> {
        let user = &self.user;
        let login = "use a dedicated role for the service: CREATE ROLE … LOGIN IN ROLE dedup_service \
                     (after `dedup start`, see \"Switch to separate roles\" in docs/reference/start.md)";
        let who = if self.superuser {
            Finding::warn(format!("connection: user {user} is a superuser"), login)
        } else if self.owner {
            Finding::warn(format!("connection: user {user} owns the schema and can alter it"), login)
        } else {
            Finding::ok(format!("connection: user {user} is neither a superuser nor the schema owner"))
        };
        let member = if self.member && !self.owner && self.claims_owner.as_ref().is_some_and(|owner| owner != "dedup_janitor") {
            Finding::warn(
                "role: dedup_janitor does not own the segments, as after `pg_restore --no-owner`, and cannot archive them",
                "wait for any running restore to end, or else run `dedup migrate --separate-roles`",
            )
        } else if self.member || self.owner {
            Finding::ok("role: has the privileges of dedup_service")
        } else {
            Finding::fail(
                format!("role: {user} is not a member of dedup_service"),
                format!("after `dedup migrate`, run as the schema owner: GRANT dedup_service TO {user}"),
            )
        };
        let (major, minor) = (self.version / 10_000, self.version % 10_000);
        let version = if TESTED_MAJORS.contains(&major) {
            Finding::ok(format!("server: Postgres {major}.{minor}"))
        } else {
            Finding::warn(
                format!("server: Postgres {major}.{minor}"),
                format!(
                    "dedup is tested on Postgres {} to {}; test this version with your workload first",
                    TESTED_MAJORS.start(),
                    TESTED_MAJORS.end()
                ),
            )
        };
        let free = self.connections_max - self.connections_reserved - self.connections_used;
        // One more each for notifications, operator requests and journal delivery.
        let needed = probe.connections + 3;
        let room = format!("connections: {free} free (max_connections is {}); each instance needs {needed}", self.connections_max);
        let room = if usize::try_from(free).is_ok_and(|free| free >= needed) {
            Finding::ok(room)
        } else {
            Finding::warn(room, "raise max_connections, or lower this home's `connections` setting")
        };
        let standbys = if self.standbys.is_empty() && probe.durability.durable_storage {
            Finding::ok("standbys: none are needed, because the storage is replicated (durable_storage)")
        } else if self.standbys.is_empty() {
            Finding::warn(
                "standbys: synchronous_standby_names is empty, so a failover may lose acknowledged claims",
                "for failover without data loss, run two standbys and set synchronous_standby_names = 'ANY 1 (a, b)'; \
                 if the provider replicates the storage, set durable_storage = true for this home",
            )
        } else {
            Finding::ok(format!("standbys: synchronous_standby_names is {}", self.standbys))
        };
        vec![who, member, version, room, standbys]
    }
}

/// Connecting has already ruled out most transaction poolers. One that passes on startup options still loses notifications.
async fn notifications(target: &PgTarget, other: &Client) -> Finding {
    let advice = "connect directly to Postgres, without a transaction pooler such as PgBouncer";
    let hears = async {
        let feed = open_feed(target).await.map_err(|e| chain(&e))?;
        within(feed.client.batch_execute("LISTEN dedup_doctor /* dedup: doctor */")).await?;
        within(other.batch_execute("NOTIFY dedup_doctor /* dedup: doctor */")).await?;
        timeout(longer_in_tests(PATIENCE), feed.notified()).await.ok().flatten().ok_or_else(|| "a test NOTIFY was not delivered".to_owned())
    };
    match hears.await {
        Ok(()) => Finding::ok("direct: session state is preserved and LISTEN works"),
        Err(why) => Finding::fail(format!("direct: {why}"), advice),
    }
}

/// Reports what the middle part of fences is based on.
async fn fences(client: &Client) -> Option<Finding> {
    let counts_restarts = within(client.query_typed_one("SELECT dedup.counts_restarts_v1() /* dedup: doctor */", &[])).await.ok()?;
    counts_restarts.try_get::<_, bool>(0).ok()?.then(|| {
        Finding::warn(
            "fences: the server refuses the WAL functions, so the timeline counts its restarts",
            "run `dedup recover` after each restore or cross-region failover (docs/operate/managed-postgres.md)",
        )
    })
}

#[expect(clippy::disallowed_methods, reason = "information only: no verdict depends on this machine's clock")]
fn clock(home_ms: i64, asked: Instant) -> Finding {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().saturating_sub(asked.elapsed() / 2);
    let apart_ms = home_ms - i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    let what = format!("clock: the home is {} ms {} this machine", apart_ms.abs(), if apart_ms < 0 { "behind" } else { "ahead of" });
    if apart_ms.abs() <= CLOCK_APART_MS_MAX {
        return Finding::ok(what);
    }
    Finding::warn(
        what,
        "run NTP on both machines; verdicts use the home's clock, and available or eventual consistency needs all homes' clocks in sync",
    )
}

async fn within<T>(asked: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, String> {
    let limit = longer_in_tests(PATIENCE);
    match timeout(limit, asked).await {
        Ok(done) => done.map_err(|e| chain(&e)),
        Err(_) => Err(format!("no response within {limit:?}")),
    }
}
