//! `dedup import --dry-run`: validates a file of keys, and shows what an import would store and skip.

use dedup_core::FOREVER_MS;
use dedup_maintenance::import::Bytes;
use dedup_region::time_text;

use super::keys::Keys;
use dedup_runtime::output::{note, print_line};

const SHOWN_KEYS: u64 = 10;

/// Validates the whole file, and prints its first keys and the counts. `home_now_ms` is the current time on the home's clock.
pub fn print(mut keys: Keys, file: Bytes, topic: &str, home_now_ms: i64) -> anyhow::Result<()> {
    let (mut taken, mut foreign, mut expired) = (0, 0, 0);
    let mut shown = Vec::new();
    let warnings = keys.for_each(file, 0, |key_hasher, key, _| {
        let Some(key) = key else { return true };
        let is_expired = key.record.is_some_and(|record| record.expires_ms <= home_now_ms);
        if taken + foreign + expired < SHOWN_KEYS {
            let time = |ms| if ms == FOREVER_MS { None } else { time_text(ms) }.unwrap_or_else(|| "never".to_owned());
            let times = key.record.map_or_else(
                || "skipped: belongs to another home".to_owned(),
                |record| {
                    let end = if is_expired { "skipped: expired" } else { "expires" };
                    format!("first seen {}  {end} {}", time(record.first_seen_ms), time(record.expires_ms))
                },
            );
            shown.push(format!("{:?}  group {:?}  {times}", key_hasher.stored_key(topic, &key.key), key.group));
        }
        *(if key.record.is_none() {
            &mut foreign
        } else if is_expired {
            &mut expired
        } else {
            &mut taken
        }) += 1;
        true
    })?;
    shown.into_iter().for_each(print_line);
    print_line(format!("dry run: would import {taken} keys and skip {foreign} for other homes and {expired} expired; nothing was changed"));
    warnings.iter().for_each(|warning| note(warning));
    Ok(())
}
