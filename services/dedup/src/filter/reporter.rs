//! Prints the messages of `dedup filter` on stderr: the id for `--resume`, lines without a usable key, outages, progress and the summary.

use std::cell::Cell;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How often the figures next to the progress bar are updated.
const REFRESH: Duration = Duration::from_millis(200);

/// The numbers of lines so far, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub lines: u64,
    pub first: u64,
    pub duplicates: u64,
    pub bad: u64,
    /// The total size of these lines.
    pub text_bytes: u64,
}

/// Writes messages to stderr, with a progress bar below them if it is a terminal.
#[derive(Debug)]
pub struct Reporter {
    bar: ProgressBar,
    begun: Instant,
    refreshed: Cell<Option<Instant>>,
    /// Whether the last request failed. Each outage is reported only once.
    in_outage: Cell<bool>,
}

impl Reporter {
    /// `input_bytes` is the size of the input, if it is known.
    pub fn new(quiet: bool, input_bytes: Option<u64>) -> Self {
        // If stdout is a terminal, the output itself shows the progress, and a bar would garble it.
        let shows_bar = !quiet && std::io::stderr().is_terminal() && !std::io::stdout().is_terminal();
        let target = if shows_bar { ProgressDrawTarget::stderr_with_hz(5) } else { ProgressDrawTarget::hidden() };
        let template = match input_bytes {
            Some(_) => "{bar:30} {percent:>3} %  {msg}, ETA {eta}",
            None => "{spinner} {msg}",
        };
        let bar = ProgressBar::with_draw_target(input_bytes, target);
        bar.set_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()));
        Self { bar, begun: Instant::now(), refreshed: Cell::new(None), in_outage: Cell::new(false) }
    }

    /// Creates a reporter without a progress bar.
    #[cfg(test)]
    pub fn hidden() -> Self {
        Self::new(true, None)
    }

    /// Prints one line. A failure to write to stderr is ignored.
    pub fn say(&self, line: &str) {
        self.bar.suspend(|| writeln!(std::io::stderr().lock(), "dedup: {line}").ok());
    }

    /// Reports a failed request, once per outage.
    pub fn report_outage(&self, why: &str, limit: Duration) {
        if !self.in_outage.replace(true) {
            self.say(&format!("request failed ({why}); retrying for up to {} s", limit.as_secs()));
        }
    }

    /// Reports the end of an outage, if there was one.
    pub fn report_available(&self) {
        if self.in_outage.replace(false) {
            self.say("the service is available again");
        }
    }

    /// Updates the progress bar, at most once per [`REFRESH`].
    pub fn progress(&self, tally: &Tally) {
        if self.bar.is_hidden() || self.refreshed.get().is_some_and(|at| at.elapsed() < REFRESH) {
            return;
        }
        self.refreshed.set(Some(Instant::now()));
        let percent = tally.duplicates.saturating_mul(100).checked_div(tally.lines).unwrap_or(0);
        self.bar.set_message(format!("{} lines, {} lines/s, {percent} % duplicates", tally.lines, self.rate(tally)));
        self.bar.set_position(tally.text_bytes);
        self.bar.tick();
    }

    /// Removes the progress bar, and prints the totals.
    pub fn summary(&self, tally: &Tally) {
        self.bar.finish_and_clear();
        let Tally { lines, first, duplicates, bad, .. } = tally;
        let seconds = self.begun.elapsed().as_secs_f64();
        self.say(&format!(
            "{lines} lines: {first} first, {duplicates} duplicates, {bad} bad; {seconds:.1} s, {} lines/s",
            self.rate(tally)
        ));
    }

    fn rate(&self, tally: &Tally) -> u64 {
        let micros = self.begun.elapsed().as_micros().max(1);
        u64::try_from(u128::from(tally.lines) * 1_000_000 / micros).unwrap_or(u64::MAX)
    }
}
