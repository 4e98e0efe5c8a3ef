//! Formats numbers and times for display.

use std::time::Instant;

use dedup_core::FOREVER_MS;
use dedup_store::Source;
use maud::{Markup, html};

use crate::wire::time_text;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Formats a duration with a precision that suits its size: `340 ms`, `1.2 s`, `4 min`, `3 h 5 min`, `6 days`.
pub fn duration_text(ms: i64) -> String {
    let two = |large: i64, one: &str, small: i64, other: &str| {
        if small == 0 { format!("{large} {one}") } else { format!("{large} {one} {small} {other}") }
    };
    match ms.max(0) {
        ms if ms < SECOND => format!("{ms} ms"),
        ms if ms < 10 * SECOND && ms % SECOND >= 100 => format!("{}.{} s", ms / SECOND, ms % SECOND / 100),
        ms if ms < MINUTE => format!("{} s", ms / SECOND),
        ms if ms < HOUR => format!("{} min", ms / MINUTE),
        ms if ms < DAY => two(ms / HOUR, "h", ms % HOUR / MINUTE, "min"),
        // Rounded, so that a new window of 7 days does not end "in 6 days 23 h".
        ms => exact_duration(ms.saturating_add(HOUR / 2) / HOUR * HOUR),
    }
}

/// Formats a setting's duration without rounding: `1 min 30 s`, `2 days 12 h`.
pub fn exact_duration(ms: i64) -> String {
    let units = [(ms % DAY / HOUR, "h"), (ms % HOUR / MINUTE, "min"), (ms % MINUTE / SECOND, "s"), (ms % SECOND, "ms")];
    let days = (ms >= DAY).then(|| pluralize(ms / DAY, "day"));
    let parts: Vec<String> = days.into_iter().chain(units.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n} {unit}"))).collect();
    if parts.is_empty() { "0 ms".to_owned() } else { parts.join(" ") }
}

pub fn elapsed_text(since: Instant) -> String {
    duration_text(i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX))
}

/// Formats the start of a problem as the end of a sentence, as in `, since 2026-12-17 03:04 UTC`. It is empty if the start is unknown.
pub fn since_text(unix_seconds: Option<u64>) -> String {
    let text = unix_seconds.and_then(|seconds| time_text(i64::try_from(seconds).ok()?.checked_mul(SECOND)?));
    text.as_deref().and_then(|text| text.get(..16)).map(|minute| format!(", since {} UTC", minute.replace('T', " "))).unwrap_or_default()
}

/// Formats a timestamp, followed by its distance from `now_ms`. Both come from the home's clock.
pub fn time_with_age(ms: i64, now_ms: i64) -> Markup {
    let Some(text) = time_text(ms).filter(|_| ms < FOREVER_MS) else { return html! { "forever" } };
    let (day, time) = text.split_once('T').unwrap_or((&text, ""));
    let relative = match now_ms - ms {
        ago if ago < 0 => format!("in {}", duration_text(-ago)),
        ago if ago < SECOND => "just now".into(),
        ago => format!("{} ago", duration_text(ago)),
    };
    html! { time datetime=(text) { (day) " " (time.get(..8).unwrap_or_default()) " UTC" } " (" (relative) ")" }
}

/// Formats an RFC 3339 timestamp from the API for display. `None` means forever.
pub fn clock_text(wire: Option<&str>) -> String {
    let (day, time) = wire.and_then(|text| text.split_once('T')).unwrap_or(("forever", ""));
    if time.is_empty() { day.to_owned() } else { format!("{day} {} UTC", time.get(..8).unwrap_or(time)) }
}

/// Formats a number with thousands separators, as in `1,234,567`.
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3 + 1);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a rate per second: `0`, `0.3`, `12`, `1,200`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rate is positive, and is rounded for display")]
pub fn rate_text(rate: f64) -> String {
    if rate <= 0.0 {
        "0".into()
    } else if rate < 0.1 {
        "<0.1".into()
    } else if rate < 9.95 {
        format!("{rate:.1}")
    } else {
        grouped(rate.round() as u64)
    }
}

/// Returns `part / all`, unless `all` is 0.
pub fn share(part: u64, all: u64) -> Option<f64> {
    (all > 0).then(|| part as f64 / all as f64)
}

/// Formats a fraction as in `12.3%`, or `None` as `–`. Only exactly 0 and 1 become `0.0%` and `100.0%`.
pub fn percent(share: Option<f64>) -> String {
    match share {
        None => "–".into(),
        Some(share) if share > 0.0 && share < 0.001 => "<0.1%".into(),
        Some(share) if share > 0.999 && share < 1.0 => ">99.9%".into(),
        // A tie is rounded up, as in the chart's legend.
        Some(share) => format!("{:.1}%", (share * 1000.0).round() / 10.0),
    }
}

/// Formats a part of a count, as in `85 of 1,000`.
pub fn fraction_text(part: u64, all: u64) -> String {
    format!("{} of {}", grouped(part), grouped(all))
}

/// Names the sender of requests, for use within a sentence. SQL callers are applications that call a home's SQL functions directly.
pub fn source_label(source: Source<'_>) -> String {
    match source {
        Source::Group(group) => format!("group {group}"),
        Source::SqlCallers => "SQL callers".into(),
        Source::OtherGroups => "other groups".into(),
    }
}

/// Formats a size, as in `12 KiB`.
pub fn bytes(n: usize) -> String {
    if n < 2048 { format!("{n} bytes") } else { format!("{} KiB", n / 1024) }
}

/// Returns the console's name for a state of the API.
pub fn state_label(state: &str) -> &str {
    match state {
        "in_progress" => "in progress",
        "lapsed" => "lease expired",
        "in_doubt" => "in doubt",
        "absent" => "no record",
        other => other,
    }
}

/// Formats a count with its noun: `1 claim`, `2 claims`.
pub fn pluralize(count: impl TryInto<u64>, one: &str) -> String {
    let n = count.try_into().unwrap_or_default();
    format!("{} {one}{}", grouped(n), if n == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_and_times() {
        let spans =
            [-5, 340, 1_250, 26_000, 4 * MINUTE + 59_000, 3 * HOUR, 3 * HOUR + 5 * MINUTE, DAY + HOUR, 7 * DAY - 5].map(duration_text);
        assert_eq!(spans, ["0 ms", "340 ms", "1.2 s", "26 s", "4 min", "3 h", "3 h 5 min", "1 day 1 h", "7 days"]);
        assert_eq!([90_500, 60 * HOUR, DAY].map(exact_duration), ["1 min 30 s 500 ms", "2 days 12 h", "1 day"]);
        assert_eq!([0.0, 0.0004, 0.9996, 1.0].map(|share| percent(Some(share))), ["0.0%", "<0.1%", ">99.9%", "100.0%"]);
        assert_eq!([0.0, 0.01, 3.06, 12.6, 1234.0].map(rate_text), ["0", "<0.1", "3.1", "13", "1,234"]);
        assert_eq!((percent(None), percent(Some(0.1234))), ("–".into(), "12.3%".into()));
        assert_eq!(
            time_with_age(0, 60_000).into_string(),
            r#"<time datetime="1970-01-01T00:00:00.000Z">1970-01-01 00:00:00 UTC</time> (1 min ago)"#
        );
        assert_eq!(clock_text(Some("2026-12-17T03:04:05.678Z")), "2026-12-17 03:04:05 UTC");
        assert_eq!(time_with_age(FOREVER_MS, 0).into_string(), "forever");
    }
}
