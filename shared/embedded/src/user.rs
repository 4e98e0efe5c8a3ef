//! The unprivileged users that servers run as under root, and files that only their owner can read.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, fchown, lchown};
use std::path::Path;

use crate::Error;

/// An unprivileged system user.
#[derive(Debug, Clone, Copy)]
pub struct User {
    /// User id.
    pub uid: u32,
    /// Id of the primary group.
    pub gid: u32,
}

impl User {
    /// Returns the user to run a server as: `name` if it exists, else `nobody`. Returns `None` unless this process is root.
    pub fn for_server(name: &'static str) -> Result<Option<Self>, Error> {
        if effective_uid() != 0 {
            return Ok(None);
        }
        let path = Path::new("/etc/passwd");
        let passwd = std::fs::read_to_string(path).map_err(Error::io("read", path))?;
        let find = |name| passwd.lines().find_map(|line| parse_line(line, name));
        find(name).or_else(|| find("nobody")).map(Some).ok_or(Error::UserMissing(name))
    }
}

/// Returns the id of the user that this process runs as.
pub fn effective_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Creates a directory with mode 0700 if it is missing. `None` keeps this process's user as its owner.
pub fn create_private_dir(path: &Path, owner: Option<User>) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Error::io("create", path))?;
    owner.map_or(Ok(()), |user| lchown(path, Some(user.uid), Some(user.gid))).map_err(Error::io("change the owner of", path))
}

/// Replaces a file with one of mode 0600. `None` keeps this process's user as its owner.
pub fn write_private_file(path: &Path, text: &str, owner: Option<User>) -> Result<(), Error> {
    let write = || -> io::Result<()> {
        // Create a new file, so that root never follows a link in a directory of the server's user.
        std::fs::remove_file(path).ok();
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        owner.map_or(Ok(()), |user| fchown(&file, Some(user.uid), Some(user.gid)))
    };
    write().map_err(Error::io("write", path))
}

/// Parses `name:password:uid:gid:…`.
fn parse_line(line: &str, name: &str) -> Option<User> {
    let mut fields = line.split(':');
    (fields.next()? == name).then_some(())?;
    Some(User { uid: fields.nth(1)?.parse().ok()?, gid: fields.next()?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passwd_line_gives_the_ids_of_the_named_user_only() {
        let user = parse_line("postgres:x:101:104:PostgreSQL administrator,,,:/var/lib/postgresql:/bin/bash", "postgres");
        assert_eq!(user.map(|u| (u.uid, u.gid)), Some((101, 104)));
        assert!(parse_line("postgresql:x:1:1::/:/bin/sh", "postgres").is_none());
        assert!(parse_line("", "postgres").is_none());
    }
}
