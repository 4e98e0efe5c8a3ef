//! The key, group and time of one input record (a line or a table row), and the checks that all input formats apply to them.

use std::collections::HashSet;
use std::hash::BuildHasher;

use super::spreadsheet::RoundingEvidence;
use super::suspicious::SuspiciousLines;
use super::{FormatArgs, LineError, joined};

/// Keys that look damaged by a spreadsheet are remembered, to reject one that occurs twice. Beyond this many, all such keys are rejected.
const SUSPICIOUS_KEYS_MAX: usize = 1_000;

/// The values of the current record.
#[derive(Debug, Default)]
pub struct Entry {
    /// Only the key of a plain line can be invalid UTF-8.
    pub key: Vec<u8>,
    /// Empty if there is none, as is `time`.
    pub group: String,
    pub time: String,
    pub padding: Padding,
    pub checks: KeyChecks,
}

impl Entry {
    pub(super) fn new(format: &FormatArgs) -> Self {
        let checks = KeyChecks { is_verbatim: format.verbatim, ..KeyChecks::default() };
        Self { padding: Padding { trim: format.trim, ..Padding::default() }, checks, ..Self::default() }
    }
}

/// Finds damaged keys: those that a spreadsheet has rounded or replaced with an error value, or that contain a byte order mark.
/// With `--verbatim`, all pass, and only a spreadsheet's damage causes a warning.
#[derive(Debug, Default)]
pub struct KeyChecks {
    pub(super) rounding: RoundingEvidence,
    pub(super) is_verbatim: bool,
    pub(super) suspicious: SuspiciousLines,
    /// The hashes of the keys so far that look damaged.
    suspicious_keys: HashSet<u64>,
}

impl KeyChecks {
    /// Rejects a key or key part that is damaged, and flags one that may be.
    pub(super) fn check(&mut self, key: &[u8]) -> Result<(), LineError> {
        if self.is_verbatim {
            self.rounding.damaged += u64::from(self.rounding.check(key).is_err());
            return Ok(());
        }
        joined::check_key(key)?;
        if let Err(cause) = self.rounding.check(key) {
            // If a damaged key occurs twice, different rows would count as duplicates.
            let hash = self.suspicious_keys.hasher().hash_one(key);
            if self.suspicious_keys.len() == SUSPICIOUS_KEYS_MAX || !self.suspicious_keys.insert(hash) {
                return Err(cause);
            }
            self.suspicious.flag(cause);
        }
        Ok(())
    }
}

/// Trims white space around values, or counts the values that have some.
#[derive(Debug, Default)]
pub struct Padding {
    trim: bool,
    pub count: u64,
    /// A padded value of the current record.
    pub(super) value: Option<String>,
}

impl Padding {
    pub fn apply<'v>(&mut self, value: &'v str) -> &'v str {
        let trimmed = value.trim();
        if self.trim {
            return trimmed;
        }
        if trimmed.len() < value.len() && !trimmed.is_empty() {
            self.count += 1;
            self.value.get_or_insert_with(|| value.to_owned());
        }
        value
    }

    /// Returns the warning about padded values, if there were any.
    pub fn warning(&self) -> Option<String> {
        let count = self.count;
        let (subject, verb) = if count == 1 { ("key begins or ends", "matches") } else { ("keys begin or end", "match") };
        (count > 0).then(|| format!("warning: {count} {subject} with white space and {verb} no key without it; pass --trim to remove it"))
    }
}
