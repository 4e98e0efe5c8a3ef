//! The command line of `dedup filter`.

use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::value_parser;
use dedup_client::Window;

use super::precheck;
use super::run_id::RunId;
use super::topic::parse_window;
use crate::commands::connect::ConnectArgs;
use crate::input::parse_region;
use crate::reader::FormatArgs;

/// Options of `dedup filter`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Prints new lines unchanged and in input order. The key is the line without its end, or the value at --key or
--key-column. A table's header is always printed. Input that is compressed with gzip or not UTF-8 is printed as UTF-8 text.
A key that is blank, exceeds 512 bytes with its prefix, is not UTF-8, has control characters or starts with line-sha256- is
replaced by its SHA-256: <region>:line-sha256-<hex>. A line is bad if its key is missing or the service rejects its key.
If a run stops early, its output is correct up to that point and consists of whole lines. If it may have recorded
more lines, further runs in that topic and group fail until you resume or abandon it, on any machine.

Exit codes:
  0         success
  1         error
  3         finished, but some lines were bad
  4         the service is unavailable
  5         cannot resume, because the run's keys may have been archived
  130, 143  interrupted by SIGINT, SIGTERM")]
pub struct FilterArgs {
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Input file, or `-` for standard input (default: standard input)
    file: Option<PathBuf>,
    /// Topic in which to deduplicate the keys
    #[arg(long, default_value = "default")]
    pub topic: String,
    /// Create the topic if it does not exist, and retain its keys for this long: 7d, 24h, 15m, 90s or forever
    #[arg(long, value_parser = parse_window)]
    pub window: Option<Window>,
    /// Prefix each key with `<region>:`. Not needed if the keys already have a prefix, or the topic has a pinned or default region
    #[arg(long, value_parser = parse_region)]
    pub region: Option<String>,
    /// Consumer group (default: `default`)
    #[arg(long)]
    pub group: Option<String>,
    /// Maximum lines per request, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = parse_batch)]
    pub batch: usize,
    /// Maximum concurrent requests, 1 to 256
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = parse_in_flight)]
    pub in_flight: usize,
    /// Repeat an interrupted run and print its complete output from the beginning
    ///
    /// Use the same input, with the same line numbers. This works within the topic's window, until the run's keys are archived (after a week by default);
    /// once they are archived, the command exits with code 5. You can also pass a new id of your own on the first run. Never reuse an id
    /// for different input.
    #[arg(long, value_name = "RUN_ID", value_parser = RunId::parse)]
    pub resume: Option<RunId>,
    /// Give up the lines that this interrupted run has recorded but not printed, so that it no longer blocks new runs
    #[arg(long, value_name = "RUN_ID", value_parser = RunId::parse)]
    pub abandon: Vec<RunId>,
    /// How to handle lines whose key is missing or rejected
    #[arg(long, value_enum, default_value_t = OnBadLine::Report)]
    pub on_bad_line: OnBadLine,
    /// How long to retry while the service is unavailable, in seconds from the first failure
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(0..=86_400))]
    retry_seconds: u64,
    /// Hide the progress bar
    #[arg(long)]
    pub quiet: bool,
    #[command(flatten)]
    pub format: FormatArgs,
}

/// How to handle lines whose key is missing or rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OnBadLine {
    /// Report the line on stderr, omit it from the output, and exit with code 3 at the end.
    Report,
    /// Print the line without deduplicating it.
    Pass,
}

impl FilterArgs {
    /// Returns how long to retry while the service is unavailable.
    pub fn retry(&self) -> Duration {
        Duration::from_secs(self.retry_seconds)
    }

    /// Returns the input, and its size in bytes if known. A regular file is checked first.
    pub fn open(&self) -> anyhow::Result<(Box<dyn Read + Send>, Option<u64>)> {
        let (name, file) = crate::input::open(self.file.as_deref())?;
        let metadata = file.metadata().with_context(|| name)?;
        if metadata.is_file() {
            precheck::check(&file, &self.format, self.on_bad_line == OnBadLine::Pass).context("no key was recorded")?;
        }
        let is_compressed = self.extension() == Some("gz");
        Ok((Box::new(file), (metadata.is_file() && !is_compressed).then_some(metadata.len())))
    }

    /// Returns whether the file is named like a table, but its whole lines would be compared.
    pub fn lacks_key_column(&self) -> bool {
        matches!(self.extension(), Some("csv" | "tsv")) && !self.format.selects_field()
    }

    fn extension(&self) -> Option<&str> {
        self.file.as_deref()?.extension()?.to_str()
    }
}

fn parse_batch(text: &str) -> Result<usize, String> {
    within(text, 1000)
}

fn parse_in_flight(text: &str) -> Result<usize, String> {
    within(text, 256)
}

fn within(text: &str, max: usize) -> Result<usize, String> {
    text.parse().ok().filter(|number| (1..=max).contains(number)).ok_or_else(|| format!("expected a number from 1 to {max}"))
}
