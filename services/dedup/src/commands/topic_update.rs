//! `dedup topics update`: changes only the settings that are given.

use anyhow::{bail, ensure};
use dedup_client::{Client, PutOptions};

use super::applied::Applied;
use super::connect::{describe_error, display_value};
use super::topic_settings::{Settings, policy_of, settings_of, value_of};

/// The maximum number of attempts when concurrent updates conflict with this one.
const ATTEMPTS: usize = 20;

/// Writes the topic back only if it is still as it was read. After a concurrent change it starts again, unless that
/// changed one of the same settings.
pub async fn update(client: &Client, topic: &str, given: &Settings, options: &PutOptions) -> anyhow::Result<Applied> {
    ensure!(!given.is_empty(), "pass at least one setting to change, for example --window 30d");
    let mut original = None;
    for _ in 0..ATTEMPTS {
        let (view, etag) = client.get_topic_with_etag(topic).await.map_err(describe_error)?;
        let mut settings = settings_of(&view.policy);
        let original = original.get_or_insert_with(|| settings.clone());
        for (name, wanted) in given {
            let current = value_of(&settings, name);
            ensure!(
                current == value_of(original, name) || current == wanted,
                "another update has just set {name} to {}, so nothing was changed; check the topic and run the command again",
                display_value(Some(current))
            );
        }
        settings.extend(given.clone());
        // This is sent even if it seems to change nothing, because the copy that was read may be stale.
        match client.put_topic_with(topic, &policy_of(settings)?, &PutOptions { if_match: Some(etag), ..*options }).await {
            Ok(put) => return Ok(Applied::put(topic, if put.changes().next().is_some() { "updated" } else { "unchanged" }, &put)),
            Err(error) if error.code() == Some("version-differs") => {}
            Err(error) => return Err(describe_error(error)),
        }
    }
    bail!("the topic keeps changing, so nothing was changed; run the command again")
}
