//! Measures how fast the service generates idempotency keys (`/tokens`) and unique ids (`/ids`) for its callers.

use std::time::{Duration, Instant};

use anyhow::ensure;
use dedup_client::{Client, TopicPolicy, Window};

use crate::http::{Connection, count};
use crate::report::Measurement;
use crate::servers::Servers;

const SECONDS: u64 = 3;
const CALLERS: usize = 8;

/// Concurrent callers request 1,000 keys per call, and then 10,000 ids per call.
pub async fn measure(servers: &Servers) -> anyhow::Result<Vec<Measurement>> {
    let topic = "bench-issued";
    let client = Client::new(&servers.region().instances[0].url())?;
    let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), keys: Some("issued".into()), ..TopicPolicy::default() };
    client.put_topic(topic, &policy).await?;
    let tokens = rate(servers, format!("/v1/topics/{topic}/tokens"), 1_000, b"\"key\":").await?;
    let ids = rate(servers, "/v1/ids".to_owned(), 10_000, b"\"eu:").await?;
    let note = |n: usize| format!("{CALLERS} callers, {n} per request, {SECONDS} s");
    Ok(vec![
        Measurement { name: "tokens_per_s", value: tokens, unit: "/s", note: note(1_000) },
        Measurement { name: "ids_per_s", value: ids, unit: "/s", note: note(10_000) },
    ])
}

/// Requests `n` items per call, and returns the items per second. `item_marker` occurs once per item in a response.
async fn rate(servers: &Servers, path: String, n: usize, item_marker: &'static [u8]) -> anyhow::Result<f64> {
    let started_at = Instant::now();
    let until = started_at + Duration::from_secs(SECONDS);
    let caller = |_| {
        let (path, port) = (path.clone(), servers.port());
        async move {
            let mut connection = Connection::open(port).await?;
            let body = format!("{{\"count\":{n}}}");
            let mut received = 0;
            while Instant::now() < until {
                let found = count(connection.post(&path, body.as_bytes()).await?, item_marker);
                ensure!(found == n, "expected {n} items in the response, got {found}");
                received += n;
            }
            anyhow::Ok(received)
        }
    };
    let received: usize = futures_util::future::try_join_all((0..CALLERS).map(caller)).await?.into_iter().sum();
    Ok(received as f64 / started_at.elapsed().as_secs_f64())
}
