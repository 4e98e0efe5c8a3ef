//! The test runners, and the servers that tests share or start for themselves.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::{OnceLock, PoisonError, RwLock};
use std::time::Duration;

pub use dedup_testbed::dedup_bin;
use dedup_testbed::{Deadline, LONG_TIMEOUTS, Options, Pooling, Testbed};
use futures_util::future::LocalBoxFuture;
use serde_json::json;
use tokio::process::Command;
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::pacing::Admission;
use crate::support::api::check;

/// Each test holds this lock: shared in [`run`] and [`timed`], and exclusively in [`alone`].
static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    static TIMEOUTS: Cell<&'static [(&'static str, &'static str)]> = const { Cell::new(&LONG_TIMEOUTS) };
}

/// Runs a test in parallel with others. Its servers have long timeouts, so the machine's speed cannot change its result.
pub fn run(test: impl Future<Output = ()>) {
    let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    let _admission = Admission::wait();
    block_on(&LONG_TIMEOUTS, Box::pin(test));
}

/// Runs a test of a deadline, lease or timeout. Its own servers have the product's real timeouts.
/// `run.sh` starts these tests, which mostly wait, after the busy ones have ended.
pub fn timed(test: impl Future<Output = ()>) {
    let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    block_on(&[], Box::pin(test));
}

/// Like [`timed`], but no other test runs meanwhile.
/// Use it for a short timeout that the test cannot lengthen, or a load that needs both cores.
pub fn alone(test: impl Future<Output = ()>) {
    let _alone = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    block_on(&[], Box::pin(test));
}

/// Returns the environment variables that set the timeouts of the current test's servers.
pub fn timeouts() -> Vec<(String, String)> {
    owned(TIMEOUTS.get())
}

/// Returns a `dedup` command with the current test's timeouts.
pub fn dedup_command() -> Command {
    let mut command = Command::new(dedup_bin());
    command.envs(timeouts());
    command
}

fn owned(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|&(name, value)| (name.into(), value.into())).collect()
}

/// Runs a test on the runtime that all tests share, because the shared servers must outlive each test.
/// The future is boxed, so that the runtime is compiled once and not for each test.
fn block_on(timeouts: &'static [(&str, &str)], test: LocalBoxFuture<'_, ()>) {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    TIMEOUTS.set(timeouts);
    let _deadline = Deadline::start();
    RUNTIME.get_or_init(|| Runtime::new().unwrap()).block_on(test);
}

/// Returns how often to repeat a race or a fault. The suite `soak` multiplies it.
pub fn repetitions(usual: usize) -> usize {
    usual * crate::cold::env_number("DEDUP_REPEAT", 1)
}

/// Returns the options for a testbed that only one test uses.
pub fn options(regions: &[&str], instances: usize) -> Options {
    let mut options = Options::new(dedup_bin());
    options.regions = regions.iter().map(|r| (*r).to_owned()).collect();
    options.instances = instances;
    options.copies_schema = true;
    options.borrows_homes = true;
    options.env = timeouts();
    // `tests/deploy/pooler/run.sh` runs the tests of callers in SQL behind a PgBouncer.
    options.pooler = match std::env::var("DEDUP_POOLER").as_deref() {
        Ok("session") => Some(Pooling::Session),
        Ok("transaction") => Some(Pooling::Transaction),
        _ => None,
    };
    options
}

/// Like [`options`], with a request deadline that outlasts the test's HTTP client. Any response then shows that the
/// instance did not wait for its deadline.
pub fn options_without_deadline(regions: &[&str], instances: usize) -> Options {
    let mut options = options(regions, instances);
    options.env.push(("DEDUP_REQUEST_DEADLINE_MS".into(), "60000".into()));
    options
}

/// Shared servers have long timeouts, whichever kind of test starts them.
fn shared_options(regions: &[&str]) -> Options {
    Options { env: owned(&LONG_TIMEOUTS), ..options(regions, 2) }
}

/// Returns the testbed for tests that inject no faults: `eu` and `us`, with two instances each.
pub async fn shared() -> &'static Testbed {
    static SHARED: OnceCell<Testbed> = OnceCell::const_new();
    SHARED.get_or_init(|| async { Testbed::start(shared_options(&["eu", "us"])).await.unwrap() }).await
}

/// Returns a `dedup COMMAND` that uses the shared testbed's Postgres and Redis, and the directory of its configuration file.
///
/// The configuration is that of an `eu` instance on a free port, with the TOML `keys` prepended and `tables` appended.
/// `serve` writes its addresses to the file `ready` in that directory. The process is killed when its handle is dropped.
pub async fn own_process(command: &str, keys: &str, tables: &str) -> (Command, PathBuf) {
    let testbed = shared().await;
    let region = testbed.region("eu");
    let dir = testbed.dir().join(format!("own-{}", uuid::Uuid::new_v4()));
    std::fs::create_dir(&dir).unwrap();
    let text = std::fs::read_to_string(region.instances[0].config_path()).unwrap();
    let listen = format!("127.0.0.1:{}", region.instances[0].port());
    let config = dir.join("config.toml");
    std::fs::write(&config, format!("{keys}\n{}\n{tables}", text.replacen(&listen, "127.0.0.1:0", 1))).unwrap();
    let mut run = dedup_command();
    run.args([command, "--config"]).arg(&config);
    if command == "serve" {
        run.arg("--ready-file").arg(dir.join("ready"));
    }
    run.env("DEDUP_SECRET", testbed.secret_hex())
        .env("DEDUP_HOME_EU_PASSWORD", region.postgres.password())
        .env("DEDUP_HOME_US_PASSWORD", testbed.region("us").postgres.password())
        .env("DEDUP_JANITOR_PASSWORD", region.postgres.password())
        .env("DEDUP_REDIS_PASSWORD", region.redis.as_ref().unwrap().password())
        .kill_on_drop(true);
    (run, dir)
}

/// Returns the URL of instance `n` (0 or 1) in a region of the shared testbed.
pub async fn url(region: &str, n: usize) -> String {
    shared().await.region(region).instances[n].url()
}

/// A testbed whose home in `eu` has a frozen clock, which moves only when the test moves it.
pub struct Clocked {
    pub testbed: Testbed,
    now_ms: i64,
}

/// Locks and returns the shared [`Clocked`] testbed: `eu` with two instances. Only one test can use it at a time.
pub async fn clocked() -> MutexGuard<'static, Clocked> {
    static CLOCKED: OnceCell<Mutex<Clocked>> = OnceCell::const_new();
    let start = || async { Mutex::new(Clocked::start(shared_options(&["eu"])).await) };
    CLOCKED.get_or_init(start).await.lock().await
}

impl Clocked {
    /// Starts a testbed for one test, and freezes the clock of `eu`.
    pub async fn start(options: Options) -> Self {
        let testbed = Testbed::start(options).await.unwrap();
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let now_ms = owner.query_one("SELECT dedup.now_ms()", &[]).await.unwrap().get(0);
        let mut clock = Self { testbed, now_ms };
        clock.shift(0).await;
        clock
    }

    /// Moves the home's clock forward, by replacing the function `dedup.now()`.
    pub async fn forward(&mut self, by: Duration) {
        self.shift(i64::try_from(by.as_millis()).unwrap()).await;
    }

    async fn shift(&mut self, by_ms: i64) {
        self.now_ms += by_ms;
        let owner = self.testbed.region("eu").postgres.connect("dedup_owner").await;
        let sql = format!(
            "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE \
             AS $$ SELECT to_timestamp({} / 1000.0) $$",
            self.now_ms
        );
        owner.batch_execute(&sql).await.unwrap();
    }

    /// Like [`Self::forward`], but all instances learn the new time at once. Otherwise they can serve expired keys from their
    /// caches for up to a second.
    pub async fn forward_and_sync(&mut self, by: Duration, topic: &str) {
        self.forward(by).await;
        self.sync_instances(topic).await;
    }

    /// Moves the home's clock back. All instances learn the new time at once.
    pub async fn back_and_sync(&mut self, by: Duration, topic: &str) {
        self.shift(-i64::try_from(by.as_millis()).unwrap()).await;
        self.sync_instances(topic).await;
    }

    /// Checks a new key on each instance, because the home's response includes its time.
    async fn sync_instances(&self, topic: &str) {
        for instance in self.testbed.regions().iter().flat_map(|region| &region.instances) {
            let new_key = format!("eu:tick-{:016x}", rand::random::<u64>());
            check(&instance.url(), topic, json!({"key": new_key})).await.is("first");
        }
    }

    /// Returns the home's time, in Unix milliseconds.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    pub fn url(&self, n: usize) -> String {
        self.testbed.region("eu").instances[n].url()
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub async fn stdout_of(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{:?}: {}{stdout}", command.as_std().get_args(), String::from_utf8_lossy(&output.stderr));
    stdout
}

/// Runs a command that must fail with one line of error containing all of `phrases`, and returns that line.
pub async fn error_of(command: &mut Command, phrases: &[&str]) -> String {
    let output = tokio::time::timeout(Duration::from_secs(90), command.output()).await.expect("the command exits").unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), error.lines().count()), (Some(1), 1), "{error}");
    assert!(phrases.iter().all(|phrase| error.contains(phrase)), "expected {phrases:?} in: {error}");
    error
}
