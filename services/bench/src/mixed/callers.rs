//! Sends the traffic of the `mixed_*` benchmarks to the service or to the baseline, a plain Postgres table, and verifies every response.
//! `Work::Pairs` means claims, each followed by its completion.

use std::io::Write;

use anyhow::ensure;
use futures_util::future::try_join_all;
use tokio_postgres::{Client, Statement};

use super::traffic::Request;
use super::{Work, topic_name};
use crate::http::{Connection, count};
use crate::{pairs, table};

const GROUPS: usize = 3;
const INSERT_ONE: &str = "INSERT INTO peer VALUES ($1) ON CONFLICT DO NOTHING";
const CLAIM_ONE: &str = "INSERT INTO peer_pairs VALUES ($1, false, now()) ON CONFLICT DO NOTHING";
const COMPLETE_ONE: &str = "UPDATE peer_pairs SET done = true, at = now() WHERE key = $1";

/// One side of the comparison.
pub trait Caller: Send + 'static {
    fn send(&mut self, request: &Request) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Calls the service. It alternates between the instances, so that a duplicate goes to another instance than the request before it.
pub struct ServiceCaller {
    instances: Vec<Connection>,
    number: usize,
    work: Work,
    body: Vec<u8>,
}

impl ServiceCaller {
    pub async fn connect(ports: &[u16], number: usize, work: Work) -> anyhow::Result<Self> {
        let instances = try_join_all(ports.iter().map(|port| Connection::open(*port))).await?;
        Ok(Self { instances, number, work, body: Vec::new() })
    }

    fn write_body(&mut self, keys: &[String]) -> std::io::Result<()> {
        self.body.clear();
        write!(self.body, r#"{{"group":"group-{}","#, self.number % GROUPS)?;
        if let [key] = keys {
            return write!(self.body, r#""key":"eu:{key}"}}"#);
        }
        write!(self.body, r#""detail":"{}","items":["#, if self.work == Work::Checks { "verdict" } else { "token" })?;
        for key in keys {
            for part in [r#"{"key":"eu:"#, key, r#""},"#] {
                self.body.extend_from_slice(part.as_bytes());
            }
        }
        self.body.pop();
        self.body.write_all(b"]}")
    }
}

impl Caller for ServiceCaller {
    async fn send(&mut self, request: &Request) -> anyhow::Result<()> {
        self.write_body(&request.keys)?;
        let is_batch = request.keys.len() > 1;
        let (kind, suffix) = (if self.work == Work::Checks { "checks" } else { "claims" }, if is_batch { "/batch" } else { "" });
        let at = (self.number + request.turn) % self.instances.len();
        let instance = &mut self.instances[at];
        let response = instance.post(&format!("/v1/topics/{}/{kind}{suffix}", topic_name(request.topic)), &self.body).await?;
        let verdicts = (count(response, br#""verdict":"first""#), count(response, br#""verdict":"duplicate""#));
        ensure!(verdicts == (request.new_keys, request.keys.len() - request.new_keys), "unexpected: {}", String::from_utf8_lossy(response));
        if self.work == Work::Pairs && pairs::write_completions(&mut self.body, response, is_batch, "") > 0 {
            let response = instance.post(&format!("/v1/claims/complete{suffix}"), &self.body).await?;
            ensure!(count(response, br#""state":"done""#) == request.new_keys, "unexpected: {}", String::from_utf8_lossy(response));
        }
        Ok(())
    }
}

/// The baseline: an application that deduplicates in its own table, `peer` for checks and `peer_pairs` for claims.
pub struct TableCaller {
    client: Client,
    insert: Statement,
    complete: Option<Statement>,
}

impl TableCaller {
    pub async fn connect(dsn: &str, work: Work, batch: usize) -> anyhow::Result<Self> {
        let client = table::connect(dsn).await?;
        // A plan that is made for a nearly empty table must still use its index.
        client.batch_execute("SET enable_seqscan = off").await?;
        let [insert, claim, complete] =
            if batch == 1 { [INSERT_ONE, CLAIM_ONE, COMPLETE_ONE] } else { [table::INSERT, table::CLAIM, table::COMPLETE] };
        let (insert, complete) = match work {
            Work::Checks => (client.prepare(insert).await?, None),
            Work::Pairs => (client.prepare(claim).await?, Some(client.prepare(complete).await?)),
        };
        Ok(Self { client, insert, complete })
    }
}

impl Caller for TableCaller {
    async fn send(&mut self, request: &Request) -> anyhow::Result<()> {
        let new_keys = if let [key] = request.keys.as_slice() {
            let inserted = self.client.execute(&self.insert, &[key]).await?;
            if let (Some(complete), 1) = (&self.complete, inserted) {
                self.client.execute(complete, &[key]).await?;
            }
            usize::try_from(inserted)?
        } else {
            let rows = self.client.query(&self.insert, &[&request.keys]).await?;
            if let Some(complete) = self.complete.as_ref().filter(|_| !rows.is_empty()) {
                self.client.query(complete, &[&rows.iter().map(|row| row.get(0)).collect::<Vec<&str>>()]).await?;
            }
            rows.len()
        };
        ensure!(new_keys == request.new_keys, "the baseline inserted {new_keys} of {} new keys", request.new_keys);
        Ok(())
    }
}
