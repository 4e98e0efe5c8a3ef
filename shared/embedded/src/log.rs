//! The log file of a child process, which is also its lock.
//!
//! The child and its descendants inherit the locked descriptor as their output. The kernel therefore
//! releases the lock exactly when the last of them exits, without relying on process ids.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::{Error, POLL};

/// A larger log is moved to `NAME.log.1`, replacing the previous one.
const BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 2_000;
const TAIL_LINES: usize = 3;
/// Postgres writes a checkpoint before it exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The path of a child's log file.
#[derive(Debug, Clone)]
pub struct Log(pub PathBuf);

impl Log {
    /// Waits until the processes that wrote to this log in an earlier run have exited.
    pub async fn wait_until_unused(&self) -> Result<(), Error> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        loop {
            match self.open_locked() {
                // Unlock explicitly: closing is not enough, because a child that is being spawned briefly shares our descriptors.
                Ok(file) => return file.unlock().map_err(Error::io("unlock", &self.0)),
                Err(Error::StillRunning { .. }) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) fn open_locked(&self) -> Result<File, Error> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.0).map_err(Error::io("write", &self.0))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(Error::StillRunning { log: self.0.clone() }),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &self.0)(source)),
        }
    }

    /// Copies and truncates a full log, because the child keeps its descriptor.
    pub(crate) fn rotate(&self) -> io::Result<()> {
        if self.0.metadata()?.len() > BYTES_MAX {
            std::fs::copy(&self.0, self.0.with_extension("log.1"))?;
            OpenOptions::new().write(true).open(&self.0)?.set_len(0)?;
        }
        Ok(())
    }

    pub(crate) fn tail(&self) -> io::Result<String> {
        let (mut file, mut bytes) = (File::open(&self.0)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        Ok(lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_full_log_is_rotated_and_stays_locked() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let log = Log(dir.path().join("server.log"));
        let mut writer = log.open_locked()?;
        writer.set_len(BYTES_MAX + 1)?;
        log.rotate()?;
        writer.write_all(b"next")?;
        assert_eq!(log.tail()?, "next");
        assert_eq!(dir.path().join("server.log.1").metadata()?.len(), BYTES_MAX + 1);
        assert!(matches!(log.open_locked(), Err(Error::StillRunning { .. })));
        Ok(())
    }
}
