//! What the service hands out: issued keys and ids a second.

use std::time::{Duration, Instant};

use anyhow::ensure;
use dedup_client::{Client, TopicPolicy, Window};

use crate::http::{Connection, count};
use crate::report::Extra;
use crate::world::World;

const SECONDS: u64 = 3;
const CALLERS: usize = 8;

/// Keys in calls of 1,000, ids in calls of 10,000, by some callers at once.
pub async fn measure(world: &World) -> anyhow::Result<Vec<Extra>> {
    let topic = "bench-issued";
    let client = Client::new(&world.region().instances[0].url())?;
    let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), keys: Some("issued".into()), ..TopicPolicy::default() };
    client.put_topic(topic, &policy).await?;
    let tokens = rate(world, format!("/v1/topics/{topic}/tokens"), 1_000, b"\"key\":").await?;
    let ids = rate(world, "/v1/ids".to_owned(), 10_000, b"\"eu:").await?;
    let note = |n: usize| format!("{CALLERS} callers, {n} per request, {SECONDS} s");
    Ok(vec![
        Extra { name: "tokens_per_s", value: tokens, unit: "/s", note: note(1_000) },
        Extra { name: "ids_per_s", value: ids, unit: "/s", note: note(10_000) },
    ])
}

async fn rate(world: &World, path: String, n: usize, each: &'static [u8]) -> anyhow::Result<f64> {
    let began = Instant::now();
    let until = began + Duration::from_secs(SECONDS);
    let caller = |_| {
        let (path, port) = (path.clone(), world.port());
        async move {
            let mut connection = Connection::open(port).await?;
            let body = format!("{{\"count\":{n}}}");
            let mut got = 0;
            while Instant::now() < until {
                let found = count(connection.post(&path, body.as_bytes()).await?, each);
                ensure!(found == n, "expected {n} items in the response, got {found}");
                got += n;
            }
            anyhow::Ok(got)
        }
    };
    let got: usize = futures_util::future::try_join_all((0..CALLERS).map(caller)).await?.into_iter().sum();
    Ok(got as f64 / began.elapsed().as_secs_f64())
}
