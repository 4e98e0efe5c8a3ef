//! Pagination across homes: cursors, and the merging of lists that are sorted newest first.
//!
//! A cursor is opaque to callers. It is the base64url encoding of the version `1` and one line per home: its name, then its
//! position, or `-` if it did not respond. A later page therefore neither repeats entries nor silently omits a home.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use dedup_core::{HomeId, HomeTable};
use dedup_store::{AuditEntry, Conflict, Rejection};
use futures_util::future::join_all;

use crate::http::problem::Problem;
use crate::http::query::parameter;

/// The maximum size of a decoded cursor.
const CURSOR_BYTES_MAX: usize = 16_384;

/// The position at which the next page of a list starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The position in each home, by name, in a format that the list defines. A home without one has not been started.
    pub positions: BTreeMap<String, String>,
    /// The homes that did not respond. Later pages of this list skip them.
    pub skipped: Vec<String>,
}

impl Cursor {
    /// Encodes the cursor.
    pub fn to_text(&self) -> String {
        let mut text = String::from("1");
        for (home, position) in &self.positions {
            text.push_str(&format!("\n{home} {position}"));
        }
        for home in &self.skipped {
            text.push_str(&format!("\n{home} -"));
        }
        BASE64_URL_SAFE_NO_PAD.encode(text)
    }

    /// Decodes the output of [`Cursor::to_text`]. Fails if it names an unknown home.
    pub fn parse(text: Option<&str>, table: &HomeTable) -> Result<Self, Problem> {
        let Some(text) = text else { return Ok(Self::default()) };
        Self::read(text, table).ok_or_else(bad_cursor)
    }

    fn read(text: &str, table: &HomeTable) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok().filter(|b| b.len() <= CURSOR_BYTES_MAX)?;
        let text = String::from_utf8(bytes).ok()?;
        let mut lines = text.split('\n');
        if lines.next() != Some("1") {
            return None;
        }
        let mut cursor = Self::default();
        for line in lines {
            let (home, position) = line.split_once(' ')?;
            table.iter().find(|(_, spec)| spec.name == home)?;
            match position {
                "-" => cursor.skipped.push(home.to_owned()),
                position => drop(cursor.positions.insert(home.to_owned(), position.to_owned())),
            }
        }
        Some(cursor)
    }
}

/// Returns the problem for a cursor that this list did not produce.
pub fn bad_cursor() -> Problem {
    parameter("cursor", "must be a next_cursor value returned by this list")
}

/// An entry of a list that each home returns newest first.
pub trait Entry {
    /// Returns the entry's number, which increases within its home.
    fn id(&self) -> i64;
    /// Returns the entry's time by its home's clock.
    fn at_ms(&self) -> i64;
    fn topic(&self) -> &str;
}

impl Entry for AuditEntry {
    fn id(&self) -> i64 {
        self.id
    }

    fn at_ms(&self) -> i64 {
        self.at_ms
    }

    fn topic(&self) -> &str {
        &self.topic
    }
}

impl Entry for Conflict {
    fn id(&self) -> i64 {
        self.id
    }

    fn at_ms(&self) -> i64 {
        self.found_ms
    }

    fn topic(&self) -> &str {
        &self.topic
    }
}

/// A page of entries merged from all homes.
pub struct Page<'t, T> {
    /// Each entry with the name of its home.
    pub entries: Vec<(&'t str, T)>,
    pub next_cursor: Option<String>,
    /// The homes that did not respond.
    pub incomplete: Vec<String>,
}

/// Returns the newest entries of all homes after `cursor`.
///
/// `fetch` takes a home, an id and a maximum count, and returns that home's entries before the id, newest first.
pub async fn newest_page<'t, T: Entry>(
    table: &'t HomeTable,
    mut cursor: Cursor,
    limit: usize,
    fetch: impl AsyncFn(HomeId, i64, i32) -> Result<Vec<T>, Rejection>,
) -> Result<Page<'t, T>, Problem> {
    let mut homes = Vec::new();
    for (id, spec) in table.iter().filter(|(_, spec)| !cursor.skipped.contains(&spec.name)) {
        let before = match cursor.positions.get(&spec.name) {
            Some(position) => position.parse::<i64>().ok().filter(|before| *before > 0).ok_or_else(bad_cursor)?,
            None => i64::MAX,
        };
        homes.push((id, spec.name.as_str(), before));
    }
    // Fetch one extra entry to learn whether another page follows.
    let max_entries = i32::try_from(limit + 1).unwrap_or(i32::MAX);
    let fetches = homes.iter().map(|(id, _, before)| fetch(*id, *before, max_entries));
    let mut by_home = Vec::new();
    for ((_, name, before), found) in homes.iter().zip(join_all(fetches).await) {
        match found {
            Ok(found) => {
                cursor.positions.insert((*name).to_owned(), before.to_string());
                by_home.push((*name, found));
            }
            Err(_) => {
                cursor.positions.remove(*name);
                cursor.skipped.push((*name).to_owned());
            }
        }
    }
    let mut entries = merge_newest_first(by_home);
    let more = entries.len() > limit;
    entries.truncate(limit);
    for (name, entry) in &entries {
        if let Some(position) = cursor.positions.get_mut(*name) {
            *position = position.parse().unwrap_or(i64::MAX).min(entry.id()).to_string();
        }
    }
    // Omit entries without a topic. The audit log has them for `dedup raise-epoch`, a maintenance command that affects a whole home.
    entries.retain(|(_, entry)| !entry.topic().is_empty());
    Ok(Page { entries, next_cursor: more.then(|| cursor.to_text()), incomplete: cursor.skipped })
}

/// Merges the homes' entries by time. Entries of one home stay in the order of their ids, which the cursor relies on, even if the
/// home's clock was set back.
fn merge_newest_first<T: Entry>(by_home: Vec<(&str, Vec<T>)>) -> Vec<(&str, T)> {
    let mut merged = Vec::new();
    for (home, entries) in by_home {
        let mut at_ms = i64::MAX;
        for entry in entries {
            at_ms = at_ms.min(entry.at_ms());
            merged.push((at_ms, home, entry));
        }
    }
    merged.sort_by_key(|(at_ms, ..)| std::cmp::Reverse(*at_ms));
    merged.into_iter().map(|(_, home, entry)| (home, entry)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dedup_core::HomeSpec;

    impl Entry for (i64, i64) {
        fn id(&self) -> i64 {
            self.0
        }

        fn at_ms(&self) -> i64 {
            self.1
        }

        fn topic(&self) -> &str {
            "orders"
        }
    }

    #[test]
    fn entries_keep_their_order_after_a_clock_was_set_back() {
        let merged = merge_newest_first(vec![("eu", vec![(3, 100), (2, 900), (1, 50)]), ("us", vec![(8, 200), (7, 70)])]);
        assert_eq!(merged.iter().map(|(_, entry)| entry.id()).collect::<Vec<_>>(), [8, 3, 2, 7, 1]);
    }

    #[test]
    fn cursor_round_trips_and_rejects_invalid_text() {
        let home = |name: &str| HomeSpec { name: name.into(), region: name.into(), prefixes: vec![name.into()] };
        let table = HomeTable::new(vec![home("eu"), home("us")]).expect("two homes");
        let cursor = Cursor { positions: [("eu".to_owned(), "7 x".to_owned())].into(), skipped: vec!["us".into()] };
        assert_eq!(Cursor::parse(Some(&cursor.to_text()), &table).expect("a valid cursor"), cursor);
        assert_eq!(Cursor::parse(None, &table).expect("no cursor means the first page"), Cursor::default());
        let other = Cursor { positions: [("mars".to_owned(), "7".to_owned())].into(), skipped: vec![] };
        for text in ["", "x", "MQp4", "!!!", &BASE64_URL_SAFE_NO_PAD.encode("2"), &other.to_text()] {
            assert!(Cursor::parse(Some(text), &table).is_err(), "{text}");
        }
    }
}
