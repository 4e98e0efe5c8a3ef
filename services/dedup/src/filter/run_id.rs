//! The id of a run (one pass of `dedup filter` over its input), and the request ids derived from it.
//!
//! A request id consists of the run, the line number and the key. A resumed run sends the same ids again, so it gets `first` for exactly
//! the lines that were first before the crash. Any other run has different ids, and gets `duplicate` for those keys.

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

/// The maximum length of a run id. It keeps request ids within the service's limit of 128 bytes.
pub const RUN_ID_CHARS_MAX: usize = 40;

/// Identifies one run of the filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunId(String);

impl RunId {
    /// Generates an id from the current time (Unix seconds, in hexadecimal) and a random number.
    #[expect(clippy::disallowed_methods, reason = "the time only names the run; verdicts use the home's clock")]
    pub fn random() -> Self {
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
        Self(format!("t{seconds:x}-{:08x}", rand::random::<u32>()))
    }

    /// Returns the run's start in Unix seconds, or `None` for a user-defined id, which contains no time.
    pub fn began(&self) -> Option<i64> {
        let (seconds, _) = self.0.strip_prefix('t')?.split_once('-')?;
        i64::from_str_radix(seconds, 16).ok().filter(|_| seconds.len() == 8)
    }

    /// Parses an id that an earlier run has printed, or a user-defined one.
    ///
    /// # Errors
    /// The id has an invalid length or character.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if (1..=RUN_ID_CHARS_MAX).contains(&text.len()) && text.chars().all(is_plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err(format!("a run id must have 1 to {RUN_ID_CHARS_MAX} characters from A-Z a-z 0-9 - _ ."))
        }
    }

    /// Returns the id as it is printed.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Replaces the contents of `id` with the request id of one line. `digest` is the hash of its key, and `f1` names the format.
    pub fn write_request_id(&self, line: u64, digest: u128, id: &mut String) {
        id.clear();
        // Together with the run and the line, half of the digest is enough. Writing to a `String` cannot fail.
        write!(id, "f1-{}-{line}-{:016x}", self.0, digest >> 64).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_name_run_line_and_key_and_fit() {
        let mut id = "old".to_owned();
        RunId::parse("night.1").expect("an id").write_request_id(7, 0xab << 120, &mut id);
        assert_eq!(id, "f1-night.1-7-ab00000000000000");
        RunId::parse(&"x".repeat(RUN_ID_CHARS_MAX)).expect("an id").write_request_id(u64::MAX, u128::MAX, &mut id);
        assert!(id.len() <= 128, "{}", id.len());
    }

    #[test]
    fn run_ids_are_unique_and_validated() {
        assert_ne!(RunId::random(), RunId::random());
        let new = RunId::parse(RunId::random().as_str()).expect("an id");
        assert!(new.began().is_some_and(|at| at > 1_700_000_000), "{new:?}");
        assert_eq!(RunId::parse("tonight-1").expect("an id").began(), None);
        for bad in ["", "a b", "a/b", "é", &"x".repeat(RUN_ID_CHARS_MAX + 1)] {
            assert!(RunId::parse(bad).is_err(), "{bad}");
        }
    }
}
