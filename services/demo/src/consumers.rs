//! Simulated at-least-once consumers. Each public function handles one message or batch, including its crashes and redeliveries.
//!
//! `World` is the state that they share. Its `oracle` records every verdict, to verify the guarantees at the end. A region is an index.

use std::time::Duration;

use dedup_client::new_request_id;

use crate::client::{Completion, Response, Verdict};
use crate::incident::STORM_REDELIVERIES;
use crate::topics::Topic;
use crate::world::World;

/// Short, so that takeovers after a crash happen within the demo's run.
const LEASE: Duration = Duration::from_secs(2);
/// Share of the handled deliveries that the broker repeats, because it missed the acknowledgement.
pub const REDELIVERY_SHARE: f64 = 0.3;
/// Share of the messages that reach two consumers at the same time.
const CONCURRENT_SHARE: f64 = 0.05;
/// Share of the claims whose worker crashes before completing them.
const CRASH_SHARE: f64 = 0.02;
/// Share of the emails that are redeliveries of archived keys.
const ARCHIVED_SHARE: f64 = 0.1;
/// Share of the clicks that are new. The others repeat a recent key.
const NEW_CLICK_SHARE: f64 = 0.35;

/// Handles a `payments` message: claims it, does the work and completes the claim.
pub async fn payment(world: &World) {
    let region = world.any_region();
    let key = world.new_key(region, "pay");
    if rand::random_bool(CONCURRENT_SHARE) {
        tokio::join!(payment_deliveries(world, region, &key), payment_deliveries(world, world.any_region(), &key));
    } else {
        payment_deliveries(world, region, &key).await;
    }
}

/// Handles an `emails` message, with one check per delivery.
pub async fn email(world: &World) {
    let region = world.any_region();
    let key = if rand::random_bool(ARCHIVED_SHARE) { world.archived_key(region) } else { world.new_key(region, "mail") };
    let deliver = |region| check(world, region, &key);
    if rand::random_bool(CONCURRENT_SHARE) {
        tokio::join!(deliver(region), deliver(world.any_region()));
    } else {
        deliver(region).await;
    }
    let mut repeats = if world.has_storm(region) { STORM_REDELIVERIES } else { 0 };
    while repeats > 0 && world.pause(random_ms(10, 100)).await {
        repeats -= 1;
        deliver(region).await;
    }
    while rand::random_bool(REDELIVERY_SHARE) && world.pause(random_ms(10, 1_500)).await {
        deliver(world.region_of_redelivery(region)).await;
    }
}

/// Handles a batch of `clicks`, most of them duplicates. Sometimes the whole batch is redelivered.
pub async fn clicks(world: &World, size: usize) {
    let region = world.any_region();
    let keys: Vec<String> = (0..size).map(|_| click(world, region)).collect();
    check_batch(world, region, &keys).await;
    let mut repeats = if world.has_storm(region) { STORM_REDELIVERIES } else { 0 };
    while repeats > 0 && world.pause(random_ms(10, 100)).await {
        repeats -= 1;
        check_batch(world, region, &keys).await;
    }
    while rand::random_bool(REDELIVERY_SHARE) && world.pause(random_ms(10, 1_500)).await {
        check_batch(world, world.region_of_redelivery(region), &keys).await;
    }
}

/// Redelivers a payment until the broker receives an acknowledgement.
async fn payment_deliveries(world: &World, first_region: usize, key: &str) {
    let mut region = first_region;
    loop {
        let pause = match payment_delivery(world, region, key).await {
            Delivery::Acknowledged if rand::random_bool(REDELIVERY_SHARE) => random_ms(10, 1_500),
            Delivery::Acknowledged => return,
            Delivery::Redeliver(pause) => pause,
        };
        if !world.pause(pause).await {
            return;
        }
        region = world.region_of_redelivery(region);
    }
}

/// The result of a delivery, as the broker sees it.
enum Delivery {
    Acknowledged,
    Redeliver(Duration),
}

async fn payment_delivery(world: &World, region: usize, key: &str) -> Delivery {
    let (at, request_id) = ((region, Topic::Payments), &new_request_id());
    let request = || world.instance(region).claim(Topic::Payments, key, request_id, LEASE);
    world.maybe_lose_reply(request()).await;
    match world.request_verdict(at, (key, request_id), request).await {
        Some(Response { verdict: Verdict::First { grant, .. }, .. }) => {
            if rand::random_bool(CRASH_SHARE) {
                // Simulate a crash. The broker redelivers, and the next worker must wait for the lease to expire.
                return Delivery::Redeliver(random_ms(100, 500));
            }
            tokio::time::sleep(random_ms(1, 30)).await;
            complete(world, region, key, grant.attempt, grant.claim_token.as_deref()).await
        }
        Some(Response { verdict: Verdict::InProgress { retry_after }, .. }) => Delivery::Redeliver(retry_after),
        Some(Response { verdict: Verdict::Duplicate, .. }) | None => Delivery::Acknowledged,
    }
}

async fn complete(world: &World, region: usize, key: &str, attempt: u32, claim_token: Option<&str>) -> Delivery {
    let at = (region, Topic::Payments);
    let Some(claim_token) = claim_token else {
        world.record_error(at, "a claim was granted without a token".into());
        return Delivery::Acknowledged;
    };
    let result = format!("{{\"receipt\":\"{key}\",\"attempt\":{attempt}}}");
    let call = || world.instance(region).complete(claim_token, &result);
    world.maybe_lose_reply(call()).await;
    match world.retry(at, call).await {
        Some((Completion::Done, _)) => world.oracle.completed(key, attempt),
        // The new owner completes the claim.
        Some((Completion::LeaseLost, _)) => {}
        None => return Delivery::Redeliver(LEASE),
    }
    Delivery::Acknowledged
}

async fn check(world: &World, region: usize, key: &str) {
    let request_id = &new_request_id();
    let request = || world.instance(region).check(Topic::Emails, key, request_id);
    world.maybe_lose_reply(request()).await;
    world.request_verdict((region, Topic::Emails), (key, request_id), request).await;
}

async fn check_batch(world: &World, region: usize, keys: &[String]) {
    let at = (region, Topic::Clicks);
    let mut pending: Vec<(String, String)> = keys.iter().map(|key| (key.clone(), new_request_id())).collect();
    world.maybe_lose_reply(world.instance(region).check_batch(Topic::Clicks, &pending)).await;
    let mut rounds_left = 10;
    while !pending.is_empty() && rounds_left > 0 {
        rounds_left -= 1;
        let call = || world.instance(region).check_batch(Topic::Clicks, &pending);
        let Some((responses, latency)) = world.retry(at, call).await else {
            break;
        };
        let decided = responses.iter().flatten().map(|response| (&response.verdict, response.tier));
        world.stats.record_verdicts(region, Topic::Clicks, latency, decided);
        // Retry only the undecided items, each with its original request id.
        let mut pause = Duration::ZERO;
        let mut still_pending = Vec::new();
        for ((key, request_id), response) in pending.into_iter().zip(responses) {
            match response {
                Ok(response) => world.oracle.record_verdict(&key, &request_id, &response.verdict, response.provisional),
                Err(undecided) => {
                    world.record_error(at, undecided.why);
                    pause = pause.max(undecided.retry_after.unwrap_or_default());
                    still_pending.push((key, request_id));
                }
            }
        }
        pending = still_pending;
        if !pending.is_empty() {
            tokio::time::sleep(pause).await;
        }
    }
    pending.iter().for_each(|(key, _)| world.oracle.record_abandoned(key));
}

fn click(world: &World, region: usize) -> String {
    match world.recent_click() {
        Some(key) if !rand::random_bool(NEW_CLICK_SHARE) => key,
        _ => {
            let key = world.new_key(region, "click");
            world.remember_click(key.clone());
            key
        }
    }
}

pub fn random_ms(min: u64, max: u64) -> Duration {
    Duration::from_millis(rand::random_range(min..max))
}
