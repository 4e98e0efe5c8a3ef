//! The file that tells scripts where everything is.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use dedup_runtime::{WholeFile, whole_file};
use dedup_testbed::{Region, Testbed};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A written file; it goes with the regions it describes.
#[derive(Debug)]
pub struct ReadyFile(PathBuf);

impl ReadyFile {
    /// Writes the file at once or not at all: who sees it can read all of it.
    pub fn write(path: &Path, testbed: &Testbed, prometheus: Option<&str>) -> anyhow::Result<Self> {
        // (Another one may have come up meanwhile.)
        check(path)?;
        let all = Described { regions: testbed.regions().iter().map(region).collect(), prometheus, demo: Demo::this() };
        let text = format!("{}\n", serde_json::to_string_pretty(&all)?);
        write_private(path, &text).with_context(|| format!("cannot write {}", path.display()))?;
        // Whoever finds it finds the regions, even if this process is killed.
        testbed.takes_along(path)?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        whole_file::remove(&self.0);
    }
}

/// The regions come first: who takes the first address in the file has a service.
#[derive(Serialize)]
struct Described<'a> {
    regions: Vec<Value>,
    prometheus: Option<&'a str>,
    demo: Demo,
}

/// The process that wrote the file; with its start, since process ids are given again.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Demo {
    pid: u32,
    start: Option<String>,
}

impl Demo {
    fn this() -> Self {
        Self::of(std::process::id())
    }

    fn of(pid: u32) -> Self {
        // The 22nd field; the second, in brackets, may have anything in it.
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let start = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(19)).map(str::to_owned);
        Self { pid, start }
    }
}

/// Whether a file could be made there, and is not another demo's that runs; asked before anything is started.
pub fn check(path: &Path) -> anyhow::Result<()> {
    let folder = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    anyhow::ensure!(folder.is_dir(), "cannot write {}: directory {} does not exist", path.display(), folder.display());
    if path.is_file()
        && let Ok(text) = std::fs::read_to_string(path)
        && let Ok(Written { demo }) = serde_json::from_str(&text)
    {
        let runs = demo.start.is_some() && demo == Demo::of(demo.pid);
        anyhow::ensure!(!runs, "{} is in use by a running demo (process {}); pass another --ready-file", path.display(), demo.pid);
    }
    Ok(())
}

/// What is read of a file that is there.
#[derive(Deserialize)]
struct Written {
    demo: Demo,
}

/// `url` and `pids.service` are those of the first instance.
fn region(region: &Region) -> Value {
    let first = &region.instances[0];
    let instance = |i: &dedup_testbed::Service| json!({ "name": i.name(), "url": i.url(), "pid": i.pid() });
    json!({
        "name": region.name,
        "url": first.url(),
        "postgres": region.postgres.dsn("postgres"),
        "redis": region.redis.as_ref().map(dedup_testbed::Redis::url),
        "pids": {
            "service": first.pid(),
            "postgres": region.postgres.pid(),
            "redis": region.redis.as_ref().map(dedup_testbed::Redis::pid),
        },
        "instances": region.instances.iter().map(instance).collect::<Vec<_>>(),
    })
}

/// Only its owner reads it: it holds passwords.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let mut file = WholeFile::create_private(path)?;
    file.write_all(text.as_bytes())?;
    file.commit()
}
