//! Prints lists as a table, or as JSON Lines for scripts.

use std::process::ExitCode;

use dedup_client::Error;
use dedup_runtime::output::{print_error, print_line, table};
use serde::Serialize;

use super::connect::describe_error;

/// The maximum number of entries in one page.
const PAGE: u32 = 1_000;

/// The output format of a command that lists or looks up.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct OutputArgs {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

impl OutputArgs {
    /// Prints the entries. `row` returns an entry's cells under `header`.
    pub fn print<T: Serialize, const N: usize>(self, entries: Vec<T>, header: [&str; N], row: impl Fn(T) -> [String; N]) {
        if self.json {
            entries.iter().for_each(print_json);
        } else {
            table(&std::iter::once(header.map(str::to_owned)).chain(entries.into_iter().map(row)).collect::<Vec<_>>());
        }
    }
}

/// Prints a value as one line of JSON.
pub fn print_json(value: &impl Serialize) {
    print_line(serde_json::to_string(value).expect("the API's types have text keys"));
}

/// Collapses white space, because a text may contain line breaks and a table row must not.
pub fn one_line(text: &str) -> String {
    super::key_file::printable(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// One page of a list.
pub struct Page<T> {
    pub entries: Vec<T>,
    pub next_cursor: Option<String>,
    /// The homes that did not respond.
    pub incomplete: Vec<String>,
}

/// Fetches at most `limit` entries from all homes, and passes them to `print`. `fetch_page` fetches a page, given its size and a cursor.
/// The exit code is 1 if entries are missing for any reason other than an explicit `limit`.
pub async fn list_pages<T>(
    limit: Option<u32>,
    mut fetch_page: impl AsyncFnMut(u32, Option<String>) -> Result<Page<T>, Error>,
    print: impl FnOnce(Vec<T>),
) -> anyhow::Result<ExitCode> {
    let (mut entries, mut left, mut cursor) = (Vec::new(), limit.unwrap_or(PAGE), None);
    let incomplete = loop {
        let page = fetch_page(left.min(PAGE), cursor).await.map_err(describe_error)?;
        left -= left.min(u32::try_from(page.entries.len()).unwrap_or(left));
        entries.extend(page.entries);
        cursor = page.next_cursor;
        if left == 0 || cursor.is_none() {
            break page.incomplete;
        }
    };
    if cursor.is_some() {
        print_error(&anyhow::anyhow!("the list is truncated; raise --limit to see more"));
    }
    print(entries);
    if incomplete.is_empty() {
        return Ok(if cursor.is_some() && limit.is_none() { ExitCode::FAILURE } else { ExitCode::SUCCESS });
    }
    print_error(&anyhow::anyhow!("the list is incomplete: no response from {}", incomplete.join(", ")));
    Ok(ExitCode::FAILURE)
}
