//! Copies a snapshot of one home (the source) straight into others (the targets). `dedup reshard` uses it to move a prefix to new homes,
//! and `dedup recover` to refill a restored one.

use futures_util::future::try_join_all;
use uuid::Uuid;

use crate::format::TableLine;
use crate::reader::{Page, ReadScope, Record, RecordId, read};
use crate::writer::{ChangedDigests, KeySource, KeyWriter, Rows, write_rows, write_topics};
use crate::{Error, KeyRecord, Session, Tier};

/// Why a home is copied.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// The targets are new, and get the source's topics too.
    Move,
    /// `dedup recover` refills a target that was restored from a backup older than a move. The string is that `PrefixMove` as JSON.
    Refill(&'a str),
}

/// Copies the whole home. Each target stores the archived (old, compacted) keys as an import would, under the import id `id`. `progress`
/// receives the number of records, state machine entities and table rows so far.
pub async fn copy(
    source: &mut Session,
    targets: &mut [Session],
    id: Uuid,
    purpose: Purpose<'_>,
    mut progress: impl FnMut(u64),
) -> Result<(), Error> {
    let mut writers = try_join_all(targets.iter().map(|target| KeyWriter::open(target, id, Tier::Cold))).await?;
    let (mut key_source, mut copied, no_changes) = (KeySource::default(), 0, ChangedDigests::default());
    let mut write = async |page| {
        let (lines, archived) = match page {
            Page::Start { archived_until_ms, home, .. } => {
                key_source.seen_until_ms = archived_until_ms;
                if matches!(purpose, Purpose::Move) {
                    write_topics(targets, home.topics.get(), "[]", home.epoch).await?;
                }
                return Ok(());
            }
            Page::Records(records) => {
                (records.iter().filter_map(claims_row_line).collect(), records.iter().filter_map(archived_key).collect())
            }
            Page::Rows(lines) | Page::Entities(lines) => (lines, Vec::new()),
        };
        let rows = match purpose {
            Purpose::Move => Rows::Moved { changes: &no_changes, lines: &lines },
            Purpose::Refill(missed) => Rows::Refilled { missed, lines: &lines },
        };
        try_join_all(targets.iter().map(|target| write_rows(target, rows))).await?;
        try_join_all(targets.iter_mut().zip(&mut writers).map(|(target, writer)| writer.write(target, &archived, 0))).await?;
        copied += (lines.len() + archived.len()) as u64;
        progress(copied);
        Ok(())
    };
    read(source, &ReadScope::default(), &mut write).await?;
    try_join_all(targets.iter_mut().zip(writers).map(|(target, writer)| writer.finish(target, key_source))).await.map(drop)
}

fn claims_row_line(record: &Record) -> Option<String> {
    Some(serde_json::to_string(&TableLine { table: "claims", row: record.row? }).expect("a row can be written as JSON"))
}

fn archived_key(record: &Record) -> Option<KeyRecord> {
    let Record { id: RecordId::Short(key), first_seen_ms, expires_ms, failed, has_result, details, .. } = *record else { return None };
    Some(KeyRecord { digest: key.lowest(), expires_ms, first_seen_ms, topic: None, failed, has_result, details })
}
