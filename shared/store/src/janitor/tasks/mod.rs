//! The janitor's tasks. To add one, add a row to `paged_calls.rs` or implement [`Task`] or [`Cleanup`]. Then list it below, and test
//! it in `tests/server/janitor`.

mod archive;
mod build_filters;
mod cleanup;
mod drop_archives;
mod drop_filters;
mod drop_segments;
mod end_callers;
mod expire;
mod forget_jobs;
mod freeze;
mod merge;
mod paged_calls;
mod prepare;
mod publish;
mod reset_times;
mod rotate;
mod settle;
mod split_filters;
mod sweep_imports;
mod sweep_moves;
mod task;
mod trim_logs;
mod trim_segments;

use self::cleanup::{Budgeted, Cleanup};
use self::task::Task;
pub(super) use self::task::{Progress, Report, Runnable};

/// Returns the tasks that change segments (partitions of recent keys), archives (of older keys) and their Bloom filters. Any order is
/// correct, but in this one a segment can take several steps in one round.
pub(super) fn segment_tasks() -> Vec<Box<dyn Runnable>> {
    vec![
        cleanup(reset_times::ResetTimes),
        task(prepare::Prepare),
        task(settle::Settle),
        task(rotate::Rotate),
        cleanup(end_callers::EndCallers),
        task(build_filters::BuildFilters),
        task(publish::Publish),
        task(freeze::Freeze),
        task(archive::Archive),
        task(expire::Expire),
        task(drop_segments::DropSegments),
        cleanup(paged_calls::MOVE_TOMBSTONES),
        task(merge::Merge),
        task(drop_archives::DropArchives),
        cleanup(drop_filters::DropFilters),
        cleanup(trim_segments::TrimSegments),
        cleanup(split_filters::SplitFilters::default()),
        cleanup(sweep_imports::SweepImports),
        cleanup(sweep_moves::SweepMoves),
    ]
}

/// Returns the tasks whose work grows with the rate of requests, and which must therefore not wait for a merge.
pub(super) fn cleanups() -> Vec<Box<dyn Runnable>> {
    vec![
        cleanup(forget_jobs::ForgetJobs),
        cleanup(paged_calls::PURGE_RESULTS),
        cleanup(paged_calls::TRIM_HISTORIES),
        cleanup(paged_calls::SWEEP_DECISIONS),
        cleanup(paged_calls::REVIEW_ENTITIES),
        cleanup(paged_calls::SWEEP_ENTITIES),
        cleanup(paged_calls::TRIM_GRANTS),
        cleanup(trim_logs::TrimLogs),
        cleanup(paged_calls::TRIM_TOPIC_USE),
        cleanup(paged_calls::TRIM_IMPORTED),
    ]
}

pub(super) fn all() -> Vec<Box<dyn Runnable>> {
    segment_tasks().into_iter().chain(cleanups()).collect()
}

/// Returns the names of all tasks, including the check of the clock.
pub fn task_names() -> Vec<&'static str> {
    all().iter().map(|task| task.name()).chain([super::clock::TASK]).collect()
}

fn task(task: impl Task) -> Box<dyn Runnable> {
    Box::new(task)
}

fn cleanup(cleanup: impl Cleanup) -> Box<dyn Runnable> {
    Box::new(Budgeted::new(cleanup))
}
