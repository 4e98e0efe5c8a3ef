//! The data directory of `dedup start`: its lock, and the manifest that describes its contents.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use dedup_embedded::{Log, create_private_dir, effective_uid};
use dedup_runtime::WholeFile;
use serde::{Deserialize, Serialize};

use crate::commands::random;

/// Appended to the errors that a user might try to fix with a new data directory.
pub const NEW_DIRECTORY_WARNING: &str = "starting over with another --data-dir would accept all earlier keys again";
const MANIFEST: &str = "start.toml";
/// A process that was just killed holds its lock for a moment longer.
const LOCK_WAIT: Duration = Duration::from_secs(1);

/// The contents of `start.toml`. Later versions must keep reading this format.
#[derive(Serialize, Deserialize)]
pub struct Manifest {
    /// The keys are in a database given by `--postgres`, whose credentials are never stored here.
    pub external_postgres: bool,
    /// Every database was created, so a missing one means lost data.
    pub initialized: bool,
    pub superuser_password: String,
    pub owner_password: String,
    pub regions: Vec<StoredRegion>,
}

/// One region of the manifest.
#[derive(Serialize, Deserialize)]
pub struct StoredRegion {
    pub name: String,
    /// Reused while it is free, so that SQL callers keep their connection settings.
    pub postgres_port: Option<u16>,
    /// The id that the region's database was created with. A directory of release 0.1.0 gets it at its next start.
    pub first_home_id: Option<String>,
}

impl Manifest {
    /// Describes a new directory, with fresh passwords.
    pub fn new(regions: &[String], external_postgres: bool) -> anyhow::Result<Self> {
        let regions = regions.iter().map(|name| StoredRegion { name: name.clone(), postgres_port: None, first_home_id: None }).collect();
        Ok(Self { external_postgres, initialized: false, superuser_password: random::hex()?, owner_password: random::hex()?, regions })
    }

    /// Returns the region names in the order of their ports.
    pub fn names(&self) -> Vec<&str> {
        self.regions.iter().map(|region| region.name.as_str()).collect()
    }
}

/// A data directory that no other `dedup start` uses.
pub struct DataDir {
    path: PathBuf,
    /// `None` until the directory exists.
    lock: Option<File>,
}

impl DataDir {
    /// Locks the directory if it exists. Only [`DataDir::save`] creates it.
    pub async fn open(path: PathBuf) -> anyhow::Result<Self> {
        let mut dir = Self { path, lock: None };
        let deadline = Instant::now() + LOCK_WAIT;
        while dir.path.exists() && !dir.try_lock()? {
            ensure!(Instant::now() < deadline, dir.in_use());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(dir)
    }

    /// Returns the absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Waits for the children of a killed run, which hold their ports and files until they exit.
    pub async fn wait_for_previous_run(&self, manifest: &Manifest) -> anyhow::Result<()> {
        let entries = manifest.regions.iter().flat_map(|region| fs::read_dir(self.path.join(&region.name))).flatten().flatten();
        for path in entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
            Log(path).wait_until_unused().await?;
        }
        Ok(())
    }

    /// Writes the manifest atomically, creating and locking the directory if needed.
    pub fn save(&mut self, manifest: &Manifest) -> anyhow::Result<()> {
        let path = self.path.join(MANIFEST);
        if self.lock.is_none() {
            create_private_dir(&self.path, None).with_context(|| self.unusable())?;
            ensure!(self.try_lock()? && !path.exists(), self.in_use());
        }
        let text = toml::to_string(manifest)?;
        let write = || -> io::Result<()> {
            let mut file = WholeFile::create_private(&path)?;
            file.write_all(text.as_bytes())?;
            file.commit()?;
            File::open(&self.path)?.sync_all()
        };
        write().with_context(|| self.unusable())
    }

    fn try_lock(&mut self) -> anyhow::Result<bool> {
        ensure!(self.path.is_dir(), "{} is not a directory; pass another --data-dir", self.path.display());
        let directory = File::open(&self.path).with_context(|| self.unusable())?;
        match directory.try_lock() {
            Ok(()) => self.lock = Some(directory),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => bail!("{}: {error}", self.unusable()),
        }
        Ok(self.lock.is_some())
    }

    fn in_use(&self) -> String {
        format!("{} is in use by another `dedup start`; stop that process, or pass another --data-dir", self.path.display())
    }

    fn unusable(&self) -> String {
        unusable(&self.path)
    }
}

/// Reads the manifest. A new directory has none.
pub fn read_manifest(dir: &Path) -> anyhow::Result<Option<Manifest>> {
    let path = dir.join(MANIFEST);
    let owner = match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        metadata => metadata.with_context(|| unusable(dir))?.uid(),
    };
    ensure!(owner == effective_uid(), "{} belongs to user id {owner}; run as that user ({NEW_DIRECTORY_WARNING})", path.display());
    let bytes = fs::read(&path).with_context(|| unusable(dir))?;
    // The parser's message could quote a password.
    toml::from_slice(&bytes).map(Some).map_err(|_| anyhow!("{} is corrupt; restore it from a backup", path.display()))
}

/// Returns whether a `dedup start` has locked the directory.
pub fn is_in_use(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|directory| matches!(directory.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn unusable(dir: &Path) -> String {
    format!("the data directory {} is not writable (fix its permissions, or pass another --data-dir)", dir.display())
}
