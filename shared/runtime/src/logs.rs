//! Logs to standard error, one subscriber per process. Logging never holds up, blocks or ends the work: see `lines`.

mod lines;

use std::panic;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use tracing_subscriber::{EnvFilter, fmt};

use crate::config::{LogConfig, LogFormat};

static STARTED: Once = Once::new();
/// Puts another filter in the place of the first.
static FILTER: OnceLock<Box<dyn Fn(EnvFilter) + Send + Sync>> = OnceLock::new();
/// Longest wait for lines on their way when the process ends.
const LAST_LINES: Duration = Duration::from_secs(1);

/// Starts logging as configured. Later calls do nothing, also where a test already set a subscriber of its own.
///
/// Panics are logged too, so that a JSON log stays JSON.
pub fn init(config: &LogConfig) {
    STARTED.call_once(|| {
        // (The subscriber would print its own troubles to standard error, from the thread that does the work.)
        let builder = fmt().with_writer(lines::start()).log_internal_errors(false);
        // An error only says that there is a subscriber already.
        _ = match config.format {
            LogFormat::Json => {
                let builder = builder.json().flatten_event(true).with_current_span(true).with_span_list(false);
                let builder = builder.with_env_filter(filter(&config.level)).with_filter_reloading();
                let handle = builder.reload_handle();
                _ = FILTER.set(Box::new(move |filter| _ = handle.reload(filter)));
                builder.try_init()
            }
            LogFormat::Text => {
                let builder = builder.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));
                let builder = builder.with_env_filter(filter(&config.level)).with_filter_reloading();
                let handle = builder.reload_handle();
                _ = FILTER.set(Box::new(move |filter| _ = handle.reload(filter)));
                builder.try_init()
            }
        };
        panic::set_hook(Box::new(log_panic));
    });
}

/// Logs by another `level` from now on.
pub fn set_level(level: &str) {
    if let Some(set) = FILTER.get() {
        set(filter(level));
    }
}

fn filter(level: &str) -> EnvFilter {
    EnvFilter::try_new(level).unwrap_or_else(|_| EnvFilter::new("info"))
}

/// Whether there is a log, in which what went wrong belongs.
pub fn started() -> bool {
    STARTED.is_completed()
}

/// Lines that were dropped since the process began: the queue was full, or nobody took them.
pub fn lines_dropped() -> u64 {
    lines::dropped()
}

/// Keep it in `main`: what was logged last gets out when it goes, if somebody takes it within a second.
#[derive(Debug)]
pub struct Flush;

impl Drop for Flush {
    fn drop(&mut self) {
        lines::wait(LAST_LINES);
    }
}

fn log_panic(info: &panic::PanicHookInfo<'_>) {
    let location = info.location().map(ToString::to_string);
    let message = info.payload_as_str().unwrap_or("(no message)");
    tracing::error!(location, panic = message, "panicked");
}
