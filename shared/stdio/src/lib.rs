//! Standard input and output for the command line, the benchmark and the demo.

mod closed;
pub mod output;

pub use closed::{stdin_was_closed, stdout_was_closed};
