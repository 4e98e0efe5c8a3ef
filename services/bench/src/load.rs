//! A closed-loop load generator: each connection sends its next request as soon as it has the previous response.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use hdrhistogram::Histogram;

use crate::http::{Connection, count};
use crate::workload::{Keys, Load, key, scattered_key};
use crate::{cpu, events, pairs};

/// The number of keys that [`Keys::Known`] picks from.
pub const KNOWN: u64 = 10_000;

/// The result of running a load.
#[derive(Debug)]
pub struct Outcome {
    /// Keys decided per second.
    pub keys_per_s: f64,
    /// Request latencies in microseconds.
    pub latency_us: Histogram<u64>,
    /// The load generator's own CPU time per key, in microseconds.
    pub generator_us_per_key: f64,
}

/// Runs a load on keys with the region prefix `home` for `seconds`. A different `salt` gives different new keys.
pub async fn run(port: u16, topic: &str, home: &'static str, load: Load, seconds: u64, salt: u64) -> anyhow::Result<Outcome> {
    let stopwatch = Stopwatch::start();
    let until = Instant::now() + Duration::from_secs(seconds);
    let connections = (0..load.connections).map(|caller| {
        let topic = topic.to_owned();
        tokio::spawn(async move {
            match load.keys {
                Keys::Pairs | Keys::PairsWithResults => pairs::connection(port, &topic, load, until, (salt, caller as u64)).await,
                Keys::Events => events::connection(port, load, until, (salt, caller as u64)).await,
                Keys::New | Keys::Known | Keys::Archived(_) => connection(port, topic, home, load, until, salt, caller as u64).await,
            }
        })
    });
    stopwatch.stop(futures_util::future::try_join_all(connections).await?.into_iter().collect::<anyhow::Result<_>>()?)
}

/// Measures the duration of a load, and the CPU time of its generator.
pub(crate) struct Stopwatch {
    started_at: Instant,
    generator: cpu::Time,
}

impl Stopwatch {
    pub fn start() -> Self {
        Self { generator: cpu::of_process(std::process::id()), started_at: Instant::now() }
    }

    /// Combines each connection's number of keys and its latencies.
    pub fn stop(self, connections: Vec<(u64, Histogram<u64>)>) -> anyhow::Result<Outcome> {
        let took = self.started_at.elapsed().as_secs_f64();
        let (mut keys, mut latency) = (0, Histogram::new(3)?);
        for (n, histogram) in connections {
            keys += n;
            latency.add(histogram)?;
        }
        ensure!(keys > 0, "no request got a response");
        let generator_s = (cpu::of_process(std::process::id()) - self.generator).total();
        Ok(Outcome { keys_per_s: keys as f64 / took, latency_us: latency, generator_us_per_key: generator_s * 1e6 / keys as f64 })
    }
}

/// Sends checks over one connection until the deadline. Returns the number of keys, and the latency of each request.
async fn connection(
    port: u16,
    topic: String,
    home: &'static str,
    load: Load,
    until: Instant,
    salt: u64,
    caller: u64,
) -> anyhow::Result<(u64, Histogram<u64>)> {
    let mut connection = Connection::open(port).await?;
    let mut latency = Histogram::new(3)?;
    let path = if load.batch == 1 { format!("/v1/topics/{topic}/checks") } else { format!("/v1/topics/{topic}/checks/batch") };
    let mut body = Vec::new();
    let (mut keys_sent, mut state) = (0_u64, salt ^ caller.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    while Instant::now() < until {
        body.clear();
        if load.batch > 1 {
            body.extend_from_slice(b"{\"detail\":\"verdict\",\"items\":[");
        }
        for i in 0..load.batch {
            if i > 0 {
                body.push(b',');
            }
            // Xorshift is random enough, and its cost is negligible.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let n = if load.keys == Keys::Known { state % KNOWN } else { keys_sent + i as u64 };
            match load.keys {
                Keys::Known => key(&mut body, home, 0, 0, n),
                Keys::Archived(stored) => write!(body, r#"{{"key":"{}"}}"#, scattered_key(state % stored))?,
                Keys::New | Keys::Pairs | Keys::PairsWithResults | Keys::Events => key(&mut body, home, salt, caller + 1, n),
            }
        }
        if load.batch > 1 {
            body.extend_from_slice(b"]}");
        }
        let sent = Instant::now();
        let response = connection.post(&path, &body).await?;
        latency.record(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX).max(1))?;
        check(response, load)?;
        keys_sent += load.batch as u64;
    }
    Ok((keys_sent, latency))
}

/// Fails unless every key in a response has the expected verdict.
fn check(response: &[u8], load: Load) -> anyhow::Result<()> {
    let verdict: &[u8] = if load.keys == Keys::New { b"\"first\"" } else { b"\"duplicate\"" };
    let expected = match (load.batch, load.keys) {
        (1, _) => return if count(response, verdict) == 1 { Ok(()) } else { bail!("unexpected: {}", String::from_utf8_lossy(response)) },
        // The counts at the end of a batch response name the verdict once more.
        (n, _) => n + 1,
    };
    ensure!(
        count(response, verdict) == expected,
        "unexpected: {}",
        String::from_utf8_lossy(&response[response.len().saturating_sub(200)..])
    );
    Ok(())
}

/// Stores the keys that [`Keys::Known`] picks from.
pub async fn prepare_known(port: u16, topic: &str) -> anyhow::Result<()> {
    let mut connection = Connection::open(port).await?;
    for chunk in 0..KNOWN.div_ceil(500) {
        let mut body = b"{\"detail\":\"verdict\",\"items\":[".to_vec();
        for n in chunk * 500..((chunk + 1) * 500).min(KNOWN) {
            if n > chunk * 500 {
                body.push(b',');
            }
            key(&mut body, "eu", 0, 0, n);
        }
        body.extend_from_slice(b"]}");
        connection.post(&format!("/v1/topics/{topic}/checks/batch"), &body).await?;
    }
    Ok(())
}
