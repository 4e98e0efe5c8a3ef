//! Prepares a home for benchmarks with many keys: inserts rows in bulk, rotates segments and imports archives.
//!
//! Recent ("warm") keys are rows in segments, the partitions of `dedup.claims`. Only the open segment takes new keys. Older keys are in
//! archives. Sealed segments and archives each have a Bloom filter, which the instances load. A rotation seals the open segment.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use dedup_client::{Client, TopicPolicy, Window};
use tokio::process::Command;
use tokio_postgres::Client as Postgres;

use crate::workload::{Keys, Load, scattered_key};

/// The standard load of new keys.
pub const NEW_KEY_BATCHES: Load = Load { keys: Keys::New, batch: 256, connections: 16 };
/// The topic that [`create_topic`] creates.
pub const TOPIC: &str = "bench";
/// A SQL expression that derives a digest, the hash under which a key is stored, from the column `n`.
pub const SQL_DIGEST: &str = "encode(substring(sha256(int8send(n)) FOR 16), 'hex')::uuid";
/// Rows inserted by one statement.
const ROWS_PER_INSERT: u64 = 250_000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(900);

/// Creates [`TOPIC`] with a window of one day.
pub async fn create_topic(url: &str) -> anyhow::Result<()> {
    let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), ..TopicPolicy::default() };
    let client = Client::new(url)?.with_timeout(Duration::from_secs(30));
    client.put_topic(TOPIC, &policy).await.context("cannot create the topic")?;
    Ok(())
}

/// Inserts `rows` rows into a segment, as checks would store them. Their digests derive from consecutive numbers, starting at `first`.
/// They expire in 300 days. 275 is the bit field `meta`: done, written by a check, attempt 1 (see `functions/base/record.sql`).
/// `dedup.t_in` encodes a time relative to `origin_ms`, the start of the segment.
pub async fn fill_rows(owner: &Postgres, segment: i32, first: u64, rows: u64) -> anyhow::Result<()> {
    for from in (first..first + rows).step_by(ROWS_PER_INSERT as usize) {
        let to = (from + ROWS_PER_INSERT).min(first + rows) - 1;
        let sql = format!(
            "INSERT INTO dedup.claims SELECT {SQL_DIGEST}, dedup.fence_base() | n, 1, {segment}, 0, \
             dedup.t_in(s.origin_ms, s.now), dedup.t_in(s.origin_ms, s.now + 25920000000), dedup.t_in(s.origin_ms, s.now), 275 \
             FROM generate_series({from}::bigint, {to}) n, \
             (SELECT origin_ms, dedup.now_ms() AS now FROM dedup.segments WHERE segment_id = {segment}) s"
        );
        owner.batch_execute(&sql).await?;
    }
    Ok(())
}

/// Polls until the query returns true.
pub async fn wait_until(owner: &Postgres, sql: &str) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while !owner.query_one(sql, &[]).await?.get::<_, bool>(0) {
        ensure!(started_at.elapsed() < WAIT_TIMEOUT, "timed out waiting for: {sql}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Seals the open segment, and opens the next one.
pub async fn rotate(owner: &Postgres, janitor: &Postgres) -> anyhow::Result<()> {
    wait_until(owner, "SELECT count(*) > 1 FROM dedup.segments WHERE state IN ('prepared', 'open')").await?;
    let rotated: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await?.get(0);
    ensure!(rotated == "rotated", "the segment was not rotated: {rotated}");
    Ok(())
}

/// Writes the scattered keys with these numbers to `file`, runs an import command on it, and returns the time that the command took.
/// A file that an interrupted call left is reused, so that the import resumes.
pub async fn import_keys(mut import: Command, file: &Path, numbers: Range<u64>) -> anyhow::Result<Duration> {
    if !file.exists() {
        let part = file.with_extension("part");
        let mut lines = BufWriter::with_capacity(1 << 20, File::create(&part)?);
        numbers.into_iter().try_for_each(|n| writeln!(lines, "{}", scattered_key(n)))?;
        lines.into_inner()?.sync_all()?;
        std::fs::rename(part, file)?;
    }
    let started_at = Instant::now();
    let done = import.arg(file).kill_on_drop(true).output().await?;
    ensure!(done.status.success(), "the import failed: {}", String::from_utf8_lossy(&done.stderr));
    let took = started_at.elapsed();
    std::fs::remove_file(file)?;
    Ok(took)
}

/// Returns the number of sealed segments and archives whose filters an instance has not loaded.
pub async fn missing_filters(url: &str) -> anyhow::Result<usize> {
    let listed = Client::new(url)?.with_timeout(Duration::from_secs(10)).segments().await?;
    let segments = listed["segments"].as_array().into_iter().flatten();
    Ok(segments.filter(|segment| (segment["state"] == "sealed" || segment["state"] == "cold") && segment["loaded"] != true).count())
}

/// Waits until an instance has loaded every filter.
pub async fn wait_for_filters(url: &str) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while missing_filters(url).await? > 0 {
        ensure!(started_at.elapsed() < WAIT_TIMEOUT, "timed out waiting for the filters to load");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
