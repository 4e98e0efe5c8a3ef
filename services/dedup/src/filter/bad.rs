//! Lines without a key.

/// Why a line cannot be asked about.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Bad {
    #[error("blank line; expected JSON")]
    Blank,
    #[error("invalid JSON: {0}")]
    NotJson(Box<str>),
    #[error("a field in the --key path appears twice, so the key is ambiguous")]
    Twice,
    #[error("no value at the --key path")]
    Absent,
    #[error("the value at the --key path must be a string or a number")]
    NotText,
    #[error("the service rejected the key: {0}")]
    Refused(Box<str>),
}
