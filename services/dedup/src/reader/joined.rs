//! Recognizes where a second file begins in concatenated input, as from `cat a.csv b.csv`. Its columns or encoding may differ.
//!
//! Below, a "name" is a column name from the first header, and a "word" is a value without a digit.

use std::collections::{HashMap, HashSet};

use super::LineError;
use super::fields::Fields;
use super::header::DELIMITERS;
use super::suspicious::SuspiciousLines;

pub const ADVICE: &str = "process each file separately, or pass --verbatim if the line is data";

/// Rejects a line that starts with the byte order mark of another encoding.
pub fn check_encoding(line: &[u8]) -> Result<(), LineError> {
    // The marks of UTF-8 and UTF-16, decoded as UTF-16 or Windows-1252.
    const MISREAD_BOMS: [&str; 6] = ["\u{bbef}", "\u{efbb}", "\u{fffe}", "ï»¿", "ÿþ", "þÿ"];
    let is_other_encoding = line.first() >= Some(&0x80) && MISREAD_BOMS.iter().any(|mark| line.starts_with(mark.as_bytes()));
    if is_other_encoding { Err(LineError::unreadable(format!("a file in another encoding starts here; {ADVICE}"))) } else { Ok(()) }
}

/// Rejects a key that runs into the next file, because its own file has no final line end.
pub fn check_key(key: &[u8]) -> Result<(), LineError> {
    if !key.is_ascii() && memchr::memmem::find(key, "\u{feff}".as_bytes()).is_some() {
        return Err(LineError::ambiguous(format!("the key contains a byte order mark, where a second file may start; {ADVICE}")));
    }
    Ok(())
}

/// Returns whether the row has the header's names in the same order.
pub fn is_same_header(row: &Fields, header: &[Vec<u8>]) -> bool {
    (0..row.len().max(header.len())).all(|at| is_same_name(row.get(at).unwrap_or_default(), header.get(at).map_or(&[], Vec::as_slice)))
}

/// Watches the rows of a table for the header of another file. A value may equal a column's name, so that alone is only a warning.
#[derive(Default)]
pub struct SecondHeaderDetector {
    /// The number of rows checked so far.
    rows: u64,
    has_key_without_digit: bool,
    first_row: Vec<Vec<u8>>,
    /// How many columns have each name, in lower case.
    columns_by_name: HashMap<Vec<u8>, usize>,
    /// Set if the previous row may be a header: it contained a name, and was the first row whose key is a word. Holds its line number,
    /// and the column to which it seems to move the key, if any. The next row confirms or clears the suspicion.
    suspect: Option<(u64, Option<usize>)>,
}

impl SecondHeaderDetector {
    /// Rejects a row that is another file's header, or that shows the previous row to be one. `has_bom` says whether it starts with a
    /// byte order mark, and `key` is the index of a key column.
    pub fn check(
        &mut self,
        row: &Fields,
        line: u64,
        has_bom: bool,
        header: &[Vec<u8>],
        key: usize,
        suspicious: &mut SuspiciousLines,
    ) -> Result<(), LineError> {
        let value = row.get(key).unwrap_or_default();
        // Keys nearly always contain a digit, and column names rarely do.
        let is_word = !has_digit(value);
        if let Some((line, name_at)) = self.suspect.take()
            && self.has_moved_key(row, key, name_at)
        {
            return Err(LineError::SecondHeader { line });
        }
        // The other file may have another delimiter, so the fields of a short row are split again at every known one.
        let pieces = if row.len() < header.len() { usize::MAX } else { 1 };
        let cells = || row.iter().flat_map(|field| field.splitn(pieces, |byte| DELIMITERS.contains(byte)));
        let has = |name: &[u8]| !name.is_empty() && cells().any(|cell| is_same_name(cell, name));
        let has_key_name = has(&header[key]);
        let may_be_header = is_word || has_key_name || row.len() > header.len();
        let names = if may_be_header { self.count_names(cells(), header) } else { 0 };
        // Without a final line end, the last row of a file runs into the next header.
        let is_run_together = row.len() > header.len() && names >= header.len().saturating_sub(1).max(1);
        let is_mostly_names = (names == 2 && header.len() == 2) || (names > 2 && names * 2 > header.len());
        let has_only_words = is_word && !cells().any(is_number_or_address);
        let name_at = row.iter().position(|cell| is_same_name(cell, &header[key])).filter(|at| *at != key);
        // A row with two names could be data. It counts as a reordered header if the key column's name is in a column where the first
        // row had a number, or if some name is still in its original column.
        let keeps_a_name = || row.iter().zip(header).any(|(cell, name)| !name.is_empty() && is_same_name(cell, name));
        let had_number = |at: usize| self.first_row.get(at).is_some_and(|first| is_number(first));
        let is_reordered = names > 1 && has_only_words && name_at.is_some_and(|at| had_number(at) || keeps_a_name());
        if is_mostly_names || is_reordered || is_run_together || (has_bom && (has_key_name || has_only_words)) {
            return Err(LineError::SecondHeader { line });
        }
        let is_first_word = is_word && !self.has_key_without_digit && (self.rows > 0 || has_digit(&header[key]));
        // A word such as `admin` can be both a name and a key, but `order_id` is hardly a key.
        if is_first_word && has_key_name && header.len() == 1 && value.to_ascii_lowercase().ends_with(b"id") {
            suspicious.flag(LineError::ambiguous(LineError::SecondHeader { line }.to_string()));
        } else if has_bom || has_key_name || ((is_first_word || names > 0) && has_only_words) || is_total(value) {
            suspicious.warn(line, "it may be a header or a total");
            self.suspect = (is_first_word && names > 0).then_some((line, name_at));
        }
        if self.rows == 0 {
            self.first_row = row.iter().map(<[u8]>::to_vec).collect();
        }
        self.has_key_without_digit |= is_word;
        self.rows += 1;
        Ok(())
    }

    /// Returns how many of the header's columns have their name among the cells.
    fn count_names<'r>(&mut self, cells: impl Iterator<Item = &'r [u8]>, header: &[Vec<u8>]) -> usize {
        if self.columns_by_name.is_empty() {
            for name in header.iter().filter(|name| !name.is_empty()) {
                *self.columns_by_name.entry(name.trim_ascii().to_ascii_lowercase()).or_default() += 1;
            }
        }
        let (mut found, mut name) = (HashSet::new(), Vec::new());
        for cell in cells {
            name.clear();
            name.extend(cell.trim_ascii().iter().map(u8::to_ascii_lowercase));
            found.extend(self.columns_by_name.get_key_value(&name));
        }
        found.into_iter().map(|(_, columns)| columns).sum()
    }

    /// Returns whether the row's key seems to be in a column where the first row had something else. `key` is the key column's index, and
    /// `column` limits the search to one column.
    fn has_moved_key(&self, row: &Fields, key: usize, column: Option<usize>) -> bool {
        let has_key = |at: usize| row.get(at).is_some_and(|cell| self.resembles_key(cell, key));
        let had_other_value = |at: usize| self.first_row.get(at).is_some_and(|first| !first.is_empty() && !self.resembles_key(first, key));
        !has_key(key) && column.map_or(0..row.len(), |at| at..at + 1).any(|at| has_key(at) && had_other_value(at))
    }

    /// Returns whether the value has the first key's prefix before a digit, or its length if that is as long as a random id.
    fn resembles_key(&self, value: &[u8], key: usize) -> bool {
        const RANDOM_ID_BYTES_MIN: usize = 16;
        let Some(first) = self.first_row.get(key).filter(|_| has_digit(value)) else { return false };
        value.split(u8::is_ascii_digit).next() == first.split(u8::is_ascii_digit).next()
            || (value.len() == first.len() && value.len() >= RANDOM_ID_BYTES_MIN)
    }
}

fn has_digit(value: &[u8]) -> bool {
    value.iter().any(u8::is_ascii_digit)
}

fn is_number(value: &[u8]) -> bool {
    has_digit(value) && !value.iter().any(u8::is_ascii_alphabetic)
}

fn is_number_or_address(value: &[u8]) -> bool {
    value.trim_ascii().split_first().is_some_and(|(first, rest)| first.is_ascii_digit() || rest.contains(&b'@'))
}

fn is_total(value: &[u8]) -> bool {
    is_same_name(value, b"total") || is_same_name(value, b"grand total")
}

fn is_same_name(one: &[u8], other: &[u8]) -> bool {
    one.trim_ascii().eq_ignore_ascii_case(other.trim_ascii())
}
