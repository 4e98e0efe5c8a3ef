//! Splits the input of `dedup filter` into blocks of lines with their keys. It has its own thread, so that a slow pipe does not delay
//! the handling of responses.

use std::io::{self, Read};
use std::thread;

use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::block::{Block, Line, Outcome};
use super::key_rule::KeyRule;
use super::request::ITEM_BYTES;
use crate::reader::{ExtraColumns, FormatArgs, RECORD_BYTES_MAX, Reader, RecordKind, decode};
use dedup_runtime::output::note;

/// The number of blocks that may wait for the filter's main loop.
const BLOCKS_WAITING: usize = 2;

/// The input, block by block.
#[derive(Debug)]
pub struct Input {
    blocks: mpsc::Receiver<io::Result<Block>>,
    /// A block or error that was received, but could not be merged into the previous block.
    ahead: Option<io::Result<Block>>,
    lines_max: usize,
}

impl Input {
    /// Starts reading blocks of at most `lines_max` lines.
    pub fn start(source: impl Read + Send + 'static, format: FormatArgs, rule: KeyRule, lines_max: usize) -> io::Result<Self> {
        let (sender, blocks) = mpsc::channel(BLOCKS_WAITING);
        let work = move || {
            let mut splitter = Splitter::new(rule, lines_max);
            // The send fails if the filter has stopped early, and the error no longer matters then.
            if let Err(error) = splitter.read(source, &format, |block| sender.blocking_send(Ok(block)).is_ok()) {
                sender.blocking_send(Err(error)).ok();
            }
        };
        thread::Builder::new().name("filter-input".to_owned()).spawn(work)?;
        Ok(Self { blocks, ahead: None, lines_max })
    }

    /// Returns the lines that have been read so far, up to a full block. A slow input is thus checked at once, and a fast one in large
    /// batches. The method is cancel-safe.
    pub async fn next(&mut self) -> Option<io::Result<Block>> {
        let first = match self.ahead.take() {
            Some(ahead) => ahead,
            None => self.blocks.recv().await?,
        };
        let Ok(mut block) = first else { return Some(first) };
        while let Ok(next) = self.blocks.try_recv() {
            match next {
                Ok(more) if block.has_room(more.lines.len(), more.text.len(), more.items_bytes, self.lines_max) => block.append(more),
                other => {
                    self.ahead = Some(other);
                    break;
                }
            }
        }
        Some(Ok(block))
    }
}

/// Collects records into blocks.
struct Splitter {
    rule: KeyRule,
    lines_max: usize,
    block: Block,
}

impl Splitter {
    fn new(rule: KeyRule, lines_max: usize) -> Self {
        Self { rule, lines_max, block: Block::default() }
    }

    /// Reads to the end of the input, or until `take` returns false.
    fn read(&mut self, source: impl Read + Send + 'static, format: &FormatArgs, mut take: impl FnMut(Block) -> bool) -> io::Result<()> {
        let mut reader = Reader::new(decode(source, format.encoding)?.stream, format, &ExtraColumns::default(), RECORD_BYTES_MAX);
        let ended = loop {
            let content = match reader.advance() {
                Ok(Some(content)) => content,
                ended => break ended.map(drop),
            };
            let full = self.push(&reader, content);
            // Send the partial block before a read that may block.
            let partial = reader.may_wait().then(|| std::mem::take(&mut self.block));
            if !full.into_iter().chain(partial).all(&mut take) {
                return Ok(());
            }
        };
        if !self.block.lines.is_empty() {
            take(std::mem::take(&mut self.block));
        }
        for warning in reader.warnings(true) {
            note(&format!("{warning}. If you run again, add --resume with this run's id, or the printed keys count as duplicates"));
        }
        ended
    }

    /// Adds the current record. Returns the previous block if the record did not fit into it.
    fn push(&mut self, reader: &Reader, content: RecordKind) -> Option<Block> {
        let keys = self.block.keys.len();
        let mut line = Line { number: reader.line, text_bytes: reader.text.len(), key_bytes: 0, digest: 0, outcome: Outcome::Undecided };
        let mut items_bytes = 0;
        match content {
            RecordKind::Entry => {
                self.rule.append(&reader.entry.key, &mut self.block.keys);
                let key = &self.block.keys[keys..];
                (line.key_bytes, line.digest) = (key.len(), digest(key));
                items_bytes = ITEM_BYTES + key.len() + key.bytes().filter(|byte| matches!(byte, b'"' | b'\\')).count();
            }
            RecordKind::Header => line.outcome = Outcome::Header,
            RecordKind::Blank => line.outcome = Outcome::Blank,
            RecordKind::Bad(bad) => line.outcome = Outcome::Bad(bad),
        }
        let full = (!self.block.has_room(1, line.text_bytes, items_bytes, self.lines_max)).then(|| {
            let keys = self.block.keys.split_off(keys);
            std::mem::replace(&mut self.block, Block { keys, ..Block::default() })
        });
        self.block.text.extend_from_slice(&reader.text);
        self.block.items_bytes += items_bytes;
        self.block.lines.push(line);
        full
    }
}

/// The first 128 bits of the key's SHA-256.
fn digest(key: &str) -> u128 {
    let hash = Sha256::digest(key.as_bytes());
    hash.iter().take(16).fold(0, |sum, byte| (sum << 8) | u128::from(*byte))
}

#[cfg(test)]
mod tests;
