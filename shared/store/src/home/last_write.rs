//! Checks after a failover or restore that the home still has the last write that this instance acknowledged to a caller.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_postgres::Client;

use crate::postgres::{CommittedWrite, call_check_last_write};

/// The last acknowledged write, with the home's incarnation and clock (ms) at that time.
///
/// The incarnation is a number that rises with each failover or restore of the home.
#[derive(Default)]
pub(crate) struct LastWrite(Mutex<Option<(CommittedWrite, i32, i64)>>);

impl LastWrite {
    fn lock(&self) -> MutexGuard<'_, Option<(CommittedWrite, i32, i64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a write of an earlier incarnation until it is checked, because requests may reconnect before `monitor/` runs that check.
    pub fn remember(&self, write: CommittedWrite, incarnation: i32, home_ms: i64) {
        let mut last = self.lock();
        if last.is_none_or(|(_, earlier, _)| earlier == incarnation) {
            *last = Some((write, incarnation, home_ms));
        }
    }

    /// Makes the home record a loss of data if it lacks the write.
    pub async fn check(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let Some((write, incarnation, home_ms)) = *self.lock() else { return Ok(()) };
        call_check_last_write(client, &write, incarnation, home_ms).await?;
        *self.lock() = None;
        Ok(())
    }
}
