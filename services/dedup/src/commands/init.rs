//! `dedup init`: generates the files and secrets of a new deployment, and prints the steps to start its regions.

mod files;
mod listeners;
mod prompt;
mod region;
mod steps;

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use dedup_runtime::config::SECRET_ENV;
use dedup_runtime::{Config, Environment, WholeFile, variable};

pub(super) use self::prompt::prompt_line;
use dedup_runtime::output::print_line;
use listeners::{ListenerArgs, Listeners};
use region::{Region, named};

/// Options of `dedup init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Environment:
  DEDUP_SECRET  secret of an existing deployment that the regions join (default: generate a new secret)")]
pub struct InitArgs {
    /// Output directory, which must not exist yet
    #[arg(long, value_name = "DIR", default_value = "deployment")]
    to: PathBuf,
    /// A region and its Postgres server; repeat for each region. With several hosts (eu=pg1,pg2), dedup connects to the primary. The
    /// default port is 5432. A provider's postgres:// URL works too; its password is not stored. Omit this option to enter the regions
    /// interactively
    #[arg(long = "region", value_name = "NAME=HOST[:PORT]")]
    regions: Vec<String>,
    /// A region and its Redis URL (redis:// or rediss://); repeat for each region that has Redis
    #[arg(long, value_name = "NAME=URL", requires = "regions")]
    redis: Vec<String>,
    #[command(flatten)]
    listeners: ListenerArgs,
}

/// Writes the files and prints the steps.
pub fn run(mut args: InitArgs) -> anyhow::Result<ExitCode> {
    let region = |text: &String| named("--region", text).and_then(|(name, address)| Region::new(name, address));
    let mut regions = args.regions.iter().map(region).collect::<anyhow::Result<Vec<_>>>()?;
    for text in &args.redis {
        let (name, url) = named("--redis", text)?;
        let region = regions.iter_mut().find(|region| region.name == name);
        region.with_context(|| format!("--redis: unknown region {name}; add it with --region"))?.redis = Some(url.to_owned());
    }
    if regions.is_empty() {
        ensure!(std::io::stdin().is_terminal(), "no regions given; pass --region NAME=HOST for each region");
        regions = prompt::regions()?;
        if !args.listeners.has_choice() {
            prompt::certificate(&mut args.listeners)?;
        }
    }
    let names: BTreeSet<&str> = regions.iter().map(|region| region.name.as_str()).collect();
    ensure!(names.len() == regions.len(), "duplicate region name; give each region a unique name");

    let listeners = args.listeners.read()?;
    let files = files::all(&regions, &listeners)?;
    // Validate with only the secret, because other settings in the environment belong to some other instance.
    let secret: Environment = variable(SECRET_ENV).into_iter().map(|secret| (SECRET_ENV, secret)).collect();
    for (path, text) in files.iter().filter(|(path, _)| is_config(path)) {
        if let Err(errors) = Config::parse(text, &secret) {
            bail!("{}: {}", path.display(), errors.0[0]);
        }
    }
    write(&args.to, &files)?;
    steps::of(&args.to, &regions, listeners.pem.is_some()).iter().for_each(print_line);
    Ok(ExitCode::SUCCESS)
}

/// Returns whether the file is an instance configuration. The only other TOML file is the top-level `topics.toml`.
fn is_config(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml") && path.parent() != Some(Path::new(""))
}

/// Writes the files into a new directory. An existing one is an error, because overwriting it could destroy secrets that are in use.
fn write(directory: &Path, files: &[(PathBuf, String)]) -> anyhow::Result<()> {
    let make =
        |path: &Path| std::fs::DirBuilder::new().mode(0o700).create(path).with_context(|| format!("cannot create {}", path.display()));
    ensure!(!directory.exists(), "{} exists; continue with its files, or pass another directory with --to", directory.display());
    make(directory)?;
    for (path, text) in files {
        let path = directory.join(path);
        if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
            make(parent)?;
        }
        let write = || {
            // TOML files contain no secrets, and the service must be able to read them as another user.
            let is_public = path.extension().is_some_and(|extension| extension == "toml");
            let mut file = if is_public { WholeFile::create(&path)? } else { WholeFile::create_private(&path)? };
            file.write_all(text.as_bytes())?;
            file.commit()
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
