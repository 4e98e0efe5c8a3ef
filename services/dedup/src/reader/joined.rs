//! Recognizes where a second file begins, after `cat`.

use super::Bad;
use super::fields::Fields;
use super::header::DELIMITERS;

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

/// Rejects a row that looks like the header of another file. `key` is the index of a key column.
pub fn check_row(row: &Fields, header: &[Vec<u8>], key: usize, has_mark: bool) -> Result<(), Bad> {
    // The other file may have another delimiter.
    let cells = || row.iter().flat_map(|field| field.splitn(if row.len() == 1 { usize::MAX } else { 1 }, |byte| DELIMITERS.contains(byte)));
    let has = |name: &[u8]| !name.is_empty() && cells().any(|cell| is_same_name(cell, name));
    let names = || header.iter().filter(|name| !name.is_empty());
    // Keys nearly always contain a digit, and names do not start with one.
    let looks_like_names = !row.get(key).unwrap_or_default().iter().any(u8::is_ascii_digit)
        && cells().all(|cell| !cell.trim_ascii().first().is_some_and(u8::is_ascii_digit));
    let is_header = if looks_like_names {
        has_mark || has(&header[key]) || names().filter(|name| has(name)).count() > 1
    } else {
        names().nth(1).is_some() && names().all(|name| has(name))
    };
    if is_header {
        Err(Bad::unreadable(format!("this looks like the header of a second file, whose columns may differ; {ADVICE}")))
    } else {
        Ok(())
    }
}

fn is_same_name(one: &[u8], other: &[u8]) -> bool {
    one.trim_ascii().eq_ignore_ascii_case(other.trim_ascii())
}
