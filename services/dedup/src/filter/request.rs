//! The JSON of a batch of checks for `dedup filter`, written and read without an allocation per line.
//! An item is one check in the batch. A run is one pass of the filter over its input, which `--resume` can repeat.

use bytes::Bytes;
use dedup_client::Problem;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::block::Block;
use super::run_id::{RUN_ID_CHARS_MAX, RunId};

/// The maximum size of an item without its key: field names, quotes and a request id (`f1-`, the run id, a line number, 16 digits and
/// dashes).
pub const ITEM_BYTES: usize = r#"{"key":"","request_id":""},"#.len() + 3 + RUN_ID_CHARS_MAX + 1 + 20 + 1 + 16;

const BODY_END: &[u8] = b"]}";

/// The JSON that starts every request body of a run.
#[derive(Debug)]
pub struct BodyStart(Vec<u8>);

impl BodyStart {
    /// With `full`, the request asks for full results, from which a resumed run learns whether a duplicate's key is archived.
    pub fn new(group: Option<&str>, full: bool) -> serde_json::Result<Self> {
        let mut body_start = Vec::from(b"{");
        if let Some(group) = group {
            body_start.extend_from_slice(b"\"group\":");
            serde_json::to_writer(&mut body_start, group)?;
            body_start.push(b',');
        }
        let detail: &[u8] = if full { br#""detail":"full","items":["# } else { br#""detail":"verdict","items":["# };
        body_start.extend_from_slice(detail);
        Ok(Self(body_start))
    }
}

#[derive(Serialize)]
struct Item<'a> {
    key: &'a str,
    request_id: &'a str,
}

/// The JSON body of the checks for one block.
#[derive(Debug)]
pub struct Request {
    body: Bytes,
    body_start_bytes: usize,
    /// Where each item ends in the body; a comma follows all but the last.
    ends: Vec<usize>,
}

impl Request {
    /// Builds the checks for the lines at `to_check`, which holds ascending indexes into the block.
    pub fn new(body_start: &BodyStart, run: &RunId, block: &Block, to_check: &[usize]) -> serde_json::Result<Self> {
        let mut body = Vec::with_capacity(body_start.0.len() + block.items_bytes + BODY_END.len());
        body.extend_from_slice(&body_start.0);
        let mut ends = Vec::with_capacity(to_check.len());
        let mut wanted = to_check.iter().peekable();
        let mut request_id = String::new();
        for (index, line, key) in block.keyed() {
            if wanted.next_if(|wanted| **wanted == index).is_none() {
                continue;
            }
            if !ends.is_empty() {
                body.push(b',');
            }
            run.write_request_id(line.number, line.digest, &mut request_id);
            serde_json::to_writer(&mut body, &Item { key, request_id: &request_id })?;
            ends.push(body.len());
        }
        body.extend_from_slice(BODY_END);
        Ok(Self { body: body.into(), body_start_bytes: body_start.0.len(), ends })
    }

    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns a body with only the items at the ascending indexes `pending`. Each item's bytes are unchanged.
    pub fn body(&self, pending: &[usize]) -> Bytes {
        if pending.len() == self.len() {
            return self.body.clone();
        }
        let mut body = self.body[..self.body_start_bytes].to_vec();
        for (nth, item) in pending.iter().enumerate() {
            if nth > 0 {
                body.push(b',');
            }
            let start = item.checked_sub(1).map_or(self.body_start_bytes, |before| self.ends[before] + 1);
            body.extend_from_slice(&self.body[start..self.ends[*item]]);
        }
        body.extend_from_slice(BODY_END);
        body.into()
    }
}

/// The response to a batch. Fields that the filter does not need are ignored.
#[derive(Debug, Deserialize)]
pub struct BatchResponse<'a> {
    #[serde(borrow)]
    pub results: Vec<ItemResult<'a>>,
}

/// The result of one item: a verdict or a problem.
#[derive(Debug, Deserialize)]
pub struct ItemResult<'a> {
    pub verdict: Option<Verdict>,
    /// Where the service found the key; `cold` means in an archive. Only full results include it.
    #[serde(borrow)]
    tier: Option<&'a str>,
    /// For an archived key, the period in which it was first seen.
    #[serde(borrow)]
    first_seen_between: Option<[&'a str; 2]>,
    #[serde(borrow)]
    problem: Option<&'a RawValue>,
}

impl ItemResult<'_> {
    /// Returns whether the key is archived and may have been first seen at or after `time`. Archives keep no request ids, so a resumed
    /// run cannot find out whether it was the one that got `first` for such a key.
    pub fn is_archived_after(&self, time: Option<&str>) -> bool {
        // The times are in UTC and have a fixed length, so they compare as text.
        self.tier == Some("cold") && self.first_seen_between.zip(time).is_none_or(|([_, latest], time)| latest >= time)
    }

    /// Returns the problem of an item without a verdict, or `None` if it is missing or invalid.
    pub fn problem(&self) -> Option<Problem> {
        self.problem.and_then(|raw| serde_json::from_str(raw.get()).ok())
    }
}

/// The verdicts that the filter distinguishes. An unknown verdict could mean anything, so it stops the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    First,
    /// Includes `mismatch`, which the filter can get only for a key that another caller has stored.
    #[serde(alias = "mismatch")]
    Duplicate,
    /// A consumer has claimed the key, and may never do its work.
    #[serde(rename = "in_progress", alias = "in_doubt", alias = "exhausted")]
    Unfinished,
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::block::{Line, Outcome};

    fn block(keys: &[&str]) -> Block {
        let mut block = Block::default();
        for (number, key) in (10..).zip(keys) {
            block.keys.push_str(key);
            block.lines.push(Line { number, text_bytes: 0, key_bytes: key.len(), digest: 1 << 64, outcome: Outcome::Undecided });
        }
        block
    }

    fn text(body: &Bytes) -> &str {
        std::str::from_utf8(body).expect("UTF-8")
    }

    #[test]
    fn a_subset_is_resent_with_identical_items() {
        let body_start = BodyStart::new(Some("g\"1"), false).expect("JSON");
        let run = RunId::parse("r").expect("an id");
        // The second line is bad, and the third waits for an earlier line with the same key.
        let request = Request::new(&body_start, &run, &block(&["eu:a", "", "eu:w", "eu:\"b\\", "eu:c"]), &[0, 3, 4]).expect("JSON");
        let item = |key: &str, line: u64| format!(r#"{{"key":"{key}","request_id":"f1-r-{line}-0000000000000001"}}"#);
        let (a, b, c) = (item("eu:a", 10), item(r#"eu:\"b\\"#, 13), item("eu:c", 14));
        let body_start = r#"{"group":"g\"1","detail":"verdict","items":["#;
        assert_eq!(text(&request.body(&[0, 1, 2])), format!("{body_start}{a},{b},{c}]}}"));
        assert_eq!(text(&request.body(&[0, 2])), format!("{body_start}{a},{c}]}}"));
        assert_eq!(text(&request.body(&[1])), format!("{body_start}{b}]}}"));
        assert_eq!(request.len(), 3);
    }

    #[test]
    fn no_item_is_larger_than_counted() {
        let run = RunId::parse(&"x".repeat(RUN_ID_CHARS_MAX)).expect("an id");
        let mut block = block(&["k", "k"]);
        block.lines.iter_mut().for_each(|line| line.number = u64::MAX);
        let request = Request::new(&BodyStart(Vec::new()), &run, &block, &[0, 1]).expect("JSON");
        assert!(request.body.len() - BODY_END.len() <= 2 * (ITEM_BYTES + 1));
    }

    #[test]
    fn responses_with_unknown_fields_and_verdicts_are_parsed() {
        let text = r#"{"results":[{"verdict":"first","new":1},{"verdict":"duplicate"},{"verdict":"future_verdict"},
            {"problem":{"code":"key-busy","status":503,"detail":"\"held\""}},{}],"counts":{"first":1}}"#;
        let response: BatchResponse<'_> = serde_json::from_str(text).expect("JSON");
        let verdicts: Vec<Option<Verdict>> = response.results.iter().map(|item| item.verdict).collect();
        assert_eq!(verdicts, [Some(Verdict::First), Some(Verdict::Duplicate), Some(Verdict::Unknown), None, None]);
        let problem = response.results[3].problem().expect("a problem");
        assert_eq!((problem.code.as_str(), problem.status), ("key-busy", 503));
        assert_eq!(response.results[4].problem(), None);
    }
}
