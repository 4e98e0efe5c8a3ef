//! `dedup import`: loads keys from another system, or an export, into a home.
//!
//! Completed keys go into one of two storage tiers: `warm`, which is ordinary Postgres rows, or `cold`, which is a compact archive.

mod keys;
mod options;
mod preview;
mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use dedup_maintenance::Tier;
use dedup_maintenance::import::{Dependencies, Import, Input, check_for_keys};
use dedup_runtime::output::note;
use encoding_rs::Encoding;
use tokio::task::spawn_blocking;

use self::keys::Keys;
use self::options::KeyArgs;
use self::report::Report;
use super::config::ConfigArgs;
use super::own_home;
use crate::reader::{decode, reject_table};

/// Options of `dedup import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "With --topic, each line is a key or a JSON object such as {\"key\": \"eu:1\", \"first_seen_ms\": 1796000000000}.
For CSV or TSV, pass --key-column. For other JSON Lines, pass --key. The file can be compressed with gzip. Check the result with
--dry-run first.

Without --topic, the file must come from `dedup export`. If both deployments have the same secret, the import restores the home's
whole state, creates its topics and machines, and replaces data imported from earlier exports of that home. If the secrets differ,
the file must contain only keys: export it with --topic. A truncated export is rejected.

Run the same command again to resume an interrupted import. It starts over if the file, its topics or the prefixes have changed.

Environment:
  DEDUP_JANITOR_PASSWORD      password of janitor.user
  DEDUP_HOME_<NAME>_PASSWORD  password of the user in the home's `postgres` setting; not needed if DEDUP_SECRET is set
  DEDUP_SECRET                deployment secret, used to hash keys (default: read from the home)")]
pub struct ImportArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Topic to import a list of keys into. Each key's window starts at its time, or now if it has none
    #[arg(long)]
    topic: Option<String>,
    /// Home to import into; keys that belong to other homes are skipped (default: the region's only home)
    #[arg(long, value_name = "NAME")]
    home: Option<String>,
    /// Tier for completed keys. `cold` builds one archive, which takes effect when the import finishes. `warm` inserts rows, which is
    /// slower and suits up to a few million keys (default: cold, but records of a format 2 export keep their tier)
    #[arg(long, value_enum)]
    into: Option<TargetTier>,
    /// Validate the file and show its first keys as they would be stored, without importing anything
    #[arg(long, requires = "topic")]
    dry_run: bool,
    /// Input file, or `-` for standard input. Pipes, gzip files and other encodings are first copied to a temporary file in TMPDIR
    file: PathBuf,
    #[command(flatten)]
    keys: KeyArgs,
}

/// The storage tier that receives the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum TargetTier {
    Cold,
    Warm,
}

/// Imports the file, and prints a summary.
pub async fn run(args: ImportArgs) -> anyhow::Result<ExitCode> {
    args.keys.validate(args.topic.is_some())?;
    let (mut home, key_hasher) = own_home::open(&args.config, args.home.as_deref()).await?;
    let (file, expects_export, encoding) = (args.file.clone(), args.topic.is_none(), args.keys.format.encoding);
    let input = spawn_blocking(move || open(&file, expects_export, encoding)).await??;
    let tier = args.into.map(|into| if into == TargetTier::Warm { Tier::Warm } else { Tier::Cold });
    let mut report = Report::new(tier == Some(Tier::Warm), input.bytes);
    let import = Import { home: &mut home, input: &input, tier, report: &mut |event| report.event(event) };
    let summary = if let Some(topic) = &args.topic {
        check_for_keys(&import.home.home_state().await?, key_hasher.table())?;
        let home_now_ms = import.home.connection.times().await?.now_ms;
        let dependencies = Dependencies::of_keys(key_hasher.topic(topic).context("--topic")?, key_hasher.table());
        let keys = Keys::new(topic, args.keys.clone(), key_hasher, home_now_ms)?;
        if !args.keys.format.selects_field() && !args.keys.whole_lines {
            reject_table(Box::new(input.read()?), &input.name).with_context(|| input.name.clone())?;
        }
        if args.dry_run {
            return preview::print(keys, input.read()?, topic, home_now_ms).map(|()| ExitCode::SUCCESS);
        }
        import.keys(keys, dependencies, (topic, args.keys.group.as_deref().unwrap_or("default")), &args.keys.resume_signature()).await?
    } else {
        import.export(key_hasher).await?
    };
    report.summary(&home.name, &summary)?;
    Ok(ExitCode::SUCCESS)
}

/// Opens and decodes the file, and checks that it is of the kind that the options expect.
fn open(path: &Path, expects_export: bool, encoding: Option<&'static Encoding>) -> anyhow::Result<Input> {
    let (name, file) = crate::input::open(Some(path))?;
    let mut input = Input::new(name.clone(), file, path)?;
    let decoded = decode(input.read()?, encoding).with_context(|| name.clone())?;
    if decoded.is_converted {
        let copy = Input::copy_of(&name, decoded.stream).with_context(|| format!("cannot decode {name} to a temporary file"))?;
        input.check_unchanged()?;
        input = copy;
    }
    let is_export = input.is_export()?;
    ensure!(is_export || !expects_export, "{name}: line 1 is not an export header; to import a list of keys, pass --topic");
    ensure!(!is_export || expects_export, "{name}: this file is an export, which includes its topics; omit --topic");
    if input.bytes == 0 {
        note(&format!("{name} is empty"));
    }
    Ok(input)
}
