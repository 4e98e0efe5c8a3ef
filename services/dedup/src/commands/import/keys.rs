//! Parses a list or table of keys for `dedup import`. Each key becomes a `KeyRecord`, which holds its digest (hash) and times.

use std::borrow::Cow;

use anyhow::{Context, bail, ensure};
use dedup_core::timestamp::{self, TimestampError};
use dedup_core::{FOREVER_MS, KeyDetails};
use dedup_maintenance::import::{Bytes, Chunk, LINE_BYTES_MAX, Parser};
use dedup_maintenance::{KeyHasher, KeyRecord, Tier};

use super::options::KeyArgs;
use crate::reader::{RECORD_BYTES_MAX, Reader, RecordKind, quoted};

/// How far the clock that wrote a time may be ahead of the home's.
const AHEAD_MS_MAX: i64 = 3_600_000;
/// The most consumer groups in one file. Each takes memory, and more of them suggest a wrong `--group-column`.
const GROUPS_MAX: usize = 10_000;

/// Reads the keys of one topic.
pub struct Keys {
    topic: String,
    args: KeyArgs,
    /// The topics, routes and secret that turn a key into its digest.
    key_hasher: KeyHasher,
    window_ms: i64,
    /// The time on the home's clock when the import began.
    home_now_ms: i64,
}

/// One key of the file.
pub struct FileKey<'a> {
    /// The key as a consumer would send it.
    pub key: Cow<'a, str>,
    pub group: &'a str,
    /// `None` if the key belongs to another home.
    pub record: Option<KeyRecord>,
}

/// A line that gives its key as a JSON object.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyLine {
    key: String,
    first_seen_ms: Option<i64>,
}

impl Parser for Keys {
    fn parse(&mut self, file: Bytes, from: u64, tier: Tier, send: &mut dyn FnMut(Chunk) -> bool) -> anyhow::Result<()> {
        let (home_now_ms, mut chunk) = (self.home_now_ms, Chunk { end: from, ..Chunk::default() });
        let warnings = self.for_each(file, from, |_, key, position| {
            chunk.end = position;
            match key.map(|key| key.record) {
                None => chunk.skipped.other += 1,
                Some(None) => chunk.skipped.foreign += 1,
                Some(Some(record)) if record.expires_ms <= home_now_ms => chunk.skipped.expired += 1,
                Some(Some(record)) => chunk.keys.push(record),
            }
            !chunk.is_full(tier) || send(chunk.take())
        })?;
        warnings.iter().for_each(|warning| dedup_runtime::output::note(warning));
        send(chunk);
        Ok(())
    }

    fn check(&mut self, file: Bytes) -> anyhow::Result<()> {
        self.for_each(file, 0, |_, _, _| true).map(drop)
    }
}

impl Keys {
    pub fn new(topic: &str, args: KeyArgs, key_hasher: KeyHasher, home_now_ms: i64) -> anyhow::Result<Self> {
        let stored = key_hasher.topic(topic).context("--topic")?;
        if let Some(region) = args.region.as_ref().filter(|_| stored.policies.pinned_region.is_some() && !args.format.verbatim) {
            bail!("the topic is pinned, so its keys need no prefix; omit --region, or pass --verbatim if consumers also send {region}:");
        }
        Ok(Self { topic: topic.to_owned(), window_ms: stored.window_ms, args, key_hasher, home_now_ms })
    }

    /// Calls `visit` with each line or table row after the first `from` bytes, and with the position of its end, while it returns true.
    /// A header or blank line has no key. Returns the warnings.
    pub fn for_each(
        &mut self,
        file: Bytes,
        from: u64,
        mut visit: impl FnMut(&KeyHasher, Option<FileKey<'_>>, u64) -> bool,
    ) -> anyhow::Result<Vec<String>> {
        let mut args = self.args.clone();
        args.format.verbatim |= args.whole_lines;
        let bytes_max = if args.format.selects_field() { RECORD_BYTES_MAX } else { LINE_BYTES_MAX as usize };
        let mut reader = Reader::new(Box::new(file), &args.format, &args.extra_columns(), bytes_max).strict();
        while let Some(content) = reader.advance()? {
            let (line, position) = (reader.line, reader.position());
            if position <= from {
                continue;
            }
            let key = match content {
                RecordKind::Entry => self.key(&args, &mut reader).with_context(|| format!("line {line}"))?,
                RecordKind::Header | RecordKind::Blank => None,
                RecordKind::Bad(bad) => bail!("line {line}: {bad}"),
            };
            if !visit(&self.key_hasher, key, position) {
                break;
            }
        }
        Ok(reader.finish()?)
    }

    fn key<'e>(&mut self, args: &'e KeyArgs, reader: &'e mut Reader) -> anyhow::Result<Option<FileKey<'e>>> {
        let text = utf8(&reader.entry.key)?;
        let is_plain = !args.format.selects_field();
        let (key, seen_ms) = if is_plain && text.trim().is_empty() {
            return Ok(None);
        } else if is_plain && !args.whole_lines && (text.starts_with('{') || text.trim_start().starts_with("{\"")) {
            // White space around the object is not part of its key.
            reader.entry.padding.count -= u64::from(text.trim().len() < text.len());
            let KeyLine { key, first_seen_ms } = parse_object(text)?;
            reader.check_key(key.as_bytes())?;
            (Cow::Owned(reader.entry.padding.apply(&key).to_owned()), first_seen_ms)
        } else {
            let time = &reader.entry.time;
            (Cow::Borrowed(utf8(&reader.entry.key)?), (!time.is_empty()).then(|| args.parse_time(time)).transpose()?)
        };
        if let Some(region) = args.region.as_ref().filter(|region| key.split_once(':').is_some_and(|(prefix, _)| prefix == *region)) {
            ensure!(
                args.format.verbatim,
                "{} already begins with {region}:, and would get it twice; omit --region, or pass --verbatim if consumers send it twice",
                quoted(key.as_bytes())
            );
        }
        let key = args.region.as_ref().map(|region| Cow::Owned(format!("{region}:{key}"))).unwrap_or(key);
        let group = if args.has_group_column() { &reader.entry.group } else { args.group.as_deref().unwrap_or("default") };
        let digest = self.key_hasher.digest(&self.topic, group, &key).with_context(|| quoted(key.as_bytes()))?;
        ensure!(self.key_hasher.groups(&self.topic) <= GROUPS_MAX, "there are more than {GROUPS_MAX} groups; check --group-column");
        let Some((topic, digest)) = digest else { return Ok(Some(FileKey { key, group, record: None })) };
        let first_seen_ms = self.first_seen(seen_ms)?;
        let expires_ms = if self.window_ms == FOREVER_MS { FOREVER_MS } else { first_seen_ms.saturating_add(self.window_ms) };
        let record = KeyRecord {
            digest,
            expires_ms,
            first_seen_ms,
            topic: Some(topic),
            failed: false,
            has_result: false,
            details: KeyDetails::default(),
        };
        Ok(Some(FileKey { key, group, record: Some(record) }))
    }

    /// Rejects a time in the future, because the key would outlive its window. A time within the allowed clock skew is clamped to now.
    fn first_seen(&self, ms: Option<i64>) -> anyhow::Result<i64> {
        let ms = ms.unwrap_or(self.home_now_ms);
        let (name, advice) = match self.args.format.selects_field() {
            true => ("the time", "check --time-zone and --time-format"),
            false => ("first_seen_ms", "it must be in milliseconds since 1970"),
        };
        ensure!(ms >= 0, "{name} is out of range; {advice}");
        ensure!(ms <= self.home_now_ms + AHEAD_MS_MAX, "{name} is more than an hour in the future; {advice}");
        Ok(ms.min(self.home_now_ms))
    }
}

fn utf8(key: &[u8]) -> anyhow::Result<&str> {
    std::str::from_utf8(key).ok().context("invalid UTF-8; pass --encoding, such as --encoding windows-1252")
}

fn parse_object(text: &str) -> anyhow::Result<KeyLine> {
    let line: KeyLine = serde_json::from_str(text)
        .context("expected a JSON object with \"key\" and optional \"first_seen_ms\" (for other fields, pass --key and --time-column)")?;
    if let Some(ms) = line.first_seen_ms.filter(|ms| timestamp::is_probably_seconds(*ms)) {
        bail!(
            "first_seen_ms {ms} {}; convert it, or pass --key /key --time-column first_seen_ms --time-format %s",
            TimestampError::Seconds
        );
    }
    Ok(line)
}
