//! Lists over all homes, which come page by page, as one table.

use std::process::ExitCode;

use dedup_client::Error;

use super::connect::explained;
use dedup_stdio::output::{complain, table};

/// Most entries of one call.
const PAGE: u32 = 1_000;

/// What one call answered.
pub struct Page<const N: usize> {
    pub rows: Vec<[String; N]>,
    pub next_cursor: Option<String>,
    pub incomplete: Vec<String>,
}

/// Prints `limit` entries at most; `ask` answers so many of them from a cursor on. Fails if entries are missing that the caller did not
/// leave out with `limit`.
pub async fn list_pages<const N: usize>(
    header: [&str; N],
    limit: Option<u32>,
    mut ask: impl AsyncFnMut(u32, Option<String>) -> Result<Page<N>, Error>,
) -> anyhow::Result<ExitCode> {
    let mut rows = vec![header.map(str::to_owned)];
    let (mut left, mut cursor) = (limit.unwrap_or(PAGE), None);
    let incomplete = loop {
        let page = ask(left.min(PAGE), cursor).await.map_err(explained)?;
        left -= left.min(u32::try_from(page.rows.len()).unwrap_or(left));
        rows.extend(page.rows);
        cursor = page.next_cursor;
        if left == 0 || cursor.is_none() {
            break page.incomplete;
        }
    };
    if cursor.is_some() {
        complain(&anyhow::anyhow!("the list is truncated; raise --limit to see more"));
    }
    table(&rows);
    if incomplete.is_empty() {
        return Ok(if cursor.is_some() && limit.is_none() { ExitCode::FAILURE } else { ExitCode::SUCCESS });
    }
    complain(&anyhow::anyhow!("the list is incomplete: no response from {}", incomplete.join(", ")));
    Ok(ExitCode::FAILURE)
}
