//! What `apply` says of each thing in its file, and by its exit code of all of them.

use std::process::ExitCode;

use dedup_client::PutTopic;
use futures_util::{StreamExt, stream};

use super::connect::PENDING;
use dedup_stdio::output::{complain, say};

/// What became of one, for people, and whether every home has it.
pub struct Applied {
    line: String,
    everywhere: bool,
}

impl Applied {
    /// `homes`: each with `applied` or `pending`.
    pub fn new(name: &str, did: &str, version: u64, homes: &[(String, String)]) -> Self {
        let texts: Vec<String> = homes.iter().map(|(home, state)| format!("{home} {state}")).collect();
        let line = format!("{name}: {did}, version {version} ({})", texts.join(", "));
        Self { line, everywhere: homes.iter().all(|(_, state)| state == "applied") }
    }

    /// As the service told it.
    pub fn put(name: &str, did: &str, put: &PutTopic) -> Self {
        let homes: Vec<_> = put.homes.iter().map(|(home, state)| (home.clone(), state.clone())).collect();
        Self::new(name, did, put.version, &homes)
    }
}

/// How many are applied at a time.
const AT_ONCE: usize = 8;

/// Told in their order; one that fails does not keep the next from being applied.
pub async fn each<T>(all: &[(String, T)], apply: impl AsyncFn(&str, &T) -> anyhow::Result<Applied>) -> ExitCode {
    let (mut failed, mut pending) = (false, false);
    let mut done = stream::iter(all).map(async |(name, what)| (name, apply(name, what).await)).buffered(AT_ONCE);
    while let Some((name, done)) = done.next().await {
        match done {
            Ok(applied) => {
                say(applied.line);
                pending |= !applied.everywhere;
            }
            Err(error) => {
                say(format!("{name}: failed"));
                complain(&error.context(name.clone()));
                failed = true;
            }
        }
    }
    if pending {
        complain(&anyhow::anyhow!("some homes have not applied the changes yet; the service keeps retrying"));
    }
    match (failed, pending) {
        (true, _) => ExitCode::FAILURE,
        (false, true) => ExitCode::from(PENDING),
        (false, false) => ExitCode::SUCCESS,
    }
}
