//! Judges a recorded history: what callers asked and were told, while things broke.
//!
//! Two layers. `linear` looks at each key once and checks what must hold whatever the order of what overlapped (invariants I1 to I9).
//! `search` then looks for an order of the overlapping calls under which a plain record, written down as a sequential machine, would have
//! given these very answers; it finds what the first layer's necessary conditions let through.
//!
//! A key that other homes decided, too, because its own was away, is taken apart by who decided (`places`): each part is judged so, and the parts by what must
//! hold between homes.
//!
//! A call whose outcome is not known may have happened at any time after it was sent, or never. A search that runs out of time is no pass.

mod check;
mod held;
mod history;
mod keyed;
mod linear;
mod places;
mod report;
mod schemes;
mod search;

pub use check::{Limits, Outcome, check};
pub use held::Held;
pub use history::{Answer, Call, Conflict, Kind, Line, Out, Return, Taken, Verdict, read_history};
pub use keyed::{Histories, Op};
pub use linear::{Violation, cut_short, key_violations, results_kept};
pub use places::Places;
pub use report::timeline;
pub use schemes::{Applied, Entity, Issued, Schemes, Step};
pub use search::{Found, key_order};
