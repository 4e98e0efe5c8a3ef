//! Topics: what a key is unique within.

use crate::{TextError, check_text};

/// Name of a topic: 1–249 of `A-Z a-z 0-9 . _ -`, and neither `.` nor `..`, which no URL can hold as a part of its path.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Topic(Box<str>);

/// What the names of machines' topics begin with.
const MACHINE: &str = "machine/";

impl Topic {
    /// Longest name in bytes (as in Kafka, so that every topic there can be one here).
    pub const MAX_BYTES: usize = 249;

    /// Parses a name.
    pub fn parse(text: &str) -> Result<Self, TextError> {
        let allowed = "ASCII letters, digits, '.', '_' or '-'";
        check_text(text, Self::MAX_BYTES, allowed, |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))?;
        if let Some(step) = [".", ".."].into_iter().find(|step| *step == text) {
            return Err(TextError::Reserved(step));
        }
        Ok(Self(text.into()))
    }

    /// The topic of a machine: it is one as any other, with a name that no caller can give to a topic.
    ///
    /// # Errors
    /// No valid name, or a longer one than 128 bytes.
    pub fn of_machine(name: &str) -> Result<Self, TextError> {
        const BYTES_MAX: usize = 128;
        if name.len() > BYTES_MAX {
            return Err(TextError::TooLong { max: BYTES_MAX, len: name.len() });
        }
        Self::parse(name).map(|name| Self(format!("{MACHINE}{name}").into()))
    }

    /// A topic of either kind, by the name that homes and tokens have for it.
    ///
    /// # Errors
    /// No valid name.
    pub fn from_stored(text: &str) -> Result<Self, TextError> {
        text.strip_prefix(MACHINE).map_or_else(|| Self::parse(text), Self::of_machine)
    }

    /// The name of the machine, if it is one's.
    pub fn machine(&self) -> Option<&str> {
        self.0.strip_prefix(MACHINE)
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for Topic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_no_url_can_hold_are_refused() {
        for name in [".", ".."] {
            assert!(matches!(Topic::parse(name), Err(TextError::Reserved(_))), "{name}");
        }
        for name in ["...", ".a", "a.", "A-z_0.9"] {
            assert!(Topic::parse(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn a_machine_is_a_topic_that_no_caller_can_name() {
        let machine = Topic::of_machine("order").expect("a name");
        assert_eq!((machine.as_str(), machine.machine()), ("machine/order", Some("order")));
        assert_eq!(Topic::from_stored(machine.as_str()), Ok(machine.clone()));
        assert_eq!(Topic::from_stored("order").map(|topic| topic.machine().is_some()), Ok(false));
        assert!(Topic::parse(machine.as_str()).is_err());
        assert!(Topic::of_machine("a/b").is_err() && Topic::of_machine("..").is_err());
    }
}
