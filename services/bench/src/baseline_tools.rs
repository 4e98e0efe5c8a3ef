//! Runs `redis-benchmark` and `pgbench`, the baselines that the service is compared with. The baselines' tables are named `peer*`.

use std::path::PathBuf;

use anyhow::{Context, bail};
use tokio::process::Command;

use crate::servers::Servers;

/// Sends `requests` commands with `redis-benchmark`, and returns their rate per second.
async fn redis_benchmark(servers: &Servers, clients: usize, pipeline: usize, requests: u64) -> anyhow::Result<f64> {
    let redis = servers.region().redis.as_ref().context("the benchmark region has no Redis")?;
    let mut command = Command::new("redis-benchmark");
    command.args(["-h", "127.0.0.1", "-p", &redis.port().to_string(), "-a", redis.password(), "-c", &clients.to_string(), "--csv"]);
    command.args(["-n", &requests.to_string(), "-P", &pipeline.to_string(), "-r", "10000"]);
    command.args(["SET", "peer:order-__rand_int__", "1", "NX", "EX", "86400"]);
    let out = command.output().await.context("cannot run redis-benchmark; install the redis-tools package")?;
    let text = String::from_utf8_lossy(&out.stdout);
    let line = text.lines().last().context("redis-benchmark printed nothing")?;
    let rate = line.split("\",\"").nth(1).and_then(|f| f.trim_matches('"').parse().ok());
    rate.with_context(|| format!("unexpected output from redis-benchmark: {text}"))
}

/// Runs `SET NX EX` for about `seconds`, and returns the keys per second.
pub async fn set_nx(servers: &Servers, clients: usize, pipeline: usize, seconds: u64) -> anyhow::Result<f64> {
    let probe = redis_benchmark(servers, clients, pipeline, 50_000).await?;
    redis_benchmark(servers, clients, pipeline, (probe * seconds as f64) as u64 + 1).await
}

const RANDOM_KEY_PARTS: &str = "\\set a random(1, 1000000000)\n\\set b random(1, 1000000000)\n";

/// Inserts new text keys with a prepared `INSERT … ON CONFLICT DO NOTHING`, one per transaction. Returns the keys per second.
pub async fn insert(servers: &Servers, clients: usize, seconds: u64) -> anyhow::Result<f64> {
    let sql = "INSERT INTO peer VALUES ('eu_order-' || :a::text || '-' || :b::text) ON CONFLICT DO NOTHING;\n";
    pgbench_rate(servers, clients, &format!("{RANDOM_KEY_PARTS}{sql}"), seconds).await
}

/// Inserts each key as open, and marks it as done in a second transaction. Returns the keys per second.
pub async fn insert_and_update(servers: &Servers, clients: usize, seconds: u64) -> anyhow::Result<f64> {
    let sql = "INSERT INTO peer_pairs VALUES ('eu_order-' || :a::text || '-' || :b::text, false, now()) ON CONFLICT DO NOTHING;\n\
               UPDATE peer_pairs SET done = true, at = now() WHERE key = 'eu_order-' || :a::text || '-' || :b::text;\n";
    pgbench_rate(servers, clients, &format!("{RANDOM_KEY_PARTS}{sql}"), seconds).await
}

async fn pgbench_rate(servers: &Servers, clients: usize, sql: &str, seconds: u64) -> anyhow::Result<f64> {
    let script = temp_file("script.sql");
    std::fs::write(&script, sql)?;
    let postgres = &servers.region().postgres;
    // pgbench's duration includes logging in, which can take a second for 64 clients. Its rate does not.
    let seconds = seconds + clients as u64 / 32;
    let mut command = Command::new(pgbench());
    command.args(["-n", "-M", "prepared", "-c", &clients.to_string(), "-j", "2", "-T", &seconds.to_string(), "-f"]).arg(&script);
    command.args(["-h", "127.0.0.1", "-p", &postgres.port().to_string(), "-U", "postgres", "dedup"]).env("PGPASSWORD", postgres.password());
    let out = command.output().await.context("cannot run pgbench; install the postgresql package")?;
    std::fs::remove_file(&script).ok();
    let text = String::from_utf8_lossy(&out.stdout);
    let tps = text.lines().find_map(|l| l.strip_prefix("tps = ")).and_then(|l| l.split(' ').next()?.parse().ok());
    match tps {
        Some(tps) => Ok(tps),
        None => bail!("pgbench failed: {}", String::from_utf8_lossy(&out.stderr).lines().next().unwrap_or("no transactions completed")),
    }
}

fn temp_file(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("dedup-bench-{}-{name}", std::process::id()))
}

/// Returns the `pgbench` of the newest installed server, or else the one on `PATH`.
fn pgbench() -> PathBuf {
    let mut found: Vec<PathBuf> =
        std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|e| e.path().join("bin/pgbench")).collect();
    found.retain(|p| p.exists());
    found.sort();
    found.pop().unwrap_or_else(|| "pgbench".into())
}
