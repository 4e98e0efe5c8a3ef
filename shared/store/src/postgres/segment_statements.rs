//! The prepared statements of one connection that name a segment, the table that receives a home's new keys.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_postgres::{Client, Error, Statement};

/// A plan that is made for an empty segment must still use its index, and must not be made again for each call. The lock timeout cannot be
/// set by the statement, because Postgres locks its tables first.
const SETTINGS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_bitmapscan = off;
    SET lock_timeout = '25ms' /* dedup: connect */";

/// The text of a statement, in which `{segment}` stands for a segment's id.
#[derive(Debug, Clone, Copy)]
pub struct Template {
    pub name: &'static str,
    pub sql: &'static str,
}

/// Has at most one statement per template, so that those of earlier segments are closed.
#[derive(Default)]
pub struct SegmentStatements(Mutex<HashMap<&'static str, (i32, Statement), foldhash::fast::RandomState>>);

impl SegmentStatements {
    fn lock(&self) -> MutexGuard<'_, HashMap<&'static str, (i32, Statement), foldhash::fast::RandomState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self, template: Template, segment: i32) -> Option<Statement> {
        self.lock().get(template.name).filter(|(prepared_for, _)| *prepared_for == segment).map(|(_, statement)| statement.clone())
    }

    pub async fn prepare(&self, client: &Client, template: Template, segment: i32) -> Result<(), Error> {
        let sql = template.sql.replace("{segment}", &segment.to_string());
        let ((), statement) = tokio::try_join!(client.batch_execute(SETTINGS), client.prepare(&sql))?;
        self.lock().insert(template.name, (segment, statement));
        Ok(())
    }
}
