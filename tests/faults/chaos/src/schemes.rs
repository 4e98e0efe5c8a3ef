//! The workload for state machines, issued keys, held claims, observed topics and ids. Every request is retried until it has a response, so
//! no outcome stays unknown.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use dedup_checker::{Applied, Entity, Held, Issued, Schemes, Step};
use dedup_testbed::wait_until;
use futures_util::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::clock::parse_unix_ms;
use crate::rig::Rig;
use crate::topics::{HELD, ISSUED, MACHINES, OBSERVED};
use crate::workload::{Workload, pause};

/// Events of one entity, on average.
const EVENTS: u64 = 40;
/// The lease of an abandoned held claim, and the lifetime of a short-lived issued key.
const LEASE: Duration = Duration::from_secs(1);
/// How long a request is retried after the workers have stopped.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The responses so far, and the entities to read after the run.
#[derive(Debug, Default)]
pub struct Observations {
    recorded: Mutex<Schemes>,
    entity_names: Mutex<BTreeSet<(usize, String)>>,
    events: AtomicU64,
}

impl Observations {
    /// Returns the number of events that have had an `applied` response so far.
    pub fn applied_events(&self) -> usize {
        self.recorded.lock().expect("the mutex is not poisoned").applied.len()
    }

    /// Returns the observations together with the final entities. It reads their events through the API but their states from the table,
    /// because the API recomputes the state of an event-time entity from its events.
    pub async fn read(&self, workload: &Workload, rig: &Rig) -> anyhow::Result<Schemes> {
        let mut states: HashMap<String, String> = HashMap::new();
        for home in rig.testbed.regions() {
            let owner = rig.primary_of(home).connect("dedup_owner").await;
            for row in owner.query("SELECT name, state FROM dedup.entities", &[]).await.context("cannot read the entity states")? {
                anyhow::ensure!(states.insert(row.get(0), row.get(1)).is_none(), "{} is in two homes", row.get::<_, &str>(0));
            }
        }
        let mut all = std::mem::take(&mut *self.recorded.lock().expect("the mutex is not poisoned"));
        all.initial = "off".into();
        // While a clock is behind, a lease that had expired runs again, and its key is listed as in progress.
        rig.undo_backward_shifts().await?;
        read_held(workload, &mut all.held).await;
        let entities = std::mem::take(&mut *self.entity_names.lock().expect("the mutex is not poisoned"));
        for (machine, name) in entities {
            let mut tries = 0;
            let body = loop {
                match workload
                    .http
                    .post_unrecorded(tries, &format!("/v1/machines/{}/entities/lookup", MACHINES[machine]), &json!({"entity": name}))
                    .await
                {
                    Some((200, body)) => break body,
                    _ if tries < 100 => tokio::time::sleep(Duration::from_millis(50)).await,
                    other => anyhow::bail!("{name} cannot be read: {other:?}"),
                }
                tries += 1;
            };
            // All events of the entity may have been rejected.
            if body["state"].is_null() {
                continue;
            }
            let events = body["events"].as_array().context("an entity has events")?;
            let event = |e: &Value| Some((e["event_id"].as_str()?.to_owned(), step(e)?));
            all.entities.push(Entity {
                state: states.get(&name).cloned().unwrap_or_default(),
                version: body["version"].as_u64().context("an entity has a version")?,
                by_time: machine == 1,
                events: events.iter().map(event).collect::<Option<_>>().context("an event without its step")?,
                name,
            });
        }
        Ok(all)
    }
}

/// Lists the held keys, and then tries to free them with an update that omits the policy.
async fn read_held(workload: &Workload, held: &mut Held) {
    let mut cursor = String::new();
    loop {
        let path = format!("/v1/claims?topic={HELD}&state=in_doubt&limit=1000{cursor}");
        let page = wait_until("every home lists its held keys", RESOLVE_TIMEOUT, || async {
            let page = workload.http.get(0, &path).await.map_err(|error| error.to_string())?;
            if page["incomplete"] == json!([]) { Ok(page) } else { Err(page["incomplete"].to_string()) }
        })
        .await;
        held.listed.extend(page["claims"].as_array().into_iter().flatten().map(|claim| text(claim, "key")));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    let update = workload.http.topic(0, reqwest::Method::PUT, HELD, Some(json!({"window_ms": 2000, "lease_ms": 1000})), None).await;
    held.accepted_omission = update.is_some_and(|(status, ..)| status == 200);
}

fn text(body: &Value, name: &str) -> String {
    body[name].as_str().unwrap_or_default().to_owned()
}

fn step(body: &Value) -> Option<Step> {
    Some(Step { from: body["from"].as_str()?.into(), to: body["to"].as_str().map(Into::into), version: body["version"].as_u64()? })
}

/// Retries on one instance after another until a response arrives. Records a rejection as an anomaly.
async fn send(workload: &Workload, rng: &mut StdRng, path: &str, body: &Value) -> Option<Value> {
    try_send(workload, rng, path, body)
        .await?
        .inspect_err(|rejection| workload.http.recorder.anomaly(format!("{path} rejected {body}: {rejection}")))
        .ok()
}

/// Like [`send`], but returns a rejection instead of reporting it.
async fn try_send(workload: &Workload, rng: &mut StdRng, path: &str, body: &Value) -> Option<Result<Value, Value>> {
    let mut node = rng.random_range(0..8);
    let (mut tries, mut stopped_at) = (0, None);
    loop {
        let last = match workload.http.post_unrecorded(node, path, body).await {
            Some((200 | 201, response)) => return Some(Ok(response)),
            Some((400 | 404 | 409 | 422, rejection)) => return Some(Err(rejection)),
            other => other,
        };
        if workload.stopped() && stopped_at.get_or_insert_with(Instant::now).elapsed() > RESOLVE_TIMEOUT {
            workload.http.recorder.anomaly(format!("{path} did not respond to {body}: {last:?}"));
            return None;
        }
        (node, tries) = (node + 1, tries + 1);
        pause(rng, tries + 1).await;
    }
}

/// Runs one caller until the workers stop.
pub async fn caller(workload: Arc<Workload>, worker_id: u32) {
    let mut rng = StdRng::seed_from_u64(workload.seed ^ 0x5C4E << 8 ^ u64::from(worker_id));
    let (mut lapsing, mut expiring) = (VecDeque::new(), VecDeque::new());
    let mut version = (0, 0);
    let mut ids = Vec::new();
    while !workload.stopped() {
        match rng.random_range(0..100) {
            0..65 => event(&workload, &mut rng, &mut version).await,
            65..70 => verified(&workload, &mut rng).await,
            70..75 => issued(&workload, &mut rng).await,
            75..80 => expired(&workload, &mut rng, &mut expiring).await,
            80..85 => held(&workload, &mut rng, &mut lapsing).await,
            85..90 => observed(&workload, &mut rng).await,
            _ => {
                let body = json!({"count": 3, "region": workload.homes[0]});
                let Some(body) = send(&workload, &mut rng, "/v1/ids", &body).await else { continue };
                ids.extend(body["ids"].as_array().into_iter().flatten().map(|id| id.as_str().unwrap_or_default().to_owned()));
            }
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(2..15))).await;
    }
    workload.schemes.recorded.lock().expect("the mutex is not poisoned").ids.push(ids);
}

/// Delivers one event twice concurrently. `known` is the entity and version that this caller saw last.
async fn event(workload: &Workload, rng: &mut StdRng, known: &mut (u64, u64)) {
    let n = workload.schemes.events.fetch_add(1, Ordering::Relaxed);
    // The checker identifies entities by name alone, so each name is used in only one machine.
    let machine = usize::from(n / EVENTS % 3 == 2);
    let entity = format!("{}:e-{}", workload.homes[0], n / EVENTS);
    workload.schemes.entity_names.lock().expect("the mutex is not poisoned").insert((machine, entity.clone()));
    let event_id = format!("v-{n}");
    let event_name = ["start", "stop", "hold"][rng.random_range(0..3)];
    let mut body = json!({"entity": entity, "event": event_name, "event_id": event_id});
    let expected = (known.0 == n / EVENTS && rng.random_bool(0.4)).then_some(known.1);
    if let Some(expected) = expected {
        body["expected_version"] = json!(expected);
    }
    if machine == 1 {
        body["occurred_at"] = json!(1_700_000_000_000_u64 + rng.random_range(0..100_000));
    }
    let (mut one, mut other) = (StdRng::seed_from_u64(rng.random()), StdRng::seed_from_u64(rng.random()));
    let deliver = async |rng: &mut StdRng| {
        let request = workload.request_id();
        let mut body = body.clone();
        body["request_id"] = json!(request);
        let response = send(workload, rng, &format!("/v1/machines/{}/events", MACHINES[machine]), &body).await?;
        let mut recorded = workload.schemes.recorded.lock().expect("the mutex is not poisoned");
        if response["verdict"] == "duplicate" || response["verdict"] == "applied" {
            recorded.held.compensations.push((event_id.clone(), response["compensate"].as_str().map(Into::into)));
        }
        if response["verdict"] == "duplicate" {
            recorded.duplicates.push((entity.clone(), event_id.clone()));
        } else if response["verdict"] == "applied" {
            let Some(step) = step(&response).filter(|step| step.to.is_some()) else {
                workload.http.recorder.anomaly(format!("an applied event has no transition: {response}"));
                return None;
            };
            let applied = Applied { entity: entity.clone(), event_id: event_id.clone(), request, expected, step };
            recorded.applied.push(applied);
        }
        response["version"].as_u64()
    };
    let (one, other) = join(deliver(&mut one), deliver(&mut other)).await;
    *known = (n / EVENTS, one.max(other).unwrap_or(0));
}

/// Requests a key that may be granted only once, and records a `first`. On an observed topic it uses `would_be`.
async fn request_once(workload: &Workload, rng: &mut StdRng, path: &str, key: &str) -> Option<Value> {
    let request = workload.request_id();
    let response = send(workload, rng, path, &json!({"key": key, "request_id": request})).await?;
    if response.get("would_be").unwrap_or(&response["verdict"]) == "first" {
        workload.schemes.recorded.lock().expect("the mutex is not poisoned").firsts.push((key.into(), request));
    }
    Some(response)
}

/// Sends three concurrent requests for one key.
async fn contested(workload: &Workload, rng: &mut StdRng, path: &str, key: &str) -> Vec<Value> {
    let seeds: [u64; 3] = rng.random();
    let sent = join_all(seeds.map(async |seed| request_once(workload, &mut StdRng::seed_from_u64(seed), path, key).await));
    sent.await.into_iter().flatten().collect()
}

/// Issues a key, and returns it with its expiry.
async fn issue(workload: &Workload, rng: &mut StdRng, lifetime: Duration) -> Option<(String, i64)> {
    let body = json!({"region": workload.homes[0], "lifetime_ms": lifetime.as_millis() as u64});
    let body = send(workload, rng, &format!("/v1/topics/{ISSUED}/tokens"), &body).await?;
    Some((text(&body["tokens"][0], "key"), body["tokens"][0]["expires_at"].as_str().and_then(parse_unix_ms)?))
}

async fn issued(workload: &Workload, rng: &mut StdRng) {
    let Some((key, _)) = issue(workload, rng, Duration::from_secs(1800)).await else { return };
    contested(workload, rng, &format!("/v1/topics/{ISSUED}/checks"), &key).await;
}

/// Uses an issued key shortly before or after its expiry, or issues one for later.
async fn expired(workload: &Workload, rng: &mut StdRng, expiring: &mut VecDeque<(Instant, String, i64)>) {
    let about = LEASE.mul_f64(rng.random_range(0.9..1.5));
    if expiring.front().is_some_and(|(since, ..)| since.elapsed() > about)
        && let Some((_, key, expires_ms)) = expiring.pop_front()
        && let Some(response) = request_once(workload, rng, &format!("/v1/topics/{ISSUED}/checks"), &key).await
        && response["verdict"] == "first"
        && let Some(first_ms) = response["first_seen_at"].as_str().and_then(parse_unix_ms)
    {
        return workload.schemes.recorded.lock().expect("the mutex is not poisoned").issued.push(Issued { key, expires_ms, first_ms });
    }
    if let Some((key, expires_ms)) = issue(workload, rng, LEASE).await {
        expiring.push_back((Instant::now(), key, expires_ms));
    }
}

/// An observed topic must return `first` to every request.
async fn observed(workload: &Workload, rng: &mut StdRng) {
    let key = format!("{}:o-{}", workload.homes[0], workload.request_id());
    for response in contested(workload, rng, &format!("/v1/topics/{OBSERVED}/checks"), &key).await {
        if response["verdict"] != "first" || response["enforced"] != false {
            workload.http.recorder.anomaly(format!("an observed topic enforced a verdict: {response}"));
        }
    }
}

/// Claims a held key whose lease has expired, or abandons a new claim for later.
async fn held(workload: &Workload, rng: &mut StdRng, lapsing: &mut VecDeque<(Instant, String)>) {
    let path = format!("/v1/topics/{HELD}/claims");
    if lapsing.front().is_some_and(|(since, _)| since.elapsed() > LEASE + Duration::from_millis(100))
        && let Some((_, key)) = lapsing.pop_front()
    {
        if request_once(workload, rng, &path, &key).await.is_some_and(|response| response["verdict"] == "in_doubt") {
            workload.schemes.recorded.lock().expect("the mutex is not poisoned").held.in_doubt.push(key);
        }
        return;
    }
    let key = format!("{}:h-{}", workload.homes[0], workload.request_id());
    request_once(workload, rng, &path, &key).await;
    lapsing.push_back((Instant::now(), key));
}

/// Puts a key in doubt, and lets three workers verify it concurrently.
async fn verified(workload: &Workload, rng: &mut StdRng) {
    let (path, key) = (format!("/v1/topics/{HELD}/claims"), format!("{}:v-{}", workload.homes[0], workload.request_id()));
    // With the topic's short window, a slow worker could start the key afresh.
    let claim = json!({"key": key, "request_id": workload.request_id(), "window_ms": 86_400_000});
    let Some(grant) = send(workload, rng, &path, &claim).await else { return };
    send(workload, rng, "/v1/claims/release", &json!({"claim_token": grant["claim_token"]})).await;
    let seeds: [u64; 3] = rng.random();
    join_all(seeds.map(async |seed| verify(workload, &mut StdRng::seed_from_u64(seed), &path, &key).await)).await;
}

async fn verify(workload: &Workload, rng: &mut StdRng, path: &str, key: &str) -> Option<()> {
    let claim = json!({"key": key, "request_id": workload.request_id(), "verify": true, "verify_after_ms": 0});
    let grant = send(workload, rng, path, &claim).await?;
    if grant["verdict"] == "first" {
        workload.http.recorder.anomaly(format!("a key in doubt was granted: {grant}"));
    }
    let token = grant["claim_token"].as_str()?;
    let (action, finish) = match rng.random_range(0..3) {
        0 => ("complete", json!({"claim_token": token, "outcome": "succeeded"})),
        1 => ("extend", json!({"claim_token": token, "not_happened": true})),
        _ => ("release", json!({"claim_token": token})),
    };
    match try_send(workload, rng, &format!("/v1/claims/{action}"), &finish).await? {
        Ok(_) if action != "release" => {
            let decided = (key.to_owned(), grant["attempt"].as_u64()?, text(&grant, "fence"));
            workload.schemes.recorded.lock().expect("the mutex is not poisoned").held.verified.push(decided);
        }
        Err(rejection) if rejection["code"] != "lease-lost" => {
            workload.http.recorder.anomaly(format!("{action} rejected {finish}: {rejection}"))
        }
        _ => {}
    }
    Some(())
}
