//! The demo's topics, one for each usage pattern, and its state machines.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use dedup_client::{Client, Machine, PutTopic, TopicPolicy, Window};
use dedup_testbed::Testbed;
use serde_json::json;

const HOUR_MS: u64 = 3_600_000;
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A kind of message in the demo's traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// Claim, work, complete with a result.
    Payments,
    /// One check per message.
    Emails,
    /// Batched checks, mostly duplicates. Prefers availability to strict deduplication.
    Clicks,
    /// State machine events. Each machine is stored as its own topic.
    Orders,
}

impl Topic {
    /// In the order of the displayed table.
    pub const ALL: [Self; 4] = [Self::Payments, Self::Emails, Self::Clicks, Self::Orders];

    /// Returns the topic's name in the service.
    pub fn name(self) -> &'static str {
        match self {
            Self::Payments => "payments",
            Self::Emails => "emails",
            Self::Clicks => "clicks",
            Self::Orders => "orders",
        }
    }
}

/// The sequence in which a state machine applies events: as they arrive, or by the time at which they occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventOrder {
    Arrival,
    EventTime,
}

impl EventOrder {
    pub const ALL: [Self; 2] = [Self::Arrival, Self::EventTime];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Arrival => "arrival",
            Self::EventTime => "event_time",
        }
    }

    pub fn machine(self) -> &'static str {
        match self {
            Self::Arrival => "orders",
            Self::EventTime => "orders-by-time",
        }
    }
}

/// Each topic's window, in milliseconds.
const WINDOWS: [(Topic, u64); 3] = [(Topic::Payments, 7 * 24 * HOUR_MS), (Topic::Emails, 24 * HOUR_MS), (Topic::Clicks, HOUR_MS)];

/// Registers topics and machines, and returns when every home has them.
pub async fn put(testbed: &Testbed) -> anyhow::Result<()> {
    let client = Client::new(&testbed.regions()[0].instances[0].url())?;
    for (topic, window_ms) in WINDOWS {
        let consistency = (topic == Topic::Clicks).then(|| "available".to_owned());
        let policy = TopicPolicy { window_ms: Some(Window::Ms(window_ms)), consistency, ..TopicPolicy::default() };
        let put = put_until_replicated(async || client.put_topic(topic.name(), &policy).await).await;
        put.with_context(|| format!("cannot register the topic {}", topic.name()))?;
    }
    put_machines(&client).await.context("cannot register the machines")
}

/// Registers the state machines, and returns when every home has them.
async fn put_machines(client: &Client) -> anyhow::Result<()> {
    for event_order in EventOrder::ALL {
        let machine: Machine = serde_json::from_value(json!({
            "initial": "created",
            "final": ["completed", "cancelled", "refunded"],
            "transitions": {
                "created": {"pay": "paid", "cancel": "cancelled"},
                "paid": {"ship": "shipped", "cancel": "cancelled"},
                "shipped": {"deliver": "delivered"},
                "delivered": {"complete": "completed", "refund": "refunded"}
            },
            "compensate": {"paid": {"cancel": "refund"}, "cancelled": {"pay": "refund"}},
            "begins_with": ["pay", "cancel"],
            "order": event_order.as_str(),
            "window_ms": 86_400_000
        }))?;
        put_until_replicated(async || client.put_machine(event_order.machine(), &machine).await).await?;
    }
    Ok(())
}

/// Repeats a PUT until every home has the definition. The service replicates it in the background, and each PUT reports the progress.
async fn put_until_replicated(put: impl AsyncFn() -> dedup_client::Result<PutTopic>) -> anyhow::Result<()> {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    loop {
        let put = put().await?;
        if put.is_everywhere() {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "not replicated to every home after {REPLICATION_TIMEOUT:?}: {:?}", put.homes);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
