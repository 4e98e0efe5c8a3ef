//! The errors for "bad" lines: input lines of `dedup import` or `dedup filter` that have no usable key.

/// Why a line has no usable key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The row's fields are invalid.
    #[error("{0}")]
    Row(Box<str>),
    /// The key may not be what the file's writer meant. An option resolves the ambiguity.
    #[error("{0}")]
    Ambiguous(Box<str>),
    /// The lines after this one would be misread too, so the reader stops.
    #[error("{0}")]
    Unreadable(Box<str>),
    /// The header of a concatenated file is at `line`, which may be before the line that revealed it. The reader stops.
    #[error("this looks like the header of a second file, whose columns may differ; {}", super::joined::ADVICE)]
    SecondHeader { line: u64 },
    #[error("invalid JSON: {0}")]
    NotJson(Box<str>),
    #[error("a field in the JSON path appears twice, so its value is ambiguous")]
    DuplicateField,
    #[error("no value at the --key path")]
    Absent,
    #[error("the value at the --key path must be a string or a number")]
    NotText,
    #[error("the service rejected the key: {0}")]
    Rejected(Box<str>),
    #[error("a consumer in this group has claimed the key and not finished; filter the line again when it has")]
    Unfinished,
}

impl LineError {
    /// A problem with a row's fields.
    pub fn row(text: impl Into<Box<str>>) -> Self {
        Self::Row(text.into())
    }

    pub(super) fn ambiguous(text: impl Into<Box<str>>) -> Self {
        Self::Ambiguous(text.into())
    }

    pub(super) fn unreadable(text: impl Into<Box<str>>) -> Self {
        Self::Unreadable(text.into())
    }
}
