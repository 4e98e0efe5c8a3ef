//! Builds the array arguments and decodes the result rows of the batched SQL calls for claims and state machine events.

use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Record, StoredResult};
use tokio_postgres::{Error, Row};

use crate::postgres::calls::{BLOCKED, Params, array, confirmed, from_row, mismatched_response, prepare, record, unreadable};
use crate::postgres::{CallError, classify};

/// Returns an optional argument as an array. It is null if no request has a value, and `unnest` then supplies the nulls.
pub fn sparse<'a, R, T>(requests: &'a [R], value: impl Fn(&'a R) -> Option<T>) -> Option<Vec<Option<T>>> {
    requests.iter().any(|request| value(request).is_some()).then(|| requests.iter().map(value).collect())
}

/// Whether a call has left requests for a retry. Those that got no result were not applied.
pub fn is_blocked(call: &Row) -> Result<bool, Error> {
    Ok(call.try_get::<_, &str>("status")? == BLOCKED)
}

/// Runs a call. Returns the row that describes the call, and the row of each request if it has one.
pub async fn query(client: &Client, sql: &str, params: Params<'_>, requests: usize) -> Result<(Row, Vec<Option<Row>>), CallError> {
    split_rows(client.query(&prepare(client, sql).await?, params).await.map_err(classify)?, requests)
}

/// Returns the last row, which describes the call, and the others by request.
pub fn split_rows(mut rows: Vec<Row>, requests: usize) -> Result<(Row, Vec<Option<Row>>), CallError> {
    let call = confirmed(rows.pop().ok_or_else(mismatched_response)?)?;
    let mut items = vec![None; requests];
    for row in rows {
        let item: i32 = row.try_get("item").map_err(unreadable)?;
        *usize::try_from(item - 1).ok().and_then(|at| items.get_mut(at)).ok_or_else(mismatched_response)? = Some(row);
    }
    Ok((call, items))
}

/// Rows that a call returns as one array, which is cheaper than result rows. Each has `N` values, and starts with its request's position.
#[derive(Default)]
pub struct StoredRows<const N: usize>(Vec<[i64; N]>);

impl<const N: usize> StoredRows<N> {
    pub fn read(call: &Row, column: &str) -> Result<Self, Error> {
        let mut rows = array(call, column)?.as_chunks().0.to_vec();
        rows.sort_unstable();
        Ok(Self(rows))
    }

    /// Returns the row of the request with this index.
    pub fn get(&self, item: usize) -> Option<[i64; N]> {
        let position = i64::try_from(item + 1).ok()?;
        self.0.binary_search_by_key(&position, |row| row[0]).ok().map(|at| self.0[at])
    }
}

/// Returns the record of a request's row, if it has one. `expires` is the end of the window, and `ends` the end of the lease or the time of
/// the completion or release. `meta` holds the state, flags and attempt number.
pub fn read_record(row: &Row, result: Option<Arc<StoredResult>>) -> Result<Option<Arc<Record>>, Error> {
    let Some(fence) = row.try_get("fence")? else { return Ok(None) };
    let (request_hash, fingerprint) = (row.try_get("request_hash")?, row.try_get("fingerprint")?);
    let (first_seen, expires, ends) = (row.try_get("first_seen")?, row.try_get("expires")?, row.try_get("ends")?);
    Ok(record(fence, request_hash, fingerprint, first_seen, expires, ends, row.try_get("meta")?, result).map(Arc::new))
}

/// Returns the stored result in a row, if it has one.
pub fn read_result(row: &Row) -> Result<Option<Arc<StoredResult>>, Error> {
    let Some(omitted) = row.try_get("omitted")? else { return Ok(None) };
    let status = row.try_get::<_, Option<i32>>("result_status")?.and_then(|status| i16::try_from(status).ok());
    Ok(Some(Arc::new(from_row!(row, StoredResult { media_type, headers, body, keep_until_ms; status, omitted }))))
}
