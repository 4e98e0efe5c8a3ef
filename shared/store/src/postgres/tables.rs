//! The numbered migrations, which create and change tables.

use refinery_core::{Migration, Runner};
use tokio_postgres::{Client, Transaction};

use super::functions;
use super::roles::{self, Access};

macro_rules! migration_files {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../migrations/", $name, ".sql")))),*] };
}

/// The name and text of each migration, in order.
const FILES: &[(&str, &str)] = migration_files![
    "V1__baseline",
    "V2__policies",
    "V3__machines",
    "V4__answers_without_the_home",
    "V5__decided_where_asked",
    "V6__forgotten_here_only",
    "V7__claims_that_moved_open",
    "V8__reconciliation",
    "V9__event_decisions",
    "V10__ids_and_windows",
    "V11__console_sessions",
    "V12__imports",
    "V13__timeline",
    "V14__import_summary",
    "V15__shards",
    "V16__planned_shards",
    "V17__request_path",
    "V18__ownership_map",
    "V19__replica_identity",
    "V20__janitor_clock",
    "V21__forgotten_keys",
    "V22__stats",
    "V23__replaced_records",
    "V24__inbox_receipts",
    "V25__home_health",
    "V26__set_based_requests",
    "V27__held_claims",
    "V28__janitor_tasks",
    "V29__copies_and_samples",
    "V30__mixed_calls",
    "V31__unused_objects",
    "V32__skipped_keys",
    "V33__standby_history",
    "V34__legacy_topics",
    "V35__filter_runs",
    "V36__texts_in_claims",
];

/// Converts the schema of release 0.1.0-alpha into the baseline migration's.
const FIRST_RELEASE_TABLES: &str = include_str!("../../upgrades/21d8ba1_tables.sql");

/// The history table as refinery defines it. Refinery commits each migration separately, so the
/// atomic paths below write its rows themselves.
const EMPTY_HISTORY: &str = "
    CREATE TABLE IF NOT EXISTS dedup.schema_history (
        version int PRIMARY KEY, name varchar(255), applied_on varchar(255), checksum varchar(255));
    DELETE FROM dedup.schema_history";
const RECORD: &str = r#"
    INSERT INTO dedup.schema_history
    VALUES ($1, $2, to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'), $3)"#;

/// Returns all migrations. The first, the baseline, creates the schema.
pub(super) fn migrations() -> Vec<Migration> {
    FILES.iter().map(|(name, sql)| Migration::unapplied(name, sql).expect("a test parses the names")).collect()
}

/// Creates the schema and all tables of a new home.
pub(super) async fn create(tx: &Transaction<'_>, access: Access) -> Result<(), tokio_postgres::Error> {
    // IF NOT EXISTS would need the CREATE privilege even if the schema exists.
    if tx.query_one("SELECT to_regnamespace('dedup') IS NULL /* dedup: schema */", &[]).await?.get(0) {
        tx.batch_execute("CREATE SCHEMA dedup").await?;
    }
    if access == Access::SeparateRoles {
        tx.batch_execute(roles::CREATE_GROUPS).await?;
    }
    tx.batch_execute(&access.statements(sql(&migrations()[0]))).await?;
    continue_from_baseline(tx).await
}

/// Upgrades the tables of release 0.1.0-alpha in place.
pub(super) async fn upgrade_first_release(tx: &Transaction<'_>) -> Result<(), tokio_postgres::Error> {
    tx.batch_execute(FIRST_RELEASE_TABLES).await?;
    continue_from_baseline(tx).await
}

async fn continue_from_baseline(tx: &Transaction<'_>) -> Result<(), tokio_postgres::Error> {
    tx.batch_execute(EMPTY_HISTORY).await?;
    for migration in migrations() {
        if migration.version() > 1 {
            tx.batch_execute(sql(&migration)).await?;
        }
        tx.execute(RECORD, &[&migration.version(), &migration.name(), &migration.checksum().to_string()]).await?;
    }
    Ok(())
}

fn sql(migration: &Migration) -> &str {
    migration.sql().expect("embedded migrations have their text")
}

/// Applies the pending migrations to a home in use. Each attempt waits only briefly for a lock,
/// because requests queue behind it. The caller sets `lock_timeout`.
pub(super) async fn update(client: &mut Client) -> Result<(), refinery_core::Error> {
    let mut runner = Runner::new(&migrations());
    runner.set_migration_table_name("dedup.schema_history");
    let mut attempt = 1;
    loop {
        match runner.run_async(client).await {
            Err(error) if attempt < functions::ATTEMPTS && is_lock_timeout(&error) => attempt += 1,
            done => return done.map(drop),
        }
        tokio::time::sleep(functions::PAUSE).await;
    }
}

fn is_lock_timeout(error: &refinery_core::Error) -> bool {
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        if let Some(postgres) = cause.downcast_ref::<tokio_postgres::Error>() {
            return postgres.code() == Some(&tokio_postgres::error::SqlState::LOCK_NOT_AVAILABLE);
        }
        source = cause.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_migration_is_embedded_in_order() {
        let listed = include_str!("../../migrations/SHA256SUMS").lines();
        let expected: Vec<i32> = (1..).take(listed.count()).collect();
        assert_eq!(migrations().iter().map(Migration::version).collect::<Vec<_>>(), expected);
    }
}
