//! The actions that an operator can apply to a key in the console, with their form values and descriptions.

use super::form::Form;
use crate::http::problem::Problem;
use crate::wire::ResolveAs;

/// The form value and the meaning of each way to resolve a key.
pub const OUTCOMES: [(&str, ResolveAs, &str); 3] = [
    ("succeeded", ResolveAs::Succeeded, "The work succeeded. Later requests get the verdict duplicate."),
    ("failed", ResolveAs::Failed, "The work failed permanently. Later requests get the verdict duplicate with the outcome failed."),
    ("retry", ResolveAs::Retry, "The work should be retried. The next request gets the verdict first, as attempt 1."),
];

/// Returns the outcome that a form has chosen, and its meaning.
pub fn outcome_of(form: &Form) -> Result<(ResolveAs, &'static str), Problem> {
    let chosen = OUTCOMES.into_iter().find(|(form_value, ..)| *form_value == form.get("as"));
    chosen.map(|(_, outcome, description)| (outcome, description)).ok_or_else(|| Problem::field("/as", "is missing"))
}

/// An operator action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionKind {
    /// Releases an open claim without its owner.
    ForceRelease,
    /// Sets the outcome of an unfinished claim, or allows a retry.
    Resolve,
    Forget,
}

impl ActionKind {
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

    pub fn description(self) -> &'static str {
        match self {
            Self::ForceRelease => {
                "The owner loses the claim. The next request gets the verdict first, but on a topic that holds failed work the key is in \
                 doubt instead. Make sure that the owner has stopped, or the work may run twice."
            }
            Self::Resolve => "Record the outcome of the work manually.",
            Self::Forget => "The key is removed in every region. The next request gets the verdict first, so the work runs again.",
        }
    }

    /// Reads the chosen action from the form field `kind`.
    pub fn of(form: &Form) -> Result<Self, Problem> {
        let form_value = form.get("kind");
        let kinds = [Self::ForceRelease, Self::Resolve, Self::Forget];
        kinds
            .into_iter()
            .find(|kind| kind.as_str() == form_value)
            .ok_or_else(|| Problem::field("/kind", "must be force-release, resolve or forget"))
    }
}
