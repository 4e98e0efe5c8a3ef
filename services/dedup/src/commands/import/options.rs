//! The options for importing a list or table of keys.

use anyhow::{anyhow, ensure};
use dedup_core::timestamp::{self, TimestampError};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;

use crate::input::parse_region;
use crate::reader::{ExtraColumns, FormatArgs, quoted};

/// How the records of a file become keys.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct KeyArgs {
    /// Consumer group of the keys (default: `default`)
    #[arg(long, requires = "topic")]
    pub group: Option<String>,
    /// Prefix each key with `<region>:`. Not needed if the keys already have a prefix, or the topic has a pinned or default region
    #[arg(long, requires = "topic", value_parser = parse_region)]
    pub region: Option<String>,
    #[command(flatten)]
    pub format: FormatArgs,
    /// Column with each key's consumer group. With --key, a JSON field or pointer
    #[arg(long, value_name = "COLUMN", conflicts_with = "group")]
    group_column: Option<String>,
    /// Column with the time at which each key was first seen: ISO 8601, RFC 2822 or Unix milliseconds. With --key, a JSON field or pointer
    #[arg(long, value_name = "COLUMN")]
    time_column: Option<String>,
    /// Time zone of times that have none, such as UTC, Europe/Berlin or +08:00
    #[arg(long, value_name = "ZONE", requires = "time_column", allow_hyphen_values = true, value_parser = parse_zone)]
    time_zone: Option<TimeZone>,
    /// strptime format of the time column, such as '%d/%m/%Y %H:%M', or %s for Unix seconds
    #[arg(long, value_name = "FORMAT", requires = "time_column")]
    time_format: Option<String>,
    /// Use each whole line as a key, even if the file looks like a table. Implies --verbatim
    #[arg(long, conflicts_with_all = ["key", "key_column"])]
    pub whole_lines: bool,
}

impl KeyArgs {
    /// Rejects combinations that clap cannot express.
    pub fn validate(&self, has_topic: bool) -> anyhow::Result<()> {
        ensure!(has_topic || self.resume_signature().is_empty(), "the input format options need --topic");
        let has_extra = self.group_column.is_some() || self.time_column.is_some();
        ensure!(self.format.selects_field() || !has_extra, "--group-column and --time-column need --key-column or --key");
        Ok(())
    }

    /// Describes the options, except `--group`. An interrupted import resumes only with the same text. It is empty if none of them was
    /// given.
    pub fn resume_signature(&self) -> String {
        let describe = |args: &Self| format!("{:?}", Self { group: None, ..args.clone() });
        Some(describe(self)).filter(|text| *text != describe(&Self::default())).unwrap_or_default()
    }

    pub fn extra_columns(&self) -> ExtraColumns {
        ExtraColumns { group: self.group_column.clone(), time: self.time_column.clone() }
    }

    pub fn has_group_column(&self) -> bool {
        self.group_column.is_some()
    }

    /// Parses a value of the time column into Unix milliseconds.
    pub fn parse_time(&self, text: &str) -> anyhow::Result<i64> {
        let zone = self.time_zone.as_ref();
        let parsed = match &self.time_format {
            Some(format) => timestamp::parse_with_format(text, format, zone),
            None => timestamp::parse(text, zone),
        };
        let time = || quoted(text.as_bytes());
        parsed.map_err(|error| match (error, &self.time_format) {
            (TimestampError::NoZone, _) => anyhow!("the time {} {error}; pass --time-zone, such as UTC or Europe/Berlin", time()),
            (_, Some(format)) => anyhow!("the time {} does not match --time-format {format}", time()),
            (TimestampError::Seconds, _) => anyhow!("the time {} looks like seconds since 1970; pass --time-format %s", time()),
            (TimestampError::TooPrecise, _) => anyhow!("the time {} {error}", time()),
            _ => anyhow!("the time {} {error}; pass --time-format, such as '%d/%m/%Y %H:%M'", time()),
        })
    }
}

fn parse_zone(text: &str) -> Result<TimeZone, String> {
    DateTimeParser::new().parse_time_zone(text).map_err(|_| "expected a zone such as UTC, Europe/Berlin or +08:00".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_does_not_resume_with_whole_lines_toggled() {
        assert_ne!(KeyArgs { whole_lines: true, ..KeyArgs::default() }.resume_signature(), KeyArgs::default().resume_signature());
    }
}
