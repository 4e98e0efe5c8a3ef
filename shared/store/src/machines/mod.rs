//! Events and entities of state machines.

mod apply;
pub mod calls;
pub mod operation;
pub mod types;
