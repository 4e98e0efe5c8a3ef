//! The chunks in which an import's parser thread passes the parsed input file to the task that writes it to Postgres.

use std::collections::BTreeMap;

use tokio::sync::mpsc;

use super::Bytes;
use crate::{KeyRecord, Tier};

/// Chunks that may wait for the writer.
const CHUNKS_AHEAD: usize = 2;

/// The contents of consecutive lines.
#[derive(Default)]
pub struct Chunk {
    /// Completed keys.
    pub keys: Vec<KeyRecord>,
    /// The lines of state machine entities, each with its machine's number.
    pub entities: Vec<(i32, String)>,
    /// Table rows as JSON, each with its table, in the order of the file.
    pub rows: Vec<(String, String)>,
    /// The line number of each entity.
    pub entity_lines: Vec<u64>,
    /// The line number of each row.
    pub row_lines: Vec<u64>,
    /// The lines that are not imported.
    pub skipped: Skipped,
    /// The position in the file after the last line.
    pub end: u64,
}

impl Chunk {
    /// Whether it has enough keys for one write.
    pub fn is_full(&self, tier: Tier) -> bool {
        self.keys.len() >= if tier == Tier::Cold { 50_000 } else { 2_000 }
    }

    /// Returns its contents, and leaves an empty chunk at the same position.
    pub fn take(&mut self) -> Self {
        std::mem::replace(self, Self { end: self.end, ..Self::default() })
    }
}

/// Counts the lines that are not imported.
#[derive(Debug, Default)]
pub struct Skipped {
    /// Keys of other homes.
    pub foreign: u64,
    /// Keys whose window has ended.
    pub expired: u64,
    /// Blank lines, headers and end markers.
    pub other: u64,
    /// Rows that are skipped because only a home with the exported home's name imports them, by table.
    pub needs_same_home: BTreeMap<String, u64>,
}

impl Skipped {
    pub(super) fn add(&mut self, more: Self) {
        self.foreign += more.foreign;
        self.expired += more.expired;
        self.other += more.other;
        more.needs_same_home.into_iter().for_each(|(table, rows)| *self.needs_same_home.entry(table).or_default() += rows);
    }
}

/// Parses a file into chunks.
pub trait Parser: Send + 'static {
    /// Passes the lines after the first `from` bytes to `send`, while that returns true. `tier` decides the size of a chunk.
    fn parse(&mut self, file: Bytes, from: u64, tier: Tier, send: &mut dyn FnMut(Chunk) -> bool) -> anyhow::Result<()>;

    /// Parses the whole file and keeps nothing.
    fn check(&mut self, file: Bytes) -> anyhow::Result<()>;
}

/// Runs a parser on a thread of its own. An error is the last item.
pub(super) fn parse_ahead(mut parser: impl Parser, file: Bytes, from: u64, tier: Tier) -> mpsc::Receiver<anyhow::Result<Chunk>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = parser.parse(file, from, tier, &mut |chunk| sender.blocking_send(Ok(chunk)).is_ok()) {
            sender.blocking_send(Err(error)).ok();
        }
    });
    receiver
}
