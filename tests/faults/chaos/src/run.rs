//! Executes one run: starts the servers and the load, injects the fault, waits for recovery, and checks the history.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use dedup_checker::{Call, CallResult, Histories, Kind, Limits, Line, Response, Verdict, check};
use dedup_testbed::{Options, RedisKind, Testbed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::caller::HttpCaller;
use crate::faults::{Fault, SHARDS};
use crate::recorder::{Recorder, write};
use crate::report::{APPLIED_EVENTS_MIN, Report, Thresholds};
use crate::rig::Rig;
use crate::sabotage::Sabotage;
use crate::topics::TopicKey;
use crate::workload::{Mix, Workload, resolve_unknowns, worker};
use crate::{fallback, observability, proxies, sabotage, schemes, sql, topics};

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The fault to inject.
    pub fault: Fault,
    /// The seed for all random choices.
    pub seed: u64,
    /// How long to keep injecting the fault.
    pub duration: Duration,
    /// The number of concurrent workers.
    pub workers: u32,
    /// The executable under test.
    pub dedup: PathBuf,
    /// The directory for the history. Without it, only the history of a failed run is saved, in the temporary directory.
    pub keep: Option<PathBuf>,
    /// The deliberate defect to apply.
    pub sabotage: Option<Sabotage>,
    /// The Redis setup of each region.
    pub redis: RedisKind,
    /// The minimum activity of a conclusive run.
    pub thresholds: Thresholds,
}

const WARM_UP: Duration = Duration::from_millis(1500);
/// After the last fault has healed, calls must succeed again within this.
const RECOVERY: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_millis(1500);
/// How much longer the load may run to reach [`APPLIED_EVENTS_MIN`].
const EVENTS_TIMEOUT: Duration = Duration::from_secs(15);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that a run may take besides its injections. A longer run is assumed to hang.
const RUN_SLACK: Duration = Duration::from_secs(100);

/// Executes a run and returns its report.
///
/// # Errors
/// Fails if the servers cannot be started or healed. The run then says nothing about the guarantees.
pub async fn run(plan: &Plan) -> anyhow::Result<Report> {
    let began = Instant::now();
    let fault = plan.fault;
    let recorder = Arc::new(Recorder::new(plan.seed, &fault));
    let mut options = Options::new(plan.dedup.clone());
    options.regions = vec!["eu".into(), "us".into()];
    options.proxies = true;
    options.redis_kind = plan.redis;
    let scratch = std::env::temp_dir().join(format!("dedup-chaos-{}-{}", std::process::id(), plan.seed));
    std::fs::create_dir_all(&scratch)?;
    (fault.prepare)(&mut options, &scratch)?;
    // Patroni creates its own clusters.
    options.copies_schema = !options.patroni;
    if let Some(sabotage) = plan.sabotage {
        options.env.extend(sabotage.env());
        options.instance_env.push(("eu-1".into(), "DEDUP_SABOTAGE_SKEW_MS".into(), "700".into()));
    }
    let testbed = Testbed::start(options).await.context("the testbed does not start")?;
    if let Some(sabotage) = plan.sabotage {
        sabotage::apply(&testbed, sabotage).await?;
    }
    let execution = with_servers(plan, testbed, recorder, scratch.clone(), began);
    let report = match tokio::time::timeout(plan.duration + Duration::from_secs(plan.fault.overrun_s) + RUN_SLACK, execution).await {
        Ok(report) => report,
        Err(_) => Err(anyhow::anyhow!("the run did not end")),
    };
    std::fs::remove_dir_all(&scratch).ok();
    report
}

async fn create_topics(testbed: &Testbed, fault: Fault) -> anyhow::Result<()> {
    let http = {
        dedup_client::Client::new("http://127.0.0.1:1")?;
        reqwest::Client::builder().no_proxy().build()?
    };
    for (name, put) in topics::all().into_iter().filter(|(_, put)| !fault.is_sharded || put["consistency"].is_null()) {
        let url = format!("{}/v1/{name}", testbed.regions()[0].instances[0].url());
        let body = put.to_string();
        let put = || http.put(&url).header("content-type", "application/json").body(body.clone()).send();
        // A home rejects writes until its standbys have confirmed it.
        let until = Instant::now() + Duration::from_secs(15);
        let mut response = put().await?;
        while response.status() != 200 && Instant::now() < until {
            sleep(Duration::from_millis(200)).await;
            response = put().await?;
        }
        anyhow::ensure!(response.status() == 200, "cannot create {name}: {}", response.text().await?);
    }
    Ok(())
}

/// Events wait while their home is down, so after a long outage their number would depend on the machine's speed. A run that still has
/// too few fails its thresholds.
async fn wait_for_events(workload: &Workload) {
    let until = Instant::now() + EVENTS_TIMEOUT;
    while workload.schemes.applied_events() < APPLIED_EVENTS_MIN && Instant::now() < until {
        sleep(Duration::from_millis(50)).await;
    }
}

async fn with_servers(plan: &Plan, testbed: Testbed, recorder: Arc<Recorder>, scratch: PathBuf, began: Instant) -> anyhow::Result<Report> {
    let fault = plan.fault;
    create_topics(&testbed, fault).await?;
    let instances: Vec<_> = testbed.regions().iter().flat_map(|r| &r.instances).collect();
    let mut nodes: Vec<(String, String)> = instances.iter().map(|i| (i.name().to_owned(), i.url())).collect();
    let extra_proxies = proxies::start(fault, &testbed, &mut nodes).await?;
    let http = HttpCaller::new(nodes, Arc::clone(&recorder), 1500)?;
    let homes = testbed.regions().iter().filter(|r| !r.instances.is_empty()).map(|r| r.name.clone()).collect();
    let all: Vec<_> = std::iter::once(&testbed.regions()[0].postgres).chain(&testbed.regions()[0].standbys).collect();
    let ports = all.iter().map(|p| p.port().to_string()).collect::<Vec<_>>().join(",");
    let hosts = all.iter().map(|p| p.host()).collect::<Vec<_>>().join(",");
    let password = testbed.regions()[0].postgres.password().to_owned();
    let dsn = format!(
        "host={hosts} port={ports} user=dedup_caller password={password} dbname=dedup target_session_attrs=read-write connect_timeout=2"
    );
    let callers = sql::Callers::new(dsn, testbed.regions()[0].name.clone(), if fault.is_sharded { SHARDS.len() } else { 1 });
    let mut mix = Mix::default();
    (fault.mix)(&mut mix);
    let workload = Arc::new(Workload::new(http.clone(), mix, homes, plan.seed, callers));
    let rig = Rig::new(testbed, Arc::clone(&recorder), plan.dedup.clone(), scratch, extra_proxies);

    let workers: Vec<_> = (0..plan.workers).map(|worker_id| tokio::spawn(worker(Arc::clone(&workload), worker_id))).collect();
    let extra = tokio::spawn(extra_callers(fault, Arc::clone(&workload)));
    // These callers are left out if the fault loses data, because the workers' keys already show the loss.
    let schemes: Vec<_> =
        (0..3).filter(|_| !fault.loses_data).map(|worker_id| tokio::spawn(schemes::caller(Arc::clone(&workload), worker_id))).collect();
    let outages = tokio::spawn(observability::watch_outages(Arc::clone(&workload), rig.home().instances[0].url(), rig.home().name.clone()));
    sleep(WARM_UP).await;
    let (healthy, sent) = recorder.success(0, recorder.now());
    #[expect(clippy::cast_precision_loss, reason = "only an approximate rate is needed")]
    let rate = sent as f64 / WARM_UP.as_secs_f64();

    let mut rng = StdRng::seed_from_u64(plan.seed);
    let until = Instant::now() + plan.duration;
    let mut injections = 0;
    while injections == 0 || Instant::now() < until {
        rig.recorder.mark(format!("{}: injection {injections}", fault.name));
        (fault.inject)(&rig, &mut rng, injections).await.with_context(|| format!("injection {injections} of {}", fault.name))?;
        injections += 1;
        sleep(Duration::from_millis(rng.random_range(100..500))).await;
    }
    recorder.mark("all faults healed");
    workload.healed.store(true, Ordering::Relaxed);
    sleep(RECOVERY).await;
    let from = recorder.now();
    sleep(MEASURED).await;
    // Only calls sent before this time count towards the recovery rate.
    let to = recorder.now();
    if !fault.loses_data {
        wait_for_events(&workload).await;
    }
    workload.stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await.context("a worker panicked")?;
    }
    extra.await.context("a caller panicked")?;
    outages.await.context("a caller panicked")??;
    for caller in schemes {
        caller.await.context("a caller panicked")?;
    }
    let recovered = recorder.success(from, to);
    let unresolved = resolve_unknowns(&workload, RESOLVE_TIMEOUT).await;
    // Fallback grants must be reconciled before they can be read from the key's home.
    let read = match fallback::read(&rig, &workload).await {
        Ok(()) => read_all(&rig, &workload).await,
        failed => failed,
    };
    let schemes = workload.schemes.read(&workload, &rig).await?;
    if read.is_ok() && unresolved == 0 {
        recorder.end();
    }
    if let Err(error) = observability::check_loss(&rig, fault.loses_data).await {
        recorder.anomaly(format!("{error:#}"));
    }
    let idle = idle_in_transaction(&rig).await.unwrap_or(-1);
    let evidence = rig.evidence.lock().expect("the mutex is not poisoned").clone();
    let Rig { testbed, .. } = rig;
    testbed.stop().await.ok();

    let lines = recorder.take();
    let mut anomalies = recorder.anomalies();
    anomalies.extend(excess_rejections(fault, &lines));
    let path = plan.keep.clone().map(|dir| dir.join(format!("{}-{}.jsonl", fault.name, plan.seed)));
    if let Some(path) = &path {
        write(path, &lines)?;
    }
    let failed_at = std::env::temp_dir().join(format!("dedup-history-{}-{}.jsonl", fault.name, plan.seed));
    let copy = path.is_none().then(|| lines.clone());
    let histories = Histories::new(lines).map_err(|e| anyhow::anyhow!("the history contradicts itself: {e}"))?;
    let mut outcome = check(&histories, Limits::default());
    outcome.add(&schemes);
    let mut report = Report {
        fault,
        seed: plan.seed,
        seconds: began.elapsed().as_secs_f64(),
        injections,
        rate,
        healthy: healthy > 0,
        recovered,
        unresolved,
        failed_twice: workload.failed_twice.load(Ordering::Relaxed),
        idle_in_transaction: idle,
        evidence,
        anomalies,
        read_error: read.err().map(|e| format!("{e:#}")),
        outcome,
        unmet: Vec::new(),
        history: path,
    };
    report.unmet = plan.thresholds.unmet(&report);
    if let (false, Some(lines)) = (report.passes(), copy) {
        write(&failed_at, &lines)?;
        report.history = Some(failed_at);
    }
    Ok(report)
}

/// Reports excess `store-unavailable` errors from a healthy home. A locked key must not fail the requests for other keys.
fn excess_rejections(fault: Fault, lines: &[Line]) -> Option<String> {
    if !fault.home_healthy {
        return None;
    }
    let is_store_unavailable =
        |line: &&Line| matches!(line, Line::Return(r) if matches!(&r.out, CallResult::Failed(code) if code == "store-unavailable"));
    let returns = lines.iter().filter(|line| matches!(line, Line::Return(_))).count();
    let rejected = lines.iter().filter(is_store_unavailable).count();
    // A few are tolerated, because a deadlock that outlasts three retries returns the same code.
    (rejected * 500 > returns).then(|| format!("{rejected} of {returns} calls returned store-unavailable although the home was healthy"))
}

/// Runs the fault's extra load until the fault is healed.
async fn extra_callers(fault: Fault, workload: Arc<Workload>) {
    let Some(extra_load) = fault.extra_load else { return };
    let mut rng = StdRng::seed_from_u64(workload.seed ^ 0xE57A);
    let mut round = 0;
    while !workload.healed.load(Ordering::Relaxed) {
        round += 1;
        extra_load(&workload, &mut rng, round).await;
    }
}

/// Reads every key from its home's primary, and records the reads as the last calls of the history.
async fn read_all(rig: &Rig, workload: &Workload) -> anyhow::Result<()> {
    let keys: Vec<TopicKey> = workload.keys.lock().expect("the mutex is not poisoned").iter().cloned().collect();
    for region in rig.testbed.regions() {
        let owner = rig.primary_of(region).connect("dedup_owner").await;
        let sql = "SELECT split_part(k, ':', 1) = ANY (h.prefixes) AND coalesce(dedup.shard_of(h.shards, k, NULL), h.name) = h.name
                   FROM dedup.home h, unnest($1::text[]) WITH ORDINALITY x(k, n) ORDER BY n";
        let is_own = owner.query(sql, &[&keys.iter().map(|topic_key| &topic_key.key).collect::<Vec<_>>()]).await?;
        let own: Vec<&TopicKey> = keys.iter().zip(is_own).filter(|(_, row)| row.get(0)).map(|(topic_key, _)| topic_key).collect();
        for chunk in own.chunks(500) {
            read_chunk(&owner, &workload.http.recorder, chunk, &region.name).await?;
        }
    }
    Ok(())
}

async fn read_chunk(owner: &tokio_postgres::Client, recorder: &Recorder, topic_keys: &[&TopicKey], home: &str) -> anyhow::Result<()> {
    let call = |topic_key: &&TopicKey| recorder.call(Call::new(Kind::Read, 10_000, home, topic_key.recorded()));
    let ops: Vec<u64> = topic_keys.iter().map(call).collect();
    let topics: Vec<&str> = topic_keys.iter().map(|topic_key| topic_key.topic).collect();
    let groups: Vec<&str> = topic_keys.iter().map(|topic_key| topic_key.group()).collect();
    let keys: Vec<&str> = topic_keys.iter().map(|topic_key| topic_key.key.as_str()).collect();
    let rows = owner
        .query(
            "SELECT x.n, dedup.fence_text(l.fence), l.meta & 7, dedup.now_ms(), l.expires, c.kind = dedup.kind_archived()
             FROM unnest($1::text[], $2::text[], $3::text[]) WITH ORDINALITY x(topic, grp, key, n)
             JOIN dedup.topics t ON t.name = x.topic
             CROSS JOIN LATERAL dedup.digest_v1(x.topic, t.generation, x.grp, coalesce((t.groups ->> x.grp)::bigint, 0), x.key) d(digest)
             LEFT JOIN LATERAL (SELECT l.* FROM dedup.segment_rows(dedup.read_layout(), ARRAY[d.digest]) l
               WHERE l.fence >= 17592186044416  -- no reservation
               ORDER BY dedup.now_ms() >= CASE WHEN l.meta & 7 IN (1, 2) THEN greatest(l.expires, l.ends) ELSE l.expires END,
                 CASE l.meta & 7 WHEN 3 THEN 0 WHEN 4 THEN 2 ELSE 1 END, l.fence DESC LIMIT 1) l ON true
             LEFT JOIN LATERAL dedup.archived_facts(ARRAY[d.digest], (dedup.read_layout()).archives, dedup.now_ms()) c ON l.fence IS NULL
             ORDER BY x.n",
            &[&topics, &groups, &keys],
        )
        .await
        .context("the final read failed")?;
    for (op, row) in ops.into_iter().zip(rows) {
        let archived: Option<bool> = row.get(5);
        let verdict = match (row.get::<_, Option<i32>>(2), archived) {
            (None, Some(false)) => anyhow::bail!("an archive cannot be read"),
            (None, Some(true)) | (Some(3), _) => Verdict::Duplicate,
            (None, _) => Verdict::Absent,
            (Some(4), _) => Verdict::Released,
            (Some(_), _) => Verdict::InProgress,
        };
        let mut response = Response::new(verdict);
        response.fence = row.get::<_, Option<String>>(1).unwrap_or_default();
        response.seen = Some(row.get(3));
        response.cold = archived == Some(true);
        recorder.record_return(op, CallResult::Ok(response));
    }
    Ok(())
}

/// Sessions of the service that were left inside a transaction.
async fn idle_in_transaction(rig: &Rig) -> anyhow::Result<i64> {
    let root = rig.primary().connect("postgres").await;
    let sql = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'dedup_svc' AND state LIKE 'idle in transaction%'";
    Ok(root.query_one(sql, &[]).await?.get(0))
}
