//! Deciding for another home, delivering the journal to it, and conflicts.

mod conflicts;
pub mod follow;
pub mod journal;
pub mod reconciled;
pub mod routing;
pub mod types;
