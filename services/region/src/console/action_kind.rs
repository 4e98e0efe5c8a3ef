//! The actions that an operator can apply to a key.

use super::form::Form;
use crate::http::problem::Problem;

/// What can be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    ForceRelease,
    Resolve,
    Forget,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ForceRelease => "force-release",
            Self::Resolve => "resolve",
            Self::Forget => "forget",
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::ForceRelease => "Force-release",
            Self::Resolve => "Resolve",
            Self::Forget => "Forget",
        }
    }

    pub fn means(self) -> &'static str {
        match self {
            Self::ForceRelease => {
                "The owner loses the claim, and the next request gets the verdict first. \
                 Make sure that the owner has stopped, or the work may run twice."
            }
            Self::Resolve => "Record the outcome of the work manually. If the key is still claimed, its owner loses the claim.",
            Self::Forget => "The key is removed in every region. The next request gets the verdict first, so the work runs again.",
        }
    }

    pub fn of(form: &Form) -> Result<Self, Problem> {
        let word = form.get("deed");
        let kinds = [Self::ForceRelease, Self::Resolve, Self::Forget];
        kinds
            .into_iter()
            .find(|kind| kind.as_str() == word)
            .ok_or_else(|| Problem::field("/deed", "must be force-release, resolve or forget"))
    }
}
