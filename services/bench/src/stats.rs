//! `dedup bench stats`: what the stored statistics cost, with every topic active in every home on six instances.
//!
//! Rounds alternate between the real SQL function that stores reports and one that discards them.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use dedup_testbed::{Options, Testbed};
use futures_util::future::try_join_all;

use crate::http::{Connection, count};
use crate::report::{Extra, median, say_extra};

const CONNECTIONS_PER_INSTANCE: u32 = 4;
/// Longer than the console keeps what it has read.
const CACHE_TIME: Duration = Duration::from_secs(10);
const DISCARD_REPORTS: &str = "CREATE OR REPLACE FUNCTION dedup.record_stats_v1(p_home uuid, p_secret bytea, p_process uuid,
    p_number bigint, p_next_in_ms bigint, p_health text, p_series text) RETURNS boolean LANGUAGE sql AS 'SELECT true'";
/// Adds the rows that a day of constant traffic leaves.
const ADD_A_DAY: &str = "INSERT INTO dedup.stats_minutes
    SELECT t.topic, t.home, m, m + CASE WHEN m % 15 = 0 THEN 1455 ELSE 60 END, array_fill(0::bigint, '{13}')
      FROM dedup.stats_minute() now, generate_series(now - 1455, now - 1) m, dedup.stats_totals t
     WHERE m % 15 = 0 OR m >= now - 60 ORDER BY m ON CONFLICT DO NOTHING";

/// Options of `dedup bench stats`.
#[derive(Debug, clap::Args)]
pub struct StatsArgs {
    /// Number of active topics
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=3000))]
    topics: u32,
    /// Duration of each measurement in seconds; with 1,000 topics, an instance reports every 30 s
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of rounds, each with and without stored statistics
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
}

/// Runs the benchmark on servers of its own.
pub async fn measure(args: &StatsArgs) -> anyhow::Result<Vec<Extra>> {
    let mut options = Options::new(std::env::current_exe()?);
    options.regions = ["eu", "us", "ap"].map(str::to_owned).into();
    options.instances = 2;
    options.extra_config = "request_deadline_ms = 10000\n".into();
    options.extra_tables = "[log]\nlevel = \"warn\"\n".into();
    let testbed = Testbed::start(options).await.context("cannot start the benchmark servers")?;
    let extras = async {
        anyhow::Ok(vec![prepare(&testbed, args).await?, overview_time(&testbed, args).await?, throughput_ratio(&testbed, args).await?])
    };
    let extras = extras.await;
    testbed.stop().await?;
    extras.inspect(|extras| extras.iter().for_each(say_extra))
}

/// Creates the topics and a day of statistics, and returns their size.
async fn prepare(testbed: &Testbed, args: &StatsArgs) -> anyhow::Result<Extra> {
    let mut connection = Connection::open(testbed.region("eu").instances[0].port()).await?;
    for topic in 0..args.topics {
        connection.put(&format!("/v1/topics/topic-{topic}"), br#"{"window_ms":86400000}"#).await?;
    }
    keys_per_second(testbed, args).await?;
    // A read makes the instance report.
    for instance in testbed.regions().iter().flat_map(|region| &region.instances) {
        Connection::open(instance.port()).await?.get("/v1/stats?period=1m").await?;
    }
    for sql in [ADD_A_DAY, "VACUUM ANALYZE dedup.stats_minutes", "CHECKPOINT"] {
        in_all_homes(testbed, sql).await?;
    }
    let size = "SELECT pg_total_relation_size('dedup.stats_minutes') + pg_total_relation_size('dedup.stats_totals'), count(*) - 1
                  FROM dedup.stats_totals";
    let row = testbed.region("eu").postgres.connect("postgres").await.query_one(size, &[]).await?;
    let note = format!("per region, for {} pairs of topic and home", row.get::<_, i64>(1));
    Ok(Extra { name: "stats_storage", value: row.get::<_, i64>(0) as f64 / 1e6, unit: "MB", note })
}

async fn overview_time(testbed: &Testbed, args: &StatsArgs) -> anyhow::Result<Extra> {
    let mut times = Vec::new();
    for round in 0..args.rounds {
        if round > 0 {
            tokio::time::sleep(CACHE_TIME).await;
        }
        let began = Instant::now();
        let mut connection = Connection::open(testbed.region("eu").instances[0].port()).await?;
        while count(connection.get("/console").await?, b">Unknown<") > 0 {
            ensure!(began.elapsed() < CACHE_TIME, "the overview shows a region as unknown");
        }
        connection.get("/console/hour?period=24h").await?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    let value = median(&mut times);
    let note = format!("page and chart of all regions, uncached and without load; at most {:.0} ms", times[times.len() - 1]);
    Ok(Extra { name: "stats_overview", value, unit: "ms", note })
}

async fn throughput_ratio(testbed: &Testbed, args: &StatsArgs) -> anyhow::Result<Extra> {
    let definition = "SELECT pg_get_functiondef('dedup.record_stats_v1'::regproc)";
    let store_reports: String = testbed.region("eu").postgres.connect("postgres").await.query_one(definition, &[]).await?.get(0);
    // A warm-up keeps the full-page writes after the checkpoint out of the first round.
    keys_per_second(testbed, args).await?;
    let (mut ratios, mut baselines) = (Vec::new(), Vec::new());
    for round in 0..args.rounds {
        let mut rates = [0.0; 2];
        for index in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            in_all_homes(testbed, [store_reports.as_str(), DISCARD_REPORTS][index]).await?;
            rates[index] = keys_per_second(testbed, args).await?;
        }
        ratios.push(rates[0] / rates[1]);
        baselines.push(rates[1]);
    }
    let value = median(&mut ratios);
    let (baseline, last) = (median(&mut baselines), ratios.len() - 1);
    let note = format!(
        "new keys/s with stored statistics over without; rounds from {:.2} to {:.2}; the baseline itself varies from {:.2} to {:.2}",
        ratios[0],
        ratios[last],
        baselines[0] / baseline,
        baselines[last] / baseline
    );
    Ok(Extra { name: "stats_throughput_ratio", value, unit: "×", note })
}

async fn in_all_homes(testbed: &Testbed, sql: &str) -> anyhow::Result<()> {
    try_join_all(testbed.regions().iter().map(async |region| region.postgres.connect("postgres").await.batch_execute(sql).await)).await?;
    Ok(())
}

/// Sends one new key per home to each topic in turn, on every instance.
async fn keys_per_second(testbed: &Testbed, args: &StatsArgs) -> anyhow::Result<f64> {
    let began = Instant::now();
    let send = async |(port, first_topic): (u16, u32)| {
        let (mut connection, mut requests) = (Connection::open(port).await?, 0);
        while began.elapsed().as_secs() < args.seconds {
            let (topic, id) = ((first_topic + requests * CONNECTIONS_PER_INSTANCE) % args.topics, rand::random::<u64>());
            let body = format!(r#"{{"detail":"verdict","items":[{{"key":"eu:{id}"}},{{"key":"us:{id}"}},{{"key":"ap:{id}"}}]}}"#);
            let response = connection.post(&format!("/v1/topics/topic-{topic}/checks/batch"), body.as_bytes()).await?;
            ensure!(count(response, br#""first":3"#) == 1, "unexpected response: {}", String::from_utf8_lossy(response));
            requests += 1;
        }
        Ok(requests * 3)
    };
    let instances = testbed.regions().iter().flat_map(|region| &region.instances);
    let connections = instances.flat_map(|instance| (0..CONNECTIONS_PER_INSTANCE).map(|index| (instance.port(), index)));
    let keys: u32 = try_join_all(connections.map(send)).await?.into_iter().sum();
    Ok(f64::from(keys) / began.elapsed().as_secs_f64())
}
