//! The main benchmarks, the `mixed_*` rows of the result table: several topics, groups, windows and leases, with some duplicates.
//! They run on two instances by default.

mod callers;
mod traffic;

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use hdrhistogram::Histogram;

use self::callers::{Caller, ServiceCaller, TableCaller};
use self::traffic::Traffic;
use crate::http::Connection;
use crate::load::{self, Outcome};
use crate::report::Row;
use crate::rows::Rounds;
use crate::servers::Servers;

const DAY_MS: usize = 86_400_000;

/// The traffic of the rows whose names begin with `mixed`.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Mix {
    /// Topics in the rows whose names begin with `mixed`
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    topics: u16,
    /// Share of duplicates in those rows, from 0 to 100
    #[arg(long, default_value_t = 1.0, value_parser = parse_percent)]
    duplicate_percent: f64,
    /// Instances that serve those rows
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub instances: u8,
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent)).ok_or("must be a number from 0 to 100")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Checks,
    /// Claims, each followed by a completion if its verdict is `first`.
    Pairs,
}

/// A row of the result table.
#[derive(Debug)]
pub struct RowSpec {
    pub name: &'static str,
    work: Work,
    batch: usize,
    callers: usize,
}

pub const ROWS: [RowSpec; 6] = [
    RowSpec { name: "mixed_single", work: Work::Checks, batch: 1, callers: 32 },
    RowSpec { name: "mixed_small_batch", work: Work::Checks, batch: 20, callers: 16 },
    RowSpec { name: "mixed_batch", work: Work::Checks, batch: 256, callers: 8 },
    RowSpec { name: "mixed_pairs_single", work: Work::Pairs, batch: 1, callers: 32 },
    RowSpec { name: "mixed_pairs_small_batch", work: Work::Pairs, batch: 20, callers: 16 },
    RowSpec { name: "mixed_pairs_batch", work: Work::Pairs, batch: 256, callers: 8 },
];

fn topic_name(number: usize) -> String {
    format!("mixed-{number}")
}

/// Creates the topics, each with its own window and lease.
pub async fn create_topics(servers: &Servers, mix: Mix) -> anyhow::Result<()> {
    let mut connection = Connection::open(servers.port()).await?;
    for number in 0..usize::from(mix.topics) {
        let policy = format!(r#"{{"window_ms":{},"lease_ms":{}}}"#, DAY_MS * (1 + number % 10) + number, 30_000 + number * 10);
        connection.put(&format!("/v1/topics/{}", topic_name(number)), policy.as_bytes()).await?;
    }
    Ok(())
}

/// Measures the service and the baseline in turn, `rounds` times.
pub async fn measure(
    spec: &RowSpec,
    mix: Mix,
    servers: &Servers,
    seconds: u64,
    rounds: u64,
    callers: Option<usize>,
) -> anyhow::Result<Row> {
    let (callers, seed) = (callers.unwrap_or(spec.callers), rand::random());
    let traffic = || (0..callers).map(|caller| Traffic::new(mix, spec.batch, caller, seed)).collect::<Vec<_>>();
    let (mut service_traffic, mut table_traffic) = (traffic(), traffic());
    let ports: Vec<u16> = servers.region().instances.iter().map(dedup_testbed::Service::port).collect();
    let dsn = servers.region().postgres.dsn("postgres");
    let mut run_service = async |seconds| {
        let connected = try_join_all((0..callers).map(|number| ServiceCaller::connect(&ports, number, spec.work))).await?;
        run(connected, &mut service_traffic, seconds).await
    };
    let tables = || try_join_all((0..callers).map(|_| TableCaller::connect(&dsn, spec.work, spec.batch)));
    // The first requests open connections and plan statements, and have no earlier keys to repeat.
    run_service(1).await?;
    run(tables().await?, &mut table_traffic, 1).await?;
    let mut results = Rounds::default();
    for _ in 0..rounds {
        results.measure(servers, seconds, run_service(seconds)).await?;
        results.add_baseline(run(tables().await?, &mut table_traffic, seconds).await?.keys_per_s);
    }
    let baseline = match spec.work {
        Work::Checks => "INSERT … ON CONFLICT DO NOTHING of the same keys, fsync on",
        Work::Pairs => "INSERT and UPDATE of the same keys in two transactions, fsync on",
    };
    Ok(results.into_row(servers.state.row_name(spec.name), baseline, spec.batch, callers))
}

/// Sends each caller's traffic for `seconds`. The next run continues that traffic.
async fn run(callers: Vec<impl Caller>, traffic: &mut Vec<Traffic>, seconds: u64) -> anyhow::Result<Outcome> {
    let stopwatch = load::Stopwatch::start();
    let until = Instant::now() + Duration::from_secs(seconds);
    let tasks = callers.into_iter().zip(traffic.drain(..)).map(|(caller, traffic)| tokio::spawn(send_until(caller, traffic, until)));
    let mut totals = Vec::new();
    for result in try_join_all(tasks).await? {
        let (continued, total) = result?;
        traffic.push(continued);
        totals.push(total);
    }
    stopwatch.stop(totals)
}

async fn send_until(mut caller: impl Caller, mut traffic: Traffic, until: Instant) -> anyhow::Result<(Traffic, (u64, Histogram<u64>))> {
    let (mut keys, mut latency_us) = (0, Histogram::new(3)?);
    while Instant::now() < until {
        let request = traffic.next_request();
        let sent = Instant::now();
        caller.send(&request).await?;
        latency_us.record(u64::try_from(sent.elapsed().as_micros())?.max(1))?;
        keys += request.keys.len() as u64;
    }
    Ok((traffic, (keys, latency_us)))
}
