//! Generates a benchmark load of "pairs": claims, each followed by its completion.

use std::time::Instant;

use anyhow::ensure;
use hdrhistogram::Histogram;

use crate::http::{Connection, find};
use crate::workload::{Keys, Load, RESULT_BYTES, key};

const TOKEN: &[u8] = b"\"claim_token\":\"";

/// Claims and completes new keys until the deadline. Returns the number of keys, and the latency of each pair of requests.
pub async fn connection(
    port: u16,
    topic: &str,
    load: Load,
    until: Instant,
    (salt, caller): (u64, u64),
) -> anyhow::Result<(u64, Histogram<u64>)> {
    let mut connection = Connection::open(port).await?;
    let mut latency = Histogram::new(3)?;
    let batch = load.batch > 1;
    let suffix = if batch { "/batch" } else { "" };
    let (claims, complete) = (format!("/v1/topics/{topic}/claims{suffix}"), format!("/v1/claims/complete{suffix}"));
    let (mut body, mut completions) = (Vec::new(), Vec::new());
    let result =
        if load.keys == Keys::PairsWithResults { format!(r#","result":{{"body":"{}"}}"#, "r".repeat(RESULT_BYTES)) } else { String::new() };
    let mut done = 0;
    while Instant::now() < until {
        body.clear();
        if batch {
            body.extend_from_slice(b"{\"detail\":\"token\",\"items\":[");
        }
        for i in 0..load.batch {
            if i > 0 {
                body.push(b',');
            }
            key(&mut body, "eu", salt, caller + 1, done + i as u64);
        }
        if batch {
            body.extend_from_slice(b"]}");
        }
        let sent = Instant::now();
        let tokens = write_completions(&mut completions, connection.post(&claims, &body).await?, batch, &result);
        ensure!(tokens == load.batch, "{tokens} of {} new keys were accepted", load.batch);
        let response = connection.post(&complete, &completions).await?;
        ensure!(crate::http::count(response, b"\"state\":\"done\"") == load.batch, "unexpected: {}", String::from_utf8_lossy(response));
        latency.record(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX).max(1))?;
        done += load.batch as u64;
    }
    Ok((done, latency))
}

/// Replaces `body` with the completions of the claims in a response, and returns their number. `fields` is JSON to append to each.
pub fn write_completions(body: &mut Vec<u8>, mut response: &[u8], is_batch: bool, fields: &str) -> usize {
    body.clear();
    if is_batch {
        body.extend_from_slice(b"{\"items\":[");
    }
    let mut tokens = 0;
    while let Some(at) = find(response, TOKEN) {
        response = &response[at + TOKEN.len()..];
        let token = &response[..find(response, b"\"").unwrap_or(response.len())];
        let start: &[u8] = if tokens > 0 { b",{" } else { b"{" };
        for part in [start, TOKEN, token, br#"","outcome":"succeeded""#, fields.as_bytes(), b"}"] {
            body.extend_from_slice(part);
        }
        tokens += 1;
    }
    if is_batch {
        body.extend_from_slice(b"]}");
    }
    tokens
}
