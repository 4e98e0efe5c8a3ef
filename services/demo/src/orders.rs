//! Simulates orders as events of a state machine. Producers send events twice and out of order, and cancel while the customer pays.
//! Any producer that finds a refund due pays it. The refund has its own key, so it happens once.

use std::time::{Duration, Instant, SystemTime};

use dedup_client::{Entity, Event, EventVerdict, new_request_id};
use futures_util::future::join_all;

use crate::client::Verdict;
use crate::consumers::{REDELIVERY_SHARE, random_ms};
use crate::topics::{EventOrder, Topic};
use crate::world::World;

/// The possible event sequences of an order, each with its expected final state.
const SCENARIOS: [(&[&str], &str); 4] = [
    (&["pay", "ship", "deliver", "complete"], "completed"),
    (&["pay", "ship", "deliver", "refund"], "refunded"),
    (&["pay", "cancel"], "cancelled"),
    (&["cancel", "pay"], "cancelled"),
];
/// The maximum random delay of a producer, which makes events arrive out of order.
const DELAY_MS_MAX: u64 = 300;
/// How long a rejected event is retried while it waits for its predecessor.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

struct Order {
    name: String,
    /// Selects the state machine: the one that applies events by arrival, or the one that applies them by event time.
    event_order: EventOrder,
    region: usize,
    began_ms: u64,
}

/// Simulates one order, with one concurrent producer for each event.
#[expect(clippy::disallowed_methods, reason = "a producer timestamps its events with its own clock")]
pub async fn order(world: &World) {
    let region = world.any_region();
    let event_order = EventOrder::ALL[rand::random_range(0..EventOrder::ALL.len())];
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let began_ms = u64::try_from(now.as_millis()).unwrap_or_default();
    let order = Order { name: world.new_key(region, "order"), event_order, region, began_ms };
    let (events, expected_state) = SCENARIOS[rand::random_range(0..SCENARIOS.len())];
    let refunds = join_all((0..).zip(events).map(|(offset_ms, event)| produce(world, &order, event, offset_ms)))
        .await
        .into_iter()
        .sum::<Option<u64>>();
    let state = fetch_entity(world, &order).await.map(|entity| entity.state);
    world.ledger.close(event_order, expected_state, refunds.zip(state));
}

/// Sends an event until it is accepted, and sometimes redelivers it. Returns the number of refunds that this producer paid, or `None`
/// if the outcome is unknown. `offset_ms` is the event's time after the start of the order, which gives the events their true sequence.
async fn produce(world: &World, order: &Order, event: &str, offset_ms: u64) -> Option<u64> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut refunds = 0;
    world.pause(random_ms(1, DELAY_MS_MAX)).await;
    loop {
        let message = Event {
            request_id: Some(new_request_id()),
            occurred_at_ms: Some(order.began_ms + offset_ms),
            ..Event::new(order.name.as_str(), event, event)
        };
        let region = world.region_of_redelivery(order.region);
        let request = || world.instance(region).event(order.event_order.machine(), &message);
        world.maybe_lose_reply(request()).await;
        let (response, latency) = world.retry((region, Topic::Orders), request).await?;
        world.stats.event(region, latency, &response);
        let refund_due = match order.event_order {
            // `compensate` names the action that undoes an earlier step, such as a payment for a cancelled order.
            EventOrder::Arrival => response.compensate.as_deref() == Some("refund") || response.to.as_deref() == Some("refunded"),
            // A later event can change this one's effect, so read the whole entity. The last producer sees all events.
            EventOrder::EventTime => is_refund_due(&fetch_entity(world, order).await?),
        };
        if refund_due && refund(world, order).await? {
            refunds += 1;
        }
        let arrived_early = response.verdict == EventVerdict::Rejected && !refund_due;
        if arrived_early && Instant::now() > deadline {
            return None;
        }
        if !arrived_early && !rand::random_bool(REDELIVERY_SHARE) {
            return Some(refunds);
        }
        if !world.pause(random_ms(10, DELAY_MS_MAX)).await {
            if !arrived_early {
                return Some(refunds);
            }
            // The demo is stopping, but an order that has started must still finish.
            tokio::time::sleep(random_ms(10, 50)).await;
        }
    }
}

/// Reads the order's current state and past events, which the API calls an entity.
async fn fetch_entity(world: &World, order: &Order) -> Option<Entity> {
    let request = || world.instance(order.region).entity(order.event_order.machine(), &order.name);
    world.retry((order.region, Topic::Orders), request).await.map(|(entity, _)| entity)
}

fn is_refund_due(order: &Entity) -> bool {
    match order.state.as_deref() {
        Some("refunded") => true,
        Some("cancelled") => order.events.iter().any(|past| past.event == "pay"),
        _ => false,
    }
}

/// Refunds the order unless another producer already has. Returns whether this call paid the refund.
async fn refund(world: &World, order: &Order) -> Option<bool> {
    let (key, request_id) = (&format!("{}/refund", order.name), &new_request_id());
    let request = || world.instance(order.region).check(Topic::Payments, key, request_id);
    world.maybe_lose_reply(request()).await;
    let response = world.request_verdict((order.region, Topic::Payments), (key, request_id), request).await?;
    Some(matches!(response.verdict, Verdict::First { .. }))
}
