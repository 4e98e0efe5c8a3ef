//! `dedup bench crowds`: how much a crowd of other callers adds to the latency of a claim.
//!
//! Rounds alternate between an idle instance and the same instance with the crowd.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;

use crate::http::Connection;
use crate::report::{Extra, median, say_extra};
use crate::world::{State, World};

/// Lets every caller connect and send its first request.
const WARM_UP: Duration = Duration::from_secs(1);
/// The `retry_after_ms` of a key whose lease is far from its end.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SILENT_POLL: Duration = Duration::from_millis(500);

/// Options of `dedup bench crowds`.
#[derive(Debug, clap::Args)]
pub struct CrowdsArgs {
    /// Number of callers in each crowd; each needs up to three open files
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    callers: u32,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of rounds, each with and without the crowd
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
}

#[derive(Debug, Clone, Copy)]
enum Crowd {
    /// Connects and sends nothing.
    Silent,
    /// Waits for a running claim with `wait_ms`.
    Waiting,
    /// Retries a running claim once a second.
    Polling,
    /// Retries a key that an open SQL transaction has locked.
    Blocked,
}

const CROWDS: [(&str, Crowd); 4] = [
    ("p99_beside_silent_connections", Crowd::Silent),
    ("p99_beside_waiting_claims", Crowd::Waiting),
    ("p99_beside_polling_claims", Crowd::Polling),
    ("p99_beside_blocked_claims", Crowd::Blocked),
];

/// Runs the benchmark on servers of its own.
pub async fn measure(args: &CrowdsArgs) -> anyhow::Result<Vec<Extra>> {
    let world = World::start(&std::env::current_exe()?, State::Empty).await.context("cannot start the benchmark servers")?;
    let extras = measure_crowds(&world, args).await;
    world.stop().await?;
    extras
}

async fn measure_crowds(world: &World, args: &CrowdsArgs) -> anyhow::Result<Vec<Extra>> {
    let application = world.region().postgres.connect("dedup_caller").await;
    application.execute("SELECT dedup.claim($1, 'eu:running', lease_ms => 86400000)", &[&world.topic]).await?;
    let mut extras = Vec::new();
    for (name, crowd) in CROWDS {
        if matches!(crowd, Crowd::Blocked) {
            application.batch_execute(&format!("BEGIN; SELECT dedup.check('{}', 'eu:locked')", world.topic)).await?;
        }
        let (mut quiet_ms, mut crowded_ms) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds {
            quiet_ms.push(p99_ms(world, args).await?);
            let callers = try_join_all((0..args.callers).map(|n| run_caller(world, crowd, POLL_INTERVAL * n / args.callers)));
            tokio::select! {
                p99 = p99_ms(world, args) => crowded_ms.push(p99?),
                ended = callers => bail!("the crowd stopped: {ended:?}"),
            }
        }
        let (quiet_ms, crowded_ms) = (median(&mut quiet_ms), median(&mut crowded_ms));
        let note = format!("{crowded_ms:.2} ms beside {} callers, {quiet_ms:.2} ms without them", args.callers);
        let extra = Extra { name, value: crowded_ms / quiet_ms, unit: "×", note };
        say_extra(&extra);
        extras.push(extra);
    }
    Ok(extras)
}

/// Runs one caller of a crowd until it is dropped.
async fn run_caller(world: &World, crowd: Crowd, delay: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(delay).await;
    let (path, mut connection) = (format!("/v1/topics/{}/claims", world.topic), Connection::open(world.port()).await?);
    loop {
        match crowd {
            Crowd::Silent if connection.is_closed() => connection = Connection::open(world.port()).await?,
            Crowd::Silent => tokio::time::sleep(SILENT_POLL).await,
            Crowd::Waiting => _ = connection.post(&path, br#"{"key":"eu:running","wait_ms":30000}"#).await?,
            Crowd::Polling => {
                connection.post(&path, br#"{"key":"eu:running"}"#).await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Crowd::Blocked => {
                let status = connection.status(&path, br#"{"key":"eu:locked"}"#).await?;
                ensure!(status == 503, "a locked key returned {status}");
            }
        }
    }
}

/// Claims new keys one at a time.
async fn p99_ms(world: &World, args: &CrowdsArgs) -> anyhow::Result<f64> {
    tokio::time::sleep(WARM_UP).await;
    let (path, mut connection) = (format!("/v1/topics/{}/claims", world.topic), Connection::open(world.port()).await?);
    let (mut latency_us, end) = (Histogram::<u64>::new(3)?, Instant::now() + Duration::from_secs(args.seconds));
    while latency_us.is_empty() || Instant::now() < end {
        let (body, sent) = (format!(r#"{{"key":"eu:{:016x}"}}"#, rand::random::<u64>()), Instant::now());
        connection.post(&path, body.as_bytes()).await?;
        latency_us.record(sent.elapsed().as_micros().try_into()?)?;
    }
    Ok(latency_us.value_at_quantile(0.99) as f64 / 1000.0)
}
