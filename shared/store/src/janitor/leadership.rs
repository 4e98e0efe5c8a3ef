//! Takes a home's leader lock, also from a leader that has died without closing its session.
//!
//! Postgres ends such a session by itself if it is idle; see `context.rs`. But no timeout applies while it is blocked sending a
//! response to a Unix socket, as from a pooler on its own machine. A waiting janitor therefore terminates a leader that is stuck like that.

use std::time::{Duration, Instant};

use super::context::Context;
use super::error::TaskError;
use crate::postgres::AdvisoryLock;

/// A waiting janitor tries to take the lock at least this often.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A janitor reads in pages of a few megabytes, so a live one takes each response much sooner.
const SENDING_MAX: Duration = Duration::from_secs(30);

/// A statement whose response Postgres cannot send at the moment.
#[derive(PartialEq, Eq)]
struct BlockedStatement {
    pid: i32,
    started_at: String,
}

/// Returns once this session holds the lock.
pub(super) async fn acquire(home: &str, context: &Context) -> Result<(), TaskError> {
    let try_lock = format!("SELECT pg_try_advisory_lock({}) /* dedup: janitor's lead */", AdvisoryLock::JanitorLeader);
    let (mut blocked, mut since) = (None, Instant::now());
    while !context.scalar::<bool>(&try_lock, &[]).await? {
        let found = find_blocked_leader(context).await?;
        if found != blocked {
            (blocked, since) = (found, Instant::now());
        } else if let Some(BlockedStatement { pid, .. }) = blocked.take_if(|_| since.elapsed() >= SENDING_MAX) {
            tracing::warn!(home, pid, "terminating the session of a leader that has stopped reading");
            context.client().execute("SELECT pg_terminate_backend($1) /* dedup: janitor's lead */", &[&pid]).await?;
        }
        tokio::time::sleep(context.settings.pause.min(PAUSE_MAX)).await;
    }
    Ok(())
}

async fn find_blocked_leader(context: &Context) -> Result<Option<BlockedStatement>, TaskError> {
    let sql = format!(
        "SELECT a.pid, a.query_start::text FROM pg_locks l JOIN pg_stat_activity a USING (pid)
          WHERE l.locktype = 'advisory' AND (l.classid, l.objid, l.objsubid) = ({}, 2) AND l.granted
            AND a.datname = current_database() AND a.wait_event = 'ClientWrite' /* dedup: janitor's lead */",
        AdvisoryLock::JanitorLeader
    );
    let row = context.client().query_opt(&sql, &[]).await?;
    row.map(|row| Ok(BlockedStatement { pid: row.try_get(0)?, started_at: row.try_get(1)? })).transpose()
}
