//! Reads keys from lines, JSON Lines, CSV and TSV, for `dedup import` and `dedup filter`.
//!
//! A record is one line, or one table row, which can span lines. Values stay text, and memory is bounded by the longest record.
//!
//! A misread key would not match the one that consumers send. The submodules therefore reject or warn about likely accidents, such as ids
//! that a spreadsheet has rounded, or the header of a concatenated file. `--verbatim` accepts such keys as written.

mod bad;
mod decode;
mod decoration;
mod entry;
mod escapes;
mod fields;
mod header;
mod joined;
mod lines;
mod options;
mod plain;
mod pointer;
mod sniff;
mod spreadsheet;
mod suspicious;
mod table;

use std::io;

pub use self::bad::LineError;
pub use self::decode::{Stream, decode};
use self::entry::Entry;
use self::fields::Fields;
use self::header::FirstRow;
use self::lines::{LineEnds, LineReader};
use self::options::Escape;
pub use self::options::FormatArgs;
use self::plain::PlainLines;
use self::pointer::Pointer;
pub use self::sniff::reject_table;
use self::table::Table;
use crate::input::without_bom;

/// The longest record that either command reads.
pub const RECORD_BYTES_MAX: usize = 16 << 20;
const JSON_ARRAY_ADVICE: &str = "convert a JSON array to JSON Lines first, for example with jq -c '.[]'";

/// The columns, or JSON fields, that `dedup import` reads besides the key.
#[derive(Debug, Clone, Default)]
pub struct ExtraColumns {
    pub group: Option<String>,
    pub time: Option<String>,
}

/// The kind of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordKind {
    /// It has a key, which is in [`Reader::entry`].
    Entry,
    /// A table's header, with the lines before it.
    Header,
    /// A line without data in a table or in JSON Lines. In plain lines, a blank line is an entry.
    Blank,
    /// It has no usable key.
    Bad(LineError),
}

/// The input's format. A table is `TableStart` until its delimiter and columns are known.
enum InputFormat {
    Lines(PlainLines),
    Json { key: Pointer, group: Option<Pointer>, time: Option<Pointer> },
    TableStart(Box<FormatArgs>, ExtraColumns),
    Table(Box<Table>),
}

/// The records of an input.
pub struct Reader {
    lines: LineReader,
    input_format: InputFormat,
    /// The current record as written, with its line ends.
    pub text: Vec<u8>,
    /// The number of its first line, from 1.
    pub line: u64,
    /// Its key, group and time.
    pub entry: Entry,
}

impl Reader {
    /// Reads `source`, which [`decode()`] has turned into UTF-8. `bytes_max` limits the size of a record.
    pub fn new(source: Stream, format: &FormatArgs, extra: &ExtraColumns, bytes_max: usize) -> Self {
        let field = |name: &String| Pointer::parse(name).unwrap_or_else(|_| Pointer::field(name));
        let (input_format, ends) = match &format.key {
            Some(key) => (
                InputFormat::Json { key: key.clone(), group: extra.group.as_ref().map(field), time: extra.time.as_ref().map(field) },
                LineEnds::Detect,
            ),
            None if format.key_column.is_empty() => (InputFormat::Lines(PlainLines::new(format.escape)), LineEnds::Detect),
            None => {
                // MySQL does not escape a CR in a value.
                let ends = if format.escape == Some(Escape::Backslash) { LineEnds::Lf } else { LineEnds::AsFirstLine };
                (InputFormat::TableStart(Box::new(format.clone()), extra.clone()), ends)
            }
        };
        let mut lines = LineReader::new(source, ends, bytes_max);
        lines.allows_nul = format.verbatim;
        let reader = Self { lines, input_format, text: Vec::new(), line: 0, entry: Entry::new(format) };
        if format.selects_field() { reader.strict() } else { reader }
    }

    /// Rejects every line whose key looks damaged, even a rare one. This suits input that consists of keys, unlike the lines of a log.
    pub fn strict(mut self) -> Self {
        self.entry.checks.suspicious.is_strict = true;
        self
    }

    /// Returns whether [`Reader::advance`] may have to wait for the source.
    pub fn may_wait(&self) -> bool {
        self.lines.may_wait()
    }

    /// Returns the number of bytes up to the end of the current record.
    pub fn position(&self) -> u64 {
        self.lines.bytes
    }

    /// Moves to the next record. An error of kind `InvalidData` explains why the rest of the input cannot be read.
    pub fn advance(&mut self) -> io::Result<Option<RecordKind>> {
        self.line = self.lines.lines + 1;
        self.text.clear();
        self.entry.key.clear();
        self.entry.group.clear();
        self.entry.time.clear();
        self.entry.padding.value = None;
        let content = match &mut self.input_format {
            InputFormat::TableStart(format, extra) => match header::read_start(&mut self.lines, &mut self.text, format, extra)? {
                FirstRow::Empty => return Ok(None),
                FirstRow::Header(table) => {
                    self.input_format = InputFormat::Table(Box::new(table));
                    Ok(RecordKind::Header)
                }
                FirstRow::Data(mut table) => {
                    let content = table.read(&self.text, self.line, &mut self.entry);
                    self.input_format = InputFormat::Table(Box::new(table));
                    content
                }
            },
            InputFormat::Table(table) => match read_row(&mut self.lines, &mut self.text, std::slice::from_mut(&mut table.fields))? {
                None => return Ok(None),
                Some(Row { is_blank: true }) => Ok(RecordKind::Blank),
                Some(_) => table.read(&self.text, self.line, &mut self.entry),
            },
            InputFormat::Json { key, group, time } => {
                let Some(length) = self.lines.append_to(&mut self.text)? else { return Ok(None) };
                read_json(without_bom(&self.text[..length]), key, group.as_ref(), time.as_ref(), &mut self.entry)
            }
            InputFormat::Lines(plain) => {
                let Some(length) = self.lines.append_to(&mut self.text)? else { return Ok(None) };
                let line = &self.text[..length];
                plain.read(
                    if self.line > 1 && self.entry.checks.is_verbatim { line } else { without_bom(line) },
                    self.line,
                    &mut self.entry,
                )
            }
        };
        let content = if self.entry.checks.is_verbatim { content } else { joined::check_encoding(&self.text).and(content) };
        let padded = self
            .entry
            .padding
            .value
            .as_ref()
            .filter(|_| !self.entry.checks.is_verbatim && !matches!(self.input_format, InputFormat::Lines(_)));
        let content = content.and_then(|content| padded.map_or(Ok(content), |value| Err(padding_error(value))));
        match (content, self.check_suspicious()?) {
            (Err(bad @ LineError::SecondHeader { line }), _) => Err(invalid(format!("line {line}: {bad}"))),
            (Err(LineError::Unreadable(cause)), _) => Err(invalid(format!("line {}: {cause}", self.line))),
            (_, Some(bad)) | (Err(bad), None) => Ok(Some(RecordKind::Bad(bad))),
            (Ok(content), None) => Ok(Some(content)),
        }
    }

    /// Checks a key that the caller has taken from the current record.
    pub fn check_key(&mut self, key: &[u8]) -> anyhow::Result<()> {
        self.entry.checks.check(key)?;
        self.check_suspicious()?.map_or(Ok(()), |bad| Err(bad.into()))
    }

    fn check_suspicious(&mut self) -> io::Result<Option<LineError>> {
        self.entry.checks.suspicious.evaluate(self.line, &mut self.lines)
    }

    /// Fails if the input as a whole suggests that keys were misread. Otherwise returns the remaining warnings.
    pub fn finish(&self) -> io::Result<Vec<String>> {
        if !self.entry.checks.is_verbatim {
            let of_lines = if let InputFormat::Lines(plain) = &self.input_format { plain.warnings() } else { Default::default() };
            if let Some(cause) =
                of_lines.into_iter().chain([self.entry.padding.warning(), self.entry.checks.rounding.warning()]).flatten().next()
            {
                return Err(invalid(format!("{}, or pass --verbatim to use the keys as written", cause.trim_start_matches("warning: "))));
            }
        }
        Ok(self.warnings(false))
    }

    /// Returns the warnings about the records so far. With `allows_indentation`, white space around plain lines causes a warning only if
    /// every line has it.
    pub fn warnings(&self, allows_indentation: bool) -> Vec<String> {
        let (of_format, is_indented) = match &self.input_format {
            InputFormat::Lines(plain) => (plain.warnings(), allows_indentation && plain.has_unpadded_line()),
            InputFormat::Table(table) => ([table.warning(), None], false),
            _ => Default::default(),
        };
        of_format
            .into_iter()
            .chain([self.entry.padding.warning().filter(|_| !is_indented), self.entry.checks.rounding.warning()])
            .flatten()
            .chain(self.entry.checks.suspicious.warnings())
            .collect()
    }
}

/// Reads the key, group and time of one JSON line into `entry`.
fn read_json(
    line: &[u8],
    key: &Pointer,
    group: Option<&Pointer>,
    time: Option<&Pointer>,
    entry: &mut Entry,
) -> Result<RecordKind, LineError> {
    if line.trim_ascii().is_empty() {
        return Ok(RecordKind::Blank);
    }
    let text = key
        .text_in(line)
        .map_err(|bad| if line.starts_with(b"[") { LineError::row(format!("{bad}; {JSON_ARRAY_ADVICE}")) } else { bad })?;
    entry.checks.check(text.as_bytes())?;
    entry.key.extend_from_slice(entry.padding.apply(&text).as_bytes());
    let other = |pointer: &Pointer, option: &str| match pointer.raw_in(line)? {
        Some("null") => Ok(String::new()),
        _ => pointer.text_in(line).map(String::from).map_err(|_| LineError::row(format!("there is no string or number at {option}"))),
    };
    if let Some(group) = group {
        entry.group.push_str(entry.padding.apply(&other(group, "--group-column")?));
    }
    if let Some(time) = time {
        entry.time = other(time, "--time-column")?;
    }
    Ok(RecordKind::Entry)
}

fn padding_error(value: &str) -> LineError {
    LineError::ambiguous(format!(
        "{} begins or ends with white space; pass --trim to remove it, or --verbatim to keep it",
        quoted(value.as_bytes())
    ))
}

struct Row {
    is_blank: bool,
}

/// Appends the lines of one table row to `text`, until each of `candidates` (one parser per possible delimiter) has a complete row.
fn read_row(lines: &mut LineReader, text: &mut Vec<u8>, candidates: &mut [Fields]) -> io::Result<Option<Row>> {
    let (first_line, row_start) = (lines.lines + 1, text.len());
    candidates.iter_mut().for_each(Fields::clear);
    // One bit for each candidate that needs another line.
    let mut open: u8 = (1 << candidates.len()) - 1;
    while open != 0 {
        let start = text.len();
        let length = lines.append_to(text)?;
        if length.is_none() && start == row_start {
            return Ok(None);
        }
        let Some(length) = length.filter(|_| text.len() - row_start <= lines.bytes_max) else {
            return Err(invalid(format!("line {first_line}: a quoted field is not closed; check --delimiter, --escape and --quote")));
        };
        let line = without_bom(&text[start..start + length]);
        if start == row_start && line.is_empty() {
            return Ok(Some(Row { is_blank: true }));
        }
        for (index, fields) in candidates.iter_mut().enumerate() {
            if open & (1 << index) != 0 && fields.push_line(line) {
                open &= !(1 << index);
            }
        }
    }
    Ok(Some(Row { is_blank: false }))
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Quotes the start of a value for a message, without control characters.
pub fn quoted(value: &[u8]) -> String {
    const CHARS_MAX: usize = 100;
    let text = String::from_utf8_lossy(value);
    let ellipsis = if text.chars().nth(CHARS_MAX).is_some() { "…" } else { "" };
    let visible = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() };
    format!("\"{}{ellipsis}\"", text.chars().take(CHARS_MAX).map(visible).collect::<String>())
}

#[cfg(test)]
mod tests;
