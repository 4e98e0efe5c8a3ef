//! The cold tier: a key keeps its verdict while its segment is sealed, frozen, archived, merged and dropped (P1, P2, P3, P5, P7).

mod archived_verdicts;
mod damage;
mod filter_memory;
pub mod fingerprints;
mod kept_results;
mod life_cycle;
mod rotations;
mod simulated_month;
mod stored_filters;

use std::process::Output;
use std::time::Duration;

use dedup_testbed::{Janitor, Region, Testbed, wait_until};
use serde_json::{Value, json};

use crate::support::api::{check, get};
use crate::support::harness::options;

/// No cache, so that each request reaches the home.
const TABLES: &str = "[local]\nbytes = 0\n[janitor]\nlayout_pause_ms = 20\nclock_hold_ms = 0\n";

/// The region `eu`, with a janitor and a clock that the test controls.
pub struct Cold {
    pub testbed: Testbed,
    pub offset_ms: i64,
}

impl Cold {
    /// Starts the region. `janitor` holds further janitor settings, which are appended to [`TABLES`].
    pub async fn start(janitor: &str) -> Self {
        Self::with_secret(None, janitor).await
    }

    /// For tests that race with the janitor or need many of its rounds. An idle round runs about 50 statements,
    /// so other tests use a longer pause.
    pub async fn with_busy_janitor(janitor: &str) -> Self {
        Self::with_pause(60, None, janitor).await
    }

    /// A deployment with a given secret.
    pub async fn with_secret(secret_hex: Option<String>, janitor: &str) -> Self {
        Self::with_pause(400, secret_hex, janitor).await
    }

    /// Starts the region with a janitor that checks for work every `pause_ms`.
    pub async fn with_pause(pause_ms: u32, secret_hex: Option<String>, janitor: &str) -> Self {
        let mut options = options(&["eu"], 1);
        options.secret_hex = secret_hex;
        options.redis = false;
        options.janitor = true;
        options.extra_tables = format!("{TABLES}pause_ms = {pause_ms}\n{janitor}");
        Self { testbed: Testbed::start(options).await.unwrap(), offset_ms: 0 }
    }

    /// Advances the clock to the next day if it is 20:00 UTC or later. Archives round expiry times up to whole days, so a test that
    /// checks a key on the day of its expiry would otherwise depend on the time of day.
    pub async fn forward_past_midnight(&mut self) {
        let sql = "SELECT extract(hour FROM dedup.now() AT TIME ZONE 'UTC')::int";
        let hour: i32 = self.owner().await.query_one(sql, &[]).await.unwrap().get(0);
        if hour >= 20 {
            self.forward(Duration::from_secs(6 * 3600)).await;
        }
    }

    pub fn region(&self) -> &Region {
        self.testbed.region("eu")
    }

    pub fn url(&self) -> String {
        self.region().instances[0].url()
    }

    pub fn janitor(&self) -> &Janitor {
        self.region().janitor.as_ref().unwrap()
    }

    pub async fn owner(&self) -> tokio_postgres::Client {
        self.region().postgres.connect("dedup_owner").await
    }

    /// Advances the home's clock.
    pub async fn forward(&mut self, by: Duration) {
        self.move_clock(i64::try_from(by.as_millis()).unwrap()).await;
    }

    /// Moves the home's clock in either direction.
    pub async fn move_clock(&mut self, by_ms: i64) {
        self.offset_ms += by_ms;
        let sql = format!(
            "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE \
             AS $$ SELECT clock_timestamp() + interval '{} milliseconds' $$",
            self.offset_ms
        );
        self.owner().await.batch_execute(&sql).await.unwrap();
    }

    /// Builds a `dedup` command that connects directly to the home, such as `import` or `export`.
    pub fn command(&self, command: &str, args: &[&str]) -> tokio::process::Command {
        let password = self.region().postgres.password();
        let mut run = crate::support::harness::dedup_command();
        run.args([command, "--config"]).arg(self.janitor().config_path()).args(args);
        run.env("DEDUP_JANITOR_PASSWORD", password).env("DEDUP_HOME_EU_PASSWORD", password);
        run
    }

    /// Runs [`Self::command`] and returns its output.
    pub async fn run(&self, command: &str, args: &[&str]) -> Output {
        self.command(command, args).output().await.unwrap()
    }

    /// Returns the output of `dedup janitor --dry-run`.
    pub async fn plan(&self) -> String {
        let output = crate::support::harness::dedup_command()
            .args(["janitor", "--dry-run", "--config"])
            .arg(self.janitor().config_path())
            .env("DEDUP_JANITOR_PASSWORD", self.region().postgres.password())
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until the janitor has nothing left to do.
    pub async fn wait_until_idle(&self) {
        wait_until("nothing is due", Duration::from_secs(60), || async {
            self.janitor().wait_until_quiet().await;
            let plan = self.plan().await;
            if plan.trim() == "eu: no maintenance is due" { Ok(()) } else { Err(plan) }
        })
        .await;
    }

    /// Waits until a query returns true.
    pub async fn wait_for(&self, sql: &str) {
        let owner = self.owner().await;
        wait_until(sql, Duration::from_secs(30), || async {
            if owner.query_one(sql, &[]).await.unwrap().get::<_, bool>(0) { Ok(()) } else { Err(String::from("false")) }
        })
        .await;
    }

    /// Waits until the instance has every filter of the home.
    pub async fn wait_for_filters(&self) {
        wait_until("all filters are loaded", Duration::from_secs(20), || async {
            let segments = self.segments().await;
            let missing: Vec<&Value> = segments.iter().filter(|s| !s["filter_bytes"].is_null() && s["loaded"] == json!(false)).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
        })
        .await;
    }

    /// `GET /v1/segments`.
    pub async fn segments(&self) -> Vec<Value> {
        let reply = get(&self.url(), "/v1/segments").await;
        assert_eq!((reply.status, &reply.body["incomplete"]), (200, &json!([])), "{reply:?}");
        reply.body["segments"].as_array().unwrap().clone()
    }

    /// Returns the number of live archives.
    pub async fn archives(&self) -> usize {
        self.segments().await.iter().filter(|s| s["place"].as_str().unwrap().starts_with("archive") && s["state"] == "cold").count()
    }

    /// Advances the clock by one day, and waits until the janitor is idle.
    pub async fn next_day(&mut self) {
        self.forward(Duration::from_secs(86_400)).await;
        self.wait_until_idle().await;
    }
}

/// Reads a number from the environment variable `name`, or returns `default`.
pub fn env_number(name: &str, default: usize) -> usize {
    std::env::var(name).ok().map_or(default, |text| text.parse().unwrap())
}

/// Checks the keys in batches of 1,000, and returns the verdict or problem code of each.
pub async fn check_all(url: &str, topic: &str, keys: impl Iterator<Item = String>) -> Vec<String> {
    let keys: Vec<Value> = keys.map(|key| json!({ "key": key })).collect();
    let mut verdicts = Vec::new();
    for items in keys.chunks(1000) {
        let reply =
            crate::support::api::post(url, &format!("/v1/topics/{topic}/checks/batch"), json!({"detail": "verdict", "items": items})).await;
        let results = reply.body["results"].as_array().unwrap_or_else(|| panic!("{reply:?}"));
        verdicts.extend(
            results
                .iter()
                .map(|r| r["verdict"].as_str().map_or_else(|| r["problem"]["code"].as_str().unwrap_or("?").to_owned(), str::to_owned)),
        );
    }
    verdicts
}

/// Asserts one verdict for many keys.
#[track_caller]
pub fn all_are(verdicts: &[String], verdict: &str) {
    let others: Vec<_> = verdicts.iter().enumerate().filter(|(_, v)| *v != verdict).take(5).collect();
    assert!(others.is_empty(), "not {verdict}: {others:?} of {}", verdicts.len());
}

/// Checks a key, asserts that it is a duplicate from the cold tier, and returns the response body.
pub async fn cold_duplicate(url: &str, topic: &str, key: &str) -> Value {
    let reply = check(url, topic, json!({"key": key, "fingerprint": "f"})).await.is("duplicate");
    assert_eq!(reply.body["tier"], json!("cold"), "{reply:?}");
    reply.body
}
