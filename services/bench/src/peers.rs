//! The peers: `redis-benchmark` and `pgbench` as they come with the packages.

use std::path::PathBuf;

use anyhow::{Context, bail};
use tokio::process::Command;

use crate::world::World;

/// Requests of one run of `redis-benchmark`, for about five seconds.
async fn redis_benchmark(world: &World, clients: usize, pipeline: usize, requests: u64) -> anyhow::Result<f64> {
    let redis = world.region().redis.as_ref().context("the benchmark region has no Redis")?;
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

/// Keys per second of SET NX EX for about `seconds`.
pub async fn set_nx(world: &World, clients: usize, pipeline: usize, seconds: u64) -> anyhow::Result<f64> {
    let probe = redis_benchmark(world, clients, pipeline, 50_000).await?;
    redis_benchmark(world, clients, pipeline, (probe * seconds as f64) as u64 + 1).await
}

const KEY: &str = "\\set a random(1, 1000000000)\n\\set b random(1, 1000000000)\n";

/// Rows per second of `INSERT … ON CONFLICT DO NOTHING` of new text keys by some clients, one a transaction, prepared.
pub async fn insert(world: &World, clients: usize, seconds: u64) -> anyhow::Result<f64> {
    let sql = "INSERT INTO peer VALUES ('eu_order-' || :a::text || '-' || :b::text) ON CONFLICT DO NOTHING;\n";
    pgbench_rate(world, clients, &format!("{KEY}{sql}"), seconds).await
}

/// Keys per second that are inserted as open and then updated as done, in two transactions, by some clients.
pub async fn insert_and_update(world: &World, clients: usize, seconds: u64) -> anyhow::Result<f64> {
    let sql = "INSERT INTO peer_pairs VALUES ('eu_order-' || :a::text || '-' || :b::text, false, now()) ON CONFLICT DO NOTHING;\n\
               UPDATE peer_pairs SET done = true, at = now() WHERE key = 'eu_order-' || :a::text || '-' || :b::text;\n";
    pgbench_rate(world, clients, &format!("{KEY}{sql}"), seconds).await
}

async fn pgbench_rate(world: &World, clients: usize, sql: &str, seconds: u64) -> anyhow::Result<f64> {
    let script = world_file("script.sql");
    std::fs::write(&script, sql)?;
    let postgres = &world.region().postgres;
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

fn world_file(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("dedup-bench-{}-{name}", std::process::id()))
}

/// `pgbench` from the newest installed server, or from PATH.
fn pgbench() -> PathBuf {
    let mut found: Vec<PathBuf> =
        std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|e| e.path().join("bin/pgbench")).collect();
    found.retain(|p| p.exists());
    found.sort();
    found.pop().unwrap_or_else(|| "pgbench".into())
}
