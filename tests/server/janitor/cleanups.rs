//! Each clean-up works off any backlog without a pause, and moves past rows that are locked.
//!
//! The janitor's pause is an hour here, so only the run at its start can do the work.

use serde_json::{Value, json};
use tokio_postgres::Client;

use super::{execute, value};
use crate::cold::Cold;
use crate::machines::{machine, switch, with};
use crate::support::api::post;
use crate::support::harness::run;

async fn home_with_stopped_janitor() -> Cold {
    let cold = Cold::with_pause(3_600_000, None, "").await;
    cold.janitor().kill9().await;
    cold
}

/// Opens a transaction that locks the rows of a query.
async fn lock(cold: &Cold, rows: &str) -> Client {
    let locker = cold.owner().await;
    locker.batch_execute(&format!("BEGIN; SELECT FROM {rows} FOR UPDATE")).await.unwrap();
    locker
}

/// Starts the janitor, and waits until these rows are all that is left.
async fn clean_until(cold: &Cold, rows: &str, count: i64) {
    assert!(value::<i64>(cold, &format!("SELECT count(*) FROM {rows}")).await > count, "{rows}");
    cold.janitor().start().await.unwrap();
    cold.wait_for(&format!("SELECT count(*) = {count} FROM {rows}")).await;
    cold.janitor().kill9().await;
}

#[test]
fn purge_results_erases_a_backlog_around_a_locked_result() {
    run(async {
        let cold = home_with_stopped_janitor().await;
        let results = "INSERT INTO dedup.results
            SELECT gen_random_uuid(), n, 1, 200, CASE n WHEN 0 THEN dedup.now_ms() + 3600000 ELSE n END, false, gen_random_uuid(), NULL, '{}', 'x'
              FROM generate_series(0, 20000) n";
        execute(&cold, results).await;
        let _locker = lock(&cold, "dedup.results WHERE fence = 1").await;
        clean_until(&cold, "dedup.results WHERE body IS NOT NULL", 2).await;
        assert_eq!(value::<Vec<i64>>(&cold, "ARRAY(SELECT fence FROM dedup.results WHERE NOT omitted ORDER BY 1)").await, [0, 1]);
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn trim_logs_keeps_recent_and_locked_entries() {
    run(async {
        let cold = home_with_stopped_janitor().await;
        let entries = "INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason)
            SELECT CASE n WHEN 9000 THEN dedup.now_ms() ELSE n END, 'a', 'forget', 'old', '', gen_random_uuid(), '' FROM generate_series(1, 9000) n";
        execute(&cold, &format!("DELETE FROM dedup.audit; {entries}")).await;
        let _locker = lock(&cold, "dedup.audit WHERE at_ms = 1").await;
        clean_until(&cold, "dedup.audit", 2).await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn trim_grants_keeps_current_and_locked_rows() {
    run(async {
        let cold = home_with_stopped_janitor().await;
        let rows = "INSERT INTO dedup.moved_open
            SELECT gen_random_uuid(), CASE n WHEN 0 THEN dedup.now_ms() + 3600000 ELSE n END FROM generate_series(0, 9000) n";
        execute(&cold, rows).await;
        let _locker = lock(&cold, "dedup.moved_open WHERE until_ms = 1").await;
        clean_until(&cold, "dedup.moved_open", 2).await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn trim_imported_keeps_the_marks_of_the_last_week() {
    run(async {
        let cold = home_with_stopped_janitor().await;
        let marks = "INSERT INTO dedup.import_sources (home_id, run, same_name, exported_ms, imported_ms)
                       VALUES (gen_random_uuid(), 1, false, 0, 0), (gen_random_uuid(), 1, false, 0, dedup.now_ms());
                     INSERT INTO dedup.imported
                       SELECT gen_random_uuid(), gen_random_uuid(), CASE n WHEN 0 THEN 2 ELSE 1 END, 1, 'claims' FROM generate_series(0, 9000) n";
        execute(&cold, marks).await;
        clean_until(&cold, "(SELECT source FROM dedup.imported UNION ALL SELECT number FROM dedup.import_sources) kept", 2).await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn trim_histories_shortens_every_entity() {
    run(async {
        let cold = home_with_stopped_janitor().await;
        let name = machine(&cold.url(), "trimmed", with(switch(), json!({"history": 2}))).await;
        for version in 0..8 {
            let event = ["on", "off"][version % 2];
            let items: Vec<Value> =
                (0..300).map(|n| json!({"entity": format!("eu:{n}"), "event": event, "event_id": format!("{version}")})).collect();
            assert_eq!(post(&cold.url(), &format!("/v1/machines/{name}/events/batch"), json!({"items": items})).await.status, 200);
        }
        clean_until(&cold, "dedup.entity_events", 600).await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn cleanups_run_while_the_other_session_is_busy() {
    run(async {
        let cold = Cold::start("").await;
        let stuck = "CREATE OR REPLACE FUNCTION dedup.sweep_moves_v1() RETURNS boolean LANGUAGE sql AS 'SELECT pg_sleep(600) IS NULL'";
        execute(&cold, stuck).await;
        let admin = cold.region().postgres.connect("postgres").await;
        dedup_testbed::wait_until("a long statement", std::time::Duration::from_secs(30), || async {
            let sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%sweep moves%'";
            admin.query_opt(sleeping, &[]).await.unwrap().ok_or(String::from("none"))
        })
        .await;
        execute(&cold, "INSERT INTO dedup.moved_open VALUES (gen_random_uuid(), 1)").await;
        cold.wait_for("SELECT NOT EXISTS (SELECT FROM dedup.moved_open)").await;
        cold.testbed.stop().await.unwrap();
    });
}
