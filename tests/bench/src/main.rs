//! `dedup-benchmarks`: benchmarks of single parts of the service, for contributors.
//!
//! Each benchmark is a module that starts its own servers. They share the load generator of `dedup bench`, in [`dedup_bench`].

mod cleanup;
mod cold;
mod database_cpu;
mod isolation;
mod overload;
mod proxy;
mod remote;
mod scale;
mod shards;
mod standbys;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Parser;
use dedup_bench::report;
use dedup_runtime::output;

/// The allocator of `dedup`, so that the load generator costs the same as in `dedup bench`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmark single parts of dedup
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// The dedup executable to benchmark; by default, the one beside this program
    #[arg(long, value_name = "FILE", global = true)]
    service: Option<PathBuf>,
    /// Write the results to this JSON file
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
}

#[derive(Debug, clap::Subcommand)]
enum Benchmark {
    /// Measure the cold tier: bytes per key, and speed and accuracy of filters and archives
    Cold(cold::ColdArgs),
    /// Compare the rate at which the janitor erases expired results with the highest rate at which they are stored
    Cleanup(cleanup::CleanupArgs),
    /// Compare Postgres CPU time per key with the bare statement, on an empty and an aged home
    Cpu(database_cpu::CpuArgs),
    /// Grow one home to a billion keys beside a plain table; takes about an hour and 45 GB of disk
    Scale(scale::ScaleArgs),
    /// Compare Postgres CPU time per key in one home and in four shards
    Shards(shards::ShardsArgs),
    /// Compare the throughput of claims in a home with two synchronous standbys and in one without
    Standbys(standbys::StandbysArgs),
    /// Compare throughput for a high-latency remote home and a local home
    Remote(remote::RemoteArgs),
    /// Measure goodput when the offered load exceeds peak throughput
    Overload(overload::OverloadArgs),
    /// Measure latency and errors during a Redis failure, a remote home failure and rolling restarts
    Isolation(isolation::IsolationArgs),
    /// Compare a backend's throughput with and without `dedup proxy`
    Proxy(proxy::ProxyArgs),
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_error(&anyhow::Error::msg(dedup_store::chain(error.as_ref())));
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> anyhow::Result<()> {
    let service = match &args.service {
        Some(path) => std::path::absolute(path)?,
        None => std::env::current_exe()?.with_file_name("dedup"),
    };
    ensure!(service.is_file(), "{} is missing; build dedup, or pass --service FILE", service.display());
    if cfg!(debug_assertions) {
        output::print_line("DEBUG build: results are not representative");
    }
    // As in `dedup bench`, the load generator has one thread, which leaves the other cores to the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measurements = runtime.block_on(async {
        match &args.benchmark {
            Benchmark::Cold(options) => cold::measure(&service, options).await,
            Benchmark::Cleanup(options) => cleanup::measure(&service, options).await,
            Benchmark::Cpu(options) => database_cpu::measure(&service, options).await,
            Benchmark::Scale(options) => scale::measure(&service, options).await,
            Benchmark::Shards(options) => shards::measure(&service, options).await,
            Benchmark::Standbys(options) => standbys::measure(&service, options).await,
            Benchmark::Remote(options) => remote::measure(&service, options).await,
            Benchmark::Overload(options) => overload::measure(&service, options).await,
            Benchmark::Isolation(options) => isolation::measure(&service, options).await,
            Benchmark::Proxy(options) => proxy::measure(&service, options).await,
        }
    })?;
    report::write_measurements(&measurements, args.json.as_deref())
}
