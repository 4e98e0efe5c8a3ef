//! Splits a stream into lines of bounded length.

use std::io::{self, Read};

use memchr::{memchr, memchr_iter, memchr2, memrchr};

use super::decode::Stream;
use super::invalid;

const READ_BYTES: usize = 256 << 10;
/// An input whose first line is this long and contains a CR uses CR as its line end.
const CR_PROBE_BYTES: usize = 32 << 10;
const NOT_TEXT: &str = "contains a NUL byte, so it is not UTF-8 text; for UTF-16 pass --encoding utf-16le or utf-16be, unpack an archive \
    first, save a spreadsheet as CSV, or pass --verbatim if the byte is data";

/// Whether a lone CR ends a line. LF and CRLF always do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineEnds {
    /// It does if the input has no LF before its last byte.
    Detect,
    /// It does if the first line ends with one.
    AsFirstLine,
    /// It never does, and is part of the line.
    Lf,
    /// It always does.
    Any,
}

/// The lines of a stream.
pub struct LineReader {
    source: Stream,
    buffer: Vec<u8>,
    /// The unread bytes are `buffer[start..end]`.
    start: usize,
    end: usize,
    /// `buffer[start..complete]` holds whole lines.
    complete: usize,
    is_ended: bool,
    ends: LineEnds,
    pub bytes_max: usize,
    /// Whether a NUL byte is data, rather than a sign of binary input.
    pub allows_nul: bool,
    /// Lines and bytes returned so far.
    pub lines: u64,
    pub bytes: u64,
}

impl LineReader {
    pub fn new(source: Stream, ends: LineEnds, bytes_max: usize) -> Self {
        Self {
            source,
            buffer: Vec::new(),
            start: 0,
            end: 0,
            complete: 0,
            is_ended: false,
            ends,
            bytes_max,
            allows_nul: false,
            lines: 0,
            bytes: 0,
        }
    }

    /// Returns whether the next call may have to wait for the source.
    pub fn may_wait(&self) -> bool {
        self.start >= self.complete && !self.is_ended
    }

    /// Appends the next line to `text`, with its terminator. Returns its length without the terminator, or `None` after the last line.
    pub fn append_to(&mut self, text: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let (length, with_end) = loop {
            if let Some(found) = self.find_line() {
                break found;
            }
            if self.end - self.start > self.bytes_max + 1 {
                return Err(self.too_long());
            }
            self.fill()?;
        };
        if length > self.bytes_max {
            return Err(self.too_long());
        }
        if with_end == 0 {
            return Ok(None);
        }
        let line = &self.buffer[self.start..self.start + with_end];
        if !self.allows_nul && memchr(0, line).is_some() {
            return Err(invalid(format!("line {} {NOT_TEXT}", self.lines + 1)));
        }
        text.extend_from_slice(line);
        self.start += with_end;
        self.lines += 1;
        self.bytes += with_end as u64;
        Ok(Some(length))
    }

    /// Returns whether the whole input has `count` lines, or a full buffer of unread bytes. Reads ahead as far as that takes.
    pub fn has_at_least(&mut self, count: u64) -> io::Result<bool> {
        while self.lines < count && self.end - self.start < READ_BYTES {
            let unread = &self.buffer[self.start..self.end];
            let line_ends = memchr_iter(b'\n', unread).count().max(memchr_iter(b'\r', unread).count());
            if self.lines + line_ends as u64 >= count {
                break;
            }
            if self.is_ended {
                return Ok(false);
            }
            self.fill()?;
        }
        Ok(true)
    }

    fn too_long(&self) -> io::Error {
        let limit =
            if self.bytes_max < 1 << 20 { format!("{} KiB", self.bytes_max >> 10) } else { format!("{} MiB", self.bytes_max >> 20) };
        invalid(format!("line {} exceeds the limit of {limit}", self.lines + 1))
    }

    /// Returns the next line's length without and with its terminator, or `None` if more input is needed.
    fn find_line(&mut self) -> Option<(usize, usize)> {
        if matches!(self.ends, LineEnds::Detect | LineEnds::AsFirstLine) {
            self.ends = self.detect_ends()?;
        }
        let unread = &self.buffer[self.start..self.end];
        let found = if self.ends == LineEnds::Any { memchr2(b'\n', b'\r', unread) } else { memchr(b'\n', unread) };
        let Some(at) = found else { return self.is_ended.then_some((unread.len(), unread.len())) };
        match (unread[at], unread.get(at + 1)) {
            (b'\n', _) => Some((at - usize::from(unread[..at].ends_with(b"\r")), at + 1)),
            (_, Some(b'\n')) => Some((at, at + 2)),
            (_, None) if !self.is_ended => None,
            _ => Some((at, at + 1)),
        }
    }

    fn detect_ends(&self) -> Option<LineEnds> {
        let unread = &self.buffer[self.start..self.end.min(self.start + CR_PROBE_BYTES)];
        let lf = memchr(b'\n', unread);
        let first_line = lf.map_or(unread, |at| &unread[..at.saturating_sub(1)]);
        let is_final = self.is_ended || unread.len() == CR_PROBE_BYTES;
        match (lf, first_line.contains(&b'\r')) {
            (Some(_), false) => Some(LineEnds::Lf),
            (Some(_), true) if self.ends == LineEnds::AsFirstLine => Some(LineEnds::Any),
            (Some(at), true) if at + 1 < unread.len() => Some(LineEnds::Lf),
            (_, has_cr) => is_final.then_some(if has_cr { LineEnds::Any } else { LineEnds::Lf }),
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        if self.buffer.len() < self.end + READ_BYTES {
            self.buffer.resize(self.end + READ_BYTES, 0);
        }
        let count = loop {
            match self.source.read(&mut self.buffer[self.end..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        self.end += count;
        self.is_ended = count == 0;
        let unread = &self.buffer[..self.end];
        let last = memrchr(b'\n', unread).or_else(|| memrchr(b'\r', &unread[..self.end.saturating_sub(1)]));
        self.complete = last.map_or(0, |at| at + 1);
        Ok(())
    }
}
