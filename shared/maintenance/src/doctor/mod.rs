//! `dedup doctor`: checks homes and Redis, and advises how to fix each problem. No check changes stored data.

mod health;
mod identity;
mod ownership;
mod publications;
mod redis;
mod server;
mod wal_archive;

use std::time::{Duration, Instant, SystemTime};

use dedup_core::{DeploymentId, HomeId, HomeTable, Secret};
use dedup_store::postgres::{
    ConnectError, Durability, MigrateError, PgTarget, call_hello, connect_once, is_schema_compatible, open_notification_connection,
};
use dedup_store::{chain, longer_in_tests};
use tokio::time::timeout;
use tokio_postgres::Client;

pub use self::health::{home_rejection, probe_hosts};
pub use self::ownership::probe_ownership;
pub use self::redis::probe_redis;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The check passed.
    Ok,
    /// The service works, but less well or less safely than it could.
    Warn,
    /// The service cannot work.
    Fail,
}

/// One line of the checklist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its severity.
    pub severity: Severity,
    /// Its description.
    pub what: String,
    /// How to fix the problem.
    pub advice: Option<String>,
}

impl Finding {
    /// A check that passed.
    pub fn ok(what: impl Into<String>) -> Self {
        Self { severity: Severity::Ok, what: what.into(), advice: None }
    }

    /// A warning.
    pub fn warn(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { severity: Severity::Warn, what: what.into(), advice: Some(advice.into()) }
    }

    /// An error.
    pub fn fail(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { severity: Severity::Fail, what: what.into(), advice: Some(advice.into()) }
    }
}

/// The home to check.
pub struct HomeProbe<'a> {
    /// Its address and login.
    pub target: &'a PgTarget,
    /// The routing table.
    pub table: &'a HomeTable,
    /// Its id in that table.
    pub home: HomeId,
    /// The environment variable that holds its password, for advice.
    pub password_env: &'a str,
    /// Id of the deployment's secret, if known.
    pub secret_id: Option<[u8; 8]>,
    /// The deployment id of the first home, if that could be read. All other homes must have the same.
    pub deployment: Option<DeploymentId>,
    /// The connections that each instance uses for requests.
    pub connections: usize,
    /// Its data is older than the other homes know it to be, which explains any difference in its prefixes.
    pub is_suspended: bool,
    /// The durability checks that are waived.
    pub durability: Durability,
}

/// The results for one home.
pub struct HomeReport {
    /// The checklist.
    pub findings: Vec<Finding>,
    /// The id of its secret, if that could be read.
    pub secret_id: Option<[u8; 8]>,
    /// The id of its deployment, if that could be read.
    pub deployment: Option<DeploymentId>,
    /// The role that owns the schema, or would create it, unless the service's login has that role.
    pub owner: Option<String>,
}

const CLOCK_SKEW_MS_MAX: i64 = 5_000;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a home's secret, or `None` if it has not been migrated.
///
/// # Errors
/// The connection or the query failed.
pub async fn home_secret(target: &PgTarget) -> Result<Option<Secret>, MigrateError> {
    let client = connect_once(target).await?;
    let hello = call_hello(&client).await?;
    Ok(hello.and_then(|h| <[u8; 32]>::try_from(h.secret).ok()).map(Secret::new))
}

/// Checks one home.
pub async fn probe_home(probe: &HomeProbe<'_>) -> HomeReport {
    let warning = |warning| Finding::warn(format!("settings: {warning}"), "correct the home's `postgres` setting or the environment");
    let mut report =
        HomeReport { findings: probe.target.warnings().iter().map(warning).collect(), secret_id: None, deployment: None, owner: None };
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
    match with_timeout(server::read(&client)).await {
        Ok(info) => {
            report.findings.extend(info.findings(probe));
            if info.should_have_access() {
                let what = "schema: dedup_service has lost its privileges, as after `pg_restore --no-privileges`";
                no_schema = Finding::fail(what, "wait for any running restore to end, or else run `dedup migrate --separate-roles`");
            }
            report.owner = info.other_owner;
        }
        Err(why) => report.findings.push(Finding::fail(format!("connection: {why}"), "check the Postgres log")),
    }
    report.findings.push(notifications(probe.target, &client).await);
    report.findings.extend(publications::check(&client).await);
    report.findings.extend(wal_archive::check(&client).await);
    let (sent, advice) = (Instant::now(), "wait for any running restore to end, and check the Postgres log");
    // The home reports its identity and settings.
    let hello = with_timeout(call_hello(&client)).await;
    let hello = hello.map_err(|why| Finding::fail(format!("schema: cannot read the home's identity: {why}"), advice))?.ok_or(no_schema)?;
    report.secret_id = hello.secret_id.as_slice().try_into().ok();
    report.deployment = Some(hello.deployment);
    identity::check(probe, &hello, &mut report.findings);
    report.findings.push(clock(hello.home_ms, sent));
    report.findings.extend(fences(&client).await);
    if is_schema_compatible(hello.schema, &hello.functions) && hello.name == probe.table.get(probe.home).name {
        // `incarnation`, the leading part of the home's fences, is positive only on a primary whose Postgres timeline is usable.
        report.findings.extend(health::check(&client, &hello.name, probe.is_suspended && hello.incarnation > 0).await);
        if !hello.standbys.is_empty() && hello.incarnation > 0 {
            report.findings.push(health::confirmation(probe.target).await);
        }
    }
    Ok(())
}

/// Checks that LISTEN and NOTIFY work. Connecting has already ruled out most transaction poolers, but one that forwards startup options
/// still loses notifications.
async fn notifications(target: &PgTarget, other: &Client) -> Finding {
    let advice = "connect directly to Postgres, without a transaction pooler such as PgBouncer";
    let listen = async {
        let listener = open_notification_connection(target).await.map_err(|e| chain(&e))?;
        with_timeout(listener.client.batch_execute("LISTEN dedup_doctor /* dedup: doctor */")).await?;
        with_timeout(other.batch_execute("NOTIFY dedup_doctor /* dedup: doctor */")).await?;
        timeout(longer_in_tests(TIMEOUT), listener.notified())
            .await
            .ok()
            .flatten()
            .ok_or_else(|| "a test NOTIFY was not delivered".to_owned())
    };
    match listen.await {
        Ok(()) => Finding::ok("direct: session state is preserved and LISTEN works"),
        Err(why) => Finding::fail(format!("direct: {why}"), advice),
    }
}

/// Fencing tokens contain the Postgres timeline. Warns if the WAL functions are unavailable, so that a count of restarts replaces it.
async fn fences(client: &Client) -> Option<Finding> {
    let counts_restarts = with_timeout(client.query_typed_one("SELECT dedup.counts_restarts_v1() /* dedup: doctor */", &[])).await.ok()?;
    counts_restarts.try_get::<_, bool>(0).ok()?.then(|| {
        Finding::warn(
            "fences: the server refuses the WAL functions, so the timeline counts its restarts",
            "run `dedup recover` after each restore or cross-region failover (docs/operate/managed-postgres.md)",
        )
    })
}

#[expect(clippy::disallowed_methods, reason = "information only: no verdict depends on this machine's clock")]
fn clock(home_ms: i64, sent: Instant) -> Finding {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().saturating_sub(sent.elapsed() / 2);
    let skew_ms = home_ms - i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    let what = format!("clock: the home is {} ms {} this machine", skew_ms.abs(), if skew_ms < 0 { "behind" } else { "ahead of" });
    if skew_ms.abs() <= CLOCK_SKEW_MS_MAX {
        return Finding::ok(what);
    }
    Finding::warn(
        what,
        "run NTP on both machines; verdicts use the home's clock, and available or eventual consistency needs all homes' clocks in sync",
    )
}

async fn with_timeout<T>(query: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, String> {
    let limit = longer_in_tests(TIMEOUT);
    match timeout(limit, query).await {
        Ok(done) => done.map_err(|e| chain(&e)),
        Err(_) => Err(format!("no response within {limit:?}")),
    }
}
