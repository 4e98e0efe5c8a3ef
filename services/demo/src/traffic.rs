//! Sends messages at a steady rate, shows what comes back, and closes the books at the end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use dedup_testbed::Testbed;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::consumers;
use crate::incident;
use crate::oracle::{Findings, Oracle};
use crate::orders;
use crate::screen::{Screen, grouped, say};
use crate::stop::Stop;
use crate::world::World;

const TICK: Duration = Duration::from_millis(20);
/// Clicks in a batch.
const BATCH: u32 = 50;
/// Messages under way; if the regions are slower than the rate, the rate gives way.
const UNDER_WAY_MAX: usize = 5_000;
/// Out of a hundred deliveries, so many are payments, emails, and events of orders; the rest are clicks.
const PAYMENTS_PERCENT: u32 = 10;
const EMAILS_PERCENT: u32 = 20;
const ORDERS_PERCENT: u32 = 10;
/// Deliveries that an order makes, about.
const ORDER: u32 = 5;

/// Runs consumers for `length`, or until the wish to end.
///
/// # Errors
/// If the consumers' books show a broken promise.
pub async fn run(testbed: &Testbed, rate: u32, length: Option<Duration>, incident: bool, stop: &Stop) -> anyhow::Result<()> {
    let world = Arc::new(World::new(testbed, Oracle::new(keys_remembered(rate)))?);
    let mut screen = Screen::new(testbed.regions().iter().map(|region| region.name.clone()).collect());
    let begun = Instant::now();
    let mut messages = JoinSet::new();
    tokio::select! {
        () = stop.asked() => {}
        () = until(begun, length) => {}
        () = send(&world, rate, &mut messages) => {}
        () = show(&world, &mut screen) => {}
        () = incident::happen(&world, testbed), if incident => {}
    }
    let seconds = begun.elapsed().as_secs_f64();
    // What is under way is answered and booked; nothing is delivered again.
    world.end();
    while messages.join_next().await.is_some() {}
    world.stats.turn();
    let totals = world.stats.totals();
    screen.summary(seconds, &totals);
    if let Some(why) = world.last_trouble() {
        let undecided: u64 = totals.iter().map(|counts| counts.undecided).sum();
        say(&format!("\n{} requests got no verdict and were retried where possible. Last error: {why}", grouped(undecided)));
    }
    judge(&world.oracle.close(), totals.iter().map(|counts| counts.replays).sum())?;
    world.ledger.judge()
}

/// Half a minute of new keys, and far more than the clicks that may come again.
fn keys_remembered(rate: u32) -> usize {
    300_000.max(rate as usize * 30)
}

async fn until(begun: Instant, length: Option<Duration>) {
    match length {
        Some(length) => tokio::time::sleep_until(begun + length).await,
        None => std::future::pending().await,
    }
}

/// Starts messages; each kind has a purse that fills with time and pays for a message or a batch.
async fn send(world: &Arc<World>, rate: u32, messages: &mut JoinSet<()>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let per_tick = f64::from(rate) * TICK.as_secs_f64() / 100.0;
    let (mut payments, mut emails, mut orders, mut clicks) = (0.0, 0.0, 0.0, 0.0);
    loop {
        ticks.tick().await;
        while messages.try_join_next().is_some() {}
        if messages.len() >= UNDER_WAY_MAX {
            continue;
        }
        payments += per_tick * f64::from(PAYMENTS_PERCENT);
        emails += per_tick * f64::from(EMAILS_PERCENT);
        orders += per_tick * f64::from(ORDERS_PERCENT);
        clicks += per_tick * f64::from(100 - PAYMENTS_PERCENT - EMAILS_PERCENT - ORDERS_PERCENT);
        while payments >= 1.0 {
            payments -= 1.0;
            let world = Arc::clone(world);
            messages.spawn(async move { consumers::payment(&world).await });
        }
        while emails >= 1.0 {
            emails -= 1.0;
            let world = Arc::clone(world);
            messages.spawn(async move { consumers::email(&world).await });
        }
        while orders >= f64::from(ORDER) {
            orders -= f64::from(ORDER);
            let world = Arc::clone(world);
            messages.spawn(async move { orders::order(&world).await });
        }
        while clicks >= f64::from(BATCH) {
            clicks -= f64::from(BATCH);
            let world = Arc::clone(world);
            messages.spawn(async move { consumers::clicks(&world, BATCH as usize).await });
        }
    }
}

async fn show(world: &World, screen: &mut Screen) {
    let begun = Instant::now();
    let mut last = begun;
    let mut turns = tokio::time::interval_at(last + screen.every(), screen.every());
    loop {
        let now = turns.tick().await;
        screen.show(now - begun, (now - last).as_secs_f64(), &world.stats.turn());
        last = now;
    }
}

/// Was any key first twice?
fn judge(found: &Findings, replays: u64) -> anyhow::Result<()> {
    let Findings { keys, firsts, takeovers, completed, unknown, provisional_twice, .. } = found;
    say("\nDeduplication results, as recorded by the consumers:\n");
    let count = |number: &u64, what: &str| say(&format!("{:>10}  {what}", grouped(*number)));
    count(keys, "keys");
    count(firsts, "`first` verdicts");
    count(takeovers, "of these were takeovers from a crashed worker");
    count(completed, "payments completed");
    count(&replays, "lost responses replayed for the same request ID");
    if *unknown > 0 {
        count(unknown, "keys not fully verified because a request got no verdict");
    }
    if *provisional_twice > 0 {
        count(provisional_twice, "clicks accepted in two regions while their home was unreachable, as their topic allows");
    }
    if found.violations() > 0 {
        count(&found.double_firsts, "VIOLATION: accepted twice for the same attempt");
        count(&found.unordered_fences, "VIOLATION: fence did not increase on a later attempt");
        count(&found.phantoms, "VIOLATION: reported as duplicate or in progress but never accepted");
        count(&found.double_completions, "VIOLATION: completed by two attempts");
    }
    ensure!(found.violations() == 0, "FAIL: {} keys, {} guarantee violations.", grouped(*keys), grouped(found.violations()));
    let except = if *provisional_twice > 0 { " except the clicks listed above" } else { "" };
    say(&format!("\nPASS: {} keys, none accepted twice{except}.", grouped(*keys)));
    Ok(())
}
