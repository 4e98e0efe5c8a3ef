//! The command line of `dedup start`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use dedup_runtime::variable;
use secrecy::SecretString;

/// Every instance connects to every home, which must fit the local Postgres's `max_connections`.
const REGIONS_MAX: usize = 8;

/// Options of `dedup start`.
#[derive(Debug, clap::Args)]
#[command(
    args_override_self = true,
    after_help = "Examples:
  dedup start
  dedup start --regions eu,us,ap
  DEDUP_POSTGRES_URL=postgres://app:secret@localhost/shop dedup start

The first start creates the topic `default`, with a 7-day window, whose keys without a prefix go to the first region.
Each region's Redis uses up to 256 MB, and logs are rotated at 16 MiB. Under root, Postgres and Redis run as their own users.

Environment:
  DEDUP_POSTGRES_BIN               directory of the Postgres programs (default: Debian's, then PATH)
  PGPASSWORD                       password for --postgres, if the URL has none
  DEDUP_HOME_<NAME>_PASSWORD_FILE  file with that password, if PGPASSWORD is unset too

Other settings come from the environment, for example DEDUP_LOG__LEVEL=debug."
)]
pub struct StartArgs {
    /// Directory for data and logs [default: `$XDG_DATA_HOME/dedup` or ~/.local/share/dedup, or /var/lib/dedup as root; with
    /// --postgres, its subdirectory instance.PORT]
    #[arg(long, value_name = "DIR", env = "DEDUP_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Address of the first region; further regions use the following ports. With port 0, each region gets a free port
    #[arg(long, value_name = "ADDR", env = "DEDUP_LISTEN", default_value = "127.0.0.1:8080", value_parser = parse_address)]
    pub(super) listen: SocketAddr,
    /// Up to 8 comma-separated regions, each with its own Postgres and Redis. The list cannot change after the first start
    /// [default: those of the data directory, or `main`]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', action = clap::ArgAction::Set, value_parser = parse_region)]
    pub(super) regions: Vec<String>,
    /// Use an existing database, with one region: `postgres://USER:PASSWORD@HOST:PORT/DATABASE`. Prefer the variable, because `ps`
    /// shows flags to other users
    #[arg(long, value_name = "URL", env = "DEDUP_POSTGRES_URL", hide_env_values = true)]
    pub(super) postgres: Option<SecretString>,
    /// Use an existing Redis, with one region: `redis[s]://USER:PASSWORD@HOST:PORT`
    #[arg(long, value_name = "URL", env = "DEDUP_REDIS_URL", hide_env_values = true)]
    pub(super) redis: Option<SecretString>,
}

impl StartArgs {
    /// Returns the absolute path of the data directory.
    pub(super) fn data_dir(&self) -> anyhow::Result<PathBuf> {
        let path = self.data_dir.clone().map_or_else(|| self.implicit_data_dir(), Ok)?;
        std::path::absolute(path).context("--data-dir")
    }

    fn implicit_data_dir(&self) -> anyhow::Result<PathBuf> {
        let local = default_data_dir()?;
        // Instances that share a database each need a directory for their logs.
        let external = local.join(format!("instance.{}", self.listen.port()));
        if self.postgres.is_some() {
            return Ok(external);
        }
        // A forgotten URL must not put a different database behind the same address.
        ensure!(
            !external.exists(),
            "port {} was last used with --postgres; pass --postgres again, or delete {} (logs only) to use a local database",
            self.listen.port(),
            external.display()
        );
        Ok(local)
    }

    /// Checks the list of regions, which may come from the data directory, against the other options.
    pub(super) fn check_regions(&self, names: &[&str]) -> anyhow::Result<()> {
        ensure!((1..=REGIONS_MAX).contains(&names.len()), "--regions takes 1 to {REGIONS_MAX} names; use `dedup init` for more");
        for (index, name) in names.iter().enumerate() {
            ensure!(!names[..index].contains(name), "--regions lists {name} twice; remove one");
        }
        ensure!(
            names.len() == 1 || (self.postgres.is_none() && self.redis.is_none()),
            "--postgres and --redis serve one region; pass one name to --regions, or use `dedup init` for several regions on existing servers"
        );
        Ok(())
    }
}

pub(super) fn default_data_dir() -> anyhow::Result<PathBuf> {
    let base = if dedup_embedded::effective_uid() == 0 {
        Some("/var/lib".to_owned())
    } else {
        variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")? + "/.local/share"))
    };
    Ok(PathBuf::from(base.context("HOME is not set; pass --data-dir")?).join("dedup"))
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.replace("localhost:", "127.0.0.1:").parse().map_err(|_| "expected IP:PORT, for example 127.0.0.1:8080")
}

fn parse_region(name: &str) -> Result<String, &'static str> {
    let is_valid = (1..=32).contains(&name.len()) && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    is_valid.then(|| name.to_owned()).ok_or("a region name has 1 to 32 characters from a-z, 0-9 and -")
}
