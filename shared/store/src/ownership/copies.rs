//! Prevents a process whose configuration names a restored copy from using the original's homes.
//!
//! `dedup recover --as-copy` turns a restored backup into a copy: a separate deployment with its own id, as for a restore rehearsal.
//!
//! Only a copy among the homes of the process's own region counts. Otherwise a wrong address for another region could take a production
//! instance out of service.

use futures_util::future::join_all;

use super::survey::{HomeLogin, open, within};

/// A home is outside the copy that its configuration belongs to.
#[derive(Debug, thiserror::Error)]
#[error(
    "home {copy} is a copy made by `dedup recover --as-copy`, but home {home} is not in that copy and may be the original. \
     Remove it from the configuration, or if it was restored too, run that command for it"
)]
pub struct OutsideCopy {
    copy: String,
    home: String,
}

/// Checks that the `targets` are in the same copy as any home of the configured `region`. Unreachable and new homes pass.
///
/// # Errors
/// A target is outside that copy.
pub async fn check_same_copy(targets: &[HomeLogin], region: &[HomeLogin]) -> Result<(), OutsideCopy> {
    if targets.iter().all(|target| region.iter().all(|home| home.name == target.name)) {
        return Ok(());
    }
    let read_all = async |logins: &[HomeLogin]| {
        let found = join_all(logins.iter().map(|login| within(open(login)))).await;
        logins.iter().zip(found).filter_map(|(login, found)| Some((login.name.clone(), found.ok()??.1))).collect::<Vec<_>>()
    };
    let Some((copy, copied)) = read_all(region).await.into_iter().find(|(_, stored)| stored.is_copy) else { return Ok(()) };
    let outside = read_all(targets).await.into_iter().find(|(_, stored)| stored.deployment != copied.deployment);
    outside.map_or(Ok(()), |(home, _)| Err(OutsideCopy { copy, home }))
}
