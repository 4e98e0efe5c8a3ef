//! Imports a list of keys, or the export of a home. An interrupted import resumes when it is repeated.
//!
//! Completed keys go into one new archive, the compact form of old keys (the cold tier), or into the current segment, a partition of
//! `dedup.claims` (the warm tier). Keys for an archive are first collected in a staging table, and take effect only at the end.

mod checks;
mod chunk;
mod damage;
mod input;
mod lines;
mod restore;
mod resume;

use anyhow::Context;
use tokio::task::spawn_blocking;
use uuid::Uuid;

pub use self::checks::check_for_keys;
pub use self::chunk::{Chunk, Parser, Skipped};
pub use self::input::{Bytes, Input};
pub use self::lines::LINE_BYTES_MAX;
use self::lines::{ExportParser, RestoreSettings};
pub use self::resume::Dependencies;
use crate::format::{EndMarker, Header};
use crate::reader::SourceHome;
use crate::writer::{KeySource, KeyWriter, Restore, Rows, write_rows};
use crate::{Error, KeyHasher, Session, Tier};

/// The progress of an import.
#[derive(Debug)]
pub enum Event {
    /// Something that the operator should know.
    Note(String),
    /// The progress of an earlier run had to be discarded.
    StartingOver,
    /// Writing begins after this many bytes of the input, which an earlier run has written.
    Started(u64),
    /// This many more keys have been written.
    Keys(u64),
    /// The whole input has been read.
    InputEnded,
}

/// What an import has done.
#[derive(Debug, Default)]
pub struct Summary {
    /// Keys that this run has written.
    pub keys: u64,
    /// Distinct keys in the archive, or new keys in the segment.
    pub new_keys: u64,
    /// State machine entities that were read, and those that were written.
    pub entities: (u64, u64),
    /// Table rows that were read, and those that the home holds now.
    pub rows: (u64, u64),
    /// The lines that were not imported.
    pub skipped: Skipped,
    /// After a restore, the rows of earlier imports that the export no longer had.
    pub removed: Option<u64>,
    /// Why the home still rejects requests, after this database has imported an export of the one that it replaces.
    pub suspended: Option<String>,
}

/// One import.
pub struct Import<'a> {
    /// The home that receives the records.
    pub home: &'a mut Session,
    /// The file.
    pub input: &'a Input,
    /// Where completed keys go. The default is the cold tier, but in a restore, each record then stays in the tier that it had.
    pub tier: Option<Tier>,
    /// Progress callback.
    pub report: &'a mut dyn FnMut(Event),
}

impl Import<'_> {
    /// Imports the keys of a topic and group. `options` describes the settings of the parser, so that only a run with the same ones
    /// resumes.
    pub async fn keys(
        mut self,
        mut parser: impl Parser,
        dependencies: Dependencies,
        topic_and_group: (&str, &str),
        options: &str,
    ) -> anyhow::Result<Summary> {
        if self.is_warm() {
            parser = self.check(parser).await?;
        }
        let id = self.input.import_id(Some(topic_and_group), &format!("{}{options}", self.is_warm()));
        let summary = self.write(id, &dependencies, parser, KeySource::default()).await?;
        dependencies.verify(self.home).await.map(|()| summary)
    }

    /// Imports an export. If it has a home's full state and the same secret, that is a restore, which also imports topics and table rows.
    pub async fn export(mut self, key_hasher: KeyHasher) -> anyhow::Result<Summary> {
        let (header, end) = &self.input.header_and_end().with_context(|| self.input.name.clone())?;
        let source = header.source.as_ref().filter(|_| checks::is_restorable(header, self.home.connection.secret_id()));
        let mut parser = self.validate_export(header, end, source, key_hasher).await?;
        // The new archive must record when its newest key was first seen, and the lines of archived keys (`short_digests`) do not say.
        // Files from releases up to 0.3.0 have no `archived_until_ms` either, so the time of the export is the upper bound.
        let seen_until_ms = header.archived_until_ms.or((end.short_digests > 0).then_some(header.exported_at_ms));
        let mut key_source = KeySource { seen_until_ms, restore: None };
        // With an export of the same home and deployment, this database replaces the exported one. It takes over its ownership map, the
        // record of each home's prefixes and progress. A copy made by `dedup recover --as-copy` is another deployment: its progress would
        // make the original's homes look outdated, and they would reject requests.
        let deployment = self.home.deployment().await?;
        let is_same_deployment = |source: &&SourceHome| *source.deployment.as_ref().unwrap_or(&header.secret_id) == deployment;
        let replaced = source.filter(|_| header.home == self.home.name).filter(is_same_deployment);
        if replaced.is_some() {
            restore::begin_replacement(self.home).await?;
        }
        if let Some(source) = source {
            let started = restore::begin(self.home, header, source, false).await?;
            for topic in &started.kept_topics {
                self.note(format!("{topic} is defined differently here than in the export; keeping the existing definition"));
            }
            parser.key_hasher.renew(started.topics)?;
            key_source.restore = Some(started.restore);
        }
        let names: Vec<&String> = header.generations.keys().collect();
        self.home.client().execute("SELECT dedup.add_legacy_topics_v1($1) /* dedup: import */", &[&names]).await?;
        let topics = header.generations.keys().filter_map(|topic| parser.key_hasher.topic(topic).ok());
        let dependencies = Dependencies::of_export(topics, parser.key_hasher.table());
        // In a full export, `--into cold` archives more lines than the default does, so neither may resume the other's import.
        let options = if header.source.is_some() { format!("{:?}", self.tier) } else { self.is_warm().to_string() };
        let mut summary = self.write(self.input.import_id(None, &options), &dependencies, parser, key_source).await?;
        if let Some(restore) = key_source.restore {
            summary.removed = Some(restore::end(self.home, restore).await?);
        }
        dependencies.verify(self.home).await?;
        if let Some(source) = replaced
            && let Some(suspended) = restore::end_replacement(self.home, source, header.exported_at_ms).await?
        {
            summary.suspended = Some(suspended);
        }
        Ok(summary)
    }

    /// Validates an export, and writes nothing. `source` is set for a restore, which is validated against the topics that the home would
    /// have afterwards. A dry run of `restore::begin` returns these.
    async fn validate_export(
        &mut self,
        header: &Header,
        end: &EndMarker,
        source: Option<&SourceHome>,
        mut key_hasher: KeyHasher,
    ) -> anyhow::Result<ExportParser> {
        let (is_same_home, is_warm) = (header.home == self.home.name, self.is_warm());
        if let Some(source) = source {
            let state = self.home.home_state().await?;
            checks::check_for_export(&state, key_hasher.table(), source)?;
            if !is_same_home {
                checks::check_in_service(&state)?;
            }
            key_hasher.renew(restore::begin(self.home, header, source, true).await.map_err(damage::in_header)?.topics)?;
        }
        checks::check_digests(header, end, is_warm, self.home.connection.secret_id(), &key_hasher, self.report)?;
        let (tables, drop_horizon_ms) = (restore::importable_tables(self.home).await?, self.home.connection.times().await?.horizon_ms);
        let restore_settings =
            source.map(|_| RestoreSettings { tables, is_same_home, archives_done: self.tier == Some(Tier::Cold), drop_horizon_ms });
        let parser = ExportParser::new(end, key_hasher, self.home.connection.times().await?.now_ms, is_warm, restore_settings);
        // Keys for an archive take effect only at the end, so a file with nothing else needs no separate pass over its lines.
        if !(is_warm || source.is_some() || end.entities > 0) {
            return Ok(parser);
        }
        let parser = damage::check_lines(self.home, parser, self.input.read()?).await?;
        self.input.check_unchanged().map(|()| parser)
    }

    /// Parses the whole file. Warm keys take effect as they are written, so the whole file must be valid before the first one is.
    async fn check<P: Parser>(&self, mut parser: P) -> anyhow::Result<P> {
        let file = self.input.read()?;
        let parser = spawn_blocking(move || parser.check(file).map(|()| parser)).await??;
        self.input.check_unchanged().map(|()| parser)
    }

    async fn write(
        &mut self,
        id: Uuid,
        dependencies: &Dependencies,
        parser: impl Parser,
        key_source: KeySource,
    ) -> anyhow::Result<Summary> {
        let tier = self.tier.unwrap_or(Tier::Cold);
        if dependencies.begin(self.home, id, tier).await? {
            (self.report)(Event::StartingOver);
        }
        let (mut writer, mut summary) = (KeyWriter::open(self.home, id, tier).await?, Summary::default());
        (self.report)(Event::Started(writer.resume_at));
        let mut chunks = chunk::parse_ahead(parser, self.input.read()?, writer.resume_at, tier);
        while let Some(chunk) = chunks.recv().await {
            let chunk = self.discard_if_rejected(&writer, chunk).await?;
            self.write_rows(&chunk, key_source.restore, &mut summary).await.map_err(|error| damage::in_chunk(error, &chunk))?;
            // A resumed restore passes over the staged keys again, and must not move the recorded position back.
            writer.write(self.home, &chunk.keys, chunk.end.max(writer.resume_at)).await?;
            summary.keys += chunk.keys.len() as u64;
            summary.skipped.add(chunk.skipped);
            (self.report)(Event::Keys(chunk.keys.len() as u64));
        }
        (self.report)(Event::InputEnded);
        if tier == Tier::Cold {
            self.discard_if_rejected(&writer, self.input.check_unchanged()).await?;
        }
        summary.new_keys = writer.finish(self.home, key_source).await?;
        Ok(summary)
    }

    async fn write_rows(&self, chunk: &Chunk, restore: Option<Restore>, summary: &mut Summary) -> Result<(), Error> {
        for rows in chunk.rows.chunk_by(|(a, _), (b, _)| a == b) {
            let (Some(restore), Some((table, _))) = (restore, rows.first()) else { continue };
            let rows: Vec<&str> = rows.iter().map(|(_, row)| row.as_str()).collect();
            summary.rows.0 += rows.len() as u64;
            summary.rows.1 += write_rows(self.home, Rows::Restored { restore, table, rows: &rows }).await?;
        }
        summary.entities.0 += chunk.entities.len() as u64;
        summary.entities.1 += write_rows(self.home, Rows::Entities { restore, lines: &chunk.entities }).await?;
        Ok(())
    }

    /// Drops the staged keys if `read` failed. The corrected input gets another import id, so no run would ever resume with them.
    async fn discard_if_rejected<T>(&self, writer: &KeyWriter, read: anyhow::Result<T>) -> anyhow::Result<T> {
        if read.is_err() {
            writer.discard_staged(self.home).await.ok();
        }
        read
    }

    fn is_warm(&self) -> bool {
        self.tier == Some(Tier::Warm)
    }

    fn note(&mut self, text: String) {
        (self.report)(Event::Note(text));
    }
}
