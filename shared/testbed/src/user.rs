//! Whom the stores run as: Postgres refuses root.

use std::path::Path;

pub(crate) use dedup_embedded::User;

use crate::Error;

/// The user the stores must run as; `None` when this process is unprivileged itself.
pub(crate) fn for_stores() -> Result<Option<User>, Error> {
    Ok(User::for_server("postgres")?)
}

/// Makes a folder that only its owner (the store's user) may enter, as Postgres demands of its data.
pub(crate) fn private_dir(path: &Path, user: Option<User>) -> Result<(), Error> {
    Ok(dedup_embedded::create_private_dir(path, user)?)
}

/// Writes a file that only its owner may read.
pub(crate) fn private_file(path: &Path, text: &str, user: Option<User>) -> Result<(), Error> {
    Ok(dedup_embedded::write_private_file(path, text, user)?)
}
