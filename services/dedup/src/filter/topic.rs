//! Loads the topic that `dedup filter` checks its keys in, and creates it if necessary.

use std::time::Duration;

use dedup_client::{Client, Error, TopicPolicy, Window};

use super::backoff::{Backoff, classify_error};
use super::reporter::Reporter;
use super::stop::StopReason;

/// Returns the topic's policy. A missing topic is created with `window`, and an existing one keeps its own window.
pub async fn ensure(
    client: &Client,
    topic: &str,
    window: Option<Window>,
    retry: Duration,
    reporter: &Reporter,
) -> Result<TopicPolicy, StopReason> {
    let mut backoff = Backoff::new(reporter, retry);
    loop {
        let error = match ensure_once(client, topic, window, reporter).await {
            Ok(done) => {
                reporter.report_available();
                return done;
            }
            Err(error) => error,
        };
        backoff.wait(classify_error(error)?).await?;
    }
}

/// The outer error is a failed call, which may be retried. The inner one stops the run.
async fn ensure_once(
    client: &Client,
    topic: &str,
    window: Option<Window>,
    reporter: &Reporter,
) -> Result<Result<TopicPolicy, StopReason>, Error> {
    match (client.get_topic(topic).await, window) {
        (Ok(view), _) => Ok(Ok(existing_policy(view.policy, topic, window, reporter))),
        (Err(error), Some(window)) if error.code() == Some("topic-not-found") => {
            let put = match client.create_topic(topic, &TopicPolicy { window_ms: Some(window), ..TopicPolicy::default() }).await {
                Err(error) if error.code() == Some("version-differs") => {
                    return Ok(Ok(existing_policy(client.get_topic(topic).await?.policy, topic, Some(window), reporter)));
                }
                created => created?,
            };
            let pending = if put.is_everywhere() { "" } else { " (not yet in all regions)" };
            reporter.say(&format!("created topic {topic}{pending}"));
            Ok(Ok(TopicPolicy::default()))
        }
        (Err(error), None) if error.code() == Some("topic-not-found") => {
            Ok(Err(StopReason::Fatal(anyhow::anyhow!("topic {topic} does not exist; pass --window (for example 7d) to create it"))))
        }
        (Err(error), _) => Err(error),
    }
}

fn existing_policy(policy: TopicPolicy, topic: &str, window: Option<Window>, reporter: &Reporter) -> TopicPolicy {
    if window.is_some() && policy.window_ms != window {
        reporter.say(&format!("topic {topic} already exists with a different window; ignoring --window"));
    }
    policy
}

/// Parses `7d`, `24h`, `15m`, `90s` or `forever`.
///
/// # Errors
/// The text has another format, or the window overflows.
pub fn parse_window(text: &str) -> Result<Window, String> {
    if text == "forever" {
        return Ok(Window::Forever);
    }
    let wrong = || "expected a number followed by d, h, m or s (for example 7d), or \"forever\"".to_owned();
    let (unit_at, unit) = text.char_indices().next_back().ok_or_else(wrong)?;
    let unit_ms = match unit {
        'd' => 86_400_000,
        'h' => 3_600_000,
        'm' => 60_000,
        's' => 1_000,
        _ => return Err(wrong()),
    };
    let digits = &text[..unit_at];
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong());
    }
    let number: u64 = digits.parse().map_err(|_| wrong())?;
    number.checked_mul(unit_ms).map(Window::Ms).ok_or_else(|| "the window is too long; use a smaller number, or \"forever\"".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_have_units() {
        for (text, ms) in [("7d", 604_800_000), ("24h", 86_400_000), ("15m", 900_000), ("90s", 90_000), ("0s", 0)] {
            assert_eq!(parse_window(text), Ok(Window::Ms(ms)), "{text}");
        }
        assert_eq!(parse_window("forever"), Ok(Window::Forever));
        for bad in ["", "d", "7", "7 d", "-7d", "+7d", "1.5h", "7w", "7é", "99999999999999999d"] {
            assert!(parse_window(bad).is_err(), "{bad}");
        }
    }
}
