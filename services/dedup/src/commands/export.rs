//! `dedup export`: writes a home's stored state in the format that `dedup import` reads.
//!
//! A record is the stored state of one key. It is identified by the key's digest (hash), and may not include the key itself.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Context;
use dedup_maintenance::ReadScope;
use dedup_maintenance::export::{ExportError, Summary, export};
use dedup_runtime::WholeFile;
use dedup_runtime::output::{Progress, note};

use super::config::ConfigArgs;
use super::own_home;

/// Options of `dedup export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Writes one JSON object per line: a header, the home's state, and a line count. The state includes topics,
machines, claims, results, entities, journals and conflicts. Only a deployment with the same secret can import all of it.
With another secret, only completed keys of topics with keep_key = \"always\" can be imported.

Environment:
  DEDUP_JANITOR_PASSWORD      password of janitor.user
  DEDUP_HOME_<NAME>_PASSWORD  password of the user in the home's `postgres` setting; not needed if DEDUP_SECRET is set
  DEDUP_SECRET                deployment secret, used to hash keys (default: read from the home)")]
pub struct ExportArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Home to export (default: the region's only home)
    #[arg(long, value_name = "NAME")]
    home: Option<String>,
    /// Export only the completed keys of this topic. It needs keep_key = "always", and must have no held keys
    #[arg(long)]
    topic: Option<String>,
    /// Export only this consumer group of the topic
    #[arg(long, requires = "topic")]
    group: Option<String>,
    /// Output file, which only its owner can read (default: standard output). It is written as FILE.part and renamed when complete. Symbolic links are followed; devices
    /// and pipes are written directly
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Exports a consistent snapshot of the home, and prints a summary.
pub async fn run(args: ExportArgs) -> anyhow::Result<ExitCode> {
    let (mut home, key_hasher) = own_home::open(&args.config, args.home.as_deref()).await?;
    let topic = args.topic.as_deref().map(|topic| key_hasher.topic(topic).map(|known| known.id)).transpose()?;
    if topic.is_some() {
        note(
            "exporting only records whose key text is stored (keep_key = \"always\"); other records do not identify their topic. \
             The file omits open and released claims, results, request ids, fingerprints, journals and conflicts",
        );
    }
    let scope = ReadScope { topic, group: args.group };
    let output = args.output.as_deref().map_or_else(|| "standard output".to_owned(), |path| path.display().to_string());
    let cannot_write = || format!("cannot write to {output}");
    let (began, mut progress) = (Instant::now(), Progress::new("records"));
    let count = |records| progress.add(records);
    let exported = match args.output.as_deref().map(WholeFile::create_private).transpose().with_context(cannot_write)? {
        Some(file) => export(&mut home, key_hasher, &scope, file, WholeFile::commit, count).await,
        None => export(&mut home, key_hasher, &scope, io::stdout(), |_| Ok(()), count).await,
    };
    progress.end();
    let Summary { end, unfinished, unreachable } = exported.map_err(|error| match error {
        ExportError::Home(error) => error.into(),
        ExportError::Output(error) => anyhow::Error::from(error).context(cannot_write()),
    })?;
    let took = began.elapsed().as_secs_f64();
    note(&format!(
        "{}: exported {} records ({} keys, {} digests, {} short digests of archived records) and {} entities in {took:.1} s \
         ({:.0} lines/s), plus {} rows of other state; skipped {} open, released or issued records and {} of deleted or forgotten topics",
        home.name,
        end.dedup_export_end - end.entities - end.rows,
        end.keys,
        end.digests,
        end.short_digests,
        end.entities,
        end.dedup_export_end as f64 / took,
        end.rows,
        unfinished,
        unreachable
    ));
    Ok(ExitCode::SUCCESS)
}
