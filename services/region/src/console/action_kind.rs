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
                "Whoever has it loses the claim, and the next one to ask is the first. The work may be done twice: make sure that it has stopped."
            }
            Self::Resolve => "You say what became of the work. Whoever still has the claim loses it.",
            Self::Forget => {
                "The service forgets that it has seen this key, in every region. The next one to ask is the first, so the work is done again."
            }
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
