//! Turns what the home hands out into lines.

use std::collections::HashMap;
use std::io::{self, BufWriter, Write};
use std::sync::mpsc::Receiver;

use dedup_core::Key72;
use dedup_store::{Exported, ExportedId, ExportedRecord, KeptKey, RecordRow};

use crate::commands::memory_file::{End, Header, Id, RowKey, TableLine, VERSION, begin_line, hex};
use crate::commands::own_home::Scopes;

/// What the writer is told.
pub enum Told {
    /// Something to write.
    Some(Exported),
    /// That was all. Whoever is not told this does not end the file.
    Over,
}

/// What was left out.
#[derive(Debug, Default)]
pub struct Left {
    /// Open, released, issued.
    pub not_done: u64,
    /// Of topics that were deleted or begun anew since: nobody can ask for them.
    pub gone: u64,
}

/// The file under construction.
pub struct Writer<W: Write> {
    out: BufWriter<W>,
    home: String,
    secret_id: [u8; 8],
    scopes: Scopes,
    topics: HashMap<i32, String>,
    end: End,
    left: Left,
    is_full: bool,
}

impl<W: Write> Writer<W> {
    pub fn new(out: W, home: String, secret_id: [u8; 8], scopes: Scopes) -> Self {
        Self {
            out: BufWriter::with_capacity(1 << 20, out),
            home,
            secret_id,
            scopes,
            topics: HashMap::new(),
            end: End::default(),
            left: Left::default(),
            is_full: false,
        }
    }

    /// Writes until nothing more comes.
    pub fn write_all(mut self, receiver: &Receiver<Told>) -> io::Result<(End, Left, W)> {
        for told in receiver {
            match told {
                Told::Some(Exported::Begins { at_ms, topics, home }) => {
                    self.is_full = home.is_some();
                    let header = Header {
                        dedup_export: if self.is_full { VERSION } else { 1 },
                        source: home,
                        home: self.home.clone(),
                        secret_id: hex(&self.secret_id),
                        exported_at_ms: at_ms,
                        generations: topics.iter().map(|topic| (topic.name.clone(), topic.generation)).collect(),
                        groups: topics.iter().filter(|t| !t.groups.is_empty()).map(|t| (t.name.clone(), t.groups.clone())).collect(),
                        pinned: topics.iter().filter(|t| t.policies.pinned_region.is_some()).map(|t| t.name.clone()).collect(),
                    };
                    self.topics = topics.iter().map(|topic| (topic.id, topic.name.clone())).collect();
                    self.scopes.renew(topics).map_err(io::Error::other)?;
                    self.object(&header)?;
                }
                Told::Some(Exported::Records(records)) => {
                    for record in &records {
                        self.record(record)?;
                    }
                }
                Told::Some(Exported::Rows(lines)) => {
                    for line in &lines {
                        writeln!(self.out, "{line}")?;
                    }
                    self.end.rows += lines.len() as u64;
                    self.end.dedup_export_end += lines.len() as u64;
                }
                Told::Some(Exported::Entities(lines)) => {
                    for line in &lines {
                        writeln!(self.out, "{line}")?;
                    }
                    self.end.entities += lines.len() as u64;
                    self.end.dedup_export_end += lines.len() as u64;
                }
                Told::Over => {
                    let end = self.end.clone();
                    self.object(&end)?;
                }
            }
        }
        self.out.flush()?;
        let out = self.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok((self.end, self.left, out))
    }

    fn object(&mut self, object: &impl serde::Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, object)?;
        self.out.write_all(b"\n")
    }

    fn record(&mut self, record: &ExportedRecord) -> io::Result<()> {
        if !record.is_duplicate {
            return self.unfinished(record);
        }
        // The listed key of an event does not determine its digest.
        let is_event = |kept: &KeptKey| self.topics.get(&kept.topic).is_some_and(|topic| topic.starts_with("machine/"));
        let (id, n) = match (record.kept.as_ref().filter(|kept| !is_event(kept)), &record.id) {
            (Some(kept), id) => {
                let Some(topic) = self.topics.get(&kept.topic) else {
                    self.left.gone += 1;
                    return Ok(());
                };
                match self.scopes.digest(topic, &kept.group, &kept.key) {
                    // The digest has the topic's generation in it: only so is the key still what was remembered.
                    Ok(Some((_, digest))) if !is(id, &digest) => {
                        self.left.gone += 1;
                        return Ok(());
                    }
                    Ok(Some(_)) => (Id::Key { topic, group: &kept.group, key: &kept.key }, &mut self.end.keys),
                    // Of a prefix that this configuration gives to nobody, or to another home: whoever imports it could not take the key.
                    Ok(None) | Err(_) => plain(id, &mut self.end),
                }
            }
            (None, id) => plain(id, &mut self.end),
        };
        *n += 1;
        begin_line(&mut self.out, &id, record.first_seen_ms, record.expires_ms, record.failed)?;
        if self.is_full && record.has_result {
            self.out.write_all(b",\"has_result\":true")?;
        }
        if let Some(row) = record.row.as_ref().filter(|_| self.is_full) {
            self.out.write_all(b",\"row\":")?;
            serde_json::to_writer(&mut self.out, row)?;
        }
        self.end.dedup_export_end += 1;
        self.out.write_all(b"}\n")
    }

    /// Writes an open, released or just expired record as a table row. Its line must not look like that of a duplicate.
    fn unfinished(&mut self, record: &ExportedRecord) -> io::Result<()> {
        #[derive(serde::Serialize)]
        struct Row {
            #[serde(flatten)]
            row: RecordRow,
            #[serde(flatten)]
            key: RowKey,
        }
        let Some(row) = record.row.filter(|_| self.is_full) else {
            self.left.not_done += 1;
            return Ok(());
        };
        let key = |kept: &KeptKey| RowKey { topic_name: self.topics.get(&kept.topic).cloned(), key: Some(kept.key.clone()) };
        let row = Row { row, key: record.kept.as_ref().map(key).unwrap_or_default() };
        self.end.rows += 1;
        self.end.dedup_export_end += 1;
        self.object(&TableLine { table: "claims", row })
    }
}

fn plain<'e>(id: &ExportedId, end: &'e mut End) -> (Id<'static>, &'e mut u64) {
    match id {
        ExportedId::Digest(digest) => (Id::Digest(*digest), &mut end.digests),
        ExportedId::Short(key) => (Id::Short(*key), &mut end.short_digests),
    }
}

fn is(id: &ExportedId, digest: &dedup_core::Digest) -> bool {
    match id {
        ExportedId::Digest(other) => other == digest,
        ExportedId::Short(key) => *key == Key72::of(digest),
    }
}
