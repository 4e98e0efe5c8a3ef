//! `dedup export`: writes a snapshot of a home in the export format (`format.rs`). A full export has the whole home. An export of one topic
//! has only its completed keys.
//!
//! A home stores each record under a digest, the hash of its key. It has the key itself only if the topic's `keep_key` says so.

use std::collections::HashMap;
use std::io::{self, BufWriter, Write};
use std::sync::mpsc::sync_channel;

pub use crate::format::EndMarker;
use crate::format::{Header, LineId, RowKey, TableLine, VERSION, begin_line, write_details};
use crate::reader::{OriginalKey, Page, Record, RecordId, RecordRow, SourceHome, read};
use crate::{Error, HomeTopic, KeyHasher, ReadScope, Session};

/// Pages that may wait for the output.
const PAGES_AHEAD: usize = 4;

/// What an export has written and skipped.
#[derive(Debug, Default)]
pub struct Summary {
    /// The counts in its last line.
    pub end: EndMarker,
    /// Records that are not completed, which the export of a single topic (format 1) omits.
    pub unfinished: u64,
    /// Records of deleted or forgotten topics, which no request can reach.
    pub unreachable: u64,
}

/// Why an export is incomplete. Its output then has no end marker.
#[derive(Debug)]
pub enum ExportError {
    /// The home could not be read.
    Home(Error),
    /// The output could not be written.
    Output(io::Error),
}

/// Writes the export on a thread of its own, and passes a complete one to `commit`. `key_hasher` computes the digests of keys. `scope` is
/// unrelated, and selects the topic and group to export. `progress` receives the number of records in each page.
pub async fn export<W: Write + Send + 'static>(
    home: &mut Session,
    key_hasher: KeyHasher,
    scope: &ReadScope,
    out: W,
    commit: fn(W) -> io::Result<()>,
    mut progress: impl FnMut(u64),
) -> Result<Summary, ExportError> {
    // The output may be a pipe that stalls for long, and the responses of Postgres then stay unread.
    let allow_stalls = home.client().batch_execute("SET tcp_user_timeout = 0 /* dedup: export */");
    allow_stalls.await.map_err(|error| ExportError::Home(error.into()))?;
    check_omissions(home, scope).await.map_err(ExportError::Home)?;
    let mut encoder = Encoder {
        out: BufWriter::with_capacity(1 << 20, out),
        home: home.name.clone(),
        secret_id: dedup_core::hex(&home.connection.secret_id()),
        is_full: scope.is_full(),
        key_hasher,
        topics: HashMap::new(),
        summary: Summary::default(),
    };
    let (sender, pages) = sync_channel(PAGES_AHEAD);
    let thread = std::thread::spawn(move || pages.into_iter().try_for_each(|page| encoder.page(page)).map(|()| encoder));
    let mut send = async move |page| {
        if let Page::Records(records) = &page {
            progress(records.len() as u64);
        }
        sender.send(page).map_err(|_| Error::Refused("the output is closed".into()))
    };
    let was_read = read(home, scope, &mut send).await;
    drop(send);
    // An output error comes first, because it also ends the read.
    let encoder = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(ExportError::Output)?;
    was_read.map_err(ExportError::Home)?;
    encoder.finish(commit).map_err(ExportError::Output)
}

/// Fails if an export of one topic would lose keys. Such an export omits keys that are held in doubt, and those of which only the digest is
/// stored.
async fn check_omissions(home: &Session, scope: &ReadScope) -> Result<(), Error> {
    let Some(topic) = scope.topic else { return Ok(()) };
    let sql = "SELECT held, keeps_keys FROM dedup.export_omissions_v1($1, $2) /* dedup: export */";
    let row = home.connection.client.query_one(sql, &[&topic, &scope.group]).await?;
    let cause = match (row.try_get::<_, Option<i64>>(0)?, row.try_get(1)?) {
        (_, false) => {
            "the topic does not have keep_key = \"always\", so its keys cannot be told from others; export without --topic".to_owned()
        }
        (None, _) => "`dedup migrate` has not finished; run it again".to_owned(),
        (Some(0), _) => return Ok(()),
        (Some(held), _) => format!(
            "the file would omit {held} held keys, so a home that imports it would run their work again; resolve them, or export without --topic"
        ),
    };
    Err(Error::Refused(format!("{cause}. Nothing was exported")))
}

/// Turns pages into lines.
struct Encoder<W: Write> {
    out: BufWriter<W>,
    home: String,
    secret_id: String,
    is_full: bool,
    key_hasher: KeyHasher,
    /// The names of topics by number.
    topics: HashMap<i32, String>,
    summary: Summary,
}

impl<W: Write> Encoder<W> {
    fn page(&mut self, page: Page) -> io::Result<()> {
        let (lines, count) = match page {
            Page::Start { at_ms, archived_until_ms, topics, home } => return self.header(at_ms, archived_until_ms, topics, home),
            Page::Records(records) => return records.iter().try_for_each(|record| self.record(record)),
            Page::Rows(lines) => (lines, &mut self.summary.end.rows),
            Page::Entities(lines) => (lines, &mut self.summary.end.entities),
        };
        *count += lines.len() as u64;
        lines.iter().try_for_each(|line| writeln!(self.out, "{line}"))
    }

    fn finish(mut self, commit: fn(W) -> io::Result<()>) -> io::Result<Summary> {
        let end = &mut self.summary.end;
        end.dedup_export_end = end.keys + end.digests + end.short_digests + end.entities + end.rows;
        write_line(&mut self.out, end)?;
        self.out.flush()?;
        commit(self.out.into_inner().map_err(io::IntoInnerError::into_error)?).map(|()| self.summary)
    }

    fn header(&mut self, at_ms: i64, archived_until_ms: Option<i64>, topics: Vec<HomeTopic>, home: SourceHome) -> io::Result<()> {
        let header = Header {
            dedup_export: if self.is_full { VERSION } else { 1 },
            source: self.is_full.then_some(home),
            home: self.home.clone(),
            secret_id: self.secret_id.clone(),
            exported_at_ms: at_ms,
            archived_until_ms,
            generations: topics.iter().map(|topic| (topic.name.clone(), topic.generation)).collect(),
            groups: topics.iter().filter(|t| !t.groups.is_empty()).map(|t| (t.name.clone(), t.groups.clone())).collect(),
            pinned: topics.iter().filter(|t| t.policies.pinned_region.is_some()).map(|t| t.name.clone()).collect(),
        };
        self.topics = topics.iter().map(|topic| (topic.id, topic.name.clone())).collect();
        self.key_hasher.renew(topics).map_err(io::Error::other)?;
        write_line(&mut self.out, &header)
    }

    fn record(&mut self, record: &Record) -> io::Result<()> {
        if !record.is_duplicate {
            return self.unfinished(record);
        }
        let Some(id) = identify(record, &self.topics, &mut self.key_hasher) else {
            self.summary.unreachable += 1;
            return Ok(());
        };
        match id {
            LineId::Key { .. } => self.summary.end.keys += 1,
            LineId::Digest(RecordId::Digest(_)) => self.summary.end.digests += 1,
            LineId::Digest(RecordId::Short(_)) => self.summary.end.short_digests += 1,
        }
        begin_line(&mut self.out, &id, record.first_seen_ms, record.expires_ms, record.failed)?;
        if self.is_full && record.has_result {
            self.out.write_all(b",\"has_result\":true")?;
        }
        match &record.row {
            _ if !self.is_full => {}
            Some(row) => {
                self.out.write_all(b",\"row\":")?;
                serde_json::to_writer(&mut self.out, row)?;
            }
            None => write_details(&mut self.out, record.details)?,
        }
        self.out.write_all(b"}\n")
    }

    /// Writes an open, released or just expired record as a table row, because an import takes a record's line for a completed key.
    fn unfinished(&mut self, record: &Record) -> io::Result<()> {
        #[derive(serde::Serialize)]
        struct Row {
            #[serde(flatten)]
            row: RecordRow,
            #[serde(flatten)]
            key: RowKey,
        }
        let Some(row) = record.row.filter(|_| self.is_full) else {
            self.summary.unfinished += 1;
            return Ok(());
        };
        let key = |stored: &OriginalKey| RowKey { topic_name: self.topics.get(&stored.topic).cloned(), key: Some(stored.key.clone()) };
        let row = Row { row, key: record.original_key.as_ref().map(key).unwrap_or_default() };
        self.summary.end.rows += 1;
        write_line(&mut self.out, &TableLine { table: "claims", row })
    }
}

/// Names a record by its key if an import can derive the digest from that. Returns `None` if its topic was deleted or forgotten.
fn identify<'a>(record: &'a Record, topics: &'a HashMap<i32, String>, key_hasher: &mut KeyHasher) -> Option<LineId<'a>> {
    let Some(OriginalKey { topic, group, key }) = &record.original_key else { return Some(LineId::Digest(record.id)) };
    let topic = topics.get(topic)?;
    // The stored key of a state machine event does not determine its digest.
    if topic.starts_with("machine/") {
        return Some(LineId::Digest(record.id));
    }
    match key_hasher.digest(topic, group, key) {
        // Forgetting a topic raises its generation, a counter that is part of the digest. Its older records then no longer match.
        Ok(Some((_, digest))) => record.id.matches(&digest).then_some(LineId::Key { topic, group, key }),
        // This configuration routes the key elsewhere, so an import would skip it.
        Ok(None) | Err(_) => Some(LineId::Digest(record.id)),
    }
}

fn write_line(out: &mut impl Write, object: &impl serde::Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, object)?;
    out.write_all(b"\n")
}
