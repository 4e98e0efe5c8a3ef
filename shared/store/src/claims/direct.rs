//! The statements that decide and complete keys in their own home. Each call is one of them.
//!
//! A direct statement writes to the home's current segment itself, and passes only the keys that it cannot settle to the general SQL
//! function. It relies on a [`HomeState`](super::home_state::HomeState), and settles nothing if that is outdated. A general statement only
//! calls the function. Both return the current state if the instance lacks it. `functions/api/direct.sql` has the home's side.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Row, Statement};

use super::home_state::{KnownState, Report};
use super::response_rows::{query, split_rows};
use crate::batch::operation;
use crate::postgres::calls::{JsonText, Params, unreadable};
use crate::postgres::{CallError, Template, classify};
use crate::tools::chain::chain;

pub type Call<'a> = operation::Call<'a, KnownState>;

/// The two statements of an operation. The parameters of the direct one begin with those of the general one.
pub struct Statements {
    pub general: &'static str,
    pub direct: Template,
}

/// `$1` to `$20` are the arguments of `dedup.decide_v5`. The direct statement adds:
///
/// | Parameter | Value |
/// |---|---|
/// | `$21` to `$25` | The state's version, server start, incarnation, origin and fence prefix |
/// | `$26` | By request, its digest if the statement may grant it |
/// | `$27` | By request, its topic's id if it is a claim |
/// | `$28` | The last time at which the statement may grant a key |
///
/// It inserts only if at least one key is new. Drawing a fence can write to the WAL, and a call with only duplicates must not wait for that.
/// It then reads only the keys that it has not granted. The digests and `items` are sorted, so `width_bucket` is a binary search in them.
pub const DECIDE: Statements = Statements {
    general: "/* dedup: decide */
        SELECT *, CASE status WHEN 'ok' THEN dedup.request_state_v1($1, $2, $4) END AS state
          FROM dedup.decide_v5($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, NULL, NULL)",
    direct: Template {
        name: "decide",
        sql: "/* dedup: decide */
        WITH home AS MATERIALIZED (
          SELECT dedup.now_ms() AS now, * FROM dedup.unchanged_home($21, $22)),
        granted AS (
          INSERT INTO dedup.claims_s{segment}
          SELECT digest, $25::bigint | nextval('dedup.fence_counter'), request_hash, segment_id, fingerprint, first_seen, expires, ends,
                 meta, topic_id, grp, key, owner
            FROM home, dedup.new_rows({segment}, $24, now, $26, $11, NULL, $10, $12, $14, NULL, $27, $17, $18, $19, NULL)
           WHERE now <= $28
             AND EXISTS (SELECT FROM (SELECT unnest($26::uuid[]) AS wanted) requested
                          WHERE wanted IS NOT NULL AND (SELECT true FROM dedup.claims_s{segment} WHERE digest = wanted) IS NULL)
              ON CONFLICT DO NOTHING
          RETURNING width_bucket(digest, $9::uuid[]) AS item, fence),
        direct AS MATERIALIZED (
          SELECT now, forget_pos, items,
                 CASE WHEN pg_sequence_last_value('dedup.forgotten') <> forget_count
                      THEN dedup.redraw_fences_v1({segment}, forget_pos, $9, items, fences) ELSE fences END AS fences,
                 CASE WHEN granted = cardinality($9) THEN '{}' ELSE ARRAY(
                   SELECT unnest(ARRAY[width_bucket(digest, $9), fence, request_hash, fingerprint, first_seen, expires, ends, meta])
                     FROM dedup.claims_s{segment}
                    WHERE digest = ANY (ARRAY(SELECT $9[item] FROM generate_subscripts($9, 1) item
                                               WHERE (items[width_bucket(item, items)] = item OR $9[item] = ANY ($7)) IS NOT TRUE))
                      AND dedup.is_done_row(meta, expires, dedup.t_in($24, now))) END AS done,
                 granted, dedup.is_confirmed() AS confirmed
            FROM (SELECT count(*) AS granted, array_agg(item) AS items, array_agg(fence) AS fences FROM granted) written
            LEFT JOIN home ON true)
        SELECT item, kind, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, owner, previous, result_status,
               omitted, keep_until_ms, media_type, headers, body, origin_ms, rest.fences,
               CASE WHEN status <> 'ok' AND granted > 0 THEN 'blocked' ELSE coalesce(status, 'ok') END AS status,
               coalesce(forget_pos, as_of) AS as_of, coalesce(incarnation, $23) AS incarnation, coalesce(home_ms, now) AS home_ms,
               coalesce(rest.confirmed, direct.confirmed) AS confirmed,
               CASE WHEN status = 'ok' AND (now <= $28) IS NOT TRUE THEN dedup.request_state_v1($1, $2, $4) END AS state,
               now AS direct_ms, CASE WHEN item IS NULL THEN items END AS direct_items,
               CASE WHEN item IS NULL THEN direct.fences END AS direct_fences, CASE WHEN item IS NULL THEN done END AS done
          FROM direct LEFT JOIN LATERAL (
            SELECT * FROM dedup.decide_v5($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20,
                                          items, done)
             WHERE granted + cardinality(done) / 8 < cardinality($9) OFFSET 0) rest ON true",
    },
};

/// `$1` to `$17` are the arguments of `dedup.complete_v2`. The direct statement adds:
///
/// | Parameter | Value |
/// |---|---|
/// | `$18` to `$21` | The state's version, server start, incarnation and origin |
/// | `$22` | By request, its topic's `keep_results_ms` if the statement may complete it |
///
/// It completes only a claim whose text is in its row, because no other table then knows the claim. After its lease or window, a claim may
/// be held in doubt and need a new window, so it leaves that too. The digests are sorted, so `width_bucket` finds a row's request.
pub const COMPLETE: Statements = Statements {
    general: "/* dedup: finish */
        SELECT *, CASE status WHEN 'ok' THEN dedup.request_state_v1($1, $2, $4) END AS state
          FROM dedup.complete_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, NULL)",
    direct: Template {
        name: "complete",
        sql: "/* dedup: finish */
        WITH home AS MATERIALIZED (
          SELECT now, dedup.t_in($21, now) AS stored_now, forget_pos
            FROM (SELECT dedup.now_ms() AS now, * FROM dedup.unchanged_home($18, $19)) state
           WHERE now <= $3),
        completed AS (
          UPDATE dedup.claims_s{segment}
             SET meta = dedup.with_receipt(
                   dedup.completed_meta(meta, ($11::boolean[])[width_bucket(digest, $6::uuid[])],
                                        ($12::uuid[])[width_bucket(digest, $6::uuid[])] IS NOT NULL),
                   ($10::bigint[])[width_bucket(digest, $6::uuid[])]),
                 request_hash = coalesce($10[width_bucket(digest, $6::uuid[])], request_hash), ends = (SELECT stored_now FROM home),
                 topic_id = NULL, grp = NULL, key = NULL, owner = NULL, replaced = NULL
           WHERE digest = ANY ($6::uuid[]) AND fence = ($7::bigint[])[width_bucket(digest, $6)]
             AND ($22::bigint[])[width_bucket(digest, $6)] IS NOT NULL AND dedup.unindexed(topic_id IS NOT NULL)
             AND dedup.is_running(meta) AND (SELECT stored_now FROM home) < least(ends, expires)
          RETURNING width_bucket(digest, $6) AS item, digest, fence, request_hash, fingerprint, first_seen, expires, meta),
        stored AS (
          INSERT INTO dedup.results_s{segment}
          SELECT result.*
            FROM home, completed, dedup.result_row({segment}, now, digest, fence, dedup.t_out($21, expires), $22[item], $12[item],
              ($13::int[])[item], ($14::boolean[])[item], ($15::text[])[item], ($16::text[])[item], ($17::bytea[])[item]) result),
        direct AS MATERIALIZED (
          SELECT now, forget_pos,
                 ARRAY(SELECT unnest(ARRAY[item, request_hash, fingerprint, first_seen, expires, meta]) FROM completed) AS records,
                 dedup.is_confirmed() AS confirmed
            FROM (SELECT) one LEFT JOIN home ON true)
        SELECT item, fence, request_hash, fingerprint, first_seen, expires, ends, meta, at_ms, result_kept,
               CASE WHEN item IS NULL AND status <> 'ok' AND records <> '{}' THEN 'blocked' ELSE coalesce(status, 'ok') END AS status,
               coalesce(forget_pos, as_of) AS as_of, coalesce(incarnation, $20) AS incarnation, coalesce(home_ms, now) AS home_ms,
               coalesce(rest.confirmed, direct.confirmed) AS confirmed,
               CASE WHEN status = 'ok' AND now IS NULL THEN dedup.request_state_v1($1, $2, $4) END AS state,
               now AS direct_ms, CASE WHEN item IS NULL THEN records END AS records
          FROM direct LEFT JOIN LATERAL (
            SELECT * FROM dedup.complete_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, records)
             WHERE cardinality(records) < 6 * cardinality($6) OFFSET 0) rest ON true",
    },
};

/// The rows of a call.
pub struct Response {
    /// The row that describes the call.
    pub last: Row,
    /// By request, its row if the general function has returned one.
    pub rows: Vec<Option<Row>>,
    /// Whether `last` has the columns of the direct statement.
    pub is_direct: bool,
}

impl Statements {
    /// Sends the direct statement if `direct` has its segment and additional parameters, and otherwise the general one.
    pub async fn send(
        &self,
        call: &Call<'_>,
        params: Params<'_>,
        direct: Option<(i32, Params<'_>)>,
        requests: usize,
    ) -> Result<Response, CallError> {
        let general = async || query(call.client, self.general, params, requests).await.map(|rows| (rows, false));
        let ((last, rows), is_direct) = match direct.filter(|_| !call.has_locked_keys) {
            None => general().await?,
            Some((segment, more)) => match call.statements.get(self.direct, segment) {
                // The preparation follows the call on the connection, and so costs no round trip.
                None => tokio::join!(general(), self.prepare(call, segment)).0?,
                Some(statement) => match send_direct(call, &statement, &[params, more].concat()).await? {
                    Some(rows) => (split_rows(rows, requests)?, true),
                    None => general().await?,
                },
            },
        };
        if let Some(JsonText(report)) = last.try_get::<_, Option<JsonText<Report>>>("state").map_err(unreadable)? {
            call.state.remember(call.identity, report);
        }
        Ok(Response { last, rows, is_direct })
    }

    async fn prepare(&self, call: &Call<'_>, segment: i32) {
        if let Err(error) = call.statements.prepare(call.client, self.direct, segment).await {
            // The segment may have been dropped, and the call reports any other cause.
            tracing::debug!(segment, error = chain(&error), "cannot prepare a statement");
        }
    }
}

/// Returns `None` if the statement was rolled back for a reason that does not stop the general function: a key or table is locked, or
/// the segment has been dropped or has lost its privileges.
async fn send_direct(call: &Call<'_>, statement: &Statement, params: Params<'_>) -> Result<Option<Vec<Row>>, CallError> {
    match call.client.query(statement, params).await {
        Ok(rows) => Ok(Some(rows)),
        Err(error) if matches!(error.code(), Some(&SqlState::UNDEFINED_TABLE | &SqlState::INSUFFICIENT_PRIVILEGE)) => Ok(None),
        Err(error) => match classify(error) {
            CallError::NotApplied { is_retryable: true, .. } => Ok(None),
            error => Err(error),
        },
    }
}
