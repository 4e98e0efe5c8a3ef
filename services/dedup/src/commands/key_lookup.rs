//! `dedup keys lookup`: prints a key's state in each tier, which means the instance's memory, Redis and the key's home database.

use std::process::ExitCode;

use anyhow::ensure;
use dedup_client::{Client, FindKey, Lookup, RecordRef};
use dedup_runtime::output::print_line;
use serde_json::Value;

use super::connect::{describe_error, display_value};
use super::key_args::ScopeArgs;
use super::listing::{OutputArgs, print_json};

/// A common reason why a key that was used has no record.
pub const NO_RECORD_HINT: &str = "each consumer group has its own records; if your consumer sets another group, pass --group";
/// Another common reason: the HTTP proxy and middlewares combine the request's key with its caller, path or region before they store it.
pub const HTTP_KEY_HINT: &str = "a webhook's key needs its path, so pass --path with any query; an Idempotency-Key needs its --caller; \
                                 also pass --region if the proxy or middleware has one";

#[derive(Debug, clap::Args)]
pub struct LookupArgs {
    /// Topic of the key (default: search all topics that the caller may use, and their known groups)
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Print the stored result, which can contain tokens and personal data
    #[arg(long)]
    show_result: bool,
    #[command(flatten)]
    output: OutputArgs,
    /// Key, as `<region>:<id>`. The prefix is optional if the topic has a default region; pinned topics use none
    key: String,
}

/// Prints the key's record in the given topic, or else each record that a search finds.
pub async fn lookup(client: &Client, args: LookupArgs) -> anyhow::Result<ExitCode> {
    let search = FindKey { key: args.scope.stored_key(&args.key), topic: args.topic.clone(), group: args.scope.group.clone() };
    let record = |group| RecordRef { key: search.key.clone(), group, ..RecordRef::default() };
    if let Some(topic) = &search.topic {
        if !show(client, topic, &record(search.group.clone()), &args).await? && !args.output.json {
            // This is only a hint, so a failed search is ignored.
            for other in client.find_key(&FindKey { group: None, ..search }).await.into_iter().flat_map(|found| found.matches) {
                print_line(format!("       it is {} in group {}", other.state, other.group));
            }
        }
        return Ok(ExitCode::SUCCESS);
    }
    let found = client.find_key(&search).await.map_err(describe_error)?;
    if found.matches.is_empty() && found.incomplete.is_empty() && !args.output.json {
        print_line(format!("{}: no record found (pairs of topic and group searched: {})", search.key, found.searched));
        print_line(format!("       {HTTP_KEY_HINT}"));
    }
    for found in found.matches {
        show(client, &found.topic, &record(Some(found.group)), &args).await?;
    }
    ensure!(!found.truncated, "the search reached its limit; pass --topic or --group to search the rest");
    ensure!(found.incomplete.is_empty(), "the search is incomplete: no response from {}", found.incomplete.join(", "));
    Ok(ExitCode::SUCCESS)
}

/// Prints what the caches and the home have stored. Returns whether there is a record.
async fn show(client: &Client, topic: &str, record: &RecordRef, args: &LookupArgs) -> anyhow::Result<bool> {
    let found = client.lookup(topic, record).await;
    match found {
        Ok(found) => {
            let has_record = found.extra.get("home").is_some_and(|home| home["state"] != "absent");
            if args.output.json {
                print_json(&json_of(topic, found, args.show_result));
            } else {
                print_lookup(topic, &found, args.show_result);
            }
            Ok(has_record)
        }
        Err(error) if args.output.json => Err(describe_error(error)),
        Err(error) => {
            // The cached entries are available without the home.
            print_caches(error.problem().and_then(|problem| problem.extra.get("caches")));
            Err(describe_error(error))
        }
    }
}

/// Adds the topic, which a search does not know in advance, and hides the result unless it is requested.
fn json_of(topic: &str, mut found: Lookup, show_result: bool) -> Lookup {
    found.extra.insert("topic".into(), topic.into());
    if !show_result && let Some(Value::Object(record)) = found.extra.get_mut("home").and_then(|home| home.get_mut("record")) {
        record.remove("result");
    }
    found
}

/// Prints the cache tiers in lookup order. `believed` means that the tier has a valid entry.
fn print_caches(caches: Option<&Value>) {
    for cache in caches.and_then(Value::as_array).into_iter().flatten() {
        let state = display_value(cache.get("state"));
        let meaning = match state.as_str() {
            "absent" => "not cached: requests go to the next tier".to_owned(),
            "believed" => format!("cached: returns duplicate, fence {}", display_value(cache.get("fence"))),
            why => format!("cached copy is ignored ({why}): requests go to the next tier"),
        };
        print_line(format!("{:<6} {meaning}", display_value(cache.get("tier"))));
    }
}

fn print_lookup(topic: &str, found: &Lookup, show_result: bool) {
    let get = |name: &str| found.extra.get(name);
    let home = found.home_region.as_deref().unwrap_or("-");
    print_line(format!(
        "{} in topic {topic}, group {}; home {home}; served by {}",
        found.key.as_deref().unwrap_or("-"),
        display_value(get("group")),
        display_value(get("served_by"))
    ));
    print_caches(get("caches"));
    let home = get("home");
    let state = display_value(home.and_then(|home| home.get("state")));
    let at = display_value(home.and_then(|home| home.get("at")));
    // Both times are in UTC and in one format, so they compare as text.
    let has_ended = home.and_then(|home| home["record"]["ends_at"].as_str()).is_some_and(|ends_at| ends_at <= at.as_str());
    let meaning = match state.as_str() {
        "absent" => "no record; the next request returns first",
        "released" => "the owner or an operator released the claim; the next request returns first",
        "expired" => "the window has ended; the next request returns first",
        "in_progress" if has_ended => "the claim has lapsed, because its lease expired; the next claim takes the key over",
        "in_progress" => "the key is claimed; if the lease expires, the topic's on_failure setting decides whether it can be taken over",
        "in_doubt" if home.is_some_and(|home| home["record"]["verification"].is_object()) => {
            "the outcome is unknown, and a consumer is verifying it; wait for the result"
        }
        "in_doubt" => "the outcome is unknown; unless a consumer verifies the key, run `dedup keys resolve`",
        "exhausted" => "max_attempts was reached; requests return exhausted until an operator runs `dedup keys resolve`",
        "issued" => "an issued idempotency key that has not been used yet",
        "done" => "already processed; requests return duplicate",
        _ => "",
    };
    print_line(format!("home   {state}: {meaning} (home time {at})"));
    if state == "absent" {
        print_line(format!("       {NO_RECORD_HINT}"));
        print_line(format!("       {HTTP_KEY_HINT}"));
    }
    if let Some(fallback_home) = home.and_then(|home| home.get("decided_in")).and_then(Value::as_str) {
        print_line(format!("       provisional: decided by the fallback home {fallback_home}"));
    }
    if let Some(record) = home.and_then(|home| home.get("record")).and_then(Value::as_object) {
        // Known fields come first, then those that a newer service adds.
        let known = FIELDS.iter().filter_map(|name| Some((*name, record.get(*name)?)));
        let others = record.iter().map(|(name, value)| (name.as_str(), value)).filter(|(name, _)| !FIELDS.contains(name));
        for (name, value) in known.chain(others) {
            let value = match (name, value) {
                ("expires_at", Value::Null) => "never".to_owned(),
                ("verification", _) => {
                    let verifier = display_value(value.get("owner").or_else(|| value.get("caller")));
                    format!("by {verifier}, with a lease until {}", display_value(value.get("lease_expires_at")))
                }
                ("result", Value::Object(_)) if !show_result => "stored; pass --show-result to print it".to_owned(),
                _ => display_value(Some(value)),
            };
            let note = field_meaning(name, &value, &state).map(|meaning| format!("  ({meaning})")).unwrap_or_default();
            print_line(format!("       {name:<16} {value}{note}"));
        }
    }
}

fn field_meaning(name: &str, value: &str, state: &str) -> Option<&'static str> {
    Some(match (name, state) {
        ("ends_at", "in_progress" | "in_doubt") => "end of the lease",
        ("ends_at", "done") => "time of completion",
        ("ends_at", "released") => "time of release",
        ("ends_at", _) => "end of the last attempt",
        ("expires_at", _) => "end of the window",
        ("fence", _) => "fencing token, which increases with each grant",
        ("one_shot", _) if value == "true" => "recorded by a check or an import, which complete the key at once",
        ("one_shot", _) => "recorded by a claim, not by a check",
        _ => return None,
    })
}

/// The fields of a record, in display order.
const FIELDS: [&str; 14] = [
    "first_seen_at",
    "first_seen_between",
    "ends_at",
    "expires_at",
    "outcome",
    "fence",
    "attempt",
    "one_shot",
    "has_fingerprint",
    "owner",
    "note",
    "verification",
    "segment",
    "result",
];
