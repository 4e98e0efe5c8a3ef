//! Files that are there as a whole or not at all.
//!
//! Only a regular file is put in place of another. A device, pipe or terminal is written to; a symbolic link is followed, so that the file it
//! names is replaced and the link stays.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A file on its way.
#[derive(Debug)]
pub struct WholeFile {
    file: File,
    /// Where it is until it is whole, and where it belongs; `None`: it is written to as it is.
    renamed: Option<(PathBuf, PathBuf)>,
    done: bool,
}

impl WholeFile {
    /// Begins it, as `PATH.part` beside its place. Whatever stood under that name before goes, if it is a regular file.
    ///
    /// # Errors
    /// It cannot be made, is a folder, or a link to nothing.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::with_mode(path, None)
    }

    /// The same, readable by its owner only: for files that hold secrets or users' data.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn create_private(path: &Path) -> io::Result<Self> {
        Self::with_mode(path, Some(0o600))
    }

    fn with_mode(path: &Path, mode: Option<u32>) -> io::Result<Self> {
        let there = match fs::metadata(path) {
            Ok(about) => Some(about),
            // (Of a link to nothing too.)
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if fs::symlink_metadata(path).is_ok() {
                    return Err(io::Error::new(io::ErrorKind::NotFound, "the path is a broken symbolic link"));
                }
                None
            }
            Err(error) => return Err(error),
        };
        if there.as_ref().is_some_and(fs::Metadata::is_dir) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        if there.as_ref().is_some_and(|about| !about.is_file()) {
            let file = OpenOptions::new().write(true).open(path)?;
            return Ok(Self { file, renamed: None, done: false });
        }
        let place = if there.is_some() { fs::canonicalize(path)? } else { path.to_owned() };
        let mut part = place.clone().into_os_string();
        part.push(".part");
        let part = PathBuf::from(part);
        if let Ok(old) = fs::symlink_metadata(&part) {
            if !old.is_file() {
                let text = format!("temporary path {} already exists and is not a regular file", part.display());
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
            }
            fs::remove_file(&part)?;
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(mode.unwrap_or(0o666)).open(&part)?;
        let whole = Self { file, renamed: Some((part, place)), done: false };
        if let (None, Some(about)) = (mode, there) {
            whole.file.set_permissions(Permissions::from_mode(about.permissions().mode() & 0o7777))?;
        }
        Ok(whole)
    }

    /// Where it is written now; `None`: in its own place, since that is no regular file.
    #[must_use]
    pub fn part(&self) -> Option<&Path> {
        self.renamed.as_ref().map(|(part, _)| part.as_path())
    }

    /// It is whole: puts it in its place.
    ///
    /// # Errors
    /// It cannot be written to the disk, or put there.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.flush()?;
        if let Some((part, place)) = &self.renamed {
            self.file.sync_all()?;
            fs::rename(part, place)?;
        }
        self.done = true;
        Ok(())
    }
}

impl Write for WholeFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for WholeFile {
    fn drop(&mut self) {
        if let (false, Some((part, _))) = (self.done, &self.renamed) {
            fs::remove_file(part).ok();
        }
    }
}

/// Writes all of it.
///
/// # Errors
/// As [`WholeFile::create`] and [`WholeFile::commit`].
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = WholeFile::create(path)?;
    file.write_all(text.as_bytes())?;
    file.commit()
}

/// Removes a file that was written here, if it is a regular one.
pub fn remove(path: &Path) {
    if fs::symlink_metadata(path).is_ok_and(|about| about.is_file()) {
        fs::remove_file(path).ok();
    }
}

/// Reads a text of settings, which must not be endless: parsing takes many times its size in memory.
///
/// # Errors
/// It cannot be read, is not UTF-8, or has more than `bytes_max` bytes.
pub fn read_text(source: impl io::Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut source.take(bytes_max + 1), &mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("it exceeds the limit of {} KiB", bytes_max >> 10)));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::other("it is not valid UTF-8; save it in that encoding"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt, symlink};
    use std::process::Command;

    use super::*;

    /// Nothing but a regular file is replaced: seen to fail with a plain rename, which put a file in place of the link, the pipe and the device.
    #[test]
    fn only_regular_files_are_replaced() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |name: &str| dir.path().join(name);
        let text = |name: &str| fs::read_to_string(at(name)).expect("it can be read");
        write(&at("new"), "1").expect("a new one");
        fs::set_permissions(at("new"), Permissions::from_mode(0o640)).expect("it is ours");
        symlink(at("new"), at("link")).expect("a link");
        write(&at("link"), "2").expect("through the link");
        assert_eq!((text("new"), fs::symlink_metadata(at("link")).expect("it stays").is_symlink()), ("2".to_owned(), true));
        assert_eq!(fs::metadata(at("new")).expect("it is there").permissions().mode() & 0o777, 0o640);
        symlink(at("nowhere"), at("dangling")).expect("a link");
        write(&at("dangling"), "3").expect_err("a link to nothing");
        assert!(!at("nowhere").exists() && fs::symlink_metadata(at("dangling")).is_ok());
        write(dir.path(), "3").expect_err("a folder");
        // A pipe is written to, and stays one.
        assert!(Command::new("mkfifo").arg(at("pipe")).status().expect("mkfifo").success());
        let reader = std::thread::spawn({
            let pipe = at("pipe");
            move || fs::read_to_string(pipe)
        });
        write(&at("pipe"), "4").expect("a pipe");
        assert_eq!(reader.join().expect("it reads").expect("it reads"), "4");
        assert!(fs::metadata(at("pipe")).expect("it stays").file_type().is_fifo());
        // A device too; nobody but root can make one.
        if Command::new("mknod").args([at("null").to_str().expect("text"), "c", "1", "3"]).output().is_ok_and(|made| made.status.success())
        {
            // (In a sandbox it may stand there and open for nobody.)
            let _ = write(&at("null"), "5");
            assert!(fs::metadata(at("null")).expect("it stays").file_type().is_char_device());
        }
        // The part is private where the file is to be, is no way to elsewhere, and goes when the work breaks off.
        symlink(at("new"), at("secret.part")).expect("a link");
        WholeFile::create_private(&at("secret")).expect_err("something stands in the way");
        fs::remove_file(at("secret.part")).expect("it is ours");
        let private = WholeFile::create_private(&at("secret")).expect("a file");
        assert_eq!(fs::metadata(at("secret.part")).expect("it is there").permissions().mode() & 0o777, 0o600);
        drop(private);
        assert!(!at("secret.part").exists() && !at("secret").exists());
        // Only what is a file is removed.
        remove(&at("link"));
        remove(&at("pipe"));
        assert!(fs::symlink_metadata(at("link")).is_ok() && at("pipe").exists());
    }
}
