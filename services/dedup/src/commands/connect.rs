//! How the commands that ask a running instance reach it.

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use dedup_client::{Client, Error};
use dedup_runtime::variable;
use serde_json::Value;

/// Exit code if all went well but a home has yet to take it. (2 is for wrong options; 3 and 4 are words of `dedup filter`.)
pub const PENDING: u8 = 5;

/// Where `dedup start` listens by default.
pub const DEFAULT_URL: &str = "http://127.0.0.1:8080";

const TOKEN_ENV: &str = "DEDUP_TOKEN";

/// Which instance to ask, as whom.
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
    pub fn url(&self) -> &str {
        &self.url
    }

    /// A client of that instance.
    pub fn client(&self) -> anyhow::Result<Client> {
        // People at a terminal would rather hear soon that nobody is there.
        let client = Client::new(&self.url).context("--url")?.with_retries(1);
        if let Some(path) = &self.token_file {
            return client.with_token_file(path).context("--token-file");
        }
        let token = match &self.token_env {
            // Whoever names a variable means it: calling without a token would only look like a wrong one.
            Some(name) => Some(variable(name).with_context(|| format!("--token-env: the environment variable {name} is not set"))?),
            None => variable(TOKEN_ENV),
        };
        Ok(match token {
            Some(token) => client.with_token(&token)?,
            None => client,
        })
    }
}

/// The error with what the service said about it in words.
pub fn explained(error: Error) -> anyhow::Error {
    let Some(problem) = error.problem() else {
        return error.into();
    };
    let words = problem.detail.as_ref().or(problem.title.as_ref());
    let words = words.map(|words| with_flags(words));
    let text = words.map_or_else(|| error.to_string(), |words| format!("{error}: {words}"));
    match problem.applied.as_ref().map(ToString::to_string).as_deref() {
        Some("unknown") => anyhow!("{text} (the request may have been applied)"),
        Some(_) | None => anyhow!(text),
    }
}

/// Names the options of the command line instead of the fields of a request.
fn with_flags(detail: &str) -> String {
    detail
        .replace("set force", "pass --force")
        .replace("set free_unfinished to", "pass --free-unfinished")
        .replace("/records/forget-all", "`dedup keys forget-all`")
}

/// A JSON value as a table shows it: text without quotes, nothing as `-`.
pub fn shown(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}
