//! Connection options and response formatting for the commands that call a running instance.

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use dedup_client::{Client, Error};
use dedup_runtime::variable;
use serde_json::Value;

/// The exit code for a change that succeeded, but that a home or cache has not confirmed yet. Code 2 is a usage error, and `dedup filter`
/// uses 3 and 4.
pub const PENDING: u8 = 5;

/// Where `dedup start` listens by default.
pub const DEFAULT_URL: &str = "http://127.0.0.1:8080";

const TOKEN_ENV: &str = "DEDUP_TOKEN";

/// The instance to call, and the source of the bearer token.
#[derive(Debug, clap::Args)]
pub struct ConnectArgs {
    /// Base URL of a dedup instance
    #[arg(long, env = "DEDUP_URL", default_value = DEFAULT_URL, value_name = "URL")]
    url: String,
    /// Read the bearer token from this environment variable (default: DEDUP_TOKEN, if set)
    #[arg(long, value_name = "NAME")]
    token_env: Option<String>,
    /// Read the bearer token from this file, and again after a 401 and once a minute
    #[arg(long, value_name = "FILE", conflicts_with = "token_env")]
    token_file: Option<PathBuf>,
}

impl ConnectArgs {
    /// Creates a client for the instance.
    pub fn client(&self) -> anyhow::Result<Client> {
        // Retry only once, so that an interactive command fails quickly if the instance is unreachable.
        let client = Client::new(&self.url).context("--url")?.with_retries(1);
        if let Some(path) = &self.token_file {
            return client.with_token_file(path).context("--token-file");
        }
        let token = match &self.token_env {
            // A variable that was named explicitly must be set. A call without a token would fail as if the token were wrong.
            Some(name) => Some(variable(name).with_context(|| format!("--token-env: the environment variable {name} is not set"))?),
            None => variable(TOKEN_ENV),
        };
        Ok(match token {
            Some(token) => client.with_token(&token)?,
            None => client,
        })
    }
}

/// Adds the service's description of the problem to a client error.
pub fn describe_error(error: Error) -> anyhow::Error {
    let Some(problem) = error.problem() else {
        return error.into();
    };
    let detail = problem.detail.as_ref().or(problem.title.as_ref());
    let detail = detail.map(|detail| with_flags(detail));
    let text = detail.map_or_else(|| error.to_string(), |detail| format!("{error}: {detail}"));
    match problem.applied.as_ref().map(ToString::to_string).as_deref() {
        Some("unknown") => anyhow!("{text} (the request may have been applied)"),
        Some(_) | None => anyhow!(text),
    }
}

/// Replaces the API's field and route names in a message with their command-line equivalents.
fn with_flags(detail: &str) -> String {
    detail
        .replace("set force", "pass --force")
        .replace("set fence", "pass --fence")
        .replace("set stop_enforcing", "pass --stop-enforcing")
        .replace("set free_unfinished to", "pass --free-unfinished")
        .replace("/records/forget-all", "`dedup keys forget-all`")
}

/// Formats a JSON value for a table: a string without quotes, and a null or missing value as `-`.
pub fn display_value(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}
