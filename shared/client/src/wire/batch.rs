//! Batches: several items in one call, each with its own response or error, in request order.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Answer, Problem};

/// Several items with shared defaults. An item's own fields take precedence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Batch<T> {
    /// The consumer group of items that do not set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The level of detail of each result. `None` returns all fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Detail>,
    /// At most 1,000 items.
    pub items: Vec<T>,
}

impl<T> Batch<T> {
    /// Creates a batch without shared defaults.
    #[must_use]
    pub fn new(items: Vec<T>) -> Self {
        Self { group: None, detail: None, items }
    }
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

/// The level of detail of each result in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Detail {
    /// All fields.
    Full,
    /// Only the verdict.
    Verdict,
    /// The verdict, plus the token and fence of a granted claim.
    Token,
}

/// The results of a batch, in the order of its items.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct BatchAnswer<T = Answer> {
    /// One for each item.
    pub results: Vec<BatchItem<T>>,
    /// The number of items per verdict. Items that failed count as `invalid`, or as `undecided` if they were valid but got no verdict.
    #[serde(default = "BTreeMap::new")]
    pub counts: BTreeMap<String, u64>,
}

/// The result of one batch item.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum BatchItem<T = Answer> {
    /// The item failed. Other items are unaffected.
    Problem {
        /// The error details.
        problem: Box<Problem>,
    },
    /// The item's response.
    Answer(Box<T>),
}

impl<T> BatchItem<T> {
    /// Converts the item to a `Result`.
    ///
    /// # Errors
    /// The item's problem, if it failed.
    pub fn as_result(&self) -> Result<&T, &Problem> {
        match self {
            Self::Answer(response) => Ok(response),
            Self::Problem { problem } => Err(problem),
        }
    }
}
