//! `dedup bench cleanup`: whether the janitor erases expired results as fast as a saturated service stores them.

use std::time::Duration;

use anyhow::Context;
use dedup_client::{Client, TopicPolicy, Window};
use dedup_testbed::{Options, Testbed};

use crate::load;
use crate::report::{Extra, median, say_extra};
use crate::warm::{FIRSTS, until};
use crate::workload::{Keys, Load};

const TOPIC: &str = "results";
const LOAD: Load = Load { keys: Keys::PairsWithResults, ..FIRSTS };
const ERASED: &str = "SELECT count(*)::float8 FROM dedup.results WHERE omitted";

/// Options of `dedup bench cleanup`.
#[derive(Debug, clap::Args)]
pub struct CleanupArgs {
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of rounds, each without and then with the janitor; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
}

/// Runs the benchmark on temporary servers.
pub async fn measure(args: &CleanupArgs) -> anyhow::Result<Vec<Extra>> {
    let mut options = Options::new(std::env::current_exe()?);
    (options.regions, options.redis, options.janitor) = (vec!["eu".into()], false, true);
    let testbed = Testbed::start(options).await.context("cannot start the benchmark servers")?;
    let outcome = compare(&testbed, args).await;
    testbed.stop().await?;
    outcome
}

async fn compare(testbed: &Testbed, args: &CleanupArgs) -> anyhow::Result<Vec<Extra>> {
    let region = testbed.region("eu");
    let (instance, janitor) = (&region.instances[0], region.janitor.as_ref().context("no janitor is running")?);
    let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), keep_results_ms: Some(1_000), ..TopicPolicy::default() };
    Client::new(&instance.url())?.with_timeout(Duration::from_secs(30)).put_topic(TOPIC, &policy).await?;
    let owner = region.postgres.connect("postgres").await;
    let erased = async || anyhow::Ok(owner.query_one(ERASED, &[]).await?.get::<_, f64>(0));
    let stored_per_s = async || anyhow::Ok(load::run(instance.port(), TOPIC, "eu", LOAD, args.seconds, rand::random()).await?.keys_per_s);

    let [mut alone, mut beside, mut erased_per_s] = [const { Vec::new() }; 3];
    for _ in 0..args.rounds {
        // The first run leaves a backlog, so that the janitor works at its full speed during the second.
        janitor.kill9().await;
        alone.push(stored_per_s().await?);
        let before = erased().await?;
        janitor.start().await?;
        beside.push(stored_per_s().await?);
        janitor.kill9().await;
        erased_per_s.push((erased().await? - before) / args.seconds as f64);
        janitor.start().await?;
        until(&owner, "SELECT NOT EXISTS (SELECT FROM dedup.results WHERE keep_until_ms > 0 AND NOT omitted)").await?;
    }
    let (alone, beside, erased) = (median(&mut alone), median(&mut beside), median(&mut erased_per_s));
    let ratio = |name, value, note| Extra { name, value, unit: "×", note };
    let extras = vec![
        ratio("erased_over_stored", erased / beside, format!("{erased:.0} results/s erased while {beside:.0} are stored")),
        ratio("cleaning_over_idle", beside / alone, format!("claims with results; {alone:.0} a second without a janitor")),
    ];
    extras.iter().for_each(say_extra);
    Ok(extras)
}
