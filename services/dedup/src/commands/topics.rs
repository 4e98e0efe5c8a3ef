//! `dedup topics create`, `update`, `apply` and `list`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use dedup_client::{Client, TopicPolicy, TopicView, Window};
use dedup_core::{Consistency, Keys, Mode, OnFailure, OnLapse, TOKEN_LIFETIME_MS};
use serde_json::json;

use super::applied::{self, Applied, home_versions};
use super::connect::{ConnectArgs, explained, shown};
use super::topic_settings::{PolicyArgs, Settings, policy_of, settings_of, value_of};
use super::topic_update::update;
use super::topics_file;
use crate::filter::parse_window;
use dedup_stdio::output::table;

/// What `dedup topics` can do.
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
        /// Store every key in this region, so that keys need no prefix (automatic under `dedup start` with one region)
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
    /// It never overwrites a concurrent change. Exits with code 5 if a home is unreachable. That home applies the change automatically later.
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
        policies: PolicyArgs,
    },
    /// Create or update topics from a TOML file
    ///
    /// Settings that the file omits are reset, and topics that it omits are left unchanged. Exits with code 1 if a topic failed, or 5 if
    /// a home is unreachable. That home applies the changes automatically later.
    Apply {
        #[command(flatten)]
        connect: ConnectArgs,
        /// TOML file with one `[topics.NAME]` table per topic, or `-` for standard input
        ///
        /// Required setting: window_ms (milliseconds, or "forever"). Optional settings: lease_ms, lease_max_ms, keep_key, default_region,
        /// pinned_region, keep_results_ms, keys, token_lifetime_ms, max_attempts, on_lapse, on_failure, mode, consistency.
        file: PathBuf,
    },
    /// List all topics and their settings
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Print durations in milliseconds, for scripts
        #[arg(long)]
        ms: bool,
    },
}

/// Runs it.
pub async fn run(command: TopicsCommand) -> anyhow::Result<ExitCode> {
    match command {
        TopicsCommand::Create { connect, name, window, pinned_region, default_region, policies } => {
            let client = connect.client()?;
            let others = [("window_ms", json!(window)), ("pinned_region", json!(pinned_region)), ("default_region", json!(default_region))];
            Ok(applied::each(&[(name, policies.settings(&others))], async |topic, given| create(&client, topic, given).await).await)
        }
        TopicsCommand::Update { connect, name, window, policies } => {
            let (client, given) = (connect.client()?, policies.settings(&[("window_ms", json!(window))]));
            Ok(applied::each(&[(name, given)], async |topic, given| update(&client, topic, given).await).await)
        }
        TopicsCommand::Apply { connect, file } => apply(&connect.client()?, &file).await,
        TopicsCommand::List { connect, ms } => list(&connect.client()?, ms).await,
    }
}

/// Succeeds if the topic already exists with these settings, so that set-up scripts can run twice.
async fn create(client: &Client, topic: &str, given: &Settings) -> anyhow::Result<Applied> {
    match client.create_topic(topic, &policy_of(given.clone())?).await {
        Ok(put) => Ok(Applied::put(topic, "created", &put)),
        Err(error) if error.code() == Some("version-differs") => {
            let view = client.get_topic(topic).await.map_err(explained)?;
            let stored = settings_of(&view.policy);
            ensure!(
                given.iter().all(|(name, value)| value_of(&stored, name) == value),
                "the topic already exists with different settings; see `dedup topics list`, and change it with `dedup topics update`"
            );
            Ok(Applied::unchanged(topic, &view))
        }
        Err(error) => Err(explained(error)),
    }
}

/// One topic after the other.
async fn apply(client: &Client, file: &Path) -> anyhow::Result<ExitCode> {
    let (name, text) = crate::input::text(file)?;
    let topics = topics_file::parse(&text).context(name)?;
    Ok(applied::each(&topics, async |topic, policy| apply_one(client, topic, policy).await).await)
}

/// Puts a topic that is not yet so. Each PUT is a new version, so one that changes nothing is not sent.
async fn apply_one(client: &Client, topic: &str, policy: &TopicPolicy) -> anyhow::Result<Applied> {
    let before = match client.get_topic(topic).await {
        Ok(view) => Some(view),
        Err(error) if error.code() == Some("topic-not-found") => None,
        Err(error) => return Err(explained(error)),
    };
    if let Some(view) = before.as_ref().filter(|view| is_so(view, policy)) {
        return Ok(Applied::unchanged(topic, view));
    }
    let put = client.put_topic(topic, policy).await.map_err(explained)?;
    let did = if before.is_some() { "updated" } else { "created" };
    Ok(Applied::put(topic, did, &put))
}

/// A policy that omits `pinned_region` accepts the topic's current one.
fn has_pin(view: &TopicView, policy: &TopicPolicy) -> bool {
    policy.pinned_region().is_none_or(|region| view.policy.pinned_region() == Some(region))
}

fn is_so(view: &TopicView, policy: &TopicPolicy) -> bool {
    let is = &view.policy;
    let default_on_lapse = OnFailure::parse(policy.on_failure()).unwrap_or_default().default_on_lapse();
    is.window_ms == policy.window_ms
        && is.lease_ms == policy.lease_ms
        && is.lease_max_ms == policy.lease_max_ms
        && is.keep_key == policy.keep_key
        && is.default_region == policy.default_region
        && has_pin(view, policy)
        && is.on_failure() == policy.on_failure()
        && is.keep_results_ms == policy.keep_results_ms
        && (&is.keys, is.token_lifetime_ms, is.max_attempts) == (&policy.keys, policy.token_lifetime_ms, policy.max_attempts)
        && is.on_lapse.as_deref() == Some(policy.on_lapse.as_deref().unwrap_or(default_on_lapse.as_str()))
        && (&is.mode, &is.consistency) == (&policy.mode, &policy.consistency)
}

async fn list(client: &Client, in_ms: bool) -> anyhow::Result<ExitCode> {
    let topics = client.list_topics().await.map_err(explained)?.topics;
    let header =
        ["TOPIC", "VERSION", "WINDOW_MS", "LEASE_MS", "LEASE_MAX_MS", "KEEP_KEY", "DEFAULT_REGION", "KEEP_RESULTS_MS", "OTHER", "HOMES"];
    let mut rows = vec![header.map(|name| if in_ms { name } else { name.trim_end_matches("_MS") }.to_owned())];
    rows.extend(topics.iter().map(|view| row(view, in_ms)));
    table(&rows);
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
    // A home that lags shows the version it has.
    let homes: Vec<String> = home_versions(view)
        .map(|(home, has)| match has.as_u64() == view.version {
            true => home.clone(),
            false => format!("{home}@{}", shown(Some(has))),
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
        others(policy),
        homes.join(","),
    ]
}

/// What else is not as by default, as the file for `apply` has it.
fn others(policy: &TopicPolicy) -> String {
    let words = [
        ("keys", &policy.keys, Keys::default().as_str()),
        ("on_lapse", &policy.on_lapse, OnLapse::default().as_str()),
        ("on_failure", &Some(policy.on_failure().to_owned()), OnFailure::default().as_str()),
        ("mode", &policy.mode, Mode::default().as_str()),
        ("consistency", &policy.consistency, Consistency::default().as_str()),
    ];
    let words = words.into_iter().filter_map(|(name, word, usual)| Some((name, word.as_ref().filter(|word| *word != usual)?.clone())));
    let numbers =
        [("max_attempts", policy.max_attempts, 0), ("token_lifetime_ms", policy.token_lifetime_ms, TOKEN_LIFETIME_MS.unsigned_abs())];
    let numbers = numbers.into_iter().filter_map(|(name, n, usual)| Some((name, n.filter(|n| *n != usual)?.to_string())));
    let pin = policy.pinned_region().map(|region| ("pinned_region", region.to_owned()));
    let set: Vec<String> = words.chain(numbers).chain(pin).map(|(name, value)| format!("{name}={value}")).collect();
    if set.is_empty() { "-".to_owned() } else { set.join(",") }
}
