//! `dedup topics`: creates, updates, lists and deletes topics through the REST API. Each home stores its own versioned copy of a topic.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use dedup_client::{Client, PutOptions, TopicPolicy, TopicView, Window};
use dedup_core::{Consistency, Keys, Mode, OnFailure, TOKEN_LIFETIME_MS};
use serde_json::json;

use super::applied::{self, Applied, home_versions};
use super::connect::{ConnectArgs, describe_error, display_value};
use super::forget_all::check_freed;
use super::listing::OutputArgs;
use super::topic_settings::{PolicyArgs, Settings, policy_of, settings_of, value_of};
use super::topic_update::update;
use super::topics_file;
use crate::filter::parse_window;
use dedup_runtime::output::print_line;

/// Subcommands of `dedup topics`.
#[derive(Debug, clap::Subcommand)]
pub enum TopicsCommand {
    /// Create a topic
    ///
    /// If the topic exists, this changes nothing. It exits with code 1 if the topic differs from the options that you pass.
    #[command(after_help = "Example:\n  dedup topics create payments --window 7d --pinned-region eu --on-failure hold")]
    Create {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Name of the topic
        name: String,
        /// How long keys are retained: 7d, 24h, 15m, 90s or forever
        #[arg(long, value_parser = parse_window)]
        window: Window,
        /// Store every key in this region, so that keys need no prefix such as `eu:` (automatic under `dedup start` with one region)
        #[arg(long, value_name = "REGION")]
        pinned_region: Option<String>,
        /// Use this region for keys without a prefix
        #[arg(long, value_name = "REGION", conflicts_with = "pinned_region")]
        default_region: Option<String>,
        #[command(flatten)]
        policies: PolicyArgs,
    },
    /// Change some settings of a topic, and keep the others (audited)
    ///
    /// It never overwrites a concurrent change. Exits with code 5 if a database or instance has not confirmed the change yet, and will
    /// pick it up later.
    #[command(after_help = "Example:\n  dedup topics update payments --window 30d")]
    Update {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Name of the topic
        name: String,
        /// How long new keys are retained: 7d, 24h, 15m, 90s or forever
        #[arg(long, value_parser = parse_window)]
        window: Option<Window>,
        #[command(flatten)]
        confirmed: ConfirmationArgs,
        #[command(flatten)]
        policies: PolicyArgs,
    },
    /// Create or update topics from a TOML file
    ///
    /// Settings that the file omits are reset, and topics that it omits are left unchanged. Exits with code 1 if a topic failed, or 5 if
    /// a database or instance has not confirmed the changes yet, and will pick them up later.
    Apply {
        #[command(flatten)]
        connect: ConnectArgs,
        /// TOML file with one `[topics.NAME]` table per topic, or `-` for standard input
        ///
        /// Required setting: window_ms (milliseconds, or "forever"). Optional settings: lease_ms, lease_max_ms, keep_key, default_region,
        /// pinned_region, keep_results_ms, keys, token_lifetime_ms, max_attempts, on_failure, mode, consistency.
        file: PathBuf,
        /// Show what would change, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirmed: ConfirmationArgs,
    },
    /// List all topics and their settings
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Print durations in milliseconds, for scripts
        #[arg(long)]
        ms: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Delete a topic (audited)
    ///
    /// It fails, and changes nothing, while the topic may have keys whose window has not ended, or keys that are held. To delete it
    /// sooner, run `dedup keys forget-all` first.
    Delete {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Name of the topic
        name: String,
    },
}

/// Confirms changes after which work may run twice.
#[derive(Debug, clap::Args)]
pub struct ConfirmationArgs {
    /// Let the change free up to this many keys per topic that are in doubt or out of attempts, whose work may then run twice
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    free_unfinished: u32,
    /// Let a topic that holds failed work change to observe mode, in which even its completed work can run again
    #[arg(long)]
    stop_enforcing: bool,
}

impl ConfirmationArgs {
    fn options(&self, dry_run: bool) -> PutOptions {
        PutOptions { if_match: None, free_unfinished: self.free_unfinished, stop_enforcing: self.stop_enforcing, dry_run }
    }
}

/// Runs the subcommand.
pub async fn run(command: TopicsCommand) -> anyhow::Result<ExitCode> {
    match command {
        TopicsCommand::Create { connect, name, window, pinned_region, default_region, policies } => {
            let client = connect.client()?;
            let others = [("window_ms", json!(window)), ("pinned_region", json!(pinned_region)), ("default_region", json!(default_region))];
            Ok(applied::apply_all(&[(name, policies.settings(&others))], async |topic, given| create(&client, topic, given).await).await)
        }
        TopicsCommand::Update { connect, name, window, confirmed, policies } => {
            let (client, given) = (connect.client()?, policies.settings(&[("window_ms", json!(window))]));
            Ok(applied::apply_all(&[(name, given)], async |topic, given| update(&client, topic, given, &confirmed.options(false)).await)
                .await)
        }
        TopicsCommand::Apply { connect, file, dry_run, confirmed } => apply(&connect.client()?, &file, &confirmed.options(dry_run)).await,
        TopicsCommand::List { connect, ms, output } => list(&connect.client()?, ms, output).await,
        TopicsCommand::Delete { connect, name } => {
            connect.client()?.delete_topic(&name).await.map_err(describe_error)?;
            print_line(format!("{name}: deleted"));
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Succeeds if the topic already exists with these settings, so that set-up scripts can run twice.
async fn create(client: &Client, topic: &str, given: &Settings) -> anyhow::Result<Applied> {
    match client.create_topic(topic, &policy_of(given.clone())?).await {
        Ok(put) => Ok(Applied::put(topic, "created", &put)),
        Err(error) if error.code() == Some("version-differs") => {
            let view = client.get_topic(topic).await.map_err(describe_error)?;
            let stored = settings_of(&view.policy);
            ensure!(
                given.iter().all(|(name, value)| value_of(&stored, name) == value),
                "the topic already exists with different settings; see `dedup topics list`, and change it with `dedup topics update`"
            );
            Ok(Applied::unchanged(topic, &view))
        }
        Err(error) => Err(describe_error(error)),
    }
}

/// Creates or updates every topic of the file.
async fn apply(client: &Client, file: &Path, options: &PutOptions) -> anyhow::Result<ExitCode> {
    let (name, text) = crate::input::text(file)?;
    let topics = topics_file::parse(&text).context(name)?;
    Ok(applied::apply_all(&topics, async |topic, policy| apply_one(client, topic, policy, options).await).await)
}

async fn apply_one(client: &Client, topic: &str, policy: &TopicPolicy, options: &PutOptions) -> anyhow::Result<Applied> {
    let put = client.put_topic_with(topic, policy, options).await.map_err(describe_error)?;
    let action = match put.changes().find(|(name, ..)| *name == "window_ms") {
        Some((_, old, _)) if old.is_null() => "created",
        _ if put.changes().next().is_some() => "updated",
        _ => "unchanged",
    };
    if !options.dry_run {
        return Ok(Applied::put(topic, action, &put));
    }
    check_freed(put.unfinished, options.free_unfinished)?;
    Ok(Applied::preview(topic, action, &put))
}

async fn list(client: &Client, in_ms: bool, output: OutputArgs) -> anyhow::Result<ExitCode> {
    let topics = client.list_topics().await.map_err(describe_error)?.topics;
    let header =
        ["TOPIC", "VERSION", "WINDOW_MS", "LEASE_MS", "LEASE_MAX_MS", "KEEP_KEY", "DEFAULT_REGION", "KEEP_RESULTS_MS", "OTHER", "HOMES"];
    output.print(topics, header.map(|name| if in_ms { name } else { name.trim_end_matches("_MS") }), |view| row(&view, in_ms));
    Ok(ExitCode::SUCCESS)
}

/// Formats a duration in the largest unit that keeps it exact.
fn with_unit(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms > 0 && ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

fn row(view: &TopicView, in_ms: bool) -> [String; 10] {
    let number = |n: Option<u64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
    let duration = |ms: Option<u64>| ms.filter(|_| !in_ms).map_or_else(|| number(ms), with_unit);
    let policy = &view.policy;
    let window = match policy.window_ms {
        Some(Window::Forever) => "forever".to_owned(),
        Some(Window::Ms(ms)) => duration(Some(ms)),
        None => "-".to_owned(),
    };
    // A home that is behind is shown with its own version.
    let homes: Vec<String> = home_versions(view)
        .map(|(home, version_in_home)| match version_in_home.as_u64() == view.version {
            true => home.clone(),
            false => format!("{home}@{}", display_value(Some(version_in_home))),
        })
        .collect();
    let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    [
        text(&view.topic),
        number(view.version),
        window,
        duration(policy.lease_ms),
        duration(policy.lease_max_ms),
        text(&policy.keep_key),
        text(&policy.default_region),
        duration(policy.keep_results_ms),
        other_settings(policy),
        homes.join(","),
    ]
}

/// Lists the remaining settings that differ from their defaults, under their names in the file for `apply`.
fn other_settings(policy: &TopicPolicy) -> String {
    let choices = [
        ("keys", &policy.keys, Keys::default().as_str()),
        ("on_failure", &Some(policy.on_failure().to_owned()), OnFailure::default().as_str()),
        ("mode", &policy.mode, Mode::default().as_str()),
        ("consistency", &policy.consistency, Consistency::default().as_str()),
    ];
    let choices = choices
        .into_iter()
        .filter_map(|(name, choice, default)| Some((name, choice.as_ref().filter(|choice| *choice != default)?.clone())));
    let numbers =
        [("max_attempts", policy.max_attempts, 0), ("token_lifetime_ms", policy.token_lifetime_ms, TOKEN_LIFETIME_MS.unsigned_abs())];
    let numbers = numbers.into_iter().filter_map(|(name, n, default)| Some((name, n.filter(|n| *n != default)?.to_string())));
    let pin = policy.pinned_region().map(|region| ("pinned_region", region.to_owned()));
    let set: Vec<String> = choices.chain(numbers).chain(pin).map(|(name, value)| format!("{name}={value}")).collect();
    if set.is_empty() { "-".to_owned() } else { set.join(",") }
}
