//! `dedup start`: runs the service, the janitor and their stores without a configuration file.
//!
//! The command generates one configuration per region and supervises ordinary `dedup serve` and
//! `dedup janitor` processes. It validates its arguments and the machine before it writes anything.

mod args;
mod data_dir;
mod identity;
mod plan;
mod region;
mod running;
mod schema;
mod settings;
mod urls;

use std::process::ExitCode;
use std::time::Instant;

use dedup_runtime::Shutdown;
use futures_util::future::{join_all, try_join_all};

pub use self::args::StartArgs;
use self::plan::Plan;
use self::region::Region;
pub use self::running::running_config;
use super::advice;
use dedup_runtime::output::{note, print_line};

/// Runs until SIGINT or SIGTERM.
pub async fn run(args: StartArgs) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let shutdown = Shutdown::new();
    let mut plan = None;
    let outcome = tokio::select! {
        // Install the signal handlers before any child starts, so that none inherits an ignored SIGINT.
        biased;
        signal = shutdown.wait_for_signal() => signal.map(drop).map_err(Into::into),
        failure = async { serve(plan.insert(Plan::new(&args).await?), started).await } => failure,
    };
    if let Some(Plan { regions, .. }) = &mut plan {
        // Each instance needs every region's Postgres to finish its requests.
        join_all(regions.iter_mut().map(|region| region.services.stop())).await;
        join_all(regions.iter_mut().map(|region| region.stores.stop())).await;
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

async fn serve(plan: &mut Plan, started: Instant) -> anyhow::Result<()> {
    let Plan { dir, manifest, regions } = plan;
    dir.save(manifest)?;
    for postgres in regions.iter().flat_map(|region| &region.postgres) {
        postgres.cluster.remove_stale_lock()?;
    }
    try_join_all(regions.iter_mut().map(|region| region.start_stores(manifest))).await?;
    let config = &regions[0].settings.config;
    identity::check_and_record(manifest, config).await?;
    schema::prepare(config).await?;
    if !manifest.initialized {
        manifest.initialized = true;
        identity::check_and_record(manifest, config).await?;
    }
    dir.save(manifest)?;
    try_join_all(regions.iter_mut().map(Region::start_services)).await?;

    for region in regions.iter() {
        if let Some(why) = region::rejection(&region.settings.config, region.name()).await {
            let why = advice::complete(&why, |_| advice::option("--data-dir", dir.path()));
            let password = if manifest.external_postgres { ", with the database's password in PGPASSWORD" } else { "" };
            note(&format!("the keys of region {} get 503: {why} while this command keeps running{password}", region.name()));
        }
    }
    for region in regions.iter() {
        print_line(format!("Region {}: {}", region.name(), region.url()));
    }
    print_line(format!("Console: {}/console", super::healthcheck::url(&regions[0].settings.config)?));
    print_line(format!("{}: {}", if manifest.external_postgres { "Logs" } else { "Data and logs" }, dir.path().display()));
    print_line(format!(r#"Try: curl --json '{{"key":"order-1"}}' {}/v1/topics/default/claims"#, regions[0].url()));
    print_line(format!("Ready in {:.1} s. Press Ctrl-C to stop.", started.elapsed().as_secs_f64()));

    let supervisors = regions.iter_mut().flat_map(|region| [&mut region.stores, &mut region.services]);
    join_all(supervisors.map(|supervisor| supervisor.supervise(note))).await;
    Ok(())
}
