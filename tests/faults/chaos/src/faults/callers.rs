//! Faults that consist of the behaviour or the number of callers.

use std::time::{Duration, Instant};

use dedup_checker::CallResult;
use futures_util::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use reqwest::Method;
use serde_json::json;
use tokio::time::sleep;

use crate::caller::KeyRequest;
use crate::rig::Rig;
use crate::topics::{LONG, TopicKey};
use crate::workload::{Mix, Workload};

/// Only waits, for faults that the workload itself causes.
pub async fn idle(rig: &Rig) -> anyhow::Result<()> {
    sleep(Duration::from_millis(500)).await;
    rig.add_evidence("rounds", 1);
    Ok(())
}

/// Adds many SQL callers that keep their transactions open.
pub fn in_transactions(mix: &mut Mix) {
    (mix.sql, mix.lingering) = (60, 30);
}

/// Waits for an open caller transaction as evidence. The workload itself takes the locks.
pub async fn lock_wait(rig: &Rig) -> anyhow::Result<()> {
    let root = rig.primary().connect("postgres").await;
    let sql = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'dedup_caller' AND state = 'idle in transaction'";
    let until = Instant::now() + Duration::from_secs(5);
    let mut open = 0;
    while open == 0 && Instant::now() < until {
        sleep(Duration::from_millis(20)).await;
        open = root.query_one(sql, &[]).await?.get::<_, i64>(0);
    }
    rig.add_evidence("open transactions seen", u64::try_from(open).unwrap_or(0));
    Ok(())
}

pub async fn kill_sessions(rig: &Rig) -> anyhow::Result<()> {
    let root = rig.primary().connect("postgres").await;
    let sql = "SELECT count(pg_terminate_backend(pid)) FROM (SELECT pid FROM pg_stat_activity WHERE usename = 'dedup_caller' ORDER BY random() LIMIT 2) x";
    rig.add_evidence("sessions killed", u64::try_from(root.query_one(sql, &[]).await?.get::<_, i64>(0)).unwrap_or(0));
    sleep(Duration::from_millis(200)).await;
    Ok(())
}

/// Sends claims and disconnects within milliseconds.
pub async fn hang_up(workload: &Workload, rng: &mut StdRng) {
    let requests: Vec<(KeyRequest, Duration, usize)> = (0..40)
        .map(|_| (workload.new_request(rng, true, "h"), Duration::from_micros(rng.random_range(0..6000)), rng.random_range(0..8)))
        .collect();
    let sent = requests.iter().map(|(r, after, node)| workload.http.send_and_hang_up(1000, *node, r, *after));
    join_all(sent).await;
    workload.unknown_requests.lock().expect("the mutex is not poisoned").extend(requests.into_iter().map(|(r, ..)| r));
    sleep(Duration::from_millis(20)).await;
}

/// Creates a topic, and then claims keys, updates it twice with the same `ETag` and deletes it, concurrently on random instances. At most
/// one update may succeed, and the deletion must fail if a key was granted.
pub async fn topics(workload: &Workload, rng: &mut StdRng, round: usize) {
    let (http, name) = (&workload.http, format!("chaos-own-{}-{round}", workload.seed));
    let Some((200 | 202, _, Some(tag))) =
        http.topic(rng.random_range(0..8), Method::PUT, &name, Some(json!({"window_ms": 60_000})), None).await
    else {
        return sleep(Duration::from_millis(50)).await;
    };
    let delay = |ms| async move { sleep(Duration::from_millis(ms)).await };
    // The claims are spread over the time that a deletion takes on a slow link.
    let claims = (0..12).map(|n| {
        let (node, ms, home) = (rng.random_range(0..8), rng.random_range(0..900), &workload.homes[n % workload.homes.len()]);
        let (path, body) = (format!("{name}/claims"), json!({"key": format!("{home}:{n}"), "lease_ms": 1000}));
        async move {
            delay(ms).await;
            http.topic(node, Method::POST, &path, Some(body), None).await
        }
    });
    let claims: Vec<_> = claims.collect();
    let claims = claims.into_iter().take(rng.random_range(1..12));
    let changes: Vec<_> = (0..2_u32)
        .map(|n| {
            let (node, ms, name, tag) = (rng.random_range(0..8), rng.random_range(0..60), &name, tag.as_str());
            async move {
                delay(ms).await;
                http.topic(node, Method::PUT, name, Some(json!({"window_ms": 70_000 + n})), Some(tag)).await
            }
        })
        .collect();
    let (node, ms) = (rng.random_range(0..8), rng.random_range(0..60));
    let deleting = async {
        delay(ms).await;
        http.topic(node, Method::DELETE, &name, None, None).await
    };
    let (claims, changes, deleted) = futures_util::future::join3(join_all(claims), join_all(changes), deleting).await;
    let firsts = claims.iter().flatten().filter(|(status, body, _)| *status == 200 && body["verdict"] == "first").count();
    let changed = changes.iter().flatten().filter(|(status, ..)| matches!(status, 200 | 202)).count();
    if deleted.as_ref().is_some_and(|(status, ..)| *status == 200) && firsts > 0 {
        http.recorder.anomaly(format!("{name} was deleted despite {firsts} grants: {deleted:?}"));
    }
    if changed > 1 {
        http.recorder.anomaly(format!("two updates of {name} with the ETag {tag} succeeded: {changes:?}"));
    }
}

/// Sends hundreds of concurrent requests for one key. It sends fewer claims than checks, so that the search stays feasible.
pub async fn hot_key(workload: &Workload, round: usize) {
    let (n, claim) = if round.is_multiple_of(3) { (100, true) } else { (500, false) };
    all_at_once(workload, n, claim, |_| format!("{}:hot-{round}", workload.homes[0])).await;
    sleep(Duration::from_millis(150)).await;
}

/// Sends hundreds of concurrent checks.
pub async fn overload(workload: &Workload, round: usize) {
    all_at_once(workload, 400, false, |i| format!("{}:hot-{round}-{}", workload.homes[0], i / 4)).await;
    sleep(Duration::from_millis(20)).await;
}

async fn all_at_once(workload: &Workload, n: usize, claim: bool, key: impl Fn(usize) -> String) {
    let request = |i| KeyRequest {
        claim,
        topic_key: TopicKey::new(LONG, key(i)),
        request_id: workload.request_id(),
        fp: String::new(),
        lease_ms: 1000,
        wait_ms: 0,
    };
    let requests: Vec<KeyRequest> = (0..n).map(request).collect();
    requests.iter().for_each(|r| workload.track_key(&r.topic_key));
    let sent = requests.iter().enumerate().map(|(i, r)| workload.http.send(1000, i, r));
    let replies = join_all(sent).await;
    let unknown = requests.iter().zip(replies).filter(|(_, reply)| matches!(reply.out, CallResult::Unknown(_)));
    workload.unknown_requests.lock().expect("the mutex is not poisoned").extend(unknown.map(|(r, _)| r.clone()));
}
