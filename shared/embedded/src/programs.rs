//! Finds installed programs.

#![expect(clippy::disallowed_methods, reason = "search paths are not settings, and need not be UTF-8")]

use std::path::{Path, PathBuf};

const DEBIAN_POSTGRES: &str = "/usr/lib/postgresql";

/// Returns every installed copy of a Postgres program in order of preference: Debian's versions from
/// newest to oldest, then the one in `PATH`. `DEDUP_POSTGRES_BIN` restricts the search to one directory.
pub fn postgres(program: &str) -> Vec<PathBuf> {
    let candidates: Vec<PathBuf> = match std::env::var_os("DEDUP_POSTGRES_BIN").filter(|dir| !dir.is_empty()) {
        Some(dir) => std::path::absolute(Path::new(&dir).join(program)).into_iter().collect(),
        None => {
            let entries = std::fs::read_dir(DEBIAN_POSTGRES).into_iter().flatten().flatten();
            let mut versions: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
            versions.sort_unstable();
            versions
                .iter()
                .rev()
                .map(|version| format!("{DEBIAN_POSTGRES}/{version}/bin/{program}").into())
                .chain(in_path(program))
                .collect()
        }
    };
    candidates.into_iter().filter(|path| path.is_file()).collect()
}

/// Returns the absolute path of a program in `PATH`.
pub fn in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|candidate| candidate.is_file())?;
    std::path::absolute(found).ok()
}
