//! Keeps a marker file for each run of `dedup filter`, until it has printed every line whose key the service has recorded. The marker
//! of an interrupted run blocks new runs, which would drop those lines as duplicates.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use dedup_runtime::variable;
use sha2::{Digest, Sha256};

use super::run_id::RunId;

/// An empty file that is named after the run. It is locked while the run lasts, so that concurrent runs do not consider it abandoned.
pub struct RunMarker {
    path: PathBuf,
    _lock: File,
}

impl RunMarker {
    /// Fails if an earlier run with the same `scope` (service URL, topic and group) has not finished.
    pub fn require_none(scope: &[&str]) -> anyhow::Result<()> {
        let Ok(entries) = directory().and_then(|directory| Ok(fs::read_dir(directory)?)) else { return Ok(()) };
        let prefix = name_prefix(scope);
        for entry in entries {
            let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            let Some(run) = name.to_str().and_then(|name| name.strip_prefix(&prefix)) else { continue };
            // A run removes its marker before it unlocks it.
            if File::open(&path).is_ok_and(|file| file.try_lock_shared().is_ok()) && path.exists() {
                bail!(
                    "the run {run} stopped after it had recorded lines that it may not have printed, and this run would drop them as \
                     duplicates. Run the same command on that run's input with --resume {run}, or give those lines up by deleting {}",
                    path.display()
                );
            }
        }
        Ok(())
    }

    pub fn create(scope: &[&str], run: &RunId) -> anyhow::Result<Self> {
        let directory = directory()?;
        let path = directory.join(name_prefix(scope) + run.as_str());
        let create = |pending: &Path| {
            DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            // Lock the file before renaming it, or another run could consider it abandoned.
            let file = File::create(pending)?;
            file.lock()?;
            fs::rename(pending, &path)?;
            File::open(&directory)?.sync_all().map(|()| file)
        };
        let lock = create(&directory.join(format!("new-{}", RunId::random().as_str())));
        Ok(Self { _lock: lock.with_context(|| format!("cannot write to {}", directory.display()))?, path })
    }

    pub fn remove(self) -> anyhow::Result<()> {
        fs::remove_file(&self.path).with_context(|| format!("cannot remove {}", self.path.display()))
    }
}

fn directory() -> anyhow::Result<PathBuf> {
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")? + "/.local/state"));
    Ok(Path::new(&state.context("HOME is not set")?).join("dedup/filter"))
}

fn name_prefix(scope: &[&str]) -> String {
    dedup_core::hex(&Sha256::digest(scope.join("\n"))[..8]) + "-"
}
