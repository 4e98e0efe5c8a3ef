//! Segment rotation under load. Each key is granted once, because a rotation waits for running transactions, and keys are reserved in
//! the next segment meanwhile (P1; cases L4, G1).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dedup_core::{Digest, Filter};
use dedup_testbed::{Testbed, wait_until};
use serde_json::json;
use tokio::sync::Mutex;
use tokio_postgres::{Client, types::ToSql};
use uuid::Uuid;

use crate::claims::lock_timeouts::assert_retryable;
use crate::support::api::{check, metrics, series, topic};
use crate::support::blocking::{LockWaits, claim_during};
use crate::support::harness::{options, repetitions, run};

const WINDOW_MS: i64 = 86_400_000;
/// The time limit for a load, which allows for a busy machine. A load normally stops much earlier.
const LOAD_TIMEOUT: Duration = Duration::from_secs(90);

/// Checks digests directly in the home, as an instance would, and returns those that were granted.
pub async fn check_digests(
    client: &impl tokio_postgres::GenericClient,
    home: &(Uuid, Vec<u8>),
    topic: &str,
    digests: &[Uuid],
    filters: &[Filter],
    also_skip: &[Uuid],
) -> Result<Vec<Uuid>, tokio_postgres::Error> {
    let kinds = decide(client, home, topic, digests, (filters, also_skip), None).await?;
    Ok(kinds.into_iter().filter(|(_, kind)| *kind == 1).map(|(digest, _)| digest).collect())
}

/// Checks digests with the general function of instances, and returns the code of `functions/base/codes.sql` for each.
/// The call says that it has probed `filters` and `also_skip`, but reports only the hits of the former.
pub async fn decide(
    client: &impl tokio_postgres::GenericClient,
    home: &(Uuid, Vec<u8>),
    topic: &str,
    digests: &[Uuid],
    (filters, also_skip): (&[Filter], &[Uuid]),
    first_until: Option<i64>,
) -> Result<BTreeMap<Uuid, i32>, tokio_postgres::Error> {
    let mut digests = digests.to_vec();
    digests.sort();
    let requests: Vec<i64> = digests.iter().map(|_| rand::random::<i64>() | 1).collect();
    let probed: Vec<Uuid> = filters.iter().map(|f| f.head().filter_id).chain(also_skip.iter().copied()).collect();
    let hits =
        digests.iter().flat_map(|digest| filters.iter().filter(|f| f.may_hold(&Digest(*digest))).map(|f| (*digest, f.head().location)));
    let (candidates, locations): (Vec<Uuid>, Vec<i32>) = hits.unzip();
    let sql = "SELECT d.item, d.kind, d.status, d.fences
        FROM (SELECT ARRAY[cardinality($7::uuid[])] AS n) size,
             dedup.decide_v5($1, $2, dedup.forever(), ARRAY[$3::text], '{1}', $4, $5, $6,
               $7, $8, array_fill($10::bigint, n), array_fill(0, n), array_fill(1, n), NULL, array_fill($9::bigint, n),
               NULL, NULL, NULL, NULL, false, NULL, NULL) d";
    let params: [&(dyn ToSql + Sync); 10] =
        [&home.0, &home.1, &topic, &probed, &candidates, &locations, &digests, &requests, &first_until, &WINDOW_MS];
    let mut rows = client.query(sql, &params).await?;
    let last = rows.pop().unwrap();
    assert_eq!(last.get::<_, String>("status"), "ok");
    let fences: Vec<Option<i64>> = last.get("fences");
    let granted = digests.iter().zip(fences).filter_map(|(digest, fence)| fence.map(|_| (*digest, 1)));
    Ok(granted.chain(rows.iter().map(|row| (digests[row.get::<_, i32>("item") as usize - 1], row.get("kind")))).collect())
}

/// Runs eight clients that check a sliding range of keys, some in slow transactions, while segments rotate as fast as possible. Returns
/// the number of grants per key and the number of rotations, once `enough` accepts them.
async fn load(testbed: &Testbed, topic: &str, enough: impl Fn(&HashMap<Uuid, usize>, usize) -> bool) -> (HashMap<Uuid, usize>, usize) {
    let postgres = &testbed.region("eu").postgres;
    let owner = postgres.connect("dedup_owner").await;
    let row = owner.query_one("SELECT home_id, secret_id FROM dedup.home", &[]).await.unwrap();
    let home: Arc<(Uuid, Vec<u8>)> = Arc::new((row.get(0), row.get(1)));
    let stop = Arc::new(AtomicBool::new(false));
    let next = Arc::new(AtomicUsize::new(0));
    let firsts: Arc<Mutex<HashMap<Uuid, usize>>> = Arc::default();
    let salt: u64 = rand::random();
    let mut clients = Vec::new();
    for c in 0..8u64 {
        let mut client: Client = postgres.connect("dedup_svc").await;
        let (home, stop, next, firsts, topic) =
            (Arc::clone(&home), Arc::clone(&stop), Arc::clone(&next), Arc::clone(&firsts), topic.to_owned());
        clients.push(tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                // Every client checks keys that other clients are checking at the same time.
                let base = next.fetch_add(1, Ordering::Relaxed) / 2;
                let mut digests: Vec<Uuid> = (0..4)
                    .map(|i| {
                        Uuid::from_u64_pair(salt.wrapping_add(((base + i) as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)), (base + i) as u64)
                    })
                    .collect();
                digests.sort();
                let tx = client.transaction().await.unwrap();
                match check_digests(&tx, &home, &topic, &digests, &[], &[]).await {
                    Ok(granted) => {
                        if base % 5 == 0 {
                            tokio::time::sleep(Duration::from_millis(10 + (c * 13 + base as u64 * 7) % 60)).await;
                        }
                        tx.commit().await.unwrap();
                        let mut firsts = firsts.lock().await;
                        for digest in granted {
                            *firsts.entry(digest).or_default() += 1;
                        }
                    }
                    Err(error) => assert_retryable(&error),
                }
            }
        }));
    }
    let janitor = postgres.connect("dedup_jan").await;
    let began = Instant::now();
    let mut rotations = 0;
    while !enough(&*firsts.lock().await, rotations) && began.elapsed() < LOAD_TIMEOUT {
        janitor.execute("SELECT dedup.prepare_segment_v1()", &[]).await.unwrap();
        let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
        rotations += usize::from(done == "rotated");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
    (Arc::try_unwrap(firsts).unwrap().into_inner(), rotations)
}

fn count_granted_twice(firsts: &HashMap<Uuid, usize>) -> usize {
    firsts.values().filter(|n| **n > 1).count()
}

/// P1: no key is granted twice while segments rotate. As controls, the same load grants keys twice if the rotation does not wait for
/// older transactions, or if keys are not reserved in the next segment.
#[test]
fn slow_p1_rotation_under_load_never_grants_a_key_twice() {
    run(async {
        // Each load gets a new home, because every segment makes calls slower.
        let new_home = async || {
            let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
            let topic = topic(&testbed.region("eu").instances[0].url(), "rotate").await;
            (testbed, topic)
        };
        let (testbed, t) = new_home().await;
        let (firsts, rotations) =
            load(&testbed, &t, |firsts, rotations| rotations >= repetitions(15) && firsts.len() >= repetitions(600)).await;
        assert_eq!(count_granted_twice(&firsts), 0, "{} keys, {rotations} rotations", firsts.len());
        assert!(rotations >= 10 && firsts.len() > 500, "too little load: {rotations} rotations, {} keys", firsts.len());
        testbed.stop().await.unwrap();

        let broken = [
            ("settle_v1", "v_readers := dedup.layout_readers();", "v_readers := '{}';"),
            ("reserve_keys", "WHERE digest IS NOT NULL", "WHERE false"),
        ];
        for (function, right, wrong) in broken {
            let (testbed, t) = new_home().await;
            let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
            let sql = "SELECT pg_get_functiondef(('dedup.' || $1)::regproc)";
            let text: String = owner.query_one(sql, &[&function]).await.unwrap().get(0);
            assert!(text.contains(right), "dedup.{function} no longer contains {right:?}");
            owner.batch_execute(&text.replace(right, wrong)).await.unwrap();
            // The race needs two callers at the same moment, which can take several attempts on a busy machine.
            let mut seen = 0;
            for _ in 0..5 {
                seen = count_granted_twice(&load(&testbed, &t, |firsts, _| count_granted_twice(firsts) > 0).await.0);
                if seen > 0 {
                    break;
                }
            }
            assert!(seen > 0, "with a broken {function} keys must be granted twice, or this test cannot detect the fault");
            testbed.stop().await.unwrap();
        }
    });
}

/// A steady stream of short SQL transactions (check, work, commit) does not postpone a rotation, and no request waits for one.
#[test]
fn slow_steady_sql_callers_postpone_no_rotation() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "steady").await;
        let postgres = &testbed.region("eu").postgres;
        let stop = Arc::new(AtomicBool::new(false));
        let mut callers = Vec::new();
        for c in 0..8 {
            let mut client = postgres.connect("dedup_caller").await;
            let (stop, t) = (Arc::clone(&stop), t.clone());
            callers.push(tokio::spawn(async move {
                let mut n = 0;
                while !stop.load(Ordering::Relaxed) {
                    let tx = client.transaction().await.unwrap();
                    let first: bool = tx.query_one("SELECT dedup.is_first($1, $2)", &[&t, &format!("eu:{c}-{n}")]).await.unwrap().get(0);
                    assert!(first);
                    tokio::time::sleep(Duration::from_millis(150)).await;
                    tx.commit().await.unwrap();
                    n += 1;
                }
                n
            }));
        }
        let lock_waits = LockWaits::watch(postgres).await;
        let janitor = postgres.connect("dedup_jan").await;
        let (mut rotations, began) = (0, Instant::now());
        while rotations < 5 && began.elapsed() < LOAD_TIMEOUT {
            janitor.execute("SELECT dedup.prepare_segment_v1()", &[]).await.unwrap();
            let done: String = claim_during(&url, &t, janitor.query_one("CALL dedup.rotate_v1(NULL)", &[])).await.unwrap().get(0);
            rotations += usize::from(done == "rotated");
        }
        assert!(rotations == 5, "{rotations} rotations in {:?}", began.elapsed());
        lock_waits.assert_no_request_waited();
        stop.store(true, Ordering::Relaxed);
        for (c, caller) in callers.into_iter().enumerate() {
            let n = caller.await.unwrap();
            assert!(n > 0);
            // Each caller's grants are still found, in any segment.
            for key in [0, n / 2, n - 1] {
                check(&url, &t, json!({"key": format!("eu:{c}-{key}")})).await.is("duplicate");
            }
        }
        testbed.stop().await.unwrap();
    });
}

/// A caller's long transaction only postpones the rotation: the attempt gives up, and no claim waits for it.
#[test]
fn slow_a_long_transaction_postpones_rotation_and_delays_no_claim() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "long").await;
        let mut owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let tx = owner.transaction().await.unwrap();
        crate::claims::stored_rows::lock_key(&tx, &t, "eu:held").await;
        let janitor = testbed.region("eu").postgres.connect("dedup_jan").await;
        let lock_waits = LockWaits::watch(&testbed.region("eu").postgres).await;
        check(&url, &t, json!({"key": "eu:0"})).await.is("first");
        for _ in 0..3 {
            let done: String = claim_during(&url, &t, janitor.query_one("CALL dedup.rotate_v1(NULL)", &[])).await.unwrap().get(0);
            assert_eq!(done, "held");
        }
        wait_until("the gauge shows the wait", Duration::from_secs(20), || async {
            let waits = series(&metrics(&url).await, "dedup_layout_wait_seconds", &[]);
            if waits > 0.5 { Ok(()) } else { Err(format!("{waits}")) }
        })
        .await;
        lock_waits.assert_no_request_waited();
        tx.commit().await.unwrap();
        let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
        assert_eq!(done, "rotated");
        // Keys that were granted before the rotation are still found after it (case L4).
        check(&url, &t, json!({"key": "eu:held"})).await.is("duplicate");
        check(&url, &t, json!({"key": "eu:0", "request_id": "again"})).await.is("duplicate");
        testbed.stop().await.unwrap();
    });
}

/// A lease expires, and the key is taken over during a rotation. An earlier rotation has left a reservation for the key in the segment
/// that is now open. The takeover succeeds and reports the previous owner.
#[test]
fn a_takeover_between_two_rotations_loses_no_record() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "twice").await;
        let postgres = &testbed.region("eu").postgres;
        let janitor = postgres.connect("dedup_jan").await;
        let prepare_and_run = async |sql: &'static str| {
            janitor.query_one("SELECT dedup.prepare_segment_v1()", &[]).await.unwrap();
            janitor.query_one(sql, &[]).await.unwrap()
        };
        // Granted in the first segment, reserved in the second.
        prepare_and_run("SELECT dedup.rotate_begin_v1(1000)").await;
        janitor.query_one("SELECT dedup.settle_v1(1000)", &[]).await.unwrap();
        let first = crate::support::api::claim(&url, &t, json!({"key": "eu:k", "lease_ms": 1000, "owner": "one"})).await.is("first");
        let done: String = janitor.query_one("SELECT dedup.rotate_end_v1()", &[]).await.unwrap().get(0);
        assert_eq!(done, "rotated");
        janitor.query_one("SELECT dedup.settle_v1(1000)", &[]).await.unwrap();
        // The second is open, and the third is next.
        prepare_and_run("SELECT dedup.rotate_begin_v1(1000)").await;
        janitor.query_one("SELECT dedup.settle_v1(1000)", &[]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1100)).await;
        let next = crate::support::api::claim(&url, &t, json!({"key": "eu:k", "lease_ms": 600_000})).await.is("first");
        assert_eq!((&next.body["attempt"], &next.body["previous"]["owner"]), (&json!(2), &json!("one")), "{next:?}");
        assert!(next.text("fence") > first.text("fence"));
        let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
        assert_eq!(done, "rotated");
        crate::support::api::claim(&url, &t, json!({"key": "eu:k", "request_id": "other"})).await.is("in_progress");
        testbed.stop().await.unwrap();
    });
}
