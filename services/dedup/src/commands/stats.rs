//! `dedup stats`: prints the duplicate rates of all regions.

use std::process::ExitCode;

use anyhow::anyhow;
use dedup_runtime::output::{note, print_error, print_line, table};
use serde_json::Value;

use super::connect::{ConnectArgs, describe_error, display_value};
use super::listing::one_line;

/// Options of `dedup stats`.
#[derive(Debug, clap::Args)]
#[command(after_help = "REGION served the requests, and HOME stores their keys. UNDECIDED requests got a 503. SQL callers are included,
without their groups. A topic's groups beyond 100, and its counts from before an upgrade, are summed as (other).
Exits with code 1 if a region's figures are unknown.")]
pub struct StatsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// How far to look back, from 1m to 24h
    #[arg(long, default_value = "24h", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    period: String,
    /// Only this topic
    #[arg(long)]
    topic: Option<String>,
    /// Show each consumer group in place of each home, those with the most duplicates first
    #[arg(long)]
    by_group: bool,
    /// Print the response of GET /v1/stats, which has all verdicts, the groups and the counts over time
    #[arg(long)]
    json: bool,
}

/// Prints each region's total, followed by its topics.
pub async fn run(args: StatsArgs) -> anyhow::Result<ExitCode> {
    let stats = args.connect.client()?.deployment_stats(&args.period, args.topic.as_deref()).await.map_err(describe_error)?;
    if args.json {
        print_line(stats.to_string());
    } else {
        let (column, list) = if args.by_group { ("GROUP", "groups") } else { ("HOME", "stats") };
        let mut rows = vec![["REGION", "TOPIC", column, "FIRST", "DUPLICATE", "UNDECIDED", "DUPLICATE_RATE"].map(str::to_owned)];
        for region in items(&stats["regions"]) {
            rows.push(row(region, ""));
            // If a region's status is not `ok`, its stored counts may lack its latest requests.
            let bound = if region["status"] == "ok" { "" } else { ">=" };
            rows.extend(items(&stats[list]).filter(|series| series["region"] == region["region"]).map(|series| row(series, bound)));
        }
        table(&rows);
    }
    if let (Some(topic), None) = (&args.topic, items(&stats["stats"]).next()) {
        note(&format!("no requests are known for {topic} in this period; `dedup topics list` shows the topics"));
    }
    let mut code = ExitCode::SUCCESS;
    for region in items(&stats["regions"]) {
        let name = display_value(region.get("region"));
        for instance in items(&region["silent_instances"]) {
            note(&format!("warning: {} in {name} stopped reporting, so its latest requests are missing", display_value(Some(instance))));
        }
        if region["status"] == "ok" && region["complete"] == false && items(&region["silent_instances"]).next().is_none() {
            note(&format!("warning: an instance in {name} ended without a last report in this period, so its last requests are missing"));
        }
        if region["status"] != "ok" {
            print_error(&anyhow!("the figures of {name} are unknown: {}", display_value(region.get("reason"))));
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Formats one table row. `bound` precedes each count: `>=` if it is only a lower bound.
fn row(counts: &Value, bound: &str) -> [String; 7] {
    let missing = || if counts["first"].is_null() { "unknown" } else { "-" }.to_owned();
    let name = |field: &str| counts[field].as_str().unwrap_or("(all)").to_owned();
    let count = |field: &str| counts[field].as_u64().map_or_else(missing, |count| format!("{bound}{count}"));
    let rate = counts["duplicate_rate"].as_f64().map_or_else(missing, |rate| format!("{:.1}%", rate * 100.0));
    let home_or_group = match counts.get("group") {
        None => name("home_region"),
        Some(Value::String(group)) => one_line(group),
        Some(_) => if counts["sql_callers"] == true { "(sql)" } else { "(other)" }.to_owned(),
    };
    [name("region"), name("topic"), home_or_group, count("first"), count("duplicate"), count("undecided"), rate]
}
