//! Helpers for SQL calls. A call is one statement, so it takes one round trip and one implicit transaction.

use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::Client;
use dedup_core::{Fence, Fingerprint, Record, StoredResult};
use tokio_postgres::types::{FromSql, FromSqlOwned, ToSql, Type};
use tokio_postgres::{Row, Statement};
use uuid::Uuid;

use super::outcome::{CallError, Cause, classify};
use crate::tools::timeouts::longer_in_tests;

/// The point in a home's history at which a record was read. Caches use it to detect later forgets and failovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPosition {
    /// The end of the home's log of forgotten keys, read no later than the record. A later entry for the key invalidates the record.
    pub as_of: i64,
    /// Rises with a failover or restore. It combines the home's epoch (raised by a recovery or reshard) and its Postgres timeline.
    pub incarnation: i32,
}

/// The expected home. Calls verify it, so that a connection to another database changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub home_id: Uuid,
    pub secret_id: Vec<u8>,
}

impl Identity {
    /// Returns the parameters of a function that takes the identity first.
    pub fn with<'a>(&'a self, params: Params<'a>) -> Vec<&'a (dyn ToSql + Sync)> {
        [&[&self.home_id as _, &self.secret_id as _], params].concat()
    }
}

/// The result of a call, with the home's incarnation and time.
#[derive(Debug)]
pub struct CallResult<T> {
    /// `None` if the home did nothing. `status` then gives the reason.
    pub value: Option<T>,
    pub status: String,
    pub incarnation: i32,
    pub home_ms: i64,
}

/// The status of a call that has left requests for a retry, for example because of a locked key. It may have applied the others.
pub const BLOCKED: &str = "blocked";

impl<T> CallResult<T> {
    /// Reads a call's status row. `value` runs only if the status is `ok` or [`BLOCKED`].
    pub fn read(row: &Row, value: impl FnOnce(ReadPosition) -> Result<T, tokio_postgres::Error>) -> Result<Self, tokio_postgres::Error> {
        let status: String = row.try_get("status")?;
        // These can be null if the home rejected the call early.
        let as_of = row.try_get::<_, Option<i64>>("as_of")?.unwrap_or_default();
        let incarnation = row.try_get::<_, Option<i32>>("incarnation")?.unwrap_or_default();
        let value = if status == "ok" || status == BLOCKED { Some(value(ReadPosition { as_of, incarnation })?) } else { None };
        Ok(Self { value, status, incarnation, home_ms: row.try_get("home_ms")? })
    }
}

/// A parameter with its type. A statement with such parameters needs no round trip to prepare it.
pub type Argument<'a> = (&'a (dyn ToSql + Sync), Type);

const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn prepare(client: &Client, sql: &str) -> Result<Statement, CallError> {
    let prepared = tokio::time::timeout(longer_in_tests(PREPARE_TIMEOUT), client.prepare_cached(sql)).await;
    prepared.map_err(|_| CallError::NotSent("timed out preparing a statement".into()))?.map_err(|e| match classify(e) {
        // Preparing changes nothing.
        CallError::Unknown(why) => CallError::NotSent(why),
        other => other,
    })
}

/// The parameters of a statement.
pub type Params<'a> = &'a [&'a (dyn ToSql + Sync)];

/// Returns the only row. If it has a column `confirmed`, that must be true.
pub async fn one(client: &Client, sql: &str, params: Params<'_>) -> Result<Row, CallError> {
    let row = client.query_one(&prepare(client, sql).await?, params).await.map_err(classify)?;
    if row.columns().iter().any(|column| column.name() == "confirmed") { confirmed(row) } else { Ok(row) }
}

/// Returns the first column of the only row.
pub async fn scalar<T: FromSqlOwned>(client: &Client, sql: &str, params: Params<'_>) -> Result<T, CallError> {
    one(client, sql, params).await?.try_get(0).map_err(unreadable)
}

/// Returns all rows, each decoded by `read`.
pub async fn all<T>(client: &Client, sql: &str, params: Params<'_>, read: fn(&Row) -> Decoded<T>) -> Result<Vec<T>, CallError> {
    let rows = client.query(&prepare(client, sql).await?, params).await.map_err(classify)?;
    rows.iter().map(read).collect::<Decoded<_>>().map_err(unreadable)
}

/// The result of decoding a row.
pub type Decoded<T> = Result<T, tokio_postgres::Error>;

/// Builds a struct from the columns that have the names of its fields. Other fields follow a semicolon.
macro_rules! from_row {
    ($row:expr, $type:ident { $($field:ident),+ $(; $($rest:tt)+)? }) => {
        $type { $($field: $row.try_get(stringify!($field))?,)+ $($($rest)+)? }
    };
}
pub(crate) use from_row;

/// Reads a row only if its status is `ok`. Any other status comes from the wrong home.
pub fn if_ok<T>(row: &Row, read: impl FnOnce(&Row) -> Decoded<T>) -> Decoded<Option<T>> {
    (row.try_get::<_, &str>("status")? == "ok").then(|| read(row)).transpose()
}

/// Rejects a row from a primary that its standbys have not confirmed. It may have been replaced, or its commit may be lost.
pub fn confirmed(row: Row) -> Result<Row, CallError> {
    match row.try_get("confirmed").map_err(unreadable)? {
        true => Ok(row),
        false => Err(CallError::Unknown("no synchronous standby has recently confirmed this primary".into())),
    }
}

pub fn unreadable(error: tokio_postgres::Error) -> CallError {
    CallError::Unknown(Cause::Unreadable(error))
}

/// Returns the 1-based position of a value, appending it if necessary.
pub fn position_in<T: PartialEq>(list: &mut Vec<T>, wanted: T) -> i32 {
    let at = list.iter().position(|one| *one == wanted).unwrap_or_else(|| {
        list.push(wanted);
        list.len() - 1
    });
    i32::try_from(at + 1).expect("batches are small")
}

/// The error for a response that does not match its request, which leaves the outcome unknown.
pub fn mismatched_response() -> CallError {
    CallError::Unknown("the database response does not match the request".into())
}

/// A `text` column that holds JSON.
pub struct JsonText<T>(pub T);

impl<T: serde::de::DeserializeOwned> FromSql<'_> for JsonText<T> {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(serde_json::from_slice(raw)?))
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TEXT
    }
}

/// Reads an array column. Null becomes an empty array.
pub fn array<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<Vec<T>, tokio_postgres::Error> {
    Ok(row.try_get::<_, Option<Vec<T>>>(name)?.unwrap_or_default())
}

/// Builds a record from its columns. `expires` is the end of the key's window. `ends` is the end of the lease, or the time of the
/// completion or release. The bits of `meta` hold the state, flags and attempt. Returns `None` if this version does not know the state.
#[expect(clippy::too_many_arguments, reason = "the columns of one row, named at each call")]
pub fn record(
    fence: i64,
    request: i64,
    fingerprint: i32,
    first_seen: i64,
    expires: i64,
    ends: i64,
    meta: i32,
    result: Option<Arc<StoredResult>>,
) -> Option<Record> {
    let (state, outcome, one_shot, has_result, attempt) = Record::unpack_meta(meta)?;
    let (request, inbox_receipt) = Record::unpack_request(request, meta);
    // A result that has been removed is reported as omitted, so that it is not mistaken for none.
    let gone =
        || Arc::new(StoredResult { status: None, media_type: None, headers: "{}".into(), body: None, omitted: true, keep_until_ms: None });
    Some(Record {
        fence: Fence(fence),
        request,
        inbox_receipt,
        fingerprint: Fingerprint::from_stored(fingerprint),
        state,
        outcome,
        one_shot,
        attempt,
        first_seen_ms: first_seen,
        expires_ms: expires,
        ends_ms: ends,
        result: if has_result { Some(result.unwrap_or_else(gone)) } else { None },
    })
}
