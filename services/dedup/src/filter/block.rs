//! A block of consecutive input lines, which is the unit of work in `dedup filter`: its keys are checked in one batch request.

use crate::reader::LineError;

/// The maximum size of a block's lines, in bytes.
const TEXT_BYTES_MAX: usize = 4 << 20;
/// The maximum size of a block's items (its checks in a batch request) as JSON. It is below the service's request limit of 1 MiB.
const ITEMS_BYTES_MAX: usize = 960 << 10;

/// The outcome of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The line has no verdict yet.
    Undecided,
    /// The key is new, so the line is printed.
    First,
    /// The key has been seen before, so the line is omitted.
    Duplicate,
    /// A table's header, which is printed.
    Header,
    /// A line without data, which is left out.
    Blank,
    /// The line has no usable key.
    Bad(LineError),
}

/// One line of a [`Block`]. It stores lengths instead of offsets, so that blocks can be concatenated.
#[derive(Debug)]
pub struct Line {
    /// Its number in the input, from 1. A table row can span several lines.
    pub number: u64,
    /// The length of the line, including its terminator.
    pub text_bytes: usize,
    /// The length of the key, or 0 for a bad line.
    pub key_bytes: usize,
    /// First 128 bits of the key's SHA-256; 0 for a bad line.
    pub digest: u128,
    pub outcome: Outcome,
}

/// Consecutive lines. Their text and keys share two buffers, which avoids an allocation per line.
#[derive(Debug, Default)]
pub struct Block {
    /// The lines as they were read, including their terminators.
    pub text: Vec<u8>,
    /// The concatenated keys.
    pub keys: String,
    pub lines: Vec<Line>,
    /// An upper bound on the size of the block's items as JSON.
    pub items_bytes: usize,
}

impl Block {
    /// Returns whether the given lines and bytes fit. An empty block accepts any amount.
    pub fn has_room(&self, lines: usize, text_bytes: usize, items_bytes: usize, lines_max: usize) -> bool {
        self.lines.is_empty()
            || (self.lines.len() + lines <= lines_max
                && self.text.len() + text_bytes <= TEXT_BYTES_MAX
                && self.items_bytes + items_bytes <= ITEMS_BYTES_MAX)
    }

    /// Appends the block that follows this one in the input.
    pub fn append(&mut self, mut next: Self) {
        self.text.append(&mut next.text);
        self.keys.push_str(&next.keys);
        self.lines.append(&mut next.lines);
        self.items_bytes += next.items_bytes;
    }

    /// Iterates over the lines that have a key, with their indexes and keys.
    pub fn keyed(&self) -> impl Iterator<Item = (usize, &Line, &str)> {
        let mut rest = self.keys.as_str();
        self.lines.iter().enumerate().filter(|(_, line)| line.key_bytes > 0).map(move |(index, line)| {
            let (key, after) = rest.split_at(line.key_bytes);
            rest = after;
            (index, line, key)
        })
    }

    /// Iterates over all lines with their text.
    pub fn lines_with_text(&self) -> impl Iterator<Item = (&Line, &[u8])> {
        let mut rest = self.text.as_slice();
        self.lines.iter().map(move |line| {
            let (text, after) = rest.split_at(line.text_bytes);
            rest = after;
            (line, text)
        })
    }
}
