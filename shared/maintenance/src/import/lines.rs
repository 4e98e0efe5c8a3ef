//! Parses and validates the lines of an export, which `format.rs` describes. A restore is the import of a whole home's export with the same
//! secret. Only a restore imports table rows.

use std::collections::BTreeMap;
use std::io::{BufRead, Read as _};

use anyhow::{Context, bail, ensure};
use dedup_core::{Digest, FOREVER_MS, InboxReceipt, KeyDetails, Topic};
use serde_json::value::RawValue;

use super::restore::TableScope;
use super::{Bytes, Chunk, Parser};
use crate::format::{END, ENTITY, EndMarker, HEADER, Line, Outcome, RowKey, TABLE, TableLine, parse_digest, without_bom};
use crate::reader::{RecordId, RecordRow};
use crate::{KeyHasher, KeyRecord, Tier};

/// The latest time in a line. JSON parsers of any language read it exactly, and sums cannot overflow.
const MS_MAX: i64 = 1 << 53;
/// The longest line of a key.
pub const LINE_BYTES_MAX: u64 = 64 << 10;
/// The longest line of a state machine entity, a table row or the header.
pub(super) const ANY_LINE_BYTES_MAX: u64 = 64 << 20;
/// A chunk, and so a transaction, ends at this many entities and table rows, or once they exceed this many bytes.
const CHUNK_ROWS_MAX: usize = 500;
const CHUNK_ROW_BYTES_MAX: u64 = 4 << 20;

/// The meaning of a line.
enum ParsedLine {
    Key(KeyRecord),
    Entity(i32, String),
    Row {
        table: String,
        row: String,
    },
    /// A row of this table, which only a home with the exported home's name imports.
    HomeBound(String),
    /// It belongs to another home.
    Foreign,
    Expired,
    /// It has nothing to import, as with the header or the end marker.
    Other,
}

/// The settings of a restore.
pub struct RestoreSettings {
    pub tables: BTreeMap<String, TableScope>,
    /// The exported home has the name of this one.
    pub is_same_home: bool,
    /// `--into cold` was given: completed records go into an archive, the compact form of old keys, which drops their request ids.
    pub archives_done: bool,
    /// A key that is bound for the archive is skipped if it had expired by this time, on the home's clock. The time can lag the clock,
    /// because another home may have accepted the same key during a network partition. When that home reports it, the expired record is
    /// needed to detect the duplicate.
    pub drop_horizon_ms: i64,
}

/// Reads the lines of an export.
pub struct ExportParser {
    pub key_hasher: KeyHasher,
    /// The current time on the home's clock.
    home_ms: i64,
    /// `--into warm` was given: completed records become rows of `dedup.claims`.
    warm: bool,
    /// `None` unless the import restores a home's whole state.
    restore: Option<RestoreSettings>,
    /// Including the header and the end marker.
    expected_lines: u64,
    /// The number of the last line that was read.
    number: u64,
    /// The line of the end marker, once it has been read.
    end_line: Option<u64>,
}

impl Parser for ExportParser {
    fn parse(&mut self, mut file: Bytes, from: u64, tier: Tier, send: &mut dyn FnMut(Chunk) -> bool) -> anyhow::Result<()> {
        // `from` is where an interrupted import stopped. A restore ends by deleting the rows of earlier imports that it has not written
        // again, so a resumed one must read the whole file. Before `stored_until`, it skips only the keys, which are already stored.
        let (from, stored_until) = if self.restore.is_some() { (0, from) } else { (from, 0) };
        self.number = count_lines(&mut file, from)?;
        self.end_line = Some(self.expected_lines).filter(|end| self.number >= *end);
        let (mut chunk, mut text, mut row_bytes) = (Chunk { end: from, ..Chunk::default() }, Vec::new(), 0);
        while let Some((parsed, bytes)) = self.next(&mut file, &mut text)? {
            chunk.end += bytes;
            row_bytes += if matches!(parsed, ParsedLine::Entity(..) | ParsedLine::Row { .. }) { bytes } else { 0 };
            match parsed {
                ParsedLine::Key(key) if chunk.end > stored_until => chunk.keys.push(key),
                ParsedLine::Entity(machine, line) => {
                    chunk.entities.push((machine, line));
                    chunk.entity_lines.push(self.number);
                }
                ParsedLine::Row { table, row } => {
                    chunk.rows.push((table, row));
                    chunk.row_lines.push(self.number);
                }
                ParsedLine::HomeBound(table) => *chunk.skipped.needs_same_home.entry(table).or_default() += 1,
                ParsedLine::Foreign => chunk.skipped.foreign += 1,
                ParsedLine::Expired => chunk.skipped.expired += 1,
                ParsedLine::Key(_) | ParsedLine::Other => chunk.skipped.other += 1,
            }
            if chunk.is_full(tier) || chunk.entities.len() + chunk.rows.len() == CHUNK_ROWS_MAX || row_bytes > CHUNK_ROW_BYTES_MAX {
                row_bytes = 0;
                if !send(chunk.take()) {
                    return Ok(());
                }
            }
        }
        let found = self.end_line.unwrap_or(self.number);
        ensure!(
            self.end_line == Some(self.expected_lines),
            "line {found}: the export is incomplete or corrupt: expected {} lines, found {found}. Nothing was imported; copy or export it again",
            self.expected_lines,
        );
        send(chunk);
        Ok(())
    }

    fn check(&mut self, file: Bytes) -> anyhow::Result<()> {
        self.parse(file, 0, Tier::Warm, &mut |_| true)
    }
}

impl ExportParser {
    pub fn new(end: &EndMarker, key_hasher: KeyHasher, home_ms: i64, warm: bool, restore: Option<RestoreSettings>) -> Self {
        Self { key_hasher, home_ms, warm, restore, expected_lines: end.dedup_export_end.saturating_add(2), number: 0, end_line: None }
    }

    /// Returns the next line and its length, or `None` at the end.
    fn next(&mut self, file: &mut Bytes, text: &mut Vec<u8>) -> anyhow::Result<Option<(ParsedLine, u64)>> {
        text.clear();
        let bytes = file.take(ANY_LINE_BYTES_MAX + 1).read_until(b'\n', text).with_context(|| format!("line {}", self.number + 1))?;
        if bytes == 0 {
            return Ok(None);
        }
        self.number += 1;
        let parsed = self.decode(text).with_context(|| format!("line {}", self.number))?;
        Ok(Some((parsed, bytes as u64)))
    }

    fn decode(&mut self, line: &[u8]) -> anyhow::Result<ParsedLine> {
        let may_be_long = self.number == 1 || [ENTITY, TABLE].iter().any(|start| line.starts_with(start.as_bytes()));
        let bytes_max = if may_be_long { ANY_LINE_BYTES_MAX } else { LINE_BYTES_MAX };
        ensure!(line.len() as u64 <= bytes_max, "the line exceeds the limit of {} KiB", bytes_max >> 10);
        let line = if self.number == 1 { without_bom(line) } else { line };
        let text = std::str::from_utf8(line).context("invalid UTF-8")?;
        self.line(text.trim_end_matches(['\n', '\r']))
    }

    fn line(&mut self, text: &str) -> anyhow::Result<ParsedLine> {
        if self.end_line.is_some() {
            ensure!(text.trim().is_empty(), "unexpected data after the export's end marker");
            return Ok(ParsedLine::Other);
        }
        ensure!(!text.trim().is_empty(), "the line is blank; remove it");
        if text.starts_with(HEADER) && self.number == 1 {
            return Ok(ParsedLine::Other);
        }
        if text.starts_with(END) {
            self.end_line = Some(self.number);
            return Ok(ParsedLine::Other);
        }
        if text.starts_with(TABLE) {
            return self.table_row(text);
        }
        if text.starts_with(ENTITY) { self.entity(text) } else { self.record(text) }
    }

    fn entity(&self, text: &str) -> anyhow::Result<ParsedLine> {
        #[derive(serde::Deserialize)]
        struct Entity {
            machine: String,
            entity: Named,
        }
        #[derive(serde::Deserialize)]
        struct Named {
            name: String,
        }
        let Entity { machine, entity } = serde_json::from_str(text).context("invalid entity")?;
        let machine = self.key_hasher.topic(Topic::of_machine(&machine)?.as_str())?;
        Ok(if self.key_hasher.owns(machine, &entity.name) { ParsedLine::Entity(machine.id, text.to_owned()) } else { ParsedLine::Foreign })
    }

    fn table_row(&self, text: &str) -> anyhow::Result<ParsedLine> {
        let TableLine { table, row } = serde_json::from_str::<TableLine<'_, &RawValue>>(text).context("invalid table row")?;
        let Some(restore) = &self.restore else {
            ensure!(
                table != "claims",
                "this claim was exported with a different secret, so its work would run again here; set up this home with the exported \
                 home's DEDUP_SECRET, or export single topics with --topic"
            );
            return Ok(ParsedLine::Other);
        };
        let scope = restore.tables.get(table).with_context(|| format!("unknown table {table:?}; upgrade dedup"))?;
        let RowKey { topic_name, key } = serde_json::from_str(row.get()).context("invalid table row")?;
        if table == "claims" {
            serde_json::from_str::<RecordRow>(row.get()).context("invalid claim record")?;
            ensure!(!key.as_ref().is_some_and(|key| key.contains('\0')), "invalid claim record: the key contains a NUL character");
        }
        let topic = topic_name.and_then(|name| self.key_hasher.topic(&name).ok());
        // A home also holds the keys that it decided in place of other homes, so an import under the same name keeps foreign keys.
        Ok(match (scope, topic.zip(key)) {
            (TableScope::SameHome, _) if !restore.is_same_home => ParsedLine::HomeBound(table.to_owned()),
            (_, Some((topic, key))) if !restore.is_same_home && !self.key_hasher.may_own_claim(topic, &key) => ParsedLine::Foreign,
            _ => ParsedLine::Row { table: table.to_owned(), row: row.get().to_owned() },
        })
    }

    fn record(&mut self, text: &str) -> anyhow::Result<ParsedLine> {
        let line: Line<'_> = serde_json::from_str(text).context("invalid export record")?;
        let (topic, digest) = match (&line.topic, &line.group, &line.key, &line.digest) {
            (Some(topic), Some(group), Some(key), None) => match self.key_hasher.digest(topic, group, key)? {
                Some((topic, digest)) => (Some(topic), digest),
                None if self.restore.as_ref().is_some_and(|restore| restore.is_same_home) => {
                    bail!("the configuration gives this key of the exported home to another home; use the source's current [shards]")
                }
                None => return Ok(ParsedLine::Foreign),
            },
            (None, None, None, Some(digest)) => (None, self.digest(digest)?),
            _ => bail!("a record must have either topic, group and key, or only a digest"),
        };
        ensure!(line.expires_ms == FOREVER_MS || line.expires_ms <= MS_MAX, "expires_ms is too large; use \"forever\" for no expiry");
        // A restore puts the whole row back into `dedup.claims`, unless `--into cold` was given.
        if let Some(row) = line.row.filter(|_| self.restore.as_ref().is_some_and(|restore| !restore.archives_done)) {
            return Ok(ParsedLine::Row { table: "claims".to_owned(), row: serde_json::to_string(&row)? });
        }
        // Results are table rows, which only a restore imports.
        let has_result = line.has_result && self.restore.is_some();
        ensure!((0..=MS_MAX).contains(&line.first_seen_ms), "first_seen_ms is out of range; it must be in milliseconds since 1970");
        if line.expires_ms <= self.restore.as_ref().map_or(self.home_ms, |restore| restore.drop_horizon_ms) {
            return Ok(ParsedLine::Expired);
        }
        // The clock of the exported home may have been ahead.
        let (first_seen_ms, failed) = (line.first_seen_ms.min(self.home_ms), line.outcome == Outcome::Failed);
        let details = self.details(&line)?;
        Ok(ParsedLine::Key(KeyRecord { digest, expires_ms: line.expires_ms, first_seen_ms, topic, failed, has_result, details }))
    }

    /// Returns the record's fingerprint and inbox receipt. Only a restore imports them, because under another secret no payload would
    /// match its fingerprint.
    fn details(&self, line: &Line<'_>) -> anyhow::Result<KeyDetails> {
        let receipt = line.inbox_receipt.as_deref().map(|text| InboxReceipt::parse(text).context("inbox_receipt must be 16 hex digits"));
        let archived = KeyDetails::of_record(line.fingerprint, receipt.transpose()?, line.first_seen_ms);
        Ok(if self.restore.is_some() { line.row.map_or(archived, |row| row.details()) } else { KeyDetails::default() })
    }

    fn digest(&self, text: &str) -> anyhow::Result<Digest> {
        match parse_digest(text) {
            Some(RecordId::Digest(digest)) => Ok(digest),
            Some(RecordId::Short(_)) if self.warm => {
                bail!("a short (18-digit) digest of an archived record cannot be imported into the warm tier; use --into cold")
            }
            Some(RecordId::Short(key)) => Ok(key.lowest()),
            _ => bail!("digest must have 32 or 18 hexadecimal digits"),
        }
    }
}

/// Skips `bytes`, and counts their lines so that errors name the right one.
fn count_lines(input: &mut impl BufRead, bytes: u64) -> std::io::Result<u64> {
    let (mut left, mut lines) = (bytes, 0);
    while left > 0 {
        let buffer = input.fill_buf()?;
        let n = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        if n == 0 {
            break;
        }
        lines += buffer[..n].iter().filter(|b| **b == b'\n').count() as u64;
        input.consume(n);
        left -= n as u64;
    }
    Ok(lines)
}
