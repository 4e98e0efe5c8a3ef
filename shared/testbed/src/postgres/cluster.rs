//! Prepares a cluster's data directory before its first start.

use std::path::Path;
use std::sync::Arc;

use crate::template::{self, Template};
use crate::watchdog::Watchdog;
use crate::{Error, user};

/// Full durability, the WAL settings of a busy home, and no files outside the data directory.
const SETTINGS: &[(&str, &str)] = &[
    ("listen_addresses", "'127.0.0.1'"),
    ("unix_socket_directories", "''"),
    ("fsync", "on"),
    ("full_page_writes", "on"),
    ("synchronous_commit", "on"),
    ("max_connections", "200"),
    ("shared_buffers", "128MB"),
    ("max_wal_size", "4GB"),
    ("wal_compression", "on"),
    ("jit", "off"),
    ("timezone", "'UTC'"),
    ("log_timezone", "'UTC'"),
    ("log_line_prefix", "'%m [%p] %u '"),
    // Uses the data directory instead of /dev/shm, where a killed postmaster would leak its shared memory.
    ("dynamic_shared_memory_type", "mmap"),
];

/// Saves CPU time in the servers of tests: most of their writes are full pages, and most sessions are short.
pub(super) fn test_settings(program: &Path) -> [(&'static str, &'static str); 2] {
    // Debian's builds have lz4. Others may not, such as conda-forge's Postgres 16.
    let compression = if program.starts_with("/usr/lib/postgresql") { "lz4" } else { "off" };
    [("wal_compression", compression), ("shared_preload_libraries", "plpgsql")]
}

/// Copies the data directory `source` to `data`. The caller's settings override the defaults.
pub(crate) async fn create(
    template: &Template,
    source: &Path,
    data: &Path,
    overrides: &[(String, String)],
    watchdog: &Arc<Watchdog>,
) -> Result<(), Error> {
    template::copy(source, data, watchdog).await?;
    let mut text = String::from("# Written by the testbed; all else is the server's default.\n");
    let lines = SETTINGS.iter().copied().chain(overrides.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    for (name, value) in lines {
        text += &format!("{name} = {value}\n");
    }
    text += &format!("cluster_name = '{}'\n", super::node_name(data));
    let file = data.join("postgresql.conf");
    user::private_file(&file, &text, template.user)
}
