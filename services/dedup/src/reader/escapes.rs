//! Detects and decodes the backslash escapes of MySQL's output and psql's COPY text format.

use super::{LineError, quoted};

pub const ESCAPE_ADVICE: &str = "if MySQL or psql's COPY text format wrote the file, pass --escape backslash";

/// Returns whether every backslash in the value starts a known escape. A dump with escapes has no others: it doubles literal ones.
pub fn may_be_escaped(value: &[u8]) -> bool {
    let mut rest = value.iter();
    while rest.any(|byte| *byte == b'\\') {
        if rest.next().is_some_and(|next| !b"\\\"N0btnrfvZ\n".contains(next)) {
            return false;
        }
    }
    true
}

pub fn ambiguous_escape(value: &[u8]) -> LineError {
    LineError::ambiguous(format!("{} may contain an escape; {ESCAPE_ADVICE}, otherwise --escape none", quoted(value)))
}

/// Decodes a line of a dump with one column.
pub fn unescape_line(line: &[u8]) -> Result<Vec<u8>, LineError> {
    let (mut rest, mut value) = (line.iter().copied(), Vec::with_capacity(line.len()));
    while let Some(byte) = rest.next() {
        if byte == b'\\' {
            let letter = rest.next().ok_or_else(|| LineError::unreadable("the value continues on the next line; pass --key-column 1"))?;
            value.push(unescaped(letter).ok_or_else(|| LineError::row("the key is NULL"))?);
        } else {
            value.push(byte);
        }
    }
    Ok(value)
}

/// Returns the byte that a backslash and `letter` stand for, or `None` for NULL.
pub fn unescaped(letter: u8) -> Option<u8> {
    Some(match letter {
        b'N' => return None,
        b'0' => 0,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'Z' => 0x1a,
        other => other,
    })
}
