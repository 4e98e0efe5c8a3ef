//! `dedup import`: keys that another system has seen, or what another home remembered, become memory of a home.

mod input;
mod lines;
mod load;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use super::config::ConfigArgs;
use super::own_home::OwnHome;
use dedup_stdio::output::{note, say};
use input::Input;
use lines::{FullState, Lines, Purpose};

/// What `dedup import` takes.
#[derive(Debug, clap::Args)]
#[command(after_help = "With --topic, each line is a key or a JSON object such as {\"key\": \"eu:1\", \"first_seen_ms\": 1796000000000}.
first_seen_ms is in milliseconds since 1970.

Without --topic, the file must come from `dedup export`. If both deployments have the same secret, the import restores the home's
whole state, creates its topics and machines, and replaces data imported from earlier exports of that home. If the secrets differ,
the file must contain only keys: export it with --topic. A truncated export is rejected.

Run the same command again to resume an interrupted import.

Environment:
  DEDUP_JANITOR_PASSWORD      password of janitor.user
  DEDUP_HOME_<NAME>_PASSWORD  password of the user in the home's `postgres` setting; not needed if DEDUP_SECRET is set
  DEDUP_SECRET                deployment secret, used to hash keys (default: read from the home)")]
pub struct ImportArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Topic to import a list of keys into. Each key's window starts at its first_seen_ms, or now if it has none
    #[arg(long)]
    topic: Option<String>,
    /// Consumer group of the keys (default: `default`)
    #[arg(long, requires = "topic")]
    group: Option<String>,
    /// Home to import into; keys that belong to other homes are skipped (default: the region's only home)
    #[arg(long, value_name = "NAME")]
    home: Option<String>,
    /// Tier for completed keys. `cold` builds one archive, which takes effect when the import finishes. `warm` inserts rows, which is
    /// slower and suits up to a few million keys (default: cold, but records of a format 2 export keep their tier)
    #[arg(long, value_enum)]
    into: Option<Into>,
    /// Input file, or `-` for standard input. Pipes and other streams are first copied to a temporary file in TMPDIR
    file: PathBuf,
}

/// Which memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Into {
    Cold,
    Warm,
}

/// Loads the file.
pub async fn run(args: ImportArgs) -> anyhow::Result<ExitCode> {
    let OwnHome { name, mut janitor, home_ms, mut scopes } = OwnHome::open(&args.config, args.home.as_deref()).await?;
    let group = args.group.as_deref().unwrap_or("default");
    let topic = args.topic.as_deref().map(|topic| (topic, group));
    let warm = args.into == Some(Into::Warm);
    let input = tokio::task::spawn_blocking({
        let (file, export) = (args.file.clone(), topic.is_none());
        move || Input::open(&file, export)
    })
    .await??;
    let (header, end) = input.export.as_ref().map(|(header, end)| (header, end)).unzip();
    let restorable = header.filter(|header| input::is_restorable(header, janitor.secret_id()));
    let source = restorable.and_then(|header| Some((header, header.source.as_ref()?)));

    // Validate the file against the topics that the import would leave, before anything is written.
    if let Some((header, home)) = source {
        scopes.renew(janitor.restore_begin(&header.home, home, header.exported_at_ms, true).await??.topics)?;
    }
    if let Some((header, end)) = &input.export {
        input::check(header, end, warm, janitor.secret_id(), &scopes)?;
        if header.source.is_some() && source.is_none() {
            note("the export was created with a different secret, so its claims, results and other state cannot be imported");
        }
    }
    let tables = janitor.importable_tables().await?;
    let (archives_done, drop_horizon_ms) = (args.into == Some(Into::Cold), janitor.drop_horizon_ms().await?);
    let full = restorable.map(|header| FullState { tables, is_same_home: header.home == name, archives_done, drop_horizon_ms });
    let mut lines = Lines::new(topic, end.cloned(), scopes, home_ms, warm, full)?;
    if warm || source.is_some() || end.is_some_and(|end| end.entities > 0) {
        // Rows and entities count as they come, so the file is read through before the first does.
        lines = tokio::task::spawn_blocking({
            let input = input.read()?;
            move || lines.check(input)
        })
        .await??;
        input.is_unchanged()?;
    }

    let mut restore = None;
    if let Some((header, home)) = source {
        let begun = janitor.restore_begin(&header.home, home, header.exported_at_ms, false).await??;
        for topic in &begun.kept_topics {
            note(&format!("{topic} is defined differently here than in the export; keeping the existing definition"));
        }
        lines.renew(begun.topics)?;
        restore = Some(begun.restore);
    }
    let import = janitor.import_begin(input.id(topic, args.into)).await?;
    let from = u64::try_from(import.bytes)?;
    if from > 0 {
        say(format!("resuming at byte {from} of {}", input.bytes));
    }
    let began = Instant::now();
    let seen_ms = input.export.as_ref().filter(|(_, end)| end.short_digests > 0).map(|(header, _)| header.exported_at_ms);
    let file = input.read()?;
    let counts = if warm {
        load::warm(&janitor, import, lines.start(file, from, Purpose::Load), restore).await?
    } else {
        load::cold(&mut janitor, import, &input, lines.start(file, from, Purpose::Stage), seen_ms, restore).await?
    };
    let removed = match restore {
        Some(restore) => Some(janitor.restore_end(restore).await?),
        None => None,
    };
    report::print(&name, &counts, warm, removed, began.elapsed());
    Ok(ExitCode::SUCCESS)
}
