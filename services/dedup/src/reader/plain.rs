//! Takes the key from a plain line.

use memchr::{memchr, memchr_iter};

use super::decoration::{SCREEN_OUTPUT, is_frame, is_row_count, is_underline};
use super::escapes::{ambiguous_escape, may_be_escaped, unescape_line};
use super::options::Escape;
use super::{Bad, Content, Entry};

/// A prompt and a query can precede a result. Later lines are not checked, because logs contain rulers too.
const FRAME_LINES: u64 = 20;
const UNDERLINE_LINES: u64 = 5;
/// A line with more spaces, or with quotes, is text rather than an id.
const ID_SPACES_MAX: usize = 2;

/// The options for plain lines, and what was noticed in them.
#[derive(Default)]
pub struct PlainLines {
    escape: Option<Escape>,
    possible_escapes: u64,
    has_unpadded_line: bool,
}

impl PlainLines {
    pub fn new(escape: Option<Escape>) -> Self {
        Self { escape, ..Self::default() }
    }

    /// Reads line `number` into `entry`.
    pub fn read(&mut self, line: &[u8], number: u64, entry: &mut Entry) -> Result<Content, Bad> {
        if !entry.is_verbatim {
            self.check(line, number, entry)?;
        }
        let unescaped = (self.escape == Some(Escape::Backslash)).then(|| unescape_line(line)).transpose()?;
        let line = unescaped.as_deref().unwrap_or(line);
        // Most lines begin and end with a visible ASCII character, and need no decoding.
        let may_be_padded = [line.first(), line.last()].into_iter().flatten().any(|byte| !byte.is_ascii_graphic());
        self.has_unpadded_line |= !may_be_padded && !line.is_empty();
        let text = if may_be_padded { std::str::from_utf8(line).ok() } else { None };
        entry.key.extend_from_slice(text.map_or(line, |text| entry.padding.apply(text).as_bytes()));
        Ok(Content::Entry)
    }

    fn check(&mut self, line: &[u8], number: u64, entry: &mut Entry) -> Result<(), Bad> {
        let is_underlined = (2..=UNDERLINE_LINES).contains(&number) && line.len() > 3 && is_underline(line);
        if is_underlined || (number <= FRAME_LINES && is_frame(line)) {
            return Err(Bad::unreadable(SCREEN_OUTPUT));
        }
        if is_row_count(line) {
            return Err(Bad::ambiguous(SCREEN_OUTPUT));
        }
        // JSON has escapes of its own.
        if matches!(line.trim_ascii_start(), [b'{', ..] | [b'[', b'{' | b'"', ..]) {
            return Ok(());
        }
        let is_id = memchr_iter(b' ', line).nth(ID_SPACES_MAX).is_none() && memchr(b'"', line).is_none();
        if self.escape.is_none() && memchr(b'\\', line).is_some() && may_be_escaped(line) {
            // The other escapes stand for control characters, which no valid key has.
            if is_id && (line == br"\N" || line.windows(2).any(|pair| pair == br"\\")) {
                return Err(ambiguous_escape(line));
            }
            self.possible_escapes += 1;
        }
        if is_id { entry.check(line) } else { Ok(()) }
    }

    /// Indented text has such a line, but the output of `psql --tuples-only` has none.
    pub fn has_unpadded_line(&self) -> bool {
        self.has_unpadded_line
    }

    pub fn warning(&self) -> Option<String> {
        let count = self.possible_escapes;
        (count > 0).then(|| {
            format!(
                "warning: backslashes were kept in {count} of the keys; a database dump needs --escape backslash, other text --escape none"
            )
        })
    }
}
