//! The checks of `dedup doctor` on whether requests to a home can succeed, and whether it has exactly one primary.

use std::time::Duration;

use dedup_store::ownership::{HomeLogin, Hosts};
use dedup_store::postgres::{
    ConnectError, PgTarget, TaskFailure, call_diagnosis, call_probe, confirm_with_standbys, connect_once, open_notification_connection,
};
use dedup_store::{chain, longer_in_tests};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{Finding, with_timeout};

/// How long to wait for standbys to confirm a commit. It exceeds the time for which a newly promoted server withholds that confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
const CONFIRM_PAUSE: Duration = Duration::from_millis(100);

/// Returns the login of the home's most advanced primary, and a finding if it has several hosts.
pub async fn probe_hosts(login: HomeLogin) -> (HomeLogin, Option<Finding>) {
    if login.service.host_count() == 1 {
        return (login, None);
    }
    let hosts = Hosts::read(&login, login.service.connect_time()).await;
    let finding = match hosts.conflict() {
        Some(conflict) => Some(Finding::fail(format!("hosts: {}", conflict.what), conflict.advice)),
        None => hosts.primaries.first().map(|primary| {
            let others: String = hosts.others.iter().map(|host| format!("; {}", host.description)).collect();
            Finding::ok(format!("hosts: the primary is {}{others}", primary.describe()))
        }),
    };
    (hosts.leader().cloned().unwrap_or(login), finding)
}

/// Returns the reason if the home rejects all requests until an operator acts. The text includes the remedy.
pub async fn home_rejection(target: &PgTarget) -> Option<String> {
    rejection(&call_probe(&connect_once(target).await.ok()?, false).await.err()?)
}

/// Returns the message of an error that only an operator can fix. SQLSTATE `DD002` means that the home is suspended (its data is outdated),
/// has an incomplete schema or cannot issue fences.
fn rejection(error: &tokio_postgres::Error) -> Option<String> {
    let error = error.as_db_error()?;
    (error.code().code() == "DD002" || *error.code() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE).then(|| error.message().to_owned())
}

/// Returns what to do about a failed connection.
pub(super) fn connection_advice(error: &ConnectError, password_env: &str) -> String {
    match error {
        ConnectError::ReadOnly => "point the home at its primary, or turn default_transaction_read_only off".to_owned(),
        ConnectError::Connect(error) if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) => {
            "end other sessions, or raise max_connections or the CONNECTION LIMIT of the role or database".to_owned()
        }
        // The server has responded with an error that does not concern the connection (08), the login (28) or the database's name (3D).
        ConnectError::Connect(error) if error.code().is_some_and(|code| !matches!(&code.code()[..2], "08" | "28" | "3D")) => {
            "fix the cause that Postgres names".to_owned()
        }
        _ => format!(
            "check host, port, user, dbname, the password in {password_env} and the network; \
             a server that is not on loopback needs TLS with a certificate that this machine trusts"
        ),
    }
}

/// Checks the schema's objects, tries a request, and lists the failures that instances and the janitor have recorded. The schema must be
/// current. `is_suspended` skips the request, because the home is known to be outdated and would reject it.
pub(super) async fn check(client: &Client, home: &str, is_suspended: bool) -> Vec<Finding> {
    let diagnosis = match with_timeout(call_diagnosis(client)).await {
        Ok(diagnosis) => diagnosis,
        Err(why) => {
            return vec![Finding::fail(
                format!("objects: {why}"),
                "look for blocking locks in pg_stat_activity, and check the Postgres log",
            )];
        }
    };
    let repair = format!("wait for any running restore to end, or else run `dedup recover --home {home}`");
    let describe = |faults: &[String]| format!("objects: missing or invalid: {}", faults.join("; "));
    let mut findings = vec![match (diagnosis.essential_faults.as_slice(), diagnosis.other_faults.as_slice()) {
        ([], []) => Finding::ok("objects: all indexes, constraints, triggers and partitions are valid"),
        ([], others) => Finding::warn(describe(others), repair),
        (essential, others) => Finding::fail(describe(&[essential, others].concat()), repair),
    }];
    findings.extend(diagnosis.emptied_tables.iter().map(|table| {
        Finding::fail(
            format!("rows: {table} has lost its rows, as after TRUNCATE or a failed restore, so any key may be lost"),
            format!("repeat the restore if you can; to acknowledge the loss, run `dedup recover --home {home}`"),
        )
    }));
    // Otherwise the request would fail, for a reason that the findings on objects and ownership already explain.
    if diagnosis.essential_faults.is_empty() && !is_suspended {
        findings.push(try_request(client).await);
    }
    let reported = |(instance, why)| Finding::fail(format!("instance {instance}: {why}"), "fix that cause; the instance resumes by itself");
    findings.extend(diagnosis.failing_instances.into_iter().map(reported));
    findings.extend(diagnosis.failing_tasks.iter().map(failing_task));
    findings
}

fn failing_task(TaskFailure { task, failing_ms, error }: &TaskFailure) -> Finding {
    Finding::warn(
        format!("janitor: the task {task} has been failing for {} s: {error}", failing_ms / 1000),
        "fix that cause (docs/operate/runbook.md, DedupJanitorTaskFailing); the janitor retries by itself",
    )
}

async fn try_request(client: &Client) -> Finding {
    match with_timeout(async { Ok(call_probe(client, true).await) }).await {
        Ok(Ok(())) => Finding::ok("requests: a test key was stored and rolled back"),
        Ok(Err(error)) => match rejection(&error).as_deref().and_then(|why| why.split_once("; ")) {
            Some((what, advice)) => Finding::fail(format!("requests: {what}"), advice),
            None => Finding::fail(format!("requests: {}", chain(&error)), "fix the cause that Postgres names"),
        },
        Err(why) => Finding::fail(format!("requests: {why}"), "look for blocking locks in pg_stat_activity"),
    }
}

/// Checks that enough synchronous standbys confirm commits, as instances do.
pub(super) async fn confirmation(target: &PgTarget) -> Finding {
    let confirmed = async {
        let listener = open_notification_connection(target).await.ok()?;
        while !confirm_with_standbys(&listener.client, || listener.warnings()).await.ok()? {
            tokio::time::sleep(CONFIRM_PAUSE).await;
        }
        Some(())
    };
    match tokio::time::timeout(longer_in_tests(CONFIRM_TIMEOUT), confirmed).await {
        Ok(Some(())) => Finding::ok("replication: the synchronous standbys confirm commits"),
        _ => {
            Finding::fail("replication: no synchronous standby confirms this primary", "start the standbys, and check pg_stat_replication")
        }
    }
}
