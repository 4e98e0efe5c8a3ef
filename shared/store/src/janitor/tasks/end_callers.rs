//! Terminates the sessions whose open transactions have blocked a layout change for longer than `max_caller_transaction_ms`.
//!
//! The layout is the set of partitions and archives that hold keys. Such sessions usually belong to applications that call dedup's SQL
//! functions ("callers").

use tokio_postgres::error::SqlState;

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

pub(super) struct EndCallers;

impl Cleanup for EndCallers {
    fn name(&self) -> &'static str {
        "end_callers"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        if context.settings.max_caller_transaction_ms == 0 {
            return Ok(Page::default());
        }
        match context
            .scalar::<i32>("SELECT dedup.end_callers_v1($1) /* dedup: end callers */", &[&context.settings.max_caller_transaction_ms])
            .await
        {
            Err(TaskError::Postgres(error)) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Err(TaskError::Refused(
                "failed to terminate a session that blocks layout changes; grant pg_signal_backend to the schema owner".into(),
            )),
            sessions => Ok(Page::last(sessions?.unsigned_abs().into())),
        }
    }

    fn summary(&self, sessions: u64) -> Option<String> {
        Some(format!("terminated {sessions} sessions that blocked layout changes"))
    }
}
