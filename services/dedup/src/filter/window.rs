//! The reorder buffer of `dedup filter`: verdicts arrive in any order, but blocks of lines are printed in input order.
//! It tracks the keys in flight, the lines that wait for them, and the next block to print.
//!
//! Architecture invariant: each key is in flight for at most one line, the earliest without a verdict. A later line can therefore never
//! get `first` instead of an earlier one, even if requests are lost, retried or reordered.

use std::collections::{HashMap, VecDeque};

use super::block::{Block, Outcome};
use crate::reader::LineError;

/// The window accepts no more blocks once its lines have this many bytes.
const TEXT_BYTES_MAX: usize = 64 << 20;

/// The position of a line: its block's number, and its index in that block.
type LineRef = (u64, usize);

/// The blocks that have been read but not yet printed, in input order. It is unrelated to a topic's retention window.
#[derive(Debug)]
pub struct ReorderWindow {
    blocks: VecDeque<PendingBlock>,
    /// Number of the block at the front.
    front: u64,
    /// The digests of the keys in flight, each with the later lines that wait for its verdict.
    in_flight: HashMap<u128, Vec<LineRef>>,
    lines: usize,
    text_bytes: usize,
    lines_max: usize,
}

#[derive(Debug)]
struct PendingBlock {
    block: Block,
    undecided: usize,
}

impl ReorderWindow {
    /// Creates a window that accepts new blocks while it has fewer than `lines_max` lines.
    pub fn new(lines_max: usize) -> Self {
        Self { blocks: VecDeque::new(), front: 0, in_flight: HashMap::new(), lines: 0, text_bytes: 0, lines_max }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.lines < self.lines_max && self.text_bytes < TEXT_BYTES_MAX
    }

    /// Adds the next block. Returns its number and the indexes of the lines to check. The other lines need no verdict, or wait for an
    /// earlier line with the same key.
    pub fn admit(&mut self, block: Block) -> (u64, Vec<usize>) {
        let number = self.front + self.blocks.len() as u64;
        let mut to_check = Vec::with_capacity(block.lines.len());
        let mut undecided = 0;
        for (index, line) in block.lines.iter().enumerate().filter(|(_, line)| line.outcome == Outcome::Undecided) {
            undecided += 1;
            let mut is_new = false;
            let waiting = self.in_flight.entry(line.digest).or_insert_with(|| {
                is_new = true;
                Vec::new()
            });
            if is_new {
                to_check.push(index);
            } else {
                waiting.push((number, index));
            }
        }
        self.lines += block.lines.len();
        self.text_bytes += block.text.len();
        self.blocks.push_back(PendingBlock { block, undecided });
        (number, to_check)
    }

    /// Returns a block, if it is still in the window.
    pub fn block(&self, number: u64) -> Option<&Block> {
        self.blocks.get(self.position(number)?).map(|waiting| &waiting.block)
    }

    /// Records the outcome of one line. The lines that wait for it become duplicates, or bad lines if it is bad.
    pub fn decide(&mut self, line_ref: LineRef, outcome: Outcome) {
        let Some(digest) = self.set(line_ref, outcome.clone()) else { return };
        let shared = match outcome {
            Outcome::Bad(bad) => Outcome::Bad(bad),
            _ => Outcome::Duplicate,
        };
        for waiting in self.in_flight.remove(&digest).unwrap_or_default() {
            self.set(waiting, shared.clone());
        }
    }

    fn set(&mut self, (number, index): LineRef, outcome: Outcome) -> Option<u128> {
        let position = self.position(number)?;
        let waiting = self.blocks.get_mut(position)?;
        let line = waiting.block.lines.get_mut(index)?;
        debug_assert_eq!(line.outcome, Outcome::Undecided, "a line is decided once");
        line.outcome = outcome;
        waiting.undecided -= 1;
        Some(line.digest)
    }

    /// Removes and returns the front block, if all its lines are decided.
    pub fn pop(&mut self) -> Option<Block> {
        if self.blocks.front()?.undecided > 0 {
            return None;
        }
        let waiting = self.blocks.pop_front()?;
        self.front += 1;
        self.lines -= waiting.block.lines.len();
        self.text_bytes -= waiting.block.text.len();
        Some(waiting.block)
    }

    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.front)?).ok()
    }
}

/// Returns the text to print for a decided block, and its bad lines with their numbers. With `pass_bad`, the text includes bad and blank
/// lines.
pub fn output(block: &Block, pass_bad: bool) -> (Vec<u8>, Vec<(u64, &LineError)>) {
    let mut text = Vec::new();
    let mut bad_lines = Vec::new();
    for (line, bytes) in block.lines_with_text() {
        match &line.outcome {
            Outcome::First | Outcome::Header => text.extend_from_slice(bytes),
            Outcome::Blank if pass_bad => text.extend_from_slice(bytes),
            Outcome::Duplicate | Outcome::Undecided | Outcome::Blank => {}
            Outcome::Bad(bad) => {
                bad_lines.push((line.number, bad));
                if pass_bad {
                    text.extend_from_slice(bytes);
                }
            }
        }
    }
    (text, bad_lines)
}

#[cfg(test)]
mod tests;
