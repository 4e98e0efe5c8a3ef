//! A clock that is wrong for a while costs no keys and leaves the janitor's schedule intact.

use std::time::Duration;

use dedup_testbed::wait_until;
use serde_json::json;

use super::crashes::wait_for_log;
use crate::cold::{Cold, cold_duplicate};
use crate::support::api::{check, metrics, series, topic_with};
use crate::support::harness::run;

const DAY_MS: i64 = 86_400_000;
const YEAR_MS: i64 = 365 * DAY_MS;
const HOLD_MS: i64 = 600_000;

/// Restarts the janitor with a hold, as if a clock that it shares with Postgres had moved meanwhile.
async fn reboot(cold: &mut Cold, jump_ms: i64) {
    cold.janitor().kill9().await;
    let config = std::fs::read_to_string(cold.janitor().config_path()).unwrap();
    std::fs::write(cold.janitor().config_path(), config.replace("clock_hold_ms = 0", &format!("clock_hold_ms = {HOLD_MS}"))).unwrap();
    cold.move_clock(jump_ms).await;
    // With a shared clock, the stored offset between the two still matches.
    cold.owner().await.execute("UPDATE dedup.janitor_clock SET ahead_ms = $1", &[&cold.offset_ms]).await.unwrap();
    cold.janitor().start().await.unwrap();
}

/// Returns a deployment and a topic whose key `eu:kept` is archived for 90 days.
async fn with_archive() -> (Cold, String) {
    let mut cold = Cold::start("warm_ms = 0\n").await;
    let topic = topic_with(&cold.url(), "clock", json!({"window_ms": 91 * DAY_MS})).await;
    check(&cold.url(), &topic, json!({"key": "eu:kept"})).await.is("first");
    cold.next_day().await;
    assert_eq!(cold.archives().await, 1);
    (cold, topic)
}

#[test]
fn booting_a_year_ahead_drops_nothing() {
    run(async {
        let (mut cold, topic) = with_archive().await;
        for (boots, jump_ms) in [(1, YEAR_MS), (2, 10_000), (3, -YEAR_MS)] {
            reboot(&mut cold, jump_ms).await;
            wait_for_log(cold.janitor(), "pausing maintenance", boots).await;
            assert!(cold.plan().await.contains("janitor.clock_hold_ms"));
            assert_eq!(cold.archives().await, 1);
        }
        reboot(&mut cold, HOLD_MS).await;
        cold.wait_until_idle().await;
        cold_duplicate(&cold.url(), &topic, "eu:kept").await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_long_downtime_delays_maintenance_by_one_hold() {
    run(async {
        let (mut cold, _) = with_archive().await;
        for (boots, jump_ms) in [(1, YEAR_MS), (2, HOLD_MS / 2)] {
            reboot(&mut cold, jump_ms).await;
            wait_for_log(cold.janitor(), "pausing maintenance", boots).await;
        }
        reboot(&mut cold, HOLD_MS / 2).await;
        cold.wait_until_idle().await;
        assert_eq!(cold.archives().await, 0);
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn maintenance_stays_paused_and_alerts_while_the_clocks_disagree() {
    run(async {
        let (mut cold, topic) = with_archive().await;
        cold.janitor().kill9().await;
        let config = std::fs::read_to_string(cold.janitor().config_path()).unwrap();
        std::fs::write(cold.janitor().config_path(), config.replace("clock_hold_ms = 0", "clock_hold_ms = 1")).unwrap();
        cold.move_clock(YEAR_MS).await;
        cold.janitor().start().await.unwrap();
        // The hold is over once a later round has cleared it.
        cold.wait_for("SELECT jumped_ms IS NULL AND seen_ms > dedup.now_ms() - 3600000 FROM dedup.janitor_clock").await;
        cold.wait_for("SELECT EXISTS (SELECT FROM dedup.janitor_failures WHERE task = 'clock')").await;
        wait_until("the alert's gauge is set", Duration::from_secs(60), || async {
            let text = metrics(&cold.url()).await;
            if series(&text, "dedup_janitor_task_failing", &[r#"task="clock""#]) == 1.0 { Ok(()) } else { Err(text) }
        })
        .await;
        assert!(cold.plan().await.contains("ahead of the janitor's"));

        cold.move_clock(-YEAR_MS).await;
        cold.wait_for("SELECT NOT EXISTS (SELECT FROM dedup.janitor_failures)").await;
        cold.wait_until_idle().await;
        cold_duplicate(&cold.url(), &topic, "eu:kept").await;
        cold.testbed.stop().await.unwrap();
    });
}

/// There is no hold here, so the janitor also rotates by the wrong clock.
#[test]
fn a_corrected_clock_restores_the_schedule() {
    run(async {
        let mut cold = Cold::start("warm_ms = 86400000\n").await;
        let url = cold.url();
        let topic = topic_with(&url, "corrected", json!({"window_ms": 90 * DAY_MS})).await;
        check(&url, &topic, json!({"key": "eu:before"})).await.is("first");
        cold.move_clock(YEAR_MS).await;
        cold.wait_until_idle().await;
        check(&url, &topic, json!({"key": "eu:during"})).await.is("first");
        let stamp = "SELECT dedup.log_forget(gen_random_uuid(), dedup.now_ms()), dedup.set_reconciled_v1(dedup.now_ms());
                     UPDATE dedup.entity_pass SET prefixes_ms = dedup.now_ms();
                     INSERT INTO dedup.feeds VALUES (gen_random_uuid(), 'crashed', 'eu', 1, 0, dedup.now_ms());
                     INSERT INTO dedup.imports (import_id, bytes, touched_ms) VALUES (gen_random_uuid(), 0, dedup.now_ms())";
        cold.owner().await.batch_execute(stamp).await.unwrap();

        cold.move_clock(-YEAR_MS).await;
        cold.wait_for(
            "SELECT dedup.now_ms() >= ALL (
               SELECT greatest(opened_at_ms, sealed_at_ms, 0) FROM dedup.segments
               UNION SELECT origin_ms FROM dedup.segments WHERE state = 'open'
               UNION SELECT at_ms FROM dedup.forget_position UNION SELECT at_ms FROM dedup.forget_log
               UNION SELECT until_ms FROM dedup.reconciled UNION SELECT prefixes_ms FROM dedup.entity_pass
               UNION SELECT heard_ms FROM dedup.feeds UNION SELECT touched_ms FROM dedup.imports)",
        )
        .await;
        cold.wait_until_idle().await;
        let caller = cold.region().postgres.connect("dedup_caller").await;
        for key in ["eu:second", "eu:third"] {
            caller.execute("SELECT dedup.check($1, $2)", &[&topic, &key]).await.unwrap();
            cold.next_day().await;
        }
        cold.forward(Duration::from_secs(86_400)).await;
        // All four segments merge, including the one with a key that was first seen in the future.
        cold.wait_for("SELECT EXISTS (SELECT FROM dedup.archives WHERE state = 'live' AND level = 1 AND keys = 4)").await;
        cold.testbed.stop().await.unwrap();
    });
}
