//! Recognizes where a second file begins, after `cat`.

use super::fields::Fields;
use super::header::DELIMITERS;
use super::{Bad, quoted};
use crate::input::without_mark;

const ADVICE: &str = "process each file separately, or pass --verbatim if the line is data";

/// Rejects a line that starts with the mark of another encoding or of gzip.
pub fn check_encoding(line: &[u8]) -> Result<(), Bad> {
    // The marks of UTF-8 and UTF-16, decoded as UTF-16 or Windows-1252.
    const MISREAD_MARKS: [&str; 6] = ["\u{bbef}", "\u{efbb}", "\u{fffe}", "ï»¿", "ÿþ", "þÿ"];
    let is_other_encoding = match line {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => line.contains(&0),
        [0x1f, 0x8b, 8, ..] => true,
        [0x80..=0xff, ..] => MISREAD_MARKS.iter().any(|mark| line.starts_with(mark.as_bytes())),
        _ => false,
    };
    if is_other_encoding { Err(Bad::unreadable(format!("a file in another encoding starts here; {ADVICE}"))) } else { Ok(()) }
}

/// Rejects a key that runs into the next file, because its own file has no final line end.
pub fn check_key(key: &[u8]) -> Result<(), Bad> {
    if !key.is_ascii() && memchr::memmem::find(key, "\u{feff}".as_bytes()).is_some() {
        return Err(Bad::ambiguous(format!("the key contains a byte order mark, where a second file may start; {ADVICE}")));
    }
    Ok(())
}

/// Returns whether the row has the header's names in the same order.
pub fn is_same_header(row: &Fields, header: &[Vec<u8>]) -> bool {
    (0..row.len().max(header.len())).all(|at| is_same_name(row.get(at).unwrap_or_default(), header.get(at).map_or(&[], Vec::as_slice)))
}

/// Watches the rows of a table for the header of another file.
#[derive(Default)]
pub struct SecondHeader {
    rows: u64,
    has_key_without_digit: bool,
    /// The first row that could be either a header or data.
    doubtful_row: Option<String>,
}

impl SecondHeader {
    /// Rejects a row, written as `text`, that looks like a header. `key` is the index of a key column.
    pub fn check(&mut self, text: &[u8], row: &Fields, header: &[Vec<u8>], key: usize) -> Result<(), Bad> {
        // The other file may have another delimiter.
        let pieces = if row.len() == 1 { usize::MAX } else { 1 };
        let cells = || row.iter().flat_map(|field| field.splitn(pieces, |byte| DELIMITERS.contains(byte)));
        let has = |name: &[u8]| !name.is_empty() && cells().any(|cell| is_same_name(cell, name));
        let shared_names = || header.iter().filter(|name| has(name)).count();
        let value = row.get(key).unwrap_or_default();
        // Without a final line end, the last row of a file runs into the next header.
        let is_run_together = row.len() > header.len() && shared_names() >= header.len().saturating_sub(1).max(1);
        let (has_key_name, has_mark) = (has(&header[key]), without_mark(text).len() < text.len());
        let mut is_doubtful = has_key_name || has_mark;
        let is_header = if cells().any(is_number_or_address) {
            has_key_name && (has_mark || (header.len() > 1 && shared_names() == header.len()))
        } else if has_digit(value) {
            has_key_name && (has_mark || shared_names() > 1)
        } else {
            // One shared name needs more evidence, because a value can equal it, as in `ann@example.com,email`.
            let (shared, is_unlike_keys) = (shared_names(), !self.has_key_without_digit && cells().all(is_word));
            is_doubtful = shared > 0 || (is_unlike_keys && (self.rows > 0 || has_digit(&header[key])));
            let is_all_names = is_unlike_keys && self.rows > 0 && cells().all(|cell| !cell.is_empty());
            has_mark || shared > 1 || (shared == 1 && (row.len() == 1 || is_all_names))
        };
        if is_header || is_run_together {
            return Err(Bad::unreadable(format!("this looks like the header of a second file, whose columns may differ; {ADVICE}")));
        }
        if is_doubtful || is_same_name(value, b"total") || is_same_name(value, b"grand total") {
            self.doubtful_row.get_or_insert_with(|| quoted(text.trim_ascii()));
        }
        self.has_key_without_digit |= !has_digit(value);
        self.rows += 1;
        Ok(())
    }

    pub fn warning(&self) -> Option<String> {
        self.doubtful_row.as_ref().map(|row| format!("warning: the row {row} was read as data, but may be a header or a total"))
    }
}

fn has_digit(value: &[u8]) -> bool {
    value.iter().any(u8::is_ascii_digit)
}

fn is_number_or_address(value: &[u8]) -> bool {
    value.trim_ascii().split_first().is_some_and(|(first, rest)| first.is_ascii_digit() || rest.contains(&b'@'))
}

fn is_word(value: &[u8]) -> bool {
    value.iter().all(|byte| byte.is_ascii_alphabetic() || b" _".contains(byte))
}

fn is_same_name(one: &[u8], other: &[u8]) -> bool {
    one.trim_ascii().eq_ignore_ascii_case(other.trim_ascii())
}
