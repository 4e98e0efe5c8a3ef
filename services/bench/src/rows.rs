//! The benchmarks with one topic and one instance. Each is a row of the result table, and compares a load with a baseline.

use crate::baseline_tools;
use crate::cpu::Time;
use crate::load::{self, Outcome};
use crate::report::{Row, median};
use crate::servers::Servers;
use crate::table::{self, Work};
use crate::workload::{Keys, Load};
use crate::{cpu, events};

/// A baseline. Each has the batch size, connections and durability of its row.
#[derive(Debug, Clone, Copy)]
enum Baseline {
    /// `redis-benchmark` SET NX EX.
    Redis,
    /// `pgbench` INSERT … ON CONFLICT DO NOTHING.
    Postgres,
    /// `pgbench` INSERT and UPDATE, each a transaction.
    PostgresPairs,
    /// An application's own Postgres table, with one statement per batch.
    Table(Work),
}

/// A row of the result table.
#[derive(Debug)]
pub struct RowSpec {
    /// The name in the output and in the JSON report.
    pub name: &'static str,
    load: Load,
    baseline: Baseline,
    baseline_description: &'static str,
}

const fn load(keys: Keys, batch: usize, connections: usize) -> Load {
    Load { keys, batch, connections }
}

pub const ROWS: [RowSpec; 7] = [
    RowSpec {
        name: "duplicates_single",
        load: load(Keys::Known, 1, 64),
        baseline: Baseline::Redis,
        baseline_description: "redis-benchmark SET NX EX, no pipelining",
    },
    RowSpec {
        name: "duplicates_batch",
        load: load(Keys::Known, 256, 8),
        baseline: Baseline::Redis,
        baseline_description: "redis-benchmark -P 256 SET NX EX",
    },
    RowSpec {
        name: "first_single",
        load: load(Keys::New, 1, 64),
        baseline: Baseline::Postgres,
        baseline_description: "pgbench INSERT … ON CONFLICT DO NOTHING, fsync on",
    },
    RowSpec {
        name: "first_batch",
        load: load(Keys::New, 256, 16),
        baseline: Baseline::Table(Work::Insert),
        baseline_description: "256-row INSERT … ON CONFLICT DO NOTHING RETURNING of random text keys, fsync on",
    },
    RowSpec {
        name: "pairs_single",
        load: load(Keys::Pairs, 1, 64),
        baseline: Baseline::PostgresPairs,
        baseline_description: "pgbench INSERT and UPDATE of a text key in two transactions, fsync on",
    },
    RowSpec {
        name: "pairs_batch",
        load: load(Keys::Pairs, 256, 16),
        baseline: Baseline::Table(Work::Pairs),
        baseline_description: "256-row INSERT and UPDATE of random text keys in two transactions, fsync on",
    },
    RowSpec {
        name: "events_batch",
        load: load(Keys::Events, 256, 16),
        baseline: Baseline::Table(Work::Events(events::ENTITIES)),
        baseline_description: "256-row INSERT of event ids and UPDATE of their entities, a million entities, fsync on",
    },
];

/// Measures the service and the baseline in turn, `rounds` times. `connections` overrides the row's default for both.
pub async fn measure(spec: &RowSpec, servers: &Servers, seconds: u64, rounds: u64, connections: Option<usize>) -> anyhow::Result<Row> {
    let clients = connections.unwrap_or(spec.load.connections);
    let load = Load { connections: clients, ..spec.load };
    load::prepare_known(servers.port(), servers.topic).await?;
    if load.keys == Keys::Events {
        events::prepare(servers).await?;
    }
    // Warm up connections, plans and caches before measuring.
    load::run(servers.port(), servers.topic, "eu", load, 1, salt()).await?;
    let mut results = Rounds::default();
    for _ in 0..rounds {
        results.measure(servers, seconds, load::run(servers.port(), servers.topic, "eu", load, seconds, salt())).await?;
        results.add_baseline(match spec.baseline {
            Baseline::Redis => baseline_tools::set_nx(servers, clients, load.batch, seconds).await?,
            Baseline::Postgres => baseline_tools::insert(servers, clients, seconds).await?,
            Baseline::Table(work) => table::run(&servers.region().postgres.dsn("postgres"), work, load, seconds).await?,
            Baseline::PostgresPairs => baseline_tools::insert_and_update(servers, clients, seconds).await?,
        });
    }
    Ok(results.into_row(servers.state.row_name(spec.name), spec.baseline_description, load.batch, clients))
}

/// The results of a row's rounds.
#[derive(Default)]
pub struct Rounds {
    service_rates: Vec<f64>,
    baseline_rates: Vec<f64>,
    service_us: Vec<Time>,
    postgres_us: Vec<Time>,
    last: Option<Outcome>,
}

impl Rounds {
    /// Runs a load on the service, and records its rate and the CPU time of the instances and of Postgres.
    pub async fn measure(
        &mut self,
        servers: &Servers,
        seconds: u64,
        load: impl Future<Output = anyhow::Result<Outcome>>,
    ) -> anyhow::Result<()> {
        let region = servers.region();
        let service = || region.instances.iter().fold(Time::default(), |sum, instance| sum + cpu::of_process(instance.pid()));
        let postgres = || cpu::with_children(region.postgres.pid());
        let before = (service(), postgres());
        let outcome = load.await?;
        let keys = outcome.keys_per_s * seconds as f64;
        self.service_us.push((service() - before.0).us_per(keys));
        self.postgres_us.push((postgres() - before.1).us_per(keys));
        self.service_rates.push(outcome.keys_per_s);
        self.last = Some(outcome);
        Ok(())
    }

    pub fn add_baseline(&mut self, keys_per_s: f64) {
        self.baseline_rates.push(keys_per_s);
    }

    /// Prints and returns the row. It has the medians of all rounds, but the latencies and the generator's CPU time of the last one.
    pub fn into_row(mut self, name: String, baseline_description: &'static str, batch: usize, connections: usize) -> Row {
        let last = self.last.expect("there is at least one round");
        let row = Row {
            name,
            baseline_description,
            service_rate: median(&mut self.service_rates),
            baseline_rate: median(&mut self.baseline_rates),
            batch,
            connections,
            baseline_connections: connections,
            p50_ms: last.latency_us.value_at_quantile(0.5) as f64 / 1000.0,
            p99_ms: last.latency_us.value_at_quantile(0.99) as f64 / 1000.0,
            service_us_per_key: median_time(self.service_us),
            postgres_us_per_key: median_time(self.postgres_us),
            generator_us_per_key: last.generator_us_per_key,
        };
        row.print();
        row
    }
}

/// Returns the time whose total is the median.
fn median_time(mut times: Vec<Time>) -> Time {
    times.sort_by(|a, b| a.total().total_cmp(&b.total()));
    times[(times.len() - 1) / 2]
}

/// Returns a number that makes the new keys of a run differ from those of other runs.
fn salt() -> u64 {
    rand::random()
}
