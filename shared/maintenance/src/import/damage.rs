//! Finds the line of an export that Postgres would reject, before the import writes anything.

use anyhow::anyhow;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_postgres::error::{DbError, SqlState};

use super::lines::ExportParser;
use super::{Bytes, Chunk, Parser};
use crate::{Error, Session, Tier};

const ADVICE: &str = "Nothing was imported; correct the line, or export the file again";

/// Validates every line. Table rows and state machine entities take effect as they are written, so the whole file must be valid before the
/// first one is.
pub(super) async fn check_lines(home: &Session, mut parser: ExportParser, file: Bytes) -> anyhow::Result<ExportParser> {
    let (sender, mut chunks) = mpsc::channel(1);
    let parsing =
        spawn_blocking(move || parser.parse(file, 0, Tier::Warm, &mut |chunk| sender.blocking_send(chunk).is_ok()).map(|()| parser));
    while let Some(chunk) = chunks.recv().await {
        check_chunk(home, &chunk).await?;
    }
    parsing.await?
}

async fn check_chunk(home: &Session, chunk: &Chunk) -> anyhow::Result<()> {
    let numbered: Vec<_> =
        chunk.rows.iter().zip(&chunk.row_lines).map(|((table, row), line)| (table.as_str(), (row.as_str(), *line))).collect();
    // The parser has checked the types of claims.
    for rows in numbered.chunk_by(|(a, _), (b, _)| a == b).filter(|rows| rows[0].0 != "claims") {
        check_rows(home, Some(rows[0].0), &rows.iter().map(|(_, row)| *row).collect::<Vec<_>>()).await?;
    }
    let entities: Vec<_> = chunk.entities.iter().zip(&chunk.entity_lines).map(|((_, text), line)| (text.as_str(), *line)).collect();
    check_rows(home, None, &entities).await
}

/// Checks the rows of a table, or entities if `table` is `None`. A binary search finds the shortest failing prefix, whose last row is the
/// damaged one.
async fn check_rows(home: &Session, table: Option<&str>, rows: &[(&str, u64)]) -> anyhow::Result<()> {
    let Some(mut why) = find_damage(home, table, rows).await? else { return Ok(()) };
    let (mut valid, mut failing) = (0, rows.len());
    while failing - valid > 1 {
        let middle = valid.midpoint(failing);
        match find_damage(home, table, &rows[..middle]).await? {
            Some(earlier) => (failing, why) = (middle, earlier),
            None => valid = middle,
        }
    }
    let what = table.map_or_else(|| "entity".to_owned(), |table| format!("row of the table {table}"));
    Err(anyhow!("line {}: invalid {what}: {why}. {ADVICE}", rows[valid].1))
}

async fn find_damage(home: &Session, table: Option<&str>, rows: &[(&str, u64)]) -> Result<Option<String>, Error> {
    if rows.is_empty() {
        return Ok(None);
    }
    let array = format!("[{}]", rows.iter().map(|(text, _)| *text).collect::<Vec<_>>().join(","));
    let checked = match table {
        Some(table) => home.client().execute("SELECT dedup.check_rows_v1($1, $2) /* dedup: import */", &[&table, &array]).await,
        None => home.client().execute("SELECT dedup.check_entities_v1($1) /* dedup: import */", &[&array]).await,
    };
    match checked.map_err(Error::from) {
        Ok(_) => Ok(None),
        Err(error) => data_error_message(&error).map(|why| Some(why.to_owned())).ok_or(error),
    }
}

/// Adds the header's line number to an error, if Postgres has rejected the topics in the header.
pub(super) fn in_header(error: Error) -> anyhow::Error {
    match data_error_message(&error) {
        Some(why) => anyhow!("line 1: invalid topic definitions: {why}. {ADVICE}"),
        None => match db_error(&error).filter(|error| *error.code() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE) {
            Some(rejection) => anyhow!("{}", rejection.message()),
            None => error.into(),
        },
    }
}

/// Adds a chunk's line numbers to an error, if the chunk has passed the checks but breaks a constraint of its table.
pub(super) fn in_chunk(error: Error, chunk: &Chunk) -> anyhow::Error {
    let lines = || chunk.row_lines.iter().chain(&chunk.entity_lines);
    match (data_error_message(&error), lines().min().zip(lines().max())) {
        (Some(why), Some((first, last))) => {
            anyhow!("line {first} to line {last}: one of these is invalid: {why}. Correct it and import again")
        }
        _ => error.into(),
    }
}

/// Returns the message of an error in the SQLSTATE classes for cardinality, data and constraints.
fn data_error_message(error: &Error) -> Option<&str> {
    db_error(error).filter(|error| matches!(&error.code().code()[..2], "21" | "22" | "23")).map(DbError::message)
}

fn db_error(error: &Error) -> Option<&DbError> {
    if let Error::Postgres(error) = error { error.as_db_error() } else { None }
}
