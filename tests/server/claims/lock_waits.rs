//! Claims do not wait for operators, the janitor, other callers' open transactions or other callers' long deadlines.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::json;

use crate::cold::{Cold, all_are, check_all};
use crate::support::api::{act_on_current, call, check, claim, topic, topic_with};
use crate::support::blocking::{LockWaits, claim_during, claim_new_keys};
use crate::support::harness::{options, run, timed};

/// Raising the epoch neither waits for open transactions nor blocks claims.
#[test]
fn raising_the_epoch_does_not_wait_for_open_transactions() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        let t = topic(&url, "epoch").await;
        let mut caller = postgres.connect("dedup_caller").await;
        let tx = caller.transaction().await.unwrap();
        tx.execute("SELECT dedup.check($1, 'eu:open')", &[&t]).await.unwrap();
        let before = claim(&url, &t, json!({"key": "eu:before", "lease_ms": 1000})).await.is("first").text("fence");
        let owner = postgres.connect("dedup_owner").await;
        owner.execute("SELECT dedup.raise_epoch_v1('test')", &[]).await.unwrap();
        check(&url, &t, json!({"key": "eu:else"})).await.is("first");
        // A transaction that was already open gets fences of the old epoch. A later takeover gets one of the new epoch.
        let in_flight: String = tx.query_one("SELECT fence FROM dedup.claim($1, 'eu:under-way')", &[&t]).await.unwrap().get(0);
        tx.commit().await.unwrap();
        let fence = wait_until("the lease ends", Duration::from_secs(30), || async {
            let reply = claim(&url, &t, json!({"key": "eu:before"})).await;
            if reply.verdict() == "first" { Ok(reply.text("fence")) } else { Err(format!("{reply:?}")) }
        })
        .await;
        assert!(fence > before && fence > in_flight, "{before}, {in_flight}, then {fence}");
        testbed.stop().await.unwrap();
    });
}

/// A caller's deadline header can shorten the service's own deadline, but not lengthen it. When the home's responses to waiting
/// claims with very long deadlines are lost, other callers are served again after the service's deadline.
#[test]
fn slow_a_long_deadline_does_not_block_other_callers() {
    timed(async {
        let mut options = options(&["eu"], 1);
        options.proxies = true;
        let testbed = Testbed::start(options).await.unwrap();
        let eu = testbed.region("eu");
        let (proxy, url) = (eu.proxy.as_ref().unwrap(), eu.instances[0].url());
        let t = topic(&url, "long").await;
        let path = format!("/v1/topics/{t}/claims");
        let mut waiting = Vec::new();
        for k in 0..4 {
            claim(&url, &t, json!({"key": format!("eu:held-{k}"), "lease_ms": 600_000})).await.is("first");
            let (url, path) = (url.clone(), path.clone());
            waiting.push(tokio::spawn(async move {
                let body = json!({"key": format!("eu:held-{k}"), "wait_ms": 15_000}).to_string().into_bytes();
                let long = if k % 2 == 0 { "60000" } else { "9223372036854775807" };
                call(reqwest::Method::POST, &url, &path, Some(body), &[("dedup-deadline-ms", long)]).await.unwrap()
            }));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        proxy.set_mode(dedup_testbed::Mode::LoseReplies);
        tokio::time::sleep(Duration::from_millis(500)).await;
        proxy.set_mode(dedup_testbed::Mode::Pass);
        wait_until("others are served again", Duration::from_secs(20), || async {
            let r = check(&url, &t, json!({"key": format!("eu:{}", rand::random::<u64>())})).await;
            if r.status == 200 { Ok(()) } else { Err(format!("{r:?}")) }
        })
        .await;
        for waiter in waiting {
            let r = waiter.await.unwrap();
            assert!(r.status == 200 && r.verdict() == "in_progress" || r.status == 503, "{r:?}");
        }
        testbed.stop().await.unwrap();
    });
}

/// An operator's call can wait up to a second for an application's transaction. Claims of other keys do not wait behind it.
#[test]
fn slow_operator_calls_make_no_claim_wait() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let eu = testbed.region("eu");
        let url = eu.instances[0].url();
        let t = topic(&url, "ops").await;
        let mut app = eu.postgres.connect("dedup_caller").await;
        let mut tokens = Vec::new();
        for k in 0..4 {
            tokens.push(claim(&url, &t, json!({"key": format!("eu:held-{k}"), "lease_ms": 600_000})).await.is("first").text("claim_token"));
        }
        let tx = app.transaction().await.unwrap();
        for token in &tokens {
            tx.execute("SELECT dedup.complete($1)", &[token]).await.unwrap();
        }
        let forget_all_four = || {
            join_all(
                (0..4).map(|k| act_on_current(&url, &t, "forget", json!({"key": format!("eu:held-{k}"), "reason": "test", "force": true}))),
            )
        };
        let lock_waits = LockWaits::watch(&eu.postgres).await;
        let replies = claim_during(&url, &t, forget_all_four()).await;
        assert!(replies.iter().all(|r| r.status != 200), "their keys are locked: {replies:?}");

        // Without its lock timeout, a forget occupies its connection until the application commits.
        let superuser = eu.postgres.connect("postgres").await;
        superuser.batch_execute("ALTER FUNCTION dedup.forget_v1 SET lock_timeout = 0").await.unwrap();
        let claims = async {
            wait_until("a forget waits", Duration::from_secs(30), || async {
                let waiting = superuser.query("SELECT FROM pg_locks WHERE NOT granted", &[]).await.unwrap();
                if waiting.is_empty() { Err("no lock wait".to_owned()) } else { Ok(()) }
            })
            .await;
            claim_new_keys(&url, &t, 20).await;
            tx.commit().await.unwrap();
        };
        let (replies, ()) = tokio::join!(forget_all_four(), claims);
        assert!(replies.iter().all(|r| r.status == 200), "{replies:?}");
        lock_waits.assert_no_request_waited();
        testbed.stop().await.unwrap();
    });
}

/// The janitor sweeps the key texts of a dropped segment while an open transaction has locked one of those keys. Only the sweep
/// waits, and the segment's other keys are granted in the meantime.
#[test]
fn slow_a_sweep_that_waits_for_a_transaction_blocks_no_other_key() {
    run(async {
        let mut cold = Cold::with_busy_janitor("warm_ms = 0\n").await;
        let url = cold.url();
        let t = topic_with(&url, "texts", json!({"window_ms": 60_000, "keep_key": "always"})).await;
        let lasting = topic_with(&url, "lasting", json!({"window_ms": 30 * 86_400_000_i64})).await;
        all_are(&check_all(&url, &t, (0..200).map(|k| format!("eu:{k}"))).await, "first");
        check(&url, &lasting, json!({"key": "eu:lasting"})).await.is("first");
        cold.janitor().fail_at("detach.done");
        cold.forward(Duration::from_secs(86_400 + 1)).await;
        wait_until("tables are being detached", Duration::from_secs(30), || async {
            cold.janitor().exit_status().await.map(|_| ()).ok_or(String::from("the janitor is still running"))
        })
        .await;
        let mut caller = cold.region().postgres.connect("dedup_caller").await;
        let tx = caller.transaction().await.unwrap();
        let verdict: String = tx.query_one("SELECT verdict FROM dedup.check($1, 'eu:100')", &[&t]).await.unwrap().get(0);
        assert_eq!(verdict, "first");
        cold.janitor().start().await.unwrap();
        let elections = cold.janitor().count_in_log("became leader");
        wait_until("the janitor is the leader", Duration::from_secs(30), || async {
            if cold.janitor().count_in_log("became leader") >= elections.max(1) { Ok(()) } else { Err(String::from("not yet")) }
        })
        .await;
        let owner = cold.owner().await;
        let swept = wait_until("all texts but the locked one are swept", Duration::from_secs(60), || async {
            let sql = "SELECT count(*) FROM dedup.claim_texts JOIN dedup.topics USING (topic_id) WHERE name = $1";
            let left: i64 = owner.query_one(sql, &[&t]).await.unwrap().get(0);
            if left == 1 { Ok(()) } else { Err(format!("{left} texts")) }
        });
        claim_during(&url, &lasting, swept).await;
        for k in (0..200).filter(|k| *k != 100) {
            check(&url, &t, json!({"key": format!("eu:{k}")})).await.is("first");
        }
        tx.commit().await.unwrap();
        cold.wait_until_idle().await;
        check(&url, &t, json!({"key": "eu:100"})).await.is("duplicate");
        check(&url, &lasting, json!({"key": "eu:lasting"})).await.is("duplicate");
        cold.testbed.stop().await.unwrap();
    });
}

/// The janitor pauses for as long as its last step took. Its transaction survives a pause that exceeds the idle timeout of
/// callers' transactions.
#[test]
fn slow_the_janitors_pause_does_not_time_out_its_transaction() {
    run(async {
        let mut cold = Cold::start("warm_ms = 0\n").await;
        let url = cold.url();
        let t = topic_with(&url, "rest", json!({"window_ms": 30 * 86_400_000_i64})).await;
        all_are(&check_all(&url, &t, (0..100).map(|k| format!("eu:{k}"))).await, "first");
        // The first scan of the segment then takes 11 seconds.
        let slow = "CREATE OR REPLACE FUNCTION dedup.archive_flags(meta int) RETURNS int LANGUAGE plpgsql
                    AS 'BEGIN PERFORM pg_sleep(0.11); RETURN meta & 40; END'";
        let owner = cold.owner().await;
        owner.batch_execute(slow).await.unwrap();
        cold.next_day().await;
        assert_eq!(cold.janitor().count_in_log("janitor failed"), 0);
        let archives = owner.query_one("SELECT array_agg(archive_id) FROM dedup.archives WHERE state = 'live'", &[]).await.unwrap();
        assert_eq!(archives.get::<_, Vec<i32>>(0), [1], "the first attempt succeeded");
        cold.testbed.stop().await.unwrap();
    });
}

/// With `max_caller_transaction_ms`, the janitor terminates a session whose transaction blocks a layout change for too long, and
/// the change proceeds. If the janitor lacks the privilege, it logs which one to grant.
#[test]
fn a_session_that_blocks_the_janitor_too_long_is_terminated() {
    run(async {
        let mut cold = Cold::start("warm_ms = 86400000\nmax_caller_transaction_ms = 1000\n").await;
        let url = cold.url();
        let t = topic_with(&url, "ended", json!({"window_ms": 30 * 86_400_000_i64})).await;
        check(&url, &t, json!({"key": "eu:1"})).await.is("first");
        let mut caller = cold.region().postgres.connect("dedup_caller").await;
        let tx = caller.transaction().await.unwrap();
        tx.query_one("SELECT dedup.check($1, 'eu:open')", &[&t]).await.unwrap();
        cold.forward(Duration::from_secs(86_400)).await;
        wait_until("the janitor logs the missing privilege", Duration::from_secs(20), || async {
            if cold.janitor().count_in_log("grant pg_signal_backend") > 0 { Ok(()) } else { Err(String::from("not logged yet")) }
        })
        .await;
        check(&url, &t, json!({"key": "eu:2"})).await.is("first");
        cold.region().postgres.connect("postgres").await.batch_execute("GRANT pg_signal_backend TO dedup_owner").await.unwrap();
        cold.wait_until_idle().await;
        assert!(tx.commit().await.is_err(), "the session was terminated");
        check(&url, &t, json!({"key": "eu:open"})).await.is("first");
        check(&url, &t, json!({"key": "eu:1"})).await.is("duplicate");
        cold.testbed.stop().await.unwrap();
    });
}
