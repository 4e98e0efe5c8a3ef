//! Recognizes a table that is about to be read as a list of keys, where every whole row would become a key.

use std::io;

use dedup_core::timestamp::{self, TimestampError};

use super::fields::Fields;
use super::header::DELIMITERS;
use super::lines::{LineEnds, LineReader};
use super::{FormatArgs, JSON_ARRAY_ADVICE, RECORD_BYTES_MAX, Stream, invalid, quoted};
use crate::input::without_bom;

const SAMPLE_LINES: usize = 100;

/// Fails if the first lines of `source` look like a table or a JSON array. `name` is the file's name.
pub fn reject_table(source: Stream, name: &str) -> io::Result<()> {
    let mut reader = LineReader::new(source, LineEnds::Detect, RECORD_BYTES_MAX);
    let (mut sample, mut text) = (Vec::new(), Vec::new());
    while sample.len() < SAMPLE_LINES
        && reader.bytes < RECORD_BYTES_MAX as u64
        && let Some(length) = reader.append_to(&mut text)?
    {
        sample.extend(Some(without_bom(&text[..length]).to_vec()).filter(|line| !line.trim_ascii().is_empty()));
        text.clear();
    }
    let Some(first) = sample.first().map(|line| line.trim_ascii()) else { return Ok(()) };
    if matches!(first, [b'['] | [b'[', b'{' | b'"', ..]) {
        return Err(invalid(format!("the input does not look like a list of keys; {JSON_ARRAY_ADVICE}")));
    }
    let name = name.to_lowercase();
    let is_named_table = [".csv", ".tsv", ".csv.gz", ".tsv.gz"].iter().any(|extension| name.ends_with(extension));
    let is_row = |line: &Vec<u8>| line.starts_with(b"\"") || DELIMITERS.iter().any(|delimiter| is_row(line, *delimiter, is_named_table));
    let rows = sample.iter().filter(|line| !line.trim_ascii_start().starts_with(b"{") && is_row(line)).count();
    // A title or a header need not look like a row, and a few keys of a plain list may.
    if rows > 0 && is_named_table || rows * 3 > sample.len() * 2 || rows + 1 == sample.len() && sample.iter().any(|line| has_time(line)) {
        return Err(invalid(format!(
            "the input looks like a table, starting with {}; pass --key-column with the name or number of the key's column, \
             or --whole-lines if each line is one key",
            quoted(first)
        )));
    }
    Ok(())
}

/// Returns whether the line looks like a table row with this delimiter. Keys are often composed with `;` or `|`, so these count only
/// if the file is named like a table or the line has a date.
fn is_row(line: &[u8], delimiter: u8, is_named_table: bool) -> bool {
    line.contains(&delimiter) && (is_named_table || b",\t".contains(&delimiter) || has_time(line))
}

/// Returns whether one of several fields is a date.
pub fn has_time(line: &[u8]) -> bool {
    let is_time = |field: &[u8]| {
        field.contains(&b'-') && matches!(timestamp::parse(&String::from_utf8_lossy(field), None), Ok(_) | Err(TimestampError::NoZone))
    };
    DELIMITERS.iter().any(|delimiter| {
        let mut fields = Fields::new(*delimiter, &FormatArgs::default());
        fields.push_line(line) && fields.len() > 1 && fields.iter().any(is_time)
    })
}
