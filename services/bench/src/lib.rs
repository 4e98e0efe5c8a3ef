//! `dedup bench`: the service beside `redis-benchmark` and `pgbench`, on the same cores, in one run.
//!
//! A figure alone says little about a machine; the ratio to a well-known program that was measured in turn with it says more. Stores,
//! service, load generator and peers share this machine's cores, as they would share one's laptop.

#![expect(clippy::disallowed_methods, reason = "a load generator waits for its own tasks")]

mod cold;
mod cpu;
mod edge;
mod events;
mod eventual;
mod extras;
mod growth;
mod http;
mod isolation;
mod issue;
mod load;
mod overload;
mod pairs;
mod peers;
mod plot;
mod proxy;
mod remote;
mod report;
mod rows;
mod telemetry;
mod warm;
mod workload;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail};

use report::Report;
use world::World;

/// What `dedup bench` takes.
#[derive(Debug, clap::Args)]
pub struct BenchArgs {
    /// Without one: the hot path beside its peers
    #[command(subcommand)]
    part: Option<Part>,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Rounds; ours and the peer's alternate, medians count
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=50))]
    rounds: u64,
    /// Only these rows (names as in the table)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Connections, ours and the peers', in place of each row's own; a row for each number
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1024))]
    connections: Vec<u16>,
    /// Draw how rates grow with connections (SVG)
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Leave out idle latency, bytes per key and memory
    #[arg(long)]
    no_extras: bool,
    /// Measure the service of this executable, in place of this one's own
    #[arg(long, value_name = "FILE")]
    service: Option<PathBuf>,
    /// Write the rows to this file (JSON)
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
}

/// Another part of the service.
#[derive(Debug, clap::Subcommand)]
enum Part {
    /// Long memory: bytes a key, speed of filters and archive, and that neither errs
    Cold(cold::ColdArgs),
    /// First claims beside 20 million warm rows and beside few
    Growth(growth::GrowthArgs),
    /// A home at the end of a long line beside one next door
    Remote(remote::RemoteArgs),
    /// Keys of another region, decided where they are asked, beside own ones
    Eventual(eventual::EventualArgs),
    /// What is still done when three times as much is asked as can be done
    Overload(overload::OverloadArgs),
    /// What callers notice of a Redis or another home that dies, and of rolling restarts
    Isolation(isolation::IsolationArgs),
    /// The service by TLS and with signed tokens beside the same without
    Edge(edge::EdgeArgs),
    /// A backend with and without `dedup proxy` before it
    Proxy(proxy::ProxyArgs),
    /// Processor time with all telemetry on and off
    Telemetry(telemetry::TelemetryArgs),
}

/// Runs the benchmark; everything it starts is gone afterwards.
pub async fn run(args: BenchArgs) -> anyhow::Result<ExitCode> {
    if let Some(part) = &args.part {
        if cfg!(debug_assertions) {
            dedup_stdio::output::say("DEBUG build: figures mean nothing");
        }
        let extras = match part {
            Part::Cold(cold) => cold::measure(cold).await?,
            Part::Growth(growth) => growth::measure(growth).await?,
            Part::Remote(remote) => remote::measure(remote).await?,
            Part::Eventual(eventual) => eventual::measure(eventual).await?,
            Part::Overload(overload) => overload::measure(overload).await?,
            Part::Isolation(isolation) => isolation::measure(isolation).await?,
            Part::Edge(edge) => edge::measure(edge).await?,
            Part::Proxy(proxy) => proxy::measure(proxy).await?,
            Part::Telemetry(telemetry) => telemetry::measure(telemetry).await?,
        };
        report::write_extras(&extras, args.json.as_deref())?;
        return Ok(ExitCode::SUCCESS);
    }
    let known: Vec<&str> = rows::ROWS.iter().map(|r| r.name).collect();
    if let Some(unknown) = args.only.iter().find(|name| !known.contains(&name.as_str())) {
        bail!("there is no row {unknown}; there are {}", known.join(", "));
    }
    let chosen = |name: &str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let world = World::start(args.service.as_deref()).await.context("the benchmark's servers did not start")?;
    let mut report = Report::new(&args.seconds, &args.rounds, world.versions().await?);
    for row in rows::ROWS.iter().filter(|row| chosen(row.name)) {
        let connections: Vec<Option<usize>> =
            if args.connections.is_empty() { vec![None] } else { args.connections.iter().map(|n| Some((*n).into())).collect() };
        for connections in connections {
            report.add_row(rows::measure(row, &world, args.seconds, args.rounds, connections).await?);
        }
    }
    if !args.no_extras && args.only.is_empty() {
        for extra in extras::measure(&world).await? {
            report.add_extra(extra);
        }
    }
    world.stop().await?;
    report.print_end();
    if let Some(file) = &args.plot {
        dedup_runtime::whole_file::write(file, &plot::draw(report.rows())?)?;
    }
    if let Some(file) = &args.json {
        report.write(file)?;
    }
    Ok(ExitCode::SUCCESS)
}
