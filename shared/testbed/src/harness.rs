//! Deadlines and counted skips, which Rust's test harness lacks.

use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

const DEADLINE_SECONDS: u64 = 600;

/// Ends the test program if the current test still holds this guard after `DEDUP_TEST_SECONDS` (default 600).
/// Unlike an async timeout, it also catches a blocked thread. The watchdog then stops the servers.
#[derive(Debug)]
#[must_use = "the deadline ends when the guard is dropped"]
pub struct Deadline {
    _cancel: Sender<()>,
}

impl Deadline {
    /// Starts the countdown.
    pub fn start() -> Self {
        let seconds = std::env::var("DEDUP_TEST_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(DEADLINE_SECONDS);
        let (cancel, cancelled) = channel();
        let test = test_name();
        thread::spawn(move || {
            if cancelled.recv_timeout(Duration::from_secs(seconds)) == Err(RecvTimeoutError::Timeout) {
                writeln!(std::io::stderr(), "error: {test} did not finish within {seconds} s").ok();
                std::process::exit(1);
            }
        });
        Self { _cancel: cancel }
    }
}

/// Records that the current test cannot run on this machine, for the summary of `make test`.
///
/// # Panics
/// If `CI` is set.
pub fn skip(reason: &str) {
    assert!(std::env::var("CI").unwrap_or_default().is_empty(), "{reason} (skipping is not allowed when CI is set)");
    let line = format!("{}: {reason}\n", test_name());
    write!(std::io::stderr(), "skipped: {line}").ok();
    if let Some(path) = std::env::var_os("TEST_SKIPS_FILE") {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the runner's file is writable");
    }
}

fn test_name() -> String {
    thread::current().name().unwrap_or("a test").to_owned()
}
