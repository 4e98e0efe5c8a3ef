//! `dedup segments`: lists the segments (Postgres partitions that hold recent keys) and the archives of older keys in all homes.

use std::process::ExitCode;

use serde_json::Value;

use super::connect::{ConnectArgs, describe_error, display_value};
use super::listing::OutputArgs;
use dedup_runtime::output::print_error;

/// Options of `dedup segments`.
#[derive(Debug, clap::Args)]
pub struct SegmentsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the table. Returns exit code 1 if a home did not respond.
pub async fn run(args: SegmentsArgs) -> anyhow::Result<ExitCode> {
    let response = args.connect.client()?.segments().await.map_err(describe_error)?;
    let columns =
        ["home_region", "place", "state", "from", "to", "keys", "bytes", "filter_bytes", "estimated_fpr", "loaded", "level", "expires_at"];
    let (header, segments) = (columns.map(str::to_uppercase), response["segments"].as_array().into_iter().flatten().collect());
    args.output.print(segments, header.each_ref().map(String::as_str), |segment| columns.map(|column| display_value(segment.get(column))));
    let missing: Vec<&str> = response["incomplete"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if missing.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    print_error(&anyhow::anyhow!("the list is incomplete: no response from {}", missing.join(", ")));
    Ok(ExitCode::FAILURE)
}
