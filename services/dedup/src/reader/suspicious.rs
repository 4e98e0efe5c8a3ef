//! Decides about suspicious lines, which other checks have flagged because the key looks damaged, such as a rounded id.
//! In a log, a rare one is probably real data, so it is read with a warning. Frequent ones are rejected.

use std::io;

use super::LineError;
use super::lines::LineReader;

/// Suspicious lines count as rare while there is at most one per this many lines.
const LINES_PER_SUSPICIOUS_LINE: u64 = 100;
const WARNINGS_MAX: u64 = 10;

/// Counts the suspicious lines of one input, and collects the warnings about them.
#[derive(Debug, Default)]
pub struct SuspiciousLines {
    /// Whether rare suspicious lines are rejected too.
    pub is_strict: bool,
    /// Why the current record may be damaged.
    current: Option<LineError>,
    count: u64,
    warnings: Vec<String>,
    warning_count: u64,
}

impl SuspiciousLines {
    /// Marks the current record as suspicious, for [`SuspiciousLines::evaluate`].
    pub fn flag(&mut self, cause: LineError) {
        self.current.get_or_insert(cause);
    }

    /// Returns why the record at `line` is rejected, if it is suspicious and such records are not rare.
    pub fn evaluate(&mut self, line: u64, lines: &mut LineReader) -> io::Result<Option<LineError>> {
        let Some(cause) = self.current.take() else { return Ok(None) };
        let is_rare = !self.is_strict && self.count <= line / LINES_PER_SUSPICIOUS_LINE && lines.has_at_least(LINES_PER_SUSPICIOUS_LINE)?;
        self.count += 1;
        if !is_rare {
            return Ok(Some(cause));
        }
        self.warn(line, &cause.to_string());
        Ok(None)
    }

    /// Reports a line that is read as data in any case.
    pub fn warn(&mut self, line: u64, cause: &str) {
        self.warning_count += 1;
        if self.warning_count <= WARNINGS_MAX {
            self.warnings.push(format!("warning: line {line} was read as data, but {cause}"));
        }
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let omitted = self.warning_count.saturating_sub(WARNINGS_MAX);
        self.warnings.iter().cloned().chain((omitted > 0).then(|| format!("warning: further doubtful lines were read as data: {omitted}")))
    }
}
