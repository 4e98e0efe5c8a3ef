//! The documented upgrade and restore procedures.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use dedup_testbed::Options;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::process::Command;
use tokio::time::sleep;

use crate::faults::stores;
use crate::rig::Rig;

const STOPPED_WITHIN: Duration = Duration::from_secs(20);

/// Builds a `dedup` command that runs as the database owner of the first home.
pub fn owner_command(rig: &Rig, args: &[&str]) -> Command {
    let home = rig.home();
    let mut command = Command::new(&rig.dedup);
    command
        .args(args)
        .args(["--owner", "dedup_owner", "--config"])
        .arg(rig.testbed.dir().join(&home.name).join("migrate.toml"))
        .env("DEDUP_OWNER_PASSWORD", home.postgres.password())
        .env("DEDUP_SECRET", rig.testbed.secret_hex())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true);
    command
}

/// An upgrade that needs no stop: marks the home's functions as outdated, migrates it, and restarts the instances one at a time.
pub async fn upgrade(rig: &Rig) -> anyhow::Result<()> {
    let owner = rig.primary().connect("dedup_owner").await;
    owner.batch_execute("UPDATE dedup.home SET functions = 'older'").await?;
    anyhow::ensure!(owner_command(rig, &["migrate"]).status().await?.success(), "the migration failed");
    for instance in rig.instances() {
        anyhow::ensure!(instance.sigterm_and_wait(STOPPED_WITHIN).await.success(), "{} did not exit cleanly", instance.name());
        instance.start().await?;
    }
    rig.add_evidence("upgrades", 1);
    Ok(())
}

/// One region, whose home archives its WAL.
pub fn with_wal_archive(options: &mut Options, scratch: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let archive = archive(scratch);
    std::fs::create_dir(&archive)?;
    // Postgres may run as a different user.
    std::fs::set_permissions(&archive, PermissionsExt::from_mode(0o777))?;
    options.regions.truncate(1);
    options.instances = 2;
    let command = format!("'test ! -f {0}/%f && cp %p {0}/%f'", archive.display());
    options.postgres_settings.extend([("archive_mode".into(), "on".into()), ("archive_command".into(), command)]);
    Ok(())
}

fn archive(scratch: &Path) -> std::path::PathBuf {
    scratch.join("archive")
}

/// Follows `docs/operate/backup.md`: takes a base backup under load, and later restores the home from it and the archived WAL.
pub async fn restore(rig: &Rig, rng: &mut StdRng) -> anyhow::Result<()> {
    let postgres = rig.primary();
    postgres.back_up().await?;
    sleep(Duration::from_millis(rng.random_range(500..2500))).await;
    for instance in rig.instances() {
        instance.sigterm_and_wait(STOPPED_WITHIN).await;
    }
    postgres.stop_fast().await;
    postgres.restore(&archive(&rig.scratch)).await?;
    let home = rig.home().name.clone();
    let raised = owner_command(rig, &["raise-epoch", "--home", &home, "--reason", "restored"]).status().await?;
    anyhow::ensure!(raised.success(), "the epoch cannot be raised");
    stores::redis_flush(rig).await?;
    for instance in rig.instances() {
        instance.start().await?;
    }
    rig.add_evidence("restores", 1);
    Ok(())
}
