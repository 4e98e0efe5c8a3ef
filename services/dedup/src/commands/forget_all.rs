//! `dedup keys forget-all` and `dedup keys forget-range`: let all keys of a topic or group, or those of a time range, be accepted again.
//!
//! An unfinished claim is in progress, in doubt or out of attempts, and blocks its key. Forgetting it "frees" the work to run again.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use dedup_client::{Client, ForgetAll, ForgetJob, Job, JobInHome, Unfinished};
use dedup_runtime::output::{print_error, print_line};

use super::connect::{PENDING, describe_error};
use super::forget::report_caches;

/// The interval at which a job's progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Forgets a topic or group at once. The service raises its generation, a counter, and ignores the keys of earlier generations.
pub async fn forget_all(client: &Client, topic: &str, request: &ForgetAll) -> anyhow::Result<ExitCode> {
    let done = client.forget_all(topic, request).await.map_err(describe_error)?;
    let scope = request.group.as_ref().map_or_else(|| format!("topic {topic}"), |group| format!("group {group} of topic {topic}"));
    if request.dry_run {
        print_line(format!("{scope}: all keys would be forgotten (dry run); unfinished claims: {}", describe(done.unfinished)));
        return check_freed(done.unfinished, request.free_unfinished.unwrap_or_default()).map(|()| ExitCode::SUCCESS);
    }
    let homes: Vec<String> = done.homes.iter().map(|(home, state)| format!("{home} {state}")).collect();
    let is_pending = done.homes.values().any(|state| state != "applied");
    let outcome = if is_pending { "keys forgotten in some homes; the others will follow" } else { "all keys forgotten" };
    print_line(format!("{scope}: {outcome} (generation {}; homes: {})", done.generation, homes.join(", ")));
    if done.unfinished.total() > 0 {
        print_line(format!("  freed: {}", describe(done.unfinished)));
    }
    let code = report_caches(&done.regions, &done.unheard);
    Ok(if is_pending { ExitCode::from(PENDING) } else { code })
}

pub fn describe(Unfinished { in_progress, in_doubt, exhausted }: Unfinished) -> String {
    format!("{in_progress} in progress, {in_doubt} in doubt, {exhausted} exhausted")
}

/// Makes a dry run fail if the real command would: if it frees more unfinished claims than `--free-unfinished` allows.
pub fn check_freed(unfinished: Unfinished, allowed: u32) -> anyhow::Result<()> {
    let total = unfinished.total();
    ensure!(
        total <= allowed.into(),
        "this would let unfinished work run again: {}; let it finish or resolve it first, or pass --free-unfinished {total}",
        describe(unfinished)
    );
    Ok(())
}

/// Starts a job in which each home's janitor forgets the keys of a time range, and prints its progress until it ends.
pub async fn forget_range(client: &Client, topic: &str, request: &ForgetJob) -> anyhow::Result<ExitCode> {
    let started = client.start_forget_job(topic, request).await.map_err(describe_error)?;
    print_line(format!("job {}", started.job_id));
    let (mut last, verb) = (String::new(), if request.dry_run { "matched" } else { "forgotten" });
    let job = loop {
        let job: Job = client.job(&started.job_id).await.map_err(describe_error)?;
        let line = |(home, at): (&String, &JobInHome)| format!("{home} {}: {} scanned, {} {verb}", at.state, at.looked, at.matched);
        let line = job.homes.iter().map(line).collect::<Vec<_>>().join("; ");
        if line != last {
            print_line(&line);
            last = line;
        }
        if job.homes.values().all(|at| !matches!(at.state.as_str(), "queued" | "running")) {
            break job;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let unfinished: u64 = job.homes.values().map(|at| at.unfinished).sum();
    let undated: u64 = job.homes.values().map(|at| at.undated).sum();
    if unfinished > 0 {
        print_error(&anyhow!("keys that stay because they are in progress, in doubt or exhausted: {unfinished}; see `dedup claims list`"));
    }
    if undated > 0 {
        print_error(&anyhow!(
            "archived keys that stay because their archive's period is only partly in the range: {undated}; widen the range to the period \
             that `dedup keys lookup` shows for such a key, or use `dedup keys forget --file`"
        ));
    }
    if job.homes.values().any(|at| at.state != "done") {
        print_error(&anyhow!("the job did not complete in every home; run the command again with --job {}", started.job_id));
        return Ok(ExitCode::from(PENDING));
    }
    Ok(if unfinished + undated > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
