//! The caller that views a console page.

use crate::auth::Caller;

/// Who looks at a page.
pub struct Visitor {
    pub caller: Caller,
    /// By a token; else there is nothing to sign out of.
    pub signed_in: bool,
    /// Stands in each form of the page: no other site can know it.
    pub proof: String,
}
