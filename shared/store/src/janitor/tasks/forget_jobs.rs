//! Runs the jobs that forget the keys of a time range, oldest first.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

/// Keys in one transaction. Requests for them wait until it ends.
const PAGE_KEYS: i32 = 500;

pub(super) struct ForgetJobs;

impl Cleanup for ForgetJobs {
    fn name(&self) -> &'static str {
        "forget_jobs"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let sql = "SELECT job::text, matched, ended FROM dedup.job_step_v1($1) /* dedup: job */";
        let row = context.client().query_one(sql, &[&PAGE_KEYS]).await?;
        context.failpoint("job.step");
        let Some(job) = row.try_get::<_, Option<&str>>(0)? else { return Ok(Page::default()) };
        let (matched, has_ended): (i64, bool) = (row.try_get(1)?, row.try_get(2)?);
        // Another job may be queued behind one that has ended.
        Ok(Page { rows: matched.unsigned_abs(), has_more: true, message: has_ended.then(|| format!("finished forget job {job}")) })
    }
}
