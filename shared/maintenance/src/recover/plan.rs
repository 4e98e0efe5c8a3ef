//! Finds out what `dedup recover` would change in a restored home, and which keys may be lost, without changing anything. It compares the
//! home's own `StoredState` with a `Survey`: what all reachable homes have recorded of each other's progress.

use std::fmt;

use dedup_core::{Loss, OwnershipMap, Suspension};
use dedup_store::ownership::{HomeLogin, Hosts, StoredState, Survey, positions_in_redis};
use dedup_store::postgres::{Diagnosis, call_diagnosis};
use dedup_store::{HotSettings, connect_once};
use tokio_postgres::Client;

use super::{copy, original};
use crate::Error;

/// A recovery raises the home's epoch, the high 8 bits of its fences (fencing tokens), so that no fence repeats.
const EPOCH_MAX: i32 = 255;

/// What a recovery knows about lost keys.
#[derive(Debug, Clone, Copy)]
pub enum LossReport {
    /// Nothing suggests a loss.
    None,
    /// The deployment knows of a period that the home lacks.
    Detected(Loss),
    /// Postgres has restarted, and no other home can determine whether that was a restore.
    Undetectable(Loss),
}

impl LossReport {
    /// Judges the loss of the home `own` by what all homes know (`survey`, which includes it).
    pub(super) fn of(own: &StoredState, survey: &Survey) -> Self {
        if let Some(loss) = survey.loss(&own.state.name) {
            return Self::Detected(loss);
        }
        // A `Run` is the time during which one Postgres process served the home, so a second run in one epoch means a restart.
        let runs = own.state.runs.iter().filter(|run| run.epoch == own.state.position.epoch);
        // A witness is another home that would know of any progress that this one has lost. It must have been running since this home's
        // last recorded progress before the restart (`opened_with_ms`), or else both may have been restored together. `is_reopened` means
        // that a home has restarted and not served since, so its `runs` do not show that restart yet.
        let is_witness = |other: &StoredState| {
            other.state.name != own.state.name
                && !other.is_reopened
                && other.state.runs.last().is_some_and(|run| run.opened_ms <= own.opened_with_ms)
        };
        if !own.is_reopened && runs.count() < 2 || survey.unreachable.is_empty() && survey.all_stored().any(is_witness) {
            return Self::None;
        }
        Self::Undetectable(Loss { from_ms: own.opened_with_ms, until_ms: own.state.now_ms })
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("the deployment knows of no key that this database lacks"),
            Self::Detected(loss) => loss.fmt(f),
            Self::Undetectable(loss) => {
                write!(f, "no later state of this home is known. If the last start of Postgres was a restore, {loss}")
            }
        }
    }
}

/// What the restored database becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The deployment's home.
    Original,
    /// Part of a separate deployment (`--as-copy`).
    Copy {
        /// Whether the operator has confirmed that its server does not write to the original's WAL archive.
        has_own_wal_archive: bool,
    },
}

/// The plan of one recovery.
pub struct RecoveryPlan {
    /// The logins of all homes. That of the recovered home reaches only the server that the plan describes.
    pub logins: Vec<HomeLogin>,
    /// What Redis remembers of how far the home had come.
    pub redis_positions: OwnershipMap,
    /// The plan, for the operator.
    pub lines: Vec<String>,
}

impl RecoveryPlan {
    /// Plans the recovery of the home that comes first in `logins`. For a copy, the plan ignores what the other homes and Redis know.
    ///
    /// # Errors
    /// The home has no primary or several, a restore is still running, the epoch cannot rise, a supposed copy is in use, or
    /// the recovery could harm an original that is in service.
    pub async fn read(mut logins: Vec<HomeLogin>, redis: Option<&HotSettings>, purpose: Purpose) -> Result<Self, Error> {
        let as_copy = purpose != Purpose::Original;
        let hosts = Hosts::read(&logins[0], logins[0].service.connect_time()).await;
        if let Some(conflict) = hosts.conflict() {
            return Err(Error::Refused(format!("{}; {}. Nothing was changed", conflict.what, conflict.advice)));
        }
        let others = hosts.others.iter().map(|host| host.description.as_str());
        let Some(primary) = hosts.primaries.first() else {
            let advice = "start its primary, restore a backup, or create an empty home with `dedup migrate`";
            return Err(Error::Refused(format!("{}; {advice}", others.collect::<Vec<_>>().join("; "))));
        };
        logins[0] = primary.login.clone();
        let client = connect_once(primary.login.owner.as_ref().unwrap_or(&primary.login.service)).await?;
        let diagnosis = diagnose(&client).await?;
        let redis_positions = positions_in_redis(&logins[..1], redis.filter(|_| !as_copy)).await;
        let mut survey = Survey::read(if as_copy { &logins[..1] } else { &logins }).await;
        survey.map.merge(&redis_positions);
        let (name, own) = (&primary.login.name, survey.stored(&primary.login.name));
        let epochs = survey.map.position_of(name).into_iter().chain([primary.stored.state.position]);
        let epoch = epochs.map(|position| position.epoch).max().unwrap_or_default();
        if epoch >= EPOCH_MAX && (as_copy || !diagnosis.emptied_tables.is_empty() || !own.is_some_and(|own| is_intact(own, &survey))) {
            let why = format!("the epoch cannot rise above {EPOCH_MAX}, because fences would repeat. Nothing was changed");
            return Err(Error::Refused(why));
        }

        let mut lines = vec![format!("the recovery changes the database on {}", primary.describe())];
        if let Purpose::Copy { has_own_wal_archive } = purpose {
            lines.extend(copy::plan(&client, &primary.stored, &logins[1..], has_own_wal_archive).await?);
        } else if let Some(server) = original::serving_server(&primary.stored, &survey.map, &logins, redis).await {
            return Err(Error::Refused(format!(
                "another database is still serving this home, on {server}, and the recovery would suspend it. To test a backup, pass \
                 --as-copy. To replace that database, stop it or its instances first. Nothing was changed"
            )));
        }
        lines.extend(others.map(|other| format!("the listed host {other}")));
        lines.extend(survey.unreachable.iter().map(|(name, why)| format!("home {name} cannot be read, and may know more: {why}")));
        lines.extend(survey.suspension(name).map(|why| format!("the home is suspended because {why}")));
        if let Some(Suspension::Superseded(server)) = survey.suspension(name) {
            lines.push(format!("it suspends {server}. If that is only a copy, no key of this database is affected"));
        }
        let faults = diagnosis.essential_faults.iter().chain(&diagnosis.other_faults);
        lines.extend(faults.map(|fault| format!("it repairs the missing or invalid {fault}")));
        let missed = survey.map.moves().iter().filter(|moved| moved.involves(name) && !primary.stored.state.has_switched(moved));
        lines.extend(
            missed.map(|moved| format!("it copies back the keys from before the move of prefix {}, which shortens any loss", moved.prefix)),
        );
        lines.push(match own {
            _ if diagnosis.is_partly_restored => {
                "the restore is incomplete, so any key may be lost; repeat the restore instead if you can".into()
            }
            _ if !diagnosis.emptied_tables.is_empty() => {
                let loss = Loss { from_ms: 0, until_ms: primary.stored.state.now_ms };
                format!("{} lost all rows, so {loss}; repeat the restore instead if you can", diagnosis.emptied_tables.join(", "))
            }
            Some(own) => LossReport::of(own, &survey).to_string(),
            None => "the schema is too old to show which keys may be lost; the recovery upgrades it and then reports that".into(),
        });
        Ok(Self { logins, redis_positions, lines })
    }
}

/// Whether the home has lost nothing and cannot repeat a fence, so that a recovery can keep its epoch and its caches. After any restart in
/// this epoch, a fence could repeat: the restart may have been a restore that lost only the last second, which no other home knows of. A
/// `timeline` of 0 means that the home cannot issue fences, as after `pg_upgrade`.
pub(super) fn is_intact(own: &StoredState, survey: &Survey) -> bool {
    let state = &own.state;
    matches!(LossReport::of(own, survey), LossReport::None)
        && own.suspended.is_none()
        && survey.suspension(&state.name).is_none()
        && state.imported.is_none()
        && state.position.timeline > 0
        && own.current_run().is_some()
        && state.runs.iter().filter(|run| run.epoch == state.position.epoch).count() < 2
}

/// Fails during a restore, whose missing rows a repair would hide.
async fn diagnose(client: &Client) -> Result<Diagnosis, Error> {
    let sql = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pg_restore'),
                      EXISTS (SELECT FROM pg_proc WHERE pronamespace = to_regnamespace('dedup') AND proname = 'diagnosis_v1')
               /* dedup: recover */";
    let row = client.query_one(sql, &[]).await?;
    if row.try_get(0)? {
        return Err(Error::Refused("pg_restore is running in this database; wait until it has ended".into()));
    }
    Ok(if row.try_get(1)? { call_diagnosis(client).await? } else { Diagnosis::default() })
}
