//! The `--ready-file`, from which scripts read the demo's addresses and process ids.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use dedup_runtime::{WholeFile, whole_file};
use dedup_testbed::{Region, Testbed};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Removes the file when dropped.
#[derive(Debug)]
pub struct ReadyFile(PathBuf);

impl ReadyFile {
    /// Writes the file atomically, so that readers never see a part of it.
    pub fn write(path: &Path, testbed: &Testbed, prometheus: Option<&str>) -> anyhow::Result<Self> {
        // Another demo may have started since the first check.
        check(path)?;
        let all = Contents { regions: testbed.regions().iter().map(region).collect(), prometheus, demo: DemoProcess::this() };
        let text = format!("{}\n", serde_json::to_string_pretty(&all)?);
        write_private(path, &text).with_context(|| format!("cannot write {}", path.display()))?;
        // Even if this process is killed, the file must not outlive the regions that it describes.
        testbed.remove_on_cleanup(path)?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        whole_file::remove(&self.0);
    }
}

/// The file's contents. `regions` comes first, so that the first URL in the file is that of a service instance.
#[derive(Serialize)]
struct Contents<'a> {
    regions: Vec<Value>,
    prometheus: Option<&'a str>,
    demo: DemoProcess,
}

/// The process that wrote the file. Includes its start time, because process ids are reused.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DemoProcess {
    pid: u32,
    start: Option<String>,
}

impl DemoProcess {
    fn this() -> Self {
        Self::of(std::process::id())
    }

    fn of(pid: u32) -> Self {
        // The start time is field 22. Field 2, in parentheses, can contain any character.
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let start = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(19)).map(str::to_owned);
        Self { pid, start }
    }
}

/// Checks that the file's directory exists and that no running demo owns the file. Called before any server starts.
pub fn check(path: &Path) -> anyhow::Result<()> {
    let dir = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    anyhow::ensure!(dir.is_dir(), "cannot write {}: directory {} does not exist", path.display(), dir.display());
    if path.is_file()
        && let Ok(text) = std::fs::read_to_string(path)
        && let Ok(ExistingFile { demo }) = serde_json::from_str(&text)
    {
        let is_running = demo.start.is_some() && demo == DemoProcess::of(demo.pid);
        anyhow::ensure!(!is_running, "{} is in use by a running demo (process {}); pass another --ready-file", path.display(), demo.pid);
    }
    Ok(())
}

/// The part of an existing file that `check` reads.
#[derive(Deserialize)]
struct ExistingFile {
    demo: DemoProcess,
}

/// Describes a region. `url` and `pids.service` are those of the first instance.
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

/// Writes a file that only its owner can read, because it contains passwords.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let mut file = WholeFile::create_private(path)?;
    file.write_all(text.as_bytes())?;
    file.commit()
}
