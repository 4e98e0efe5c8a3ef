//! Completions, releases and extensions of claims.

use std::collections::HashMap;
use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Outcome, StoredResult};
use tokio_postgres::Row;
use uuid::Uuid;

use super::rows::{Facts, array};
use super::{Called, Identity, confirmed, not_ours, one, prepare, unreadable};
use crate::postgres::outcome::CallError;
use crate::{Basis, Finish, FinishAnswer, FinishOp};

const FINISH: &str = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.finish_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17) /* dedup: finish */";

/// The same of what was granted in place of the key's own home.
const FINISH_FOR_ANOTHER: &str = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.stand_in_finish_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17) /* dedup: finish for another home */";

/// What became of one end.
#[derive(Debug)]
pub enum Ended {
    /// Answered.
    Answer(FinishAnswer),
    /// Held by somebody's open transaction.
    Busy,
    /// The claim was granted for another home, which has it by now.
    NotHere,
}

/// Makes the connection know the statement of [`call_finish`].
pub async fn prepare_finish(client: &Client) -> Result<(), CallError> {
    prepare(client, FINISH).await.map(drop)
}

/// Ends or prolongs a batch of claims: one kind of operation, different digests, sorted by digest. Answers in the same order.
pub async fn call_finish(client: &Client, who: &Identity, not_after_ms: i64, asks: &[&Finish]) -> Result<Called<Vec<Ended>>, CallError> {
    let op = match asks.first().map(|a| &a.op) {
        Some(FinishOp::Complete { .. }) => "complete",
        Some(FinishOp::Release { .. }) => "release",
        _ => "extend",
    };
    let digests: Vec<Uuid> = asks.iter().map(|a| a.token.digest.0).collect();
    let fences: Vec<i64> = asks.iter().map(|a| a.token.fence.0).collect();
    let topics: Vec<&str> = asks.iter().map(|a| a.token.topic.as_str()).collect();
    let groups: Vec<Option<&str>> = asks.iter().map(|a| a.token.group.as_ref().map(dedup_core::Group::as_str)).collect();
    let failed: Vec<bool> = asks.iter().map(|a| matches!(a.op, FinishOp::Complete { outcome: Outcome::Failed, .. })).collect();
    let lease: Vec<i64> =
        asks.iter().map(|a| if let FinishOp::Extend { lease_ms: Some(ms), .. } = a.op { ms } else { a.topic_lease_ms }).collect();
    let notes: Vec<Option<&str>> = asks
        .iter()
        .map(|a| match &a.op {
            FinishOp::Release { note } | FinishOp::Extend { note, .. } => note.as_deref(),
            FinishOp::Complete { .. } => None,
        })
        .collect();
    let results: Vec<Option<&Arc<StoredResult>>> =
        asks.iter().map(|a| if let FinishOp::Complete { result, .. } = &a.op { result.as_ref() } else { None }).collect();
    let hash: Vec<Option<Uuid>> =
        asks.iter().map(|a| if let FinishOp::Complete { result_hash, .. } = a.op { result_hash } else { None }).collect();
    let status: Vec<Option<i32>> = results.iter().map(|r| r.and_then(|r| r.status).map(i32::from)).collect();
    let omitted: Vec<Option<bool>> = results.iter().map(|r| r.map(|r| r.omitted)).collect();
    let media: Vec<Option<&str>> = results.iter().map(|r| r.and_then(|r| r.media_type.as_deref())).collect();
    let headers: Vec<Option<&str>> = results.iter().map(|r| r.map(|r| r.headers.as_str())).collect();
    let body: Vec<Option<&[u8]>> = results.iter().map(|r| r.filter(|r| !r.omitted).and_then(|r| r.body.as_deref())).collect();
    let for_another = asks.first().is_some_and(|ask| ask.token.decided_in.is_some());
    let row = one(
        client,
        if for_another { FINISH_FOR_ANOTHER } else { FINISH },
        &[
            &who.home_id,
            &who.secret_id.as_slice(),
            &not_after_ms,
            &op,
            &topics,
            &groups,
            &digests,
            &fences,
            &failed,
            &lease,
            &notes,
            &hash,
            &status,
            &omitted,
            &media,
            &headers,
            &body,
        ],
    )
    .await?;
    let row = confirmed(row)?;
    let told: Vec<Option<Uuid>> = array(&row, "digest").map_err(unreadable)?;
    let ours = |(told, asked): (&Option<Uuid>, &Uuid)| told.is_none_or(|told| told == *asked);
    if !told.is_empty() && (told.len() != digests.len() || !told.iter().zip(&digests).all(ours)) {
        return Err(not_ours());
    }
    Called::read(&row, |basis| read_finished(&row, basis, &results)).map_err(unreadable)
}

/// How a result is kept, as finish_v1 tells it.
const UNTIL: i32 = 1;
const NOT_KEPT: i32 = 2;

fn read_finished(row: &Row, basis: Basis, results: &[Option<&Arc<StoredResult>>]) -> Result<Vec<Ended>, tokio_postgres::Error> {
    let facts = Facts::read(row)?;
    let outcomes: Vec<String> = array(row, "outcome")?;
    let forgotten: Vec<bool> = array(row, "forgotten")?;
    let keeping: Vec<i32> = array(row, "keeping")?;
    let answer = |(i, outcome): (usize, &String)| {
        // The result of a completion is the one just given (it is equal if the home says `replayed`).
        let keeping = keeping.get(i).copied().unwrap_or_default();
        let given = results[i].filter(|_| keeping != NOT_KEPT).cloned();
        let mut given: HashMap<_, _> = facts.digest(i).zip(given).into_iter().collect();
        let record = facts.record(i, &mut given).map(Arc::new);
        let at_ms = facts.at_ms(i);
        Ended::Answer(match (outcome.as_str(), record) {
            ("busy", _) => return Ended::Busy,
            ("elsewhere", _) => return Ended::NotHere,
            ("lease-lost", record) => {
                FinishAnswer::LeaseLost { record, forgotten: forgotten.get(i).copied().unwrap_or_default(), conflict: None }
            }
            ("already-completed", Some(record)) => FinishAnswer::AlreadyCompleted { record },
            (word, Some(record)) => FinishAnswer::Applied { record, replayed: word == "replayed", at_ms, basis, bounded: keeping == UNTIL },
            (_, None) => return Ended::Busy,
        })
    };
    Ok(outcomes.iter().enumerate().map(answer).collect())
}
