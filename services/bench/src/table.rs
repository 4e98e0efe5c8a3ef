//! The baseline for batches: an application that sends each batch to its own Postgres table in one statement, without the service.
//! The tables are `peer` for checks, `peer_pairs` for claims with their completions, and `peer_entities` for state machine events.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use tokio_postgres::{Client, NoTls};

use crate::workload::{Load, scattered_key};

/// Creates the table for [`Work::Insert`].
pub const CREATE_KEYS: &str = "CREATE TABLE peer (key text NOT NULL)";
/// An index that has grown by random inserts is about 70% full.
const INDEX_KEYS: &str = "SET maintenance_work_mem = '256MB'; CREATE UNIQUE INDEX peer_key ON peer (key) WITH (fillfactor = 70)";
/// Rows that one COPY loads.
const COPY_ROWS: u64 = 1_000_000;

/// Inserts a batch of keys, and returns the new ones.
pub const INSERT: &str = "INSERT INTO peer SELECT unnest($1::text[]) ON CONFLICT DO NOTHING RETURNING key";
/// Inserts a batch of keys as open claims, and returns the new ones.
pub const CLAIM: &str = "INSERT INTO peer_pairs SELECT unnest($1::text[]), false, now() ON CONFLICT DO NOTHING RETURNING key";
/// Marks a batch of keys as done.
pub const COMPLETE: &str = "UPDATE peer_pairs SET done = true, at = now() WHERE key = ANY ($1) RETURNING key";
/// Inserts a batch of event ids, and flips the state of each new event's entity.
pub const APPLY_EVENTS: &str = "
    WITH new AS (INSERT INTO peer SELECT unnest($1::text[]) ON CONFLICT DO NOTHING RETURNING key)
    UPDATE peer_entities e SET state = CASE state WHEN 'on' THEN 'off' ELSE 'on' END, version = version + 1
      FROM unnest($1::text[], $2::text[]) i(id, entity)
     WHERE e.key = i.entity AND i.id IN (SELECT key FROM new) RETURNING e.key";

/// What each batch does.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// Inserts new keys.
    Insert,
    /// Inserts new keys as open, and marks them as done in a second transaction.
    Pairs,
    /// Inserts new event ids and updates their entities, of which there are this many.
    Events(u64),
}

/// Opens a connection that lasts as long as its client.
pub async fn connect(dsn: &str) -> anyhow::Result<Client> {
    let (client, connection) = tokio_postgres::connect(dsn, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Adds the keys with these numbers to `peer`, and rebuilds its index. That is much faster than inserting them.
pub async fn fill(client: &Client, numbers: std::ops::Range<u64>) -> anyhow::Result<()> {
    use futures_util::SinkExt;
    client.batch_execute("BEGIN; DROP INDEX IF EXISTS peer_key").await?;
    for start in numbers.clone().step_by(COPY_ROWS as usize) {
        let lines: String = (start..numbers.end.min(start + COPY_ROWS)).map(|n| scattered_key(n) + "\n").collect();
        let mut sink = std::pin::pin!(client.copy_in("COPY peer FROM STDIN").await?);
        sink.send(std::io::Cursor::new(lines.into_bytes())).await?;
        sink.finish().await?;
    }
    client.batch_execute(&format!("{INDEX_KEYS}; COMMIT")).await?;
    Ok(client.batch_execute("VACUUM (ANALYZE, FREEZE) peer").await?)
}

/// Returns the keys per second, with the batch size and connections of `load`.
pub async fn run(dsn: &str, work: Work, load: Load, seconds: u64) -> anyhow::Result<f64> {
    let clients = try_join_all((0..load.connections).map(|_| connect(dsn))).await?;
    let started_at = Instant::now();
    let until = started_at + Duration::from_secs(seconds);
    let sessions = clients.iter().zip(0..).map(|(client, number)| session(client, number, work, load, until));
    Ok(try_join_all(sessions).await?.iter().sum::<usize>() as f64 / started_at.elapsed().as_secs_f64())
}

async fn session(client: &Client, number: u64, work: Work, load: Load, until: Instant) -> anyhow::Result<usize> {
    // A plan that is made for a nearly empty table must still use its index.
    client.batch_execute("SET enable_seqscan = off").await?;
    let queries: &[&str] = match work {
        Work::Insert => &[INSERT],
        Work::Pairs => &[CLAIM, COMPLETE],
        Work::Events(_) => &[APPLY_EVENTS],
    };
    let statements = try_join_all(queries.iter().map(|sql| client.prepare(sql))).await?;
    let mut done = 0;
    while Instant::now() < until {
        let keys: Vec<String> = (0..load.batch).map(|_| scattered_key(rand::random())).collect();
        for statement in &statements {
            let rows = match work {
                Work::Events(entities) => client.query(statement, &[&keys, &own_entities(entities, number, load)]).await?,
                _ => client.query(statement, &[&keys]).await?,
            };
            ensure!(rows.len() == load.batch, "the baseline wrote {} of {} rows", rows.len(), load.batch);
        }
        done += load.batch;
    }
    Ok(done)
}

/// Picks distinct entities from a session's own range, because overlapping batches would deadlock.
pub fn own_entities(entities: u64, session: u64, load: Load) -> Vec<String> {
    let each = (entities as usize / load.connections).max(load.batch);
    let picked = rand::seq::index::sample(&mut rand::rng(), each, load.batch);
    picked.iter().map(|n| format!("eu_order-{}", 1 + session as usize * each + n)).collect()
}
