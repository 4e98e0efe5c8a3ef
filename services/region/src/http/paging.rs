//! Lists over all homes: where to go on in each, which homes were left out, and how those that begin with the newest are merged.
//!
//! A cursor is opaque to callers: base64url of `1`, then a line per home (`name`, and a place or `-` for a home that could not be asked), so that a
//! later page neither repeats nor silently drops a home.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use dedup_core::{HomeId, HomeTable};
use dedup_store::{AuditEntry, Conflict, Rejection};
use futures_util::future::join_all;

use crate::http::problem::Problem;
use crate::http::query::parameter;

/// Longest cursor that is looked at, bytes.
const CURSOR_BYTES_MAX: usize = 16_384;

/// Where a list goes on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    /// Per home that was begun or ended: its place, as the list spells it. Homes without one are yet to come.
    pub places: BTreeMap<String, String>,
    /// Homes that could not be asked and are not asked again in this list.
    pub skipped: Vec<String>,
}

impl Cursor {
    /// The text of a cursor.
    pub fn to_text(&self) -> String {
        let mut text = String::from("1");
        for (home, place) in &self.places {
            text.push_str(&format!("\n{home} {place}"));
        }
        for home in &self.skipped {
            text.push_str(&format!("\n{home} -"));
        }
        BASE64_URL_SAFE_NO_PAD.encode(text)
    }

    /// Reads a text that [`Cursor::to_text`] made over the same homes.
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
            let (home, place) = line.split_once(' ')?;
            table.iter().find(|(_, spec)| spec.name == home)?;
            match place {
                "-" => cursor.skipped.push(home.to_owned()),
                place => drop(cursor.places.insert(home.to_owned(), place.to_owned())),
            }
        }
        Some(cursor)
    }
}

/// A text that is no cursor of this list.
pub fn bad_cursor() -> Problem {
    parameter("cursor", "must be a next_cursor value returned by this list")
}

/// What homes list from the newest to the oldest.
pub trait Entry {
    /// Its number in its home; rises.
    fn id(&self) -> i64;
    /// Home time, ms.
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

/// Some entries of all homes.
pub struct Newest<'t, T> {
    /// Each with the name of its home.
    pub entries: Vec<(&'t str, T)>,
    pub next_cursor: Option<String>,
    /// Homes that could not be asked.
    pub incomplete: Vec<String>,
}

/// The newest entries of all homes after `cursor`. `ask` answers those of one home before an id, the newest first, and
/// at most so many.
pub async fn newest<'t, T: Entry>(
    table: &'t HomeTable,
    mut cursor: Cursor,
    limit: usize,
    ask: impl AsyncFn(HomeId, i64, i32) -> Result<Vec<T>, Rejection>,
) -> Result<Newest<'t, T>, Problem> {
    let mut asking = Vec::new();
    for (id, spec) in table.iter().filter(|(_, spec)| !cursor.skipped.contains(&spec.name)) {
        let before = match cursor.places.get(&spec.name) {
            Some(place) => place.parse::<i64>().ok().filter(|before| *before > 0).ok_or_else(bad_cursor)?,
            None => i64::MAX,
        };
        asking.push((id, spec.name.as_str(), before));
    }
    // One more than needed tells whether there is a next page.
    let most = i32::try_from(limit + 1).unwrap_or(i32::MAX);
    let asked = asking.iter().map(|(id, _, before)| ask(*id, *before, most));
    let mut entries: Vec<(&str, T)> = Vec::new();
    for ((_, name, before), found) in asking.iter().zip(join_all(asked).await) {
        match found {
            Ok(found) => {
                cursor.places.insert((*name).to_owned(), before.to_string());
                entries.extend(found.into_iter().map(|entry| (*name, entry)));
            }
            Err(_) => {
                cursor.places.remove(*name);
                cursor.skipped.push((*name).to_owned());
            }
        }
    }
    // Within a home the number decides, for its clock may have been set back: each home's part is in order already, and sorting is stable.
    entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.at_ms()));
    let more = entries.len() > limit;
    entries.truncate(limit);
    for (name, entry) in &entries {
        if let Some(place) = cursor.places.get_mut(*name) {
            *place = place.parse().unwrap_or(i64::MAX).min(entry.id()).to_string();
        }
    }
    // Raising the epoch is audited without a topic.
    entries.retain(|(_, entry)| !entry.topic().is_empty());
    Ok(Newest { entries, next_cursor: more.then(|| cursor.to_text()), incomplete: cursor.skipped })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dedup_core::HomeSpec;

    #[test]
    fn a_cursor_reads_back_and_nothing_else_does() {
        let home = |name: &str| HomeSpec { name: name.into(), region: name.into(), prefixes: vec![name.into()] };
        let table = HomeTable::new(vec![home("eu"), home("us")]).expect("two homes");
        let cursor = Cursor { places: [("eu".to_owned(), "7 x".to_owned())].into(), skipped: vec!["us".into()] };
        assert_eq!(Cursor::parse(Some(&cursor.to_text()), &table).expect("its own text"), cursor);
        assert_eq!(Cursor::parse(None, &table).expect("a beginning"), Cursor::default());
        let other = Cursor { places: [("mars".to_owned(), "7".to_owned())].into(), skipped: vec![] };
        for text in ["", "x", "MQp4", "!!!", &BASE64_URL_SAFE_NO_PAD.encode("2"), &other.to_text()] {
            assert!(Cursor::parse(Some(text), &table).is_err(), "{text}");
        }
    }
}
