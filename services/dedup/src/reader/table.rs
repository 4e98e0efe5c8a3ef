//! Takes the key, group and time from the rows of a table.

use super::decoration::{RESEMBLES_FOOTER, SCREEN_OUTPUT, is_underline, row_count};
use super::escapes::{ESCAPE_ADVICE, ambiguous_escape, may_be_escaped};
use super::fields::Fields;
use super::options::Escape;
use super::{Entry, LineError, RecordKind, joined, quoted};
use crate::input::without_bom;

const QUOTE_ADVICE: &str = "pass --quote double if quotes enclose fields, or --quote none if they are data";

/// The columns and syntax of a CSV or TSV input, and its current row.
pub struct Table {
    pub fields: Fields,
    /// The indexes of the key's columns. `group` and `time` are column indexes too.
    pub key: Vec<usize>,
    pub group: Option<usize>,
    pub time: Option<usize>,
    /// The number of fields in the header or first row.
    pub width: usize,
    pub header: Option<Vec<Vec<u8>>>,
    /// Joins the values of several key columns.
    pub separator: String,
    pub escape: Option<Escape>,
    /// `--quote` was given.
    pub is_quoting_stated: bool,
    /// The number of title and comment rows above the header.
    pub skipped_rows: usize,
    pub rows_read: u64,
    pub second_header: joined::SecondHeaderDetector,
}

impl Table {
    /// Reads the current row, which is written as `text` at `line`, into `entry`.
    pub fn read(&mut self, text: &[u8], line: u64, entry: &mut Entry) -> Result<RecordKind, LineError> {
        self.rows_read += 1;
        let fields = &self.fields;
        fields.check_width().map_err(LineError::row)?;
        if !entry.checks.is_verbatim && self.rows_read <= 1 + u64::from(self.header.is_none()) && is_underline(text.trim_ascii()) {
            return Err(LineError::unreadable(SCREEN_OUTPUT));
        }
        if fields.iter().all(|field| field.trim_ascii().is_empty()) {
            return Ok(RecordKind::Blank);
        }
        if let Some(rows) = fields.get(0).filter(|_| fields.len() == 1).and_then(row_count) {
            if self.width > 1 || rows == self.rows_read - 1 {
                return Ok(RecordKind::Blank);
            }
            entry.checks.suspicious.warn(line, RESEMBLES_FOOTER);
        }
        if let Some(header) = &self.header {
            let has_bom = without_bom(text).len() < text.len();
            // Skip a repeated header. In a table of one column it could be a key, unless a byte order mark shows that a file starts.
            if (self.width > 1 || has_bom) && joined::is_same_header(fields, header) {
                return Ok(RecordKind::Blank);
            }
            if !entry.checks.is_verbatim {
                self.second_header.check(fields, line, has_bom, header, self.key[0], &mut entry.checks.suspicious)?;
            }
        }
        self.check_syntax()?;
        // Extra fields are allowed if they are empty, because spreadsheets pad rows with empty cells.
        if fields.len() < self.width || self.is_wider_than_header() {
            let (found, width, delimiter) = (fields.len(), self.width, char::from(fields.delimiter));
            return Err(LineError::row(format!(
                "expected {width} fields separated by {delimiter:?}, found {found}; check --delimiter, --escape and --quote"
            )));
        }
        for (nth, index) in self.key.iter().enumerate() {
            let value = entry.padding.apply(self.text(*index)?);
            if value.trim().is_empty() {
                return Err(LineError::row(format!("the key column {} is empty or NULL", self.name(*index))));
            }
            entry.checks.check(value.as_bytes())?;
            if nth > 0 && value.contains(&self.separator) {
                let (value, separator) = (quoted(value.as_bytes()), &self.separator);
                return Err(LineError::row(format!(
                    "{value} contains {separator:?}, so joined keys may collide; pass another --key-separator"
                )));
            }
            entry.key.extend_from_slice(if nth > 0 { self.separator.as_bytes() } else { b"" });
            entry.key.extend_from_slice(value.as_bytes());
        }
        if let Some(index) = self.group {
            entry.group.push_str(entry.padding.apply(self.text(index)?));
        }
        if let Some(time) = self.time.and_then(|index| fields.get(index)).filter(|time| ![&br"\N"[..], b"NULL"].contains(time)) {
            entry.time.push_str(String::from_utf8_lossy(time).trim());
        }
        Ok(RecordKind::Entry)
    }

    pub fn warning(&self) -> Option<String> {
        let skipped = self.skipped_rows;
        (skipped > 0).then(|| format!("warning: rows above the header were read as a title, not as data: {skipped}"))
    }

    fn check_syntax(&self) -> Result<(), LineError> {
        let fields = &self.fields;
        if !fields.is_well_quoted() {
            return Err(LineError::row(format!("a quoted field has text after its closing quote; {ESCAPE_ADVICE}")));
        }
        // Where quoting is optional, two stray quotes would join the rows between them.
        let has_inner_tab = || fields.delimiter == b'\t' && fields.iter().any(|field| field.contains(&b'\t') && field.contains(&b'\n'));
        if fields.spans_lines && !self.is_quoting_stated && (self.escape == Some(Escape::Backslash) || has_inner_tab()) {
            return Err(LineError::ambiguous(format!("a quoted field spans several lines; {QUOTE_ADVICE}")));
        }
        Ok(())
    }

    /// Returns a column's name, or else its number.
    fn name(&self, index: usize) -> String {
        self.header.as_ref().and_then(|header| header.get(index)).map_or_else(|| (index + 1).to_string(), |name| quoted(name))
    }

    /// Returns whether the row has a value beyond the header's columns. Unlike `width`, these include unnamed columns at the end.
    fn is_wider_than_header(&self) -> bool {
        let columns = self.header.as_ref().map_or(self.width, Vec::len);
        self.fields.iter().skip(columns).any(|field| !field.is_empty())
    }

    fn text(&self, index: usize) -> Result<&str, LineError> {
        let bytes = self.fields.get(index).unwrap_or_default();
        let text = std::str::from_utf8(bytes).map_err(|_| {
            LineError::row(format!("column {} is not UTF-8; pass --encoding, such as --encoding windows-1252", self.name(index)))
        })?;
        if self.escape.is_none() && text.contains('\\') && may_be_escaped(bytes) {
            return Err(ambiguous_escape(bytes));
        }
        if !self.is_quoting_stated && !self.fields.is_quoting && text.len() > 1 && text.starts_with('"') && text.ends_with('"') {
            return Err(LineError::ambiguous(format!("column {} is in quotes; {QUOTE_ADVICE}", self.name(index))));
        }
        Ok(text)
    }
}
