//! A shard moves to a new database by export and import.

use std::path::{Path, PathBuf};

use dedup_testbed::Testbed;
use serde_json::json;
use tokio::process::Command;

use super::operator::{
    DAY_MS, TIMEOUT, advance_position, assert_doctor_fails, assert_suspended, assert_suspended_in_sql, keys_in, migrate, recover, uncached,
    verdicts,
};
use super::reshard::{assert_state, prepared, reshard, write_state};
use super::{SHARDS, configure, count, dedup, key_in, sharded};
use crate::cold::all_are;
use crate::machines::{machine, switch};
use crate::support::api::{check, claim, complete, topic, topic_with, wait_for_homes};
use crate::support::harness::{error_of, run, stdout_of};

async fn export(testbed: &Testbed, home: &str) -> PathBuf {
    let file = testbed.dir().join(format!("{}.ndjson", uuid::Uuid::new_v4()));
    stdout_of(dedup(testbed, &["export", "--home", home, "--output", file.to_str().unwrap()]).env("DEDUP_SECRET", testbed.secret_hex()))
        .await;
    file
}

fn import(testbed: &Testbed, home: &str, file: &Path) -> Command {
    dedup(testbed, &["import", "--home", home, file.to_str().unwrap()])
}

async fn replace_with_empty_database(testbed: &Testbed, home: &str) {
    testbed.region(home).postgres.recreate_database().await.unwrap();
    stdout_of(migrate(testbed, home).env("DEDUP_SECRET", testbed.secret_hex())).await;
}

#[test]
fn slow_an_export_moves_a_shard_without_loss_and_only_into_the_same_map() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        let topics = [
            topic_with(&url, "kept", json!({"window_ms": DAY_MS, "keep_key": "always"})).await,
            topic_with(&url, "hidden", json!({"window_ms": DAY_MS, "keep_key": "never"})).await,
        ];
        let m = machine(&url, "lamp", switch()).await;
        let tokens = write_state(&url, &topics, &m, "before").await;
        stdout_of(&mut reshard(&testbed)).await;
        instance.sigterm_and_wait(TIMEOUT).await;

        for shard in SHARDS {
            // The other two move with the file that was used for `dedup reshard`.
            if shard == "eu3" {
                configure(&testbed, r#"prefixes = ["eu"]"#, "prefixes = []");
            }
            let file = export(&testbed, shard).await;
            replace_with_empty_database(&testbed, shard).await;
            stdout_of(&mut import(&testbed, shard, &file)).await;
        }
        instance.start().await.unwrap();
        wait_for_homes(&url).await;
        assert_state(&url, &topics, &m, "before").await;
        for token in &tokens {
            let completed = complete(&url, token).await;
            assert_eq!(completed.status, 200, "{completed:?}");
        }
        for t in &topics {
            all_are(&verdicts(&url, t, SHARDS.map(|shard| key_in(shard, "before-open"))).await, "duplicate");
        }
        assert_other_maps_are_rejected(&testbed).await;
        testbed.stop().await.unwrap();
    });
}

/// Exchanges exports with a deployment that has the same secret, one more prefix and no shards.
async fn assert_other_maps_are_rejected(testbed: &Testbed) {
    let mut options = uncached(&["eu", "solo"]);
    options.secret_hex = Some(testbed.secret_hex().to_owned());
    let other = Testbed::start(options).await.unwrap();
    error_of(&mut import(&other, "eu", &export(testbed, "eu").await), &["eu2"]).await;
    assert_eq!(count(&other, "eu", "dedup.claims").await, 0);

    // `dedup start` pins its topics in this way.
    let url = other.region("solo").instances[0].url();
    let pinned = topic_with(&url, "pinned", json!({"window_ms": DAY_MS, "pinned_region": "solo"})).await;
    claim(&url, &pinned, json!({"key": "order-1"})).await.is("first");
    configure(&other, r#"region = "eu""#, r#"region = "solo""#);
    let file = export(&other, "solo").await;
    error_of(&mut import(testbed, "eu", &file), &["solo"]).await;
    assert_eq!(count(testbed, "eu", &format!("dedup.topics WHERE name = '{pinned}'")).await, 0);
    other.stop().await.unwrap();
}

#[test]
fn slow_a_new_database_is_suspended_until_it_gets_a_current_export_or_is_recovered() {
    run(async {
        let testbed = sharded().await;
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        let t = topic(&url, "stale").await;
        let fence = claim(&url, &t, json!({"key": key_in("eu3", "old")})).await.is("first").text("fence");
        all_are(&verdicts(&url, &t, keys_in("eu2", "early", 20)).await, "first");
        let stale = export(&testbed, "eu2").await;
        all_are(&verdicts(&url, &t, keys_in("eu2", "late", 20)).await, "first");
        advance_position(&testbed, &t, "eu2", "eu").await;
        instance.sigterm_and_wait(TIMEOUT).await;
        let current = export(&testbed, "eu2").await;

        for shard in ["eu2", "eu3"] {
            replace_with_empty_database(&testbed, shard).await;
        }
        error_of(&mut import(&testbed, "eu2", &stale), &["suspended", "import a current export"]).await;
        assert_suspended_in_sql(&testbed, &t, "eu2").await;
        instance.start().await.unwrap();
        for shard in ["eu2", "eu3"] {
            assert_suspended(&url, &t, shard).await;
        }
        assert_doctor_fails(&testbed, "dedup recover --home eu3").await;
        check(&url, &t, json!({"key": key_in("eu", "unaffected")})).await.is("first");

        stdout_of(&mut import(&testbed, "eu2", &current)).await;
        let report = recover(&testbed, "eu3").await;
        assert!(report.contains("may be lost"), "{report}");
        wait_for_homes(&url).await;
        for name in ["early", "late"] {
            all_are(&verdicts(&url, &t, keys_in("eu2", name, 20)).await, "duplicate");
        }
        assert!(claim(&url, &t, json!({"key": key_in("eu3", "new")})).await.is("first").text("fence") > fence);
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_no_command_replaces_a_home_in_use_with_an_empty_database() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu", "us"])).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "in-use").await;
        advance_position(&testbed, &t, "eu", "us").await;
        testbed.region("eu").postgres.connect("postgres").await.batch_execute("CREATE DATABASE other OWNER dedup_owner").await.unwrap();
        configure(&testbed, "dbname=dedup", "dbname=other");
        stdout_of(&mut migrate(&testbed, "eu")).await;

        let command = |name| dedup(&testbed, &[name, "--owner", "dedup_owner", "--home", "eu", "--reason", "test"]);
        error_of(&mut command("raise-epoch"), &["another database", "Nothing was changed"]).await;
        let mut recover = command("recover");
        tokio::select! {
            _ = error_of(&mut recover, &["another database is still serving this home"]) => {}
            () = async { loop { advance_position(&testbed, &t, "eu", "us").await } } => {}
        }
        check(&url, &t, json!({"key": "eu:still-serving"})).await.is("first");
        testbed.stop().await.unwrap();
    });
}
