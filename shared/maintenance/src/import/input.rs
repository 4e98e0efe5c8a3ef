//! Opens the input file of an import so that it can be read several times, and reads the header and end marker of an export.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Take, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::lines::ANY_LINE_BYTES_MAX;
use crate::format::{END, EndMarker, HEADER, Header, VERSION, without_bom};

/// The last line of an export is within this many bytes of its end.
const TAIL_BYTES: u64 = 64 << 10;
const COPY_BUFFER_BYTES: usize = 256 << 10;

/// Reads an input up to the end that it had when it was opened.
pub type Bytes = BufReader<Take<File>>;

/// An input that can be read more than once. Pipes and decoded input are copied to an unnamed temporary file.
pub struct Input {
    /// Its name in messages.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    file: File,
    /// `None` for a temporary copy.
    modified: Option<SystemTime>,
    /// Lets a later run recognize the same input and resume.
    identity: String,
}

impl Input {
    /// Takes the opened `path`, where `-` is standard input.
    pub fn new(name: String, file: File, path: &Path) -> anyhow::Result<Self> {
        let metadata = file.metadata().with_context(|| name.clone())?;
        // Files under /proc report a size of zero.
        if metadata.is_file() && metadata.len() > 0 && path != Path::new("-") {
            let modified = metadata.modified().with_context(|| name.clone())?;
            // Unlike the modification time, a copy cannot preserve the change time.
            let identity = format!("{}\0{modified:?}\0{}.{}", path.display(), metadata.ctime(), metadata.ctime_nsec());
            return Ok(Self { name, file, bytes: metadata.len(), modified: Some(modified), identity });
        }
        Self::copy_of(&name, file).with_context(|| format!("cannot copy {name} to a temporary file"))
    }

    /// Copies a stream to a temporary file. Its checksum identifies it.
    pub fn copy_of(name: &str, mut stream: impl Read) -> io::Result<Self> {
        let (mut file, mut sum, mut bytes, mut buffer) = (tempfile::tempfile()?, Sha256::new(), 0, vec![0; COPY_BUFFER_BYTES]);
        let mut line_start = 0;
        loop {
            let part = match stream.read(&mut buffer) {
                Ok(0) => {
                    return Ok(Self { name: name.to_owned(), file, bytes, modified: None, identity: dedup_core::hex(&sum.finalize()) });
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => &buffer[..read?],
            };
            // A small gzip file could otherwise fill the disk with one line.
            match part.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')) {
                Some(end) => line_start = bytes + end as u64,
                None if bytes - line_start > ANY_LINE_BYTES_MAX => {
                    return Err(io::Error::other(format!("a line exceeds the limit of {} KiB", ANY_LINE_BYTES_MAX >> 10)));
                }
                None => {}
            }
            file.write_all(part)?;
            sum.update(part);
            bytes += part.len() as u64;
        }
    }

    /// Starts at the beginning. Readers share one file position, so only one may be in use.
    pub fn read(&self) -> anyhow::Result<Bytes> {
        let mut file = self.file.try_clone().with_context(|| self.name.clone())?;
        file.rewind().with_context(|| self.name.clone())?;
        Ok(BufReader::with_capacity(1 << 20, file.take(self.bytes)))
    }

    /// Fails if the file has been written to since it was opened, because lines may then be missing or cut.
    pub fn check_unchanged(&self) -> anyhow::Result<()> {
        let Some(modified) = self.modified else { return Ok(()) };
        let metadata = self.file.metadata().with_context(|| self.name.clone())?;
        let is_unchanged = metadata.len() == self.bytes && metadata.modified().ok() == Some(modified);
        ensure!(is_unchanged, "{}: the file changed during the import; import it again once it is complete", self.name);
        Ok(())
    }

    /// Whether it begins with the header of an export.
    pub fn is_export(&self) -> anyhow::Result<bool> {
        let mut start = Vec::new();
        self.read()?.take(TAIL_BYTES).read_to_end(&mut start).with_context(|| self.name.clone())?;
        Ok(without_bom(&start).starts_with(HEADER.as_bytes()))
    }

    /// Identifies an import of this input with these options.
    pub(super) fn import_id(&self, topic_and_group: Option<(&str, &str)>, options: &str) -> Uuid {
        // The leading 2 is the version of the tables that hold an unfinished import's keys, so that no import resumes from another format.
        let sum = Sha256::digest(format!("2{topic_and_group:?}\0{options}\0{}\0{}", self.identity, self.bytes));
        Uuid::from_bytes(std::array::from_fn(|index| sum[index]))
    }

    /// Reads the first and the last line of an export.
    pub(super) fn header_and_end(&self) -> anyhow::Result<(Header, EndMarker)> {
        let (mut line, mut file) = (Vec::new(), &self.file);
        self.read()?.take(ANY_LINE_BYTES_MAX + 1).read_until(b'\n', &mut line)?;
        ensure!(line.len() as u64 <= ANY_LINE_BYTES_MAX, "line 1: the line exceeds the limit of {} KiB", ANY_LINE_BYTES_MAX >> 10);
        let header: Header = serde_json::from_slice(without_bom(&line)).context("line 1 is not a valid export header")?;
        ensure!(
            (1..=VERSION).contains(&header.dedup_export),
            "the export has format {}, but this version reads formats 1 to {VERSION}; upgrade dedup",
            header.dedup_export
        );
        ensure!(header.dedup_export == 1 || header.source.is_some(), "line 1 is not a valid export header: missing field `source`");
        file.seek(SeekFrom::Start(self.bytes.saturating_sub(TAIL_BYTES)))?;
        let mut tail = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut tail)?;
        let tail = String::from_utf8_lossy(&tail);
        // The parser names any line that follows the marker.
        if let Some(Ok(end)) = tail.lines().rfind(|line| line.starts_with(END)).map(serde_json::from_str) {
            return Ok((header, end));
        }
        bail!(
            "line {}: the export is truncated: its end marker is missing or invalid. Nothing was imported; copy or export the file again",
            self.count_lines()?
        )
    }

    fn count_lines(&self) -> anyhow::Result<u64> {
        let (mut file, mut lines) = (self.read()?, 0);
        while file.skip_until(b'\n')? > 0 {
            lines += 1;
        }
        Ok(lines)
    }
}
