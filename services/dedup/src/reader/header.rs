//! Finds the delimiter and the chosen columns at the start of a table.

use std::io;

use super::decoration::{SCREEN_OUTPUT, is_frame};
use super::fields::Fields;
use super::joined::SecondHeaderDetector;
use super::lines::LineReader;
use super::options::{Escape, FormatArgs};
use super::sniff::has_time;
use super::table::Table;
use super::{ExtraColumns, invalid, quoted, read_row};
use crate::input::without_bom;

/// The delimiters that are detected.
pub const DELIMITERS: [u8; 4] = *b"\t,;|";
/// How many rows are searched for the header. Titles and comments can precede it.
const HEADER_ROWS_MAX: usize = 20;

/// What a table starts with, not counting titles and comments.
pub enum FirstRow {
    /// There are no rows.
    Empty,
    /// The header and everything before it.
    Header(Table),
    /// The first row of data, whose fields the table holds.
    Data(Table),
}

/// Reads up to the header or the first row, and appends these lines to `text`.
pub fn read_start(lines: &mut LineReader, text: &mut Vec<u8>, format: &FormatArgs, extra: &ExtraColumns) -> io::Result<FirstRow> {
    let wanted: Vec<&str> = format.key_column.iter().chain(&extra.group).chain(&extra.time).map(String::as_str).collect();
    let has_names = wanted.iter().any(|column| number(column).is_none());
    if has_names && format.no_header {
        return Err(invalid("with --no-header, choose columns by number"));
    }
    let mut delimiters = format.delimiter.map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]);
    // If a row has only one field, assume the usual delimiter of its writer.
    let default_delimiter = if format.escape == Some(Escape::Backslash) { b'\t' } else { b',' };
    let mut first_row = None;
    // The rows above the header, and how many of them a blank line separates from it.
    let (mut above, mut separated) = (Vec::new(), 0);
    for _ in 0..HEADER_ROWS_MAX {
        let mut candidates: Vec<Fields> = delimiters.iter().map(|delimiter| Fields::new(*delimiter, format)).collect();
        let (start, number) = (text.len(), lines.lines + 1);
        let Some(row) = read_row(lines, text, &mut candidates)? else { break };
        let line = without_bom(&text[start..]).trim_ascii();
        match line {
            _ if row.is_blank || line.iter().all(|byte| DELIMITERS.contains(byte)) => separated = above.len(),
            _ if !format.verbatim && is_frame(line) => return Err(invalid(format!("line {number}: {SCREEN_OUTPUT}"))),
            // Excel's way to name the delimiter.
            [b's', b'e', b'p', b'=', delimiter] => delimiters = vec![*delimiter],
            _ if has_names => {
                first_row.get_or_insert_with(|| quoted(line));
                candidates.retain(|fields| wanted.iter().all(|column| positions(fields, column).next().is_some()));
                if let Some(fields) = candidates.into_iter().max_by_key(|fields| (fields.len(), fields.delimiter == default_delimiter)) {
                    let table = Table { skipped_rows: above.len(), ..table(fields, true, format, extra)? };
                    reject_data(&above[separated..], &table, format)?;
                    return Ok(FirstRow::Header(table));
                }
                above.push((number, without_bom(&text[start..]).to_vec()));
            }
            _ => {
                let is_detected = candidates.len() > 1;
                let table = table(pick_delimiter(candidates, default_delimiter)?, format.header, format, extra)?;
                let delimiter = char::from(table.fields.delimiter);
                // Keys are often composed with these characters, and a table of one column looks the same.
                if is_detected && ";|".contains(delimiter) && wanted == ["1"] && !format.header && !has_time(line) {
                    return Err(invalid(format!(
                        "pass --delimiter '{delimiter}' if it separates columns, or --delimiter tab if it is part of the key"
                    )));
                }
                if !format.header && !format.no_header && may_be_header(&table) {
                    return Err(invalid(format!("the first row, {}, may be a header; pass --header or --no-header", quoted(line))));
                }
                return Ok(if format.header { FirstRow::Header(table) } else { FirstRow::Data(table) });
            }
        }
    }
    match first_row {
        None if lines.append_to(text)?.is_none() => Ok(FirstRow::Empty),
        first => {
            let first = first.unwrap_or_else(|| "blank".to_owned());
            let advice = if first.starts_with("\"{") {
                "for JSON Lines, use --key /FIELD"
            } else {
                "move the header to the top, or use column numbers if there is none"
            };
            Err(invalid(format!("found no header with the columns {}; the first row is {first} ({advice})", wanted.join(", "))))
        }
    }
}

/// Fails if a row above the header fits the table, and so is data rather than a title. `rows` pairs each with its line number.
fn reject_data(rows: &[(u64, Vec<u8>)], table: &Table, format: &FormatArgs) -> io::Result<()> {
    for (number, row) in rows.iter().filter(|(_, row)| !format.verbatim && !matches!(row[..], [b'#', next, ..] if !next.is_ascii_digit())) {
        let mut fields = Fields::new(table.fields.delimiter, format);
        fields.push_line(row.strip_suffix(b"\n").unwrap_or(row));
        let key = fields.get(table.key[0]).unwrap_or_default().trim_ascii();
        let values = fields.iter().filter(|field| !field.trim_ascii().is_empty()).count();
        let is_labelled = fields.get(0).is_some_and(|label| label.ends_with(b":"));
        if fields.len() >= table.width && !is_labelled && !key.is_empty() && (values > 1 || !key.contains(&b' ')) {
            return Err(invalid(format!(
                "line {number}: {} looks like a data row above the header, as after `sort`; move the header to the top, or, if it is \
                 a title, add a blank line below it or pass --verbatim",
                quoted(row.trim_ascii())
            )));
        }
    }
    Ok(())
}

/// Picks the delimiter that splits the row into several fields, or else the default. `candidates` has the row as split by each
/// delimiter. A tab wins, because it is hardly ever part of a value.
fn pick_delimiter(mut candidates: Vec<Fields>, default_delimiter: u8) -> io::Result<Fields> {
    candidates.sort_by_key(|fields| (fields.is_well_quoted(), fields.len() > 1, fields.delimiter == default_delimiter));
    let is_table = |fields: &Fields| fields.len() > 1 && fields.is_well_quoted();
    match candidates.iter().position(|fields| is_table(fields) && fields.delimiter == b'\t') {
        Some(tab) => Ok(candidates.swap_remove(tab)),
        None if candidates.iter().filter(|fields| is_table(fields)).count() > 1 => {
            Err(invalid("the first row contains several possible delimiters; pass --delimiter"))
        }
        None => Ok(candidates.pop().expect("there is at least one delimiter")),
    }
}

/// Returns whether all fields of the current row look like names. Keys nearly always contain a digit.
fn may_be_header(table: &Table) -> bool {
    let is_name = |field: &[u8]| {
        let text = String::from_utf8_lossy(field.trim_ascii());
        !text.starts_with(char::is_numeric) && text.chars().all(|c| c.is_alphanumeric() || " _-".contains(c))
    };
    let keys = || table.key.iter().filter_map(|index| table.fields.get(*index));
    table.fields.iter().all(is_name) && !keys().flatten().any(u8::is_ascii_digit)
}

fn number(column: &str) -> Option<usize> {
    column.parse().ok()
}

/// Returns the indexes of the fields that `column` selects. Case and padding are ignored unless a name matches exactly.
fn positions(fields: &Fields, column: &str) -> impl Iterator<Item = usize> {
    let is_exact = fields.iter().any(|name| name == column.as_bytes());
    let matches = move |index: usize, name: &[u8]| match number(column) {
        Some(number) => number == index + 1,
        None if is_exact => name == column.as_bytes(),
        None => String::from_utf8_lossy(name).trim().to_lowercase() == column.trim().to_lowercase(),
    };
    fields.iter().enumerate().filter(move |(index, name)| matches(*index, name)).map(|(index, _)| index)
}

/// Finds the chosen columns in `fields`, which holds the header or the first row.
fn table(fields: Fields, has_header: bool, format: &FormatArgs, extra: &ExtraColumns) -> io::Result<Table> {
    fields.check_width().map_err(invalid)?;
    let index = |column: &String| match positions(&fields, column).collect::<Vec<_>>()[..] {
        [index] => Ok(index),
        [] => Err(invalid(format!("there is no column {column}: the first row has columns 1 to {}; check --delimiter", fields.len()))),
        _ => Err(invalid(format!("the header has several columns named {column}; choose one by number"))),
    };
    Ok(Table {
        key: format.key_column.iter().map(index).collect::<Result<_, _>>()?,
        group: extra.group.as_ref().map(index).transpose()?,
        time: extra.time.as_ref().map(index).transpose()?,
        width: fields.iter().enumerate().filter(|(_, field)| !has_header || !field.is_empty()).last().map_or(0, |(index, _)| index + 1),
        header: has_header.then(|| fields.iter().map(<[u8]>::to_vec).collect()),
        separator: format.key_separator.clone().unwrap_or_else(|| ":".to_owned()),
        escape: format.escape.or(format.verbatim.then_some(Escape::None)),
        skipped_rows: 0,
        rows_read: 0,
        second_header: SecondHeaderDetector::default(),
        is_quoting_stated: format.quote.is_some(),
        fields,
    })
}
