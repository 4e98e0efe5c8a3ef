//! The export format: one JSON object on each line. The first is a header, and the last has the counts, which reveal a truncated file. Each
//! line between them is a completed record, an entity (one instance of a state machine) or a table row.
//!
//! A record is identified by its key or by its digest, the hash of that key. Archives, the compact form of old records, keep only the first
//! 72 bits of a digest (a short digest).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use dedup_core::{Digest, FOREVER_MS, Fingerprint, KeyDetails, ShortDigest};
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use crate::reader::{RecordId, RecordRow, SourceHome};

/// The latest format. Format 1 has only done records and entities; format 2 adds the rest of a home's state.
pub const VERSION: u32 = 2;
/// The prefix of a table row's line.
pub const TABLE: &str = "{\"table\":";
/// The prefix of the header.
pub const HEADER: &str = "{\"dedup_export\":";
/// The prefix of an entity's line. SQL functions in the home parse the rest.
pub const ENTITY: &str = "{\"machine\"";
/// The prefix of the end marker.
pub const END: &str = "{\"dedup_export_end\":";

/// The first line.
#[derive(Debug, Serialize, Deserialize)]
pub struct Header {
    /// The format: 1 for a single topic, and otherwise [`VERSION`].
    pub dedup_export: u32,
    /// The home's name.
    pub home: String,
    /// Identifies the secret with which its keys were hashed into digests.
    pub secret_id: String,
    /// The home's time of the snapshot.
    pub exported_at_ms: i64,
    /// The latest time at which an archived key was first seen. The line of such a key has only its archive's earliest time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_until_ms: Option<i64>,
    /// The generation of each topic: a counter that is hashed with its keys, and rises when an operator deletes (forgets) them all.
    pub generations: BTreeMap<String, i64>,
    /// The generations of forgotten groups, by topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, BTreeMap<String, i64>>,
    /// The pinned topics, whose keys are stored without a region prefix.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<String>,
    /// The exported home's identity and topics. Only format 2 has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceHome>,
}

/// The end marker, which is the last line and counts the others.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndMarker {
    /// The number of lines between the header and this one.
    pub dedup_export_end: u64,
    /// The number of records that are identified by their key.
    pub keys: u64,
    /// The number of records that are identified by a full digest.
    pub digests: u64,
    /// The number of records that are identified by a short digest.
    pub short_digests: u64,
    /// The number of state machine entities.
    #[serde(default)]
    pub entities: u64,
    /// The number of table rows.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rows: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// How the work ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Succeeded,
    Failed,
}

/// A completed record. It has a topic, group and key, or a digest.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line<'a> {
    #[serde(borrow, default)]
    pub topic: Option<Cow<'a, str>>,
    pub group: Option<Cow<'a, str>>,
    pub key: Option<Cow<'a, str>>,
    pub digest: Option<Cow<'a, str>>,
    pub first_seen_ms: i64,
    #[serde(deserialize_with = "until")]
    pub expires_ms: i64,
    pub outcome: Outcome,
    /// The whole row. Only format 2 has it, and not for archived records.
    pub row: Option<RecordRow>,
    #[serde(default)]
    pub has_result: bool,
    /// The hash of the payload of an archived record, which has no `row`. Only format 2 has it.
    #[serde(default)]
    pub fingerprint: i32,
    /// Identifies the table (the inbox) in which a consumer also recorded the key, as 16 hexadecimal digits. Only archived records in
    /// format 2 have it. If it is present, `first_seen_ms` is exact.
    pub inbox_receipt: Option<Cow<'a, str>>,
}

/// The line of a table row.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableLine<'a, R> {
    pub table: &'a str,
    pub row: R,
}

/// The key that a table row belongs to, if the home stores the key itself and not only its digest.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RowKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// Deserializes an expiry: a time in milliseconds, or `"forever"`.
fn until<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    struct Until;
    impl serde::de::Visitor<'_> for Until {
        type Value = i64;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a time in milliseconds, or \"forever\"")
        }

        fn visit_u64<E: serde::de::Error>(self, ms: u64) -> Result<i64, E> {
            i64::try_from(ms).map_err(|_| E::custom("the timestamp is out of range"))
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<i64, E> {
            if text == "forever" { Ok(FOREVER_MS) } else { Err(E::invalid_value(serde::de::Unexpected::Str(text), &self)) }
        }
    }
    deserializer.deserialize_any(Until)
}

/// Identifies the record of a line.
pub enum LineId<'a> {
    Key { topic: &'a str, group: &'a str, key: &'a str },
    Digest(RecordId),
}

/// Writes the fields of a done record that both formats have, and leaves the object open.
pub fn begin_line(out: &mut impl Write, id: &LineId<'_>, first_seen_ms: i64, expires_ms: i64, failed: bool) -> io::Result<()> {
    match id {
        LineId::Key { topic, group, key } => {
            out.write_all(b"{\"topic\":")?;
            serde_json::to_writer(&mut *out, topic)?;
            out.write_all(b",\"group\":")?;
            serde_json::to_writer(&mut *out, group)?;
            out.write_all(b",\"key\":")?;
            serde_json::to_writer(&mut *out, key)?;
        }
        LineId::Digest(RecordId::Digest(digest)) => write!(out, "{{\"digest\":\"{}\"", digest.0.simple())?,
        LineId::Digest(RecordId::Short(key)) => write!(out, "{{\"digest\":\"{:.18}\"", key.lowest().0.simple().to_string())?,
    }
    write!(out, ",\"first_seen_ms\":{first_seen_ms},\"expires_ms\":")?;
    if expires_ms == FOREVER_MS {
        out.write_all(b"\"forever\"")?
    } else {
        write!(out, "{expires_ms}")?
    }
    write!(out, ",\"outcome\":\"{}\"", if failed { "failed" } else { "succeeded" })
}

/// Adds an archived record's fingerprint and inbox receipt to its line, if it has them.
pub fn write_details(out: &mut impl Write, details: KeyDetails) -> io::Result<()> {
    if details.fingerprint.is_some() {
        write!(out, ",\"fingerprint\":{}", Fingerprint::to_stored(details.fingerprint))?;
    }
    details.inbox.map_or(Ok(()), |inbox| write!(out, ",\"inbox_receipt\":\"{}\"", inbox.receipt))
}

/// Reads hexadecimal digits: 32, or the 18 that an archive keeps.
pub fn parse_digest(text: &str) -> Option<RecordId> {
    if !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    let number = u128::from_str_radix(text, 16).ok()?;
    match text.len() {
        32 => Some(RecordId::Digest(Digest(Uuid::from_u128(number)))),
        18 => Some(RecordId::Short(ShortDigest::of(&Digest(Uuid::from_u128(number << 56))))),
        _ => None,
    }
}

/// Removes the byte order mark that some editors add.
pub fn without_bom(line: &[u8]) -> &[u8] {
    line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(id: &LineId<'_>, expires_ms: i64, failed: bool) -> String {
        let mut out = Vec::new();
        begin_line(&mut out, id, 5, expires_ms, failed).expect("writing to memory succeeds");
        String::from_utf8(out).expect("text") + "}\n"
    }

    #[test]
    fn lines_round_trip() {
        let digest = Digest(Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef));
        let text = written(&LineId::Digest(RecordId::Digest(digest)), FOREVER_MS, true);
        let line: Line<'_> = serde_json::from_str(&text).expect("a line");
        assert_eq!((line.first_seen_ms, line.expires_ms, line.outcome), (5, FOREVER_MS, Outcome::Failed));
        assert!(matches!(line.digest.as_deref().and_then(parse_digest), Some(RecordId::Digest(read)) if read == digest));
        let text = written(&LineId::Digest(RecordId::Short(ShortDigest::of(&digest))), 7, false);
        let line: Line<'_> = serde_json::from_str(&text).expect("a line");
        assert_eq!((line.expires_ms, line.outcome, line.digest.as_deref()), (7, Outcome::Succeeded, Some("0123456789abcdef01")));
        assert!(matches!(line.digest.as_deref().and_then(parse_digest), Some(RecordId::Short(read)) if read == ShortDigest::of(&digest)));
        let text = written(&LineId::Key { topic: "t", group: "\u{e4} \"", key: "eu:\\\u{2028}" }, 7, false);
        let line: Line<'_> = serde_json::from_str(&text).expect("a line");
        assert_eq!((line.group.as_deref(), line.key.as_deref()), (Some("\u{e4} \""), Some("eu:\\\u{2028}")));
        assert_eq!(text.lines().count(), 1);
    }

    #[test]
    fn invalid_digests_are_rejected() {
        for text in ["", "+123456789abcdef01", "0123456789abcdef0", "0123456789abcdefg1", "0123456789abcdef0123456789abcdef0"] {
            assert!(parse_digest(text).is_none(), "{text}");
        }
    }
}
