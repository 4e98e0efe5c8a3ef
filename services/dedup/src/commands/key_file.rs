//! Reads the keys for `dedup keys resolve --file` and `dedup keys forget --file`.

use std::collections::HashSet;
use std::io::{Cursor, Read};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use dedup_runtime::output::note;
use serde::de::IgnoredAny;

use super::claims::{ListedClaim, is_list_header};
use super::key_args::ScopeArgs;
use crate::input::without_bom;
use crate::reader::{ExtraColumns, FormatArgs, RECORD_BYTES_MAX, Reader, RecordKind, decode};

/// Limits memory use. The whole input is read before the first request, so that a bad line changes nothing.
const KEYS_MAX: usize = 1_000_000;
/// Longer than any stored key, and short enough for a batch to fit in a request.
const KEY_BYTES_MAX: usize = 1024;
const INPUT_BYTES_MAX: u64 = 256 << 20;

/// The distinct entries of a file, in their order.
pub enum KeyFile {
    /// As the service stores them.
    Keys(Vec<String>),
    /// Lines that `dedup claims list` has written.
    Claims(Vec<ListedClaim>),
}

pub fn read(path: Option<&Path>, format: &FormatArgs, scope: &ScopeArgs) -> anyhow::Result<KeyFile> {
    let (name, file) = crate::input::open(path)?;
    let read = || {
        let mut input = Vec::new();
        decode(file, format.encoding)?.stream.take(INPUT_BYTES_MAX + 1).read_to_end(&mut input)?;
        ensure!(input.len() as u64 <= INPUT_BYTES_MAX, "it has over {KEYS_MAX} keys or 256 MiB; split it");
        let text = String::from_utf8_lossy(without_bom(&input));
        reject_wrapped_entries(&text)?;
        let is_unselected_json = format.key.is_none() && !format.verbatim && text.trim_start().starts_with("{\"");
        if is_unselected_json || json_claims(&text).next().is_some_and(|first| first.is_ok()) {
            let claims = json_claims(&text).collect::<Result<_, _>>();
            return Ok(KeyFile::Claims(distinct(claims.context(
                "each entry must be a whole object of `dedup claims list --json`; for other JSON, select the key with --key",
            )?)));
        }
        if lines(&text).any(|line| is_list_header(line) || ListedClaim::parse(line).is_some()) {
            return read_claims(&text).map(KeyFile::Claims);
        }
        read_keys(input, format, scope).map(KeyFile::Keys)
    };
    read().context(name)
}

/// Fails if the entries are in a JSON array or a Markdown code block, or if JSON entries have comments between them.
fn reject_wrapped_entries(text: &str) -> anyhow::Result<()> {
    let is_array = text.trim_start().starts_with('[') && serde_json::from_str::<IgnoredAny>(text).is_ok();
    ensure!(!is_array, "it is a JSON array; write one entry per line, for example with jq -rc '.[]'");
    let has_json = lines(text).any(|line| line.trim_start().starts_with("{\""));
    for (line, number) in lines(text).map(str::trim_start).zip(1..) {
        ensure!(!line.starts_with("```") && !line.starts_with("~~~"), "line {number}: this is a Markdown code fence; remove it");
        let is_comment = ["#", "//", "/*"].iter().any(|start| line.starts_with(start));
        ensure!(!(has_json && is_comment), "line {number}: this is a comment, which JSON Lines cannot have; remove it");
    }
    Ok(())
}

fn json_claims(text: &str) -> impl Iterator<Item = serde_json::Result<ListedClaim>> {
    serde_json::Deserializer::from_str(text).into_iter()
}

fn distinct(mut claims: Vec<ListedClaim>) -> Vec<ListedClaim> {
    let mut seen = HashSet::new();
    claims.retain(|claim| seen.insert((claim.record.clone(), claim.fence.clone())));
    claims
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

fn read_claims(text: &str) -> anyhow::Result<Vec<ListedClaim>> {
    let mut claims = Vec::new();
    for (line, number) in lines(text).zip(1..).filter(|(line, _)| !line.trim().is_empty() && !is_list_header(line)) {
        let claim = ListedClaim::parse(line).with_context(|| {
            format!("line {number}: this is not a whole line of `dedup claims list`, as others in the file are; remove it")
        })?;
        claims.push(claim);
    }
    Ok(distinct(claims))
}

fn read_keys(input: Vec<u8>, format: &FormatArgs, scope: &ScopeArgs) -> anyhow::Result<Vec<String>> {
    let mut reader = Reader::new(Box::new(Cursor::new(input)), format, &ExtraColumns::default(), RECORD_BYTES_MAX).strict();
    let (mut keys, mut seen) = (Vec::new(), HashSet::new());
    while let Some(content) = reader.advance()? {
        let line = reader.line;
        let key = match content {
            RecordKind::Entry => std::str::from_utf8(&reader.entry.key).with_context(|| format!("line {line}: pass --encoding"))?,
            RecordKind::Header | RecordKind::Blank => continue,
            RecordKind::Bad(bad) => bail!("line {line}: {bad}"),
        };
        ensure!(key.len() <= KEY_BYTES_MAX, "line {line}: the key has {} bytes, which no stored key has", key.len());
        if !key.trim().is_empty() && seen.insert(key.to_owned()) {
            ensure!(keys.len() < KEYS_MAX, "it has over {KEYS_MAX} keys or 256 MiB; split it");
            keys.push(scope.stored_key(key));
        }
    }
    reader.finish()?.iter().for_each(|warning| note(warning));
    ensure!(!keys.is_empty(), "it has no keys");
    Ok(keys)
}

/// The service rejects a key with control characters, and they must not reach the terminal.
pub fn printable(key: &str) -> String {
    key.replace(char::is_control, "\u{fffd}")
}
