//! Where the programs of this machine are.

use std::path::{Path, PathBuf};

use dedup_embedded::programs::{self, in_path};

use crate::Error;

/// A program of Postgres (`initdb`, `postgres`): of the folder that `DEDUP_POSTGRES_BIN` names, or of the newest installed one: the distribution's
/// place first, then `PATH`.
pub(crate) fn postgres(program: &str) -> Result<PathBuf, Error> {
    let hint = "install the postgresql package (`make setup`), or check DEDUP_POSTGRES_BIN";
    programs::postgres(program).into_iter().next().ok_or_else(|| Error::Missing { program: program.into(), hint })
}

/// A program of Redis (`redis-server`, `redis-cli`) from `PATH`.
pub(crate) fn redis(program: &str) -> Result<PathBuf, Error> {
    in_path(program).ok_or_else(|| Error::Missing { program: program.into(), hint: "install the redis-server package (`make setup`)" })
}

/// A program that may lie where only root looks (`pgbouncer`, `haproxy`).
pub(crate) fn installed(program: &str) -> Result<PathBuf, Error> {
    let beside = Some(Path::new("/usr/sbin").join(program)).filter(|program| program.is_file());
    beside.or_else(|| in_path(program)).ok_or_else(|| Error::Missing { program: program.into(), hint: "infra/setup.sh installs it" })
}

/// `prometheus` from `PATH`.
pub(crate) fn prometheus() -> Result<PathBuf, Error> {
    in_path("prometheus")
        .ok_or_else(|| Error::Missing { program: "prometheus".into(), hint: "install the prometheus package (`make setup`)" })
}
