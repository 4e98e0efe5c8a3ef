//! Direct calls of the SQL function that instances use to decide keys: its writes, fences and grants.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;
use uuid::Uuid;

use crate::claims::stored_rows::lock_key;
use crate::janitor::rotation::{check_digests, decide};
use crate::support::api::{check, post, topic};
use crate::support::harness::{options, run};

/// P1: a call allocates its fences and then waits for a key that another transaction has locked. Meanwhile, its other key is
/// granted to another request and forgotten. The call must allocate a new, higher fence for that key. The test also disables that
/// step, to show that the fence would then be lower.
#[test]
fn p1_fences_rise_across_a_forget_during_a_lock_wait() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        let t = topic(&url, "order").await;
        let root = postgres.connect("postgres").await;
        let owner = postgres.connect("dedup_owner").await;
        let row = owner.query_one("SELECT home_id, secret_id FROM dedup.home", &[]).await.unwrap();
        let home: (Uuid, Vec<u8>) = (row.get(0), row.get(1));
        // Raise the function's lock timeout, to leave time for the steps below.
        let call: String = owner.query_one("SELECT pg_get_functiondef('dedup.decide_v5'::regproc)", &[]).await.unwrap().get(0);
        owner.batch_execute(&call.replace("'25ms'", "'20s'")).await.unwrap();
        let text: String = owner.query_one("SELECT pg_get_functiondef('dedup.insert_records'::regproc)", &[]).await.unwrap().get(0);
        let broken = text.replace("<> p_forget_count THEN", "<> p_forget_count AND false THEN");
        assert_ne!(text, broken);
        for (body, rises) in [(&text, true), (&broken, false)] {
            owner.batch_execute(body).await.unwrap();
            let mut keys: Vec<(Uuid, String)> = Vec::new();
            for _ in 0..2 {
                let key = format!("eu:{:016x}", rand::random::<u64>());
                let digest = owner.query_one("SELECT dedup.digest_v1($1, 0, 'default', 0, $2)", &[&t, &key]).await.unwrap().get(0);
                keys.push((digest, key));
            }
            keys.sort();
            let [(low, low_key), (high, high_key)] = keys.try_into().unwrap();
            let mut locking_client = postgres.connect("dedup_owner").await;
            let locking_tx = locking_client.transaction().await.unwrap();
            lock_key(&locking_tx, &t, &low_key).await;
            let caller = postgres.connect("dedup_svc").await;
            let (both, task_home, task_topic) = (vec![low, high], home.clone(), t.clone());
            let waiting = tokio::spawn(async move { check_digests(&caller, &task_home, &task_topic, &both, &[], &[]).await.unwrap() });
            wait_until("the call waits for the locked key", Duration::from_secs(30), || async {
                let sql = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'dedup_svc' AND wait_event_type = 'Lock'";
                let waiting: i64 = root.query_one(sql, &[]).await.unwrap().get(0);
                if waiting > 0 { Ok(()) } else { Err(String::from("no lock wait")) }
            })
            .await;
            let other = check(&url, &t, json!({"key": high_key})).await.is("first").text("fence");
            post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": high_key, "reason": "test"})).await;
            locking_tx.rollback().await.unwrap();
            assert_eq!(waiting.await.unwrap().len(), 2, "both keys are granted");
            let sql = "SELECT dedup.fence_text(fence) FROM dedup.claims WHERE digest = $1";
            let later: String = owner.query_one(sql, &[&high]).await.unwrap().get(0);
            assert_eq!(later > other, rises, "{other}, then {later}");
        }
        testbed.stop().await.unwrap();
    });
}

/// P10: a call with only duplicates writes nothing and allocates no fence, so it waits for neither a WAL flush nor a standby.
#[test]
fn p10_a_call_with_only_duplicates_writes_nothing() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        let t = topic(&url, "known").await;
        let mut client = postgres.connect("dedup_svc").await;
        let owner = postgres.connect("dedup_owner").await;
        let row = owner.query_one("SELECT home_id, secret_id FROM dedup.home", &[]).await.unwrap();
        let home: (Uuid, Vec<u8>) = (row.get(0), row.get(1));
        let mut digests: Vec<Uuid> = (0..256).map(|_| Uuid::new_v4()).collect();
        digests.sort();
        assert_eq!(check_digests(&client, &home, &t, &digests, &[], &[]).await.unwrap().len(), 256);
        let last_fence = "SELECT last_value FROM dedup.fence_counter";
        let before: i64 = owner.query_one(last_fence, &[]).await.unwrap().get(0);
        let tx = client.transaction().await.unwrap();
        assert_eq!(check_digests(&tx, &home, &t, &digests, &[], &[]).await.unwrap().len(), 0);
        let wrote: bool = tx.query_one("SELECT pg_current_xact_id_if_assigned() IS NOT NULL", &[]).await.unwrap().get(0);
        assert!(!wrote, "a call with only duplicates was assigned a transaction id");
        tx.commit().await.unwrap();
        // A call that also has new keys writes anyway. Each existing key then uses at most one fence.
        digests.truncate(100);
        digests.extend((0..100).map(|_| Uuid::new_v4()));
        digests.sort();
        assert_eq!(check_digests(&client, &home, &t, &digests, &[], &[]).await.unwrap().len(), 100);
        let after: i64 = owner.query_one(last_fence, &[]).await.unwrap().get(0);
        assert!((100..=200).contains(&(after - before)), "{}", after - before);
        testbed.stop().await.unwrap();
    });
}

/// A key without a record is granted only before the request's `first_until`. Otherwise it is reported as absent and nothing is
/// written, which the verdicts of issued keys rely on. This holds before, during and after a rotation.
#[test]
fn an_absent_key_is_granted_only_before_first_until() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        let t = topic(&url, "absent").await;
        let (service, owner) = (postgres.connect("dedup_svc").await, postgres.connect("dedup_owner").await);
        let janitor = postgres.connect("dedup_jan").await;
        let row = owner.query_one("SELECT home_id, secret_id FROM dedup.home", &[]).await.unwrap();
        let home: (Uuid, Vec<u8>) = (row.get(0), row.get(1));
        let known: Uuid = Uuid::new_v4();
        assert_eq!(check_digests(&service, &home, &t, &[known], &[], &[]).await.unwrap().len(), 1);
        let rows = "SELECT count(*) FROM dedup.claims";
        let reports_absent = async || {
            let before: i64 = owner.query_one(rows, &[]).await.unwrap().get(0);
            let mut digests = vec![known, Uuid::new_v4(), Uuid::new_v4()];
            digests.sort();
            let results = result_kinds(&service, &home, &t, &digests, false).await;
            let after: i64 = owner.query_one(rows, &[]).await.unwrap().get(0);
            results == digests.iter().map(|d| (*d, if *d == known { 0 } else { 7 })).collect() && after == before
        };
        let (function, right, wrong) = ("action_for", "now >= first_until", "false");
        for stage in ["one segment", "rotation begun", "two segments"] {
            match stage {
                "rotation begun" => {
                    drop(janitor.query_one("SELECT dedup.rotate_begin_v1(1000), dedup.settle_v1(1000)", &[]).await.unwrap())
                }
                "two segments" => {
                    let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
                    assert_eq!(done, "rotated");
                }
                _ => {}
            }
            assert!(reports_absent().await, "{stage}");
            let text: String = owner.query_one("SELECT pg_get_functiondef(('dedup.' || $1)::regproc)", &[&function]).await.unwrap().get(0);
            assert!(text.contains(right), "dedup.{function} no longer contains {right:?}");
            owner.batch_execute(&text.replace(right, wrong)).await.unwrap();
            assert!(!reports_absent().await, "{stage}: this test does not see a broken {function}");
            owner.batch_execute(&text).await.unwrap();
            let new = [Uuid::new_v4()];
            assert_eq!(result_kinds(&service, &home, &t, &new, true).await, [(new[0], 1)].into(), "{stage}");
        }
        testbed.stop().await.unwrap();
    });
}

async fn result_kinds(
    client: &tokio_postgres::Client,
    home: &(Uuid, Vec<u8>),
    topic: &str,
    digests: &[Uuid],
    grants: bool,
) -> std::collections::BTreeMap<Uuid, i32> {
    decide(client, home, topic, digests, (&[], &[]), Some(if grants { i64::MAX } else { 0 })).await.unwrap()
}
