//! `dedup-benchmarks standbys`: the throughput of claims in a home with two synchronous standbys, and in one without.

use std::path::Path;

use anyhow::{Context, ensure};
use dedup_bench::load;
use dedup_bench::report::{Measurement, median, print_measurement};
use dedup_bench::warm::{TOPIC, create_topic};
use dedup_bench::workload::{Keys, Load};
use dedup_testbed::{Options, Testbed};

const REGION: &str = "eu";
const LOADS: [(&str, Load); 3] = [
    ("one_caller", Load { keys: Keys::Pairs, batch: 1, connections: 1 }),
    ("many_callers", Load { keys: Keys::Pairs, batch: 1, connections: 32 }),
    ("batches", Load { keys: Keys::Pairs, batch: 256, connections: 8 }),
];

/// Options of `dedup-benchmarks standbys`.
#[derive(Debug, clap::Args)]
pub struct StandbysArgs {
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of rounds, alternating the two homes; the median is reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
}

/// Runs two deployments side by side. In the replicated one, each commit waits for one of the two standbys.
pub async fn measure(service: &Path, args: &StandbysArgs) -> anyhow::Result<Vec<Measurement>> {
    let mut options = Options { regions: vec![REGION.into()], ..Options::new(service.to_owned()) };
    let single = Testbed::start(options.clone()).await.context("cannot start the home without standbys")?;
    options.standbys = 2;
    options.postgres_settings.push(("synchronous_standby_names".into(), "'ANY 1 ({region}, standby_1, standby_2)'".into()));
    let replicated = Testbed::start(options).await.context("cannot start the home with standbys")?;
    let outcome = run_on(&single, &replicated, args).await;
    single.stop().await?;
    replicated.stop().await?;
    outcome
}

async fn run_on(single: &Testbed, replicated: &Testbed, args: &StandbysArgs) -> anyhow::Result<Vec<Measurement>> {
    for testbed in [single, replicated] {
        create_topic(&testbed.region(REGION).instances[0].url()).await?;
    }
    let owner = replicated.region(REGION).postgres.connect("postgres").await;
    let standbys: i64 = owner.query_one("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", &[]).await?.get(0);
    ensure!(standbys == 2, "the home has {standbys} synchronous standbys instead of 2");

    let mut measurements = Vec::new();
    for (name, load) in LOADS {
        let (mut without, mut with) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds {
            without.push(keys_per_s(single, load, args.seconds).await?);
            with.push(keys_per_s(replicated, load, args.seconds).await?);
        }
        let (without, with) = (median(&mut without), median(&mut with));
        let note = format!("keys claimed and completed per second: {with:.0} with two synchronous standbys, {without:.0} without");
        let measurement = Measurement { name, value: with / without, unit: "×", note };
        print_measurement(&measurement);
        measurements.push(measurement);
    }
    Ok(measurements)
}

async fn keys_per_s(testbed: &Testbed, load: Load, seconds: u64) -> anyhow::Result<f64> {
    let port = testbed.region(REGION).instances[0].port();
    Ok(load::run(port, TOPIC, REGION, load, seconds, rand::random()).await?.keys_per_s)
}
