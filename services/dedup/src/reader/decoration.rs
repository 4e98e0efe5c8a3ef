//! Recognizes the borders, underlines and footers that clients such as psql and mysql print around a result, so that they are not
//! mistaken for keys.

/// The error for an input that contains such decoration.
pub const SCREEN_OUTPUT: &str = "this looks like a database client's screen output, whose decoration would become part of the keys; \
    export with psql --csv or mysql --batch and pass --key-column, or pass --verbatim if it is data";

/// The warning for a footer whose number is not that of the rows above it.
pub const RESEMBLES_FOOTER: &str = "it resembles a database client's footer";

/// Returns whether the line is the border of a box, or the start of a numbered record.
pub fn is_frame(line: &[u8]) -> bool {
    let text = String::from_utf8_lossy(line.trim_ascii());
    (text.starts_with(['+', '|']) && is_underline(line))
        || text.starts_with(['┌', '┏', '╔', '╭', '╒'])
        || text.starts_with("-[ RECORD 1 ]")
        || (text.starts_with('*') && text.trim_matches('*') == " 1. row ")
        || (text.starts_with("1) \"") && text.ends_with('"'))
}

/// Returns whether the line consists of dashes and column separators.
pub fn is_underline(line: &[u8]) -> bool {
    let text = String::from_utf8_lossy(line);
    let is_box_drawing = |c: char| ('\u{2500}'..='\u{257f}').contains(&c);
    ["--", "==", "──", "══"].iter().any(|dashes| text.contains(dashes))
        && text.chars().all(|c| "-=+|:,; \t".contains(c) || is_box_drawing(c))
}

/// Returns the number in a footer such as `(2 rows)` or `2 rows in set (0.00 sec)`.
pub fn row_count(line: &[u8]) -> Option<u64> {
    let line = line.strip_prefix(b"(").unwrap_or(line);
    let digits = line.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let rest = line[digits..].strip_prefix(b" rows").or_else(|| line[digits..].strip_prefix(b" row"));
    rest.filter(|rest| matches!(*rest, b")" | b" affected)" | b" selected.") || rest.starts_with(b" in set ("))?;
    std::str::from_utf8(&line[..digits]).ok()?.parse().ok()
}

/// Returns whether the line has the form `name = value`, `'value'` or `| value |`, as in some of sqlite3's modes.
pub fn is_labelled_or_quoted(line: &[u8]) -> bool {
    matches!(line, [b'\'', .., b'\''] | [b'|', b' ', .., b' ', b'|']) || line.windows(3).any(|part| part == b" = ")
}
