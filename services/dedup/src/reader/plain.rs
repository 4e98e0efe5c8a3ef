//! Reads input in which each whole line is a key, and detects lines that come from a database client's screen output or dump.

use memchr::{memchr, memchr_iter};

use super::decoration::{RESEMBLES_FOOTER, SCREEN_OUTPUT, is_frame, is_labelled_or_quoted, is_underline, row_count};
use super::escapes::{ambiguous_escape, may_be_escaped, unescape_line};
use super::options::Escape;
use super::{Entry, LineError, RecordKind};

/// How many leading lines are checked for the frame or underline of a database client's output. A prompt and a query can precede it. Later
/// lines are not checked, because logs contain rulers too.
const FRAME_LINES: u64 = 20;
const UNDERLINE_LINES: u64 = 5;
/// A result's lines that are not rows: the header, an underline, a blank line and the footer.
const DECORATION_LINES: u64 = 4;
/// A line with more spaces, or with quotes, is text rather than an id.
const ID_SPACES_MAX: usize = 2;

/// The options for plain lines, and the anomalies found so far.
#[derive(Default)]
pub struct PlainLines {
    escape: Option<Escape>,
    /// The number of keys whose backslashes were kept, but may be escapes.
    possible_escapes: u64,
    /// The first lines resemble a database client's screen output.
    may_be_decorated: bool,
    /// The previous line began or ended with a space.
    follows_padded_line: bool,
    has_unpadded_line: bool,
}

impl PlainLines {
    pub fn new(escape: Option<Escape>) -> Self {
        Self { escape, ..Self::default() }
    }

    /// Reads line `number` into `entry`.
    pub fn read(&mut self, line: &[u8], number: u64, entry: &mut Entry) -> Result<RecordKind, LineError> {
        if entry.checks.is_verbatim {
            entry.checks.check(line)?;
        } else {
            self.check(line, number, entry)?;
        }
        let unescaped = (self.escape == Some(Escape::Backslash)).then(|| unescape_line(line)).transpose()?;
        let line = unescaped.as_deref().unwrap_or(line);
        // Most lines begin and end with a visible ASCII character, and need no decoding.
        let may_be_padded = [line.first(), line.last()].into_iter().flatten().any(|byte| !byte.is_ascii_graphic());
        self.follows_padded_line = line.ends_with(b" ") || line.starts_with(b" ");
        self.has_unpadded_line |= !may_be_padded && !line.is_empty();
        let text = if may_be_padded { std::str::from_utf8(line).ok() } else { None };
        entry.key.extend_from_slice(text.map_or(line, |text| entry.padding.apply(text).as_bytes()));
        Ok(RecordKind::Entry)
    }

    /// Rejects or flags a line that looks like a database client's decoration, an escape or a damaged id.
    fn check(&mut self, line: &[u8], number: u64, entry: &mut Entry) -> Result<(), LineError> {
        let is_underlined = (2..=UNDERLINE_LINES).contains(&number) && line.len() > 3 && is_underline(line);
        // Clients pad their columns or separate them. A bare line of dashes is common in logs.
        let has_columns = || self.follows_padded_line || line.iter().any(|byte| !b"-=".contains(byte));
        self.may_be_decorated |= is_underlined || (number == 1 && is_labelled_or_quoted(line));
        if (is_underlined && has_columns()) || (number <= FRAME_LINES && is_frame(line)) {
            return Err(LineError::unreadable(SCREEN_OUTPUT));
        }
        // A line such as `(2 rows)` is a real footer if its count matches the lines above it, apart from the decoration.
        match row_count(line).map(|rows| number.saturating_sub(rows)) {
            Some(2..=DECORATION_LINES) => return Err(LineError::ambiguous(SCREEN_OUTPUT)),
            Some(_) => entry.checks.suspicious.warn(number, RESEMBLES_FOOTER),
            None => {}
        }
        // JSON has escapes of its own.
        if matches!(line.trim_ascii_start(), [b'{' | b'[', ..]) && line.contains(&b'"') {
            return Ok(());
        }
        let line = line.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(line);
        let is_id = memchr_iter(b' ', line).nth(ID_SPACES_MAX).is_none() && memchr(b'"', line).is_none();
        if self.escape.is_none() && memchr(b'\\', line).is_some() && may_be_escaped(line) {
            if line == br"\N" {
                return Err(ambiguous_escape(line));
            }
            // The other escapes stand for control characters, which no valid key has.
            if is_id && line.windows(2).any(|pair| pair == br"\\") {
                entry.checks.suspicious.flag(ambiguous_escape(line));
            } else {
                self.possible_escapes += 1;
            }
        }
        if is_id { entry.checks.check(line) } else { Ok(()) }
    }

    /// Whether any line had no white space around it. Indented text has such a line, but the output of `psql --tuples-only` has none.
    pub fn has_unpadded_line(&self) -> bool {
        self.has_unpadded_line
    }

    pub fn warnings(&self) -> [Option<String>; 2] {
        let count = self.possible_escapes;
        let escapes =
            format!("backslashes were kept in {count} of the keys; a database dump needs --escape backslash, other text --escape none");
        let decoration = "the first lines resemble a database client's screen output; any labels, quotes or underlines were read as keys";
        [(count > 0, escapes.as_str()), (self.may_be_decorated, decoration)]
            .map(|(applies, text)| applies.then(|| format!("warning: {text}")))
    }
}
