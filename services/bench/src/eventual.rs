//! `dedup bench eventual`: keys of a region at the end of a long line, decided where they are asked, beside own ones; and how fast their home hears of them.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use dedup_client::{Client, TopicPolicy, Window};
use dedup_testbed::{Mode, Options, Testbed};

use crate::load;
use crate::report::{Extra, median, say_extra};
use crate::workload::{Keys, Load};

/// What `dedup bench eventual` takes.
#[derive(Debug, clap::Args)]
pub struct EventualArgs {
    /// Simulated round-trip time to the remote home, in milliseconds
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(2..=2000))]
    rtt_ms: u64,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of rounds, alternating local and remote keys; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
    /// Journal entries to accumulate before measuring how fast the remote home catches up
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    entries: u64,
}

const TOPIC: &str = "eventual";
/// Keys of one request.
const BATCH: usize = 256;

/// Measures; what it starts is gone afterwards.
pub async fn measure(args: &EventualArgs) -> anyhow::Result<Vec<Extra>> {
    let mut options = Options::new(std::env::current_exe()?);
    options.regions = vec!["eu".into(), "us".into()];
    options.proxies = true;
    options.extra_tables = "[log]\nlevel = \"warn\"\n".into();
    let testbed = Testbed::start(options).await.context("cannot start the benchmark servers")?;
    let outcome = with(&testbed, args).await;
    testbed.stop().await?;
    outcome
}

async fn with(testbed: &Testbed, args: &EventualArgs) -> anyhow::Result<Vec<Extra>> {
    let service = &testbed.region("eu").instances[0];
    let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), consistency: Some("eventual".into()), ..TopicPolicy::default() };
    Client::new(&service.url())?.put_topic(TOPIC, &policy).await.context("cannot create the topic")?;
    testbed.region("us").proxy.as_ref().context("no proxy")?.set_delay(Duration::from_micros(args.rtt_ms * 500));
    let single = Load { keys: Keys::New, batch: 1, connections: 16 };
    let batches = Load { keys: Keys::New, batch: BATCH, connections: 16 };
    for home in ["eu", "us"] {
        load::run(service.port(), TOPIC, home, single, 1, rand::random()).await?;
        load::run(service.port(), TOPIC, home, batches, 1, rand::random()).await?;
    }
    let (mut p99, mut keys) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for _ in 0..args.rounds {
        for (i, home) in ["eu", "us"].into_iter().enumerate() {
            let outcome = load::run(service.port(), TOPIC, home, single, args.seconds, rand::random()).await?;
            p99[i].push(outcome.latency_us.value_at_quantile(0.99) as f64 / 1000.0);
            keys[i].push(load::run(service.port(), TOPIC, home, batches, args.seconds, rand::random()).await?.keys_per_s);
        }
    }
    let [own_ms, foreign_ms] = p99.map(|mut all| median(&mut all));
    let [own, foreign] = keys.map(|mut all| median(&mut all));
    let in_turn = format!("medians of {} × {} s, interleaved, {} ms round trip", args.rounds, args.seconds, args.rtt_ms);
    let latency = Extra {
        name: "eventual_p99_over_own",
        value: foreign_ms / own_ms,
        unit: "",
        note: format!(
            "single first claims, 16 connections: p99 {foreign_ms:.2} ms for remote keys, {own_ms:.2} ms for local keys; {in_turn}"
        ),
    };
    say_extra(&latency);
    let throughput = Extra {
        name: "eventual_over_own",
        value: foreign / own,
        unit: "",
        note: format!(
            "first claims, {BATCH} keys per request: {foreign:.0} remote keys/s, {own:.0} local keys/s; {in_turn}; \
             both homes run on this machine, and the remote home catches up during the measurement"
        ),
    };
    say_extra(&throughput);
    let drained = drain(testbed, args).await?;
    say_extra(&drained);
    Ok(vec![latency, throughput, drained])
}

/// The home has been away while many of its keys were granted, and takes them in.
async fn drain(testbed: &Testbed, args: &EventualArgs) -> anyhow::Result<Extra> {
    let (eu, us) = (testbed.region("eu"), testbed.region("us"));
    let owner = eu.postgres.connect("dedup_owner").await;
    let left = async || -> anyhow::Result<i64> { Ok(owner.query_one("SELECT count(*) FROM dedup.journal", &[]).await?.get(0)) };
    let line = us.proxy.as_ref().context("no proxy")?;
    line.set_mode(Mode::Refuse);
    line.cut();
    let batches = Load { keys: Keys::New, batch: BATCH, connections: 16 };
    while left().await? < i64::try_from(args.entries)? {
        load::run(eu.instances[0].port(), TOPIC, "us", batches, 1, rand::random()).await?;
    }
    let all = left().await?;
    line.set_mode(Mode::Pass);
    let mut began = None;
    let waited = Instant::now();
    loop {
        let now = left().await?;
        if now < all && began.is_none() {
            began = Some((Instant::now(), now));
        }
        if now == 0 {
            break;
        }
        ensure!(waited.elapsed() < Duration::from_secs(600), "{now} of {all} journal entries are still pending after 10 minutes");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (since, first) = began.context("the journal drained too quickly to measure")?;
    Ok(Extra {
        name: "eventual_told_per_s",
        value: first as f64 / since.elapsed().as_secs_f64(),
        unit: "/s",
        note: format!("{all} journal entries sent to their home at {} ms round trip", args.rtt_ms),
    })
}
