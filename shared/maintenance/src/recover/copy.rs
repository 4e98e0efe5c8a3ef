//! `dedup recover --as-copy`: gives restored homes a deployment id of their own, so that they cannot be mixed with the original homes.
//! Here, a copy is such a deployment, as used to test a backup.

use dedup_core::DeploymentId;
use dedup_store::connect_once;
use dedup_store::ownership::{HomeLogin, StoredState};
use dedup_store::postgres::PgTarget;
use futures_util::future::join_all;
use tokio_postgres::Client;

use crate::Error;

/// The deployment id of a copy, and that of the deployment from which it was made.
struct Lineage {
    id: Vec<u8>,
    original_id: Vec<u8>,
}

/// Moves the home into a deployment of its own, which it shares with those of the `others` that were copied with it.
/// It changes no other home.
///
/// # Errors
/// The home cannot be changed.
pub async fn separate(owner: &PgTarget, others: &[HomeLogin]) -> Result<DeploymentId, Error> {
    let (ids, original_ids): (Vec<_>, Vec<_>) =
        lineages(others).await.into_iter().flatten().map(|copy| (copy.id, copy.original_id)).unzip();
    let sql = "SELECT dedup.become_copy_v1($1, $2) /* dedup: recover */";
    let id: Vec<u8> = connect_once(owner).await?.query_one(sql, &[&ids, &original_ids]).await?.try_get(0)?;
    Ok(DeploymentId(id.try_into().unwrap_or_default()))
}

/// Adds a new, empty home to a copied deployment, if all the `others` that can be read belong to it.
///
/// # Errors
/// The home cannot be changed.
pub async fn join_copy(owner: &PgTarget, others: &[HomeLogin]) -> Result<(), Error> {
    let lineages: Option<Vec<Lineage>> = lineages(others).await.into_iter().collect();
    let Some([first, rest @ ..]) = lineages.as_deref() else { return Ok(()) };
    if rest.iter().all(|other| other.id == first.id) {
        let sql = "SELECT dedup.join_copy_v1($1, $2) /* dedup: migrate */";
        connect_once(owner).await?.execute(sql, &[&first.id, &first.original_id]).await?;
    }
    Ok(())
}

/// Returns an entry for each home that can be read, which is `None` for an original.
async fn lineages(homes: &[HomeLogin]) -> Vec<Option<Lineage>> {
    join_all(homes.iter().map(lineage)).await.into_iter().flatten().collect()
}

async fn lineage(login: &HomeLogin) -> Option<Option<Lineage>> {
    let client = match (connect_once(&login.service).await, &login.owner) {
        (Err(_), Some(owner)) => connect_once(owner).await,
        (connected, _) => connected,
    };
    let row = client.ok()?.query_one("SELECT copy_id, copy_of FROM dedup.copy_v1() /* dedup: recover */", &[]).await.ok()?;
    let (id, original_id): (Option<Vec<u8>>, Option<Vec<u8>>) = (row.try_get(0).ok()?, row.try_get(1).ok()?);
    Some(id.zip(original_id).map(|(id, original_id)| Lineage { id, original_id }))
}

/// Returns the lines that the printed recovery plan adds for a copy. Fails if instances use the database, because it may then be the
/// original, or if it may write to the original's WAL archive.
pub(super) async fn plan(
    owner: &Client,
    stored: &StoredState,
    others: &[HomeLogin],
    has_own_wal_archive: bool,
) -> Result<Vec<String>, Error> {
    // `dedup.feeds` has instances' heartbeats. A restored database that has not served yet (`is_reopened`) still has its original's.
    let sql = "SELECT (SELECT string_agg(DISTINCT instance, ', ') FROM dedup.feeds WHERE heard_ms > dedup.now_ms() - 10000),
                      current_setting('archive_mode') <> 'off' /* dedup: recover */";
    let row = owner.query_one(sql, &[]).await?;
    if let Some(instances) = row.try_get::<_, Option<&str>>(0)?.filter(|_| !stored.is_reopened) {
        return Err(Error::Refused(format!(
            "instances are using this database ({instances}), so it may be the original. Check that [[homes]] names the copy, \
             and stop the copy's instances. Nothing was changed"
        )));
    }
    // A restored server has its original's `archive_command`, and equal commands can still write to different places.
    if row.try_get(1)? && !has_own_wal_archive {
        return Err(Error::Refused(
            "archive_mode is on. If this server writes to the original's WAL archive, the original's next restore follows the copy's \
             timeline and loses keys. Restart it with archive_mode = off, and remove from that archive what it has written. If it has an \
             archive of its own, as at a managed provider, pass --own-wal-archive. Nothing was changed"
                .into(),
        ));
    }
    let mut lines = vec!["it makes this database part of a copy, which no longer works together with the original's homes".to_owned()];
    let lineages = join_all(others.iter().map(lineage)).await;
    let outside = others.iter().zip(lineages).filter(|(_, lineage)| !matches!(lineage, Some(Some(_))));
    lines.extend(outside.map(|(login, _)| {
        format!(
            "warning: the configuration also names home {}, which is not known to be a copy. Run this command for it if you \
             restored it, or else remove it: an instance that starts while the copy is down would use it",
            login.name
        )
    }));
    Ok(lines)
}
