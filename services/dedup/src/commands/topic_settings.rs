//! The flags of `dedup topics create` and `dedup topics update`, and their conversion to the JSON settings of the API.

use anyhow::Context;
use dedup_client::{TopicPolicy, Window};
use serde_json::{Map, Value, json};

use crate::filter::parse_window;

/// The fields of a topic, by their names in the API. Null resets a field.
pub type Settings = Map<String, Value>;

/// The settings that can change after a topic has been created, other than its window.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Policies")]
pub struct PolicyArgs {
    /// After a failure or an expired lease, retry the key or hold it until it is verified or resolved; use hold for payments (default: retry)
    #[arg(long, value_name = "POLICY", value_parser = ["retry", "hold"])]
    on_failure: Option<String>,
    /// Attempts per key, or 0 for no limit (default: 0)
    #[arg(long, value_name = "NUMBER")]
    max_attempts: Option<u64>,
    /// Lease of a claim that names none (default: 30s)
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    lease: Option<u64>,
    /// Longest lease that a claim may request (default: 1d)
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    lease_max: Option<u64>,
    /// How long results are kept, or `default`: until the key is archived or expires
    #[arg(long, value_name = "DURATION", value_parser = parse_ms_or_default)]
    keep_results: Option<Value>,
    /// Which records store the text of their key (default: open)
    #[arg(long, value_name = "WHEN", value_parser = ["open", "always", "never"])]
    keep_key: Option<String>,
    /// Accept any key, or only those that the service issued (default: any)
    #[arg(long, value_name = "KIND", value_parser = ["any", "issued"])]
    keys: Option<String>,
    /// Time within which an issued key must first be used (default: 30m)
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    token_lifetime: Option<u64>,
    /// Enforce verdicts, or return first and only report them (default: enforce)
    #[arg(long, value_parser = ["enforce", "observe"])]
    mode: Option<String>,
    /// Which region decides a key (default: strong)
    #[arg(long, value_name = "MODE", value_parser = ["strong", "available", "eventual"])]
    consistency: Option<String>,
}

impl PolicyArgs {
    /// Returns the settings that were given, including those of `others` that are not null.
    pub fn settings(self, others: &[(&str, Value)]) -> Settings {
        let flags = [
            ("on_failure", json!(self.on_failure)),
            ("max_attempts", json!(self.max_attempts)),
            ("lease_ms", json!(self.lease)),
            ("lease_max_ms", json!(self.lease_max)),
            ("keep_key", json!(self.keep_key)),
            ("keys", json!(self.keys)),
            ("token_lifetime_ms", json!(self.token_lifetime)),
            ("mode", json!(self.mode)),
            ("consistency", json!(self.consistency)),
        ];
        let given = flags.iter().chain(others).filter(|(_, value)| !value.is_null()).cloned();
        given.chain(self.keep_results.map(|ms| ("keep_results_ms", ms))).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Returns the settings of a stored topic, without the fields that only a response has.
pub fn settings_of(policy: &TopicPolicy) -> Settings {
    let Value::Object(mut settings) = json!(policy) else { return Settings::new() };
    settings.retain(|name, _| !["homes", "legacy_keys"].contains(&name.as_str()));
    settings
}

pub fn policy_of(settings: Settings) -> anyhow::Result<TopicPolicy> {
    serde_json::from_value(Value::Object(settings)).context("invalid topic settings")
}

/// Returns a setting, which is null if it is not set.
pub fn value_of<'s>(settings: &'s Settings, name: &str) -> &'s Value {
    settings.get(name).unwrap_or(&Value::Null)
}

fn parse_ms(text: &str) -> Result<u64, String> {
    match (text.strip_suffix("ms").map(str::parse), parse_window(text)) {
        (Some(Ok(ms)), _) | (_, Ok(Window::Ms(ms))) => Ok(ms),
        _ if text == "0" => Ok(0),
        _ => Err("expected a number followed by d, h, m, s or ms, for example 30s".to_owned()),
    }
}

fn parse_ms_or_default(text: &str) -> Result<Value, String> {
    if text == "default" { Ok(Value::Null) } else { parse_ms(text).map(Value::from) }
}
