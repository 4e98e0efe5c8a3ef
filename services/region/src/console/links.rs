//! Builds the addresses of pages. Keys go into the fragment, which browsers do not send, so that no server logs them.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::http::query::Params;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

fn encoded<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    let pair = |(name, value)| format!("{}={}", utf8_percent_encode(name, RESERVED), utf8_percent_encode(value, RESERVED));
    pairs.map(pair).collect::<Vec<_>>().join("&")
}

/// Returns `path` with a query string. Empty values are left out.
pub fn with_query<'a>(path: &str, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    match encoded(pairs) {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Returns `path` with the current parameters, some of them replaced. An empty value removes one.
pub fn with_changes(path: &str, params: &Params, changes: &[(&str, &str)]) -> String {
    let kept = params.iter().filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    with_query(path, kept.chain(changes.iter().copied()))
}

/// Returns the address of the overview. An empty `topic` or `region` means all.
pub fn overview(topic: &str, region: &str) -> String {
    with_query("/console", [("topic", topic), ("region", region)])
}

pub fn key(topic: &str, group: &str, key: &str) -> String {
    format!("/console/key#{}", encoded([("topic", topic), ("group", group), ("key", key)]))
}

pub fn entity(machine: &str, entity: &str) -> String {
    format!("/console/machines#{}", encoded([("machine", machine), ("entity", entity)]))
}
