//! Reads and changes which homes a fallback home decides for; see `functions/fallback/state.sql`.
//!
//! A fallback home decides keys of another home (`key_home`), and lists the grants in its journal until that home has received them.

use std::sync::Arc;
use std::time::Instant;

use deadpool_postgres::Client;
use tokio_postgres::Row;

use super::Fallbacks;
use crate::home::Home;
use crate::home::forgets::LogPosition;
use crate::postgres::calls::{Params, scalar};
use crate::postgres::{Identity, classify};
use crate::rejection::Rejection;

/// Which keys of another home a fallback home decides, besides those of a remote home in `eventual` topics, which it always decides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FallbackPhase {
    /// No other keys.
    #[default]
    Idle,
    /// The keys of every topic that allows it, because their home is unreachable.
    Outage,
    /// The keys in its journal, which is being delivered.
    Delivering,
}

/// The state of a fallback home for one other home.
#[derive(Debug, Clone, Default)]
pub struct FallbackState {
    /// The name of the other home.
    pub key_home: String,
    /// Which keys it decides.
    pub phase: FallbackPhase,
    /// About how many grants the journal has.
    pub entries: i64,
    /// The age of the oldest queued entry.
    pub age_ms: i64,
    /// Rises when an outage begins or ends, so that an outdated change fails. SQL calls it `epoch`.
    pub(super) version: i64,
    /// How far it has applied the other home's log of forgotten keys. Set once it decides `eventual` topics, whose records it keeps.
    /// Positions can repeat after a failover or restore, so each includes the incarnation, a number that rises then.
    pub(super) followed: Option<LogPosition>,
    /// The topics that have entries in the journal.
    pub(super) topics: Vec<String>,
}

/// A snapshot of a home's state as a fallback home, and of its number of conflicts (keys that two homes both granted).
#[derive(Debug, Default)]
pub struct FallbackReport {
    /// One for each home that it has ever decided for.
    pub states: Vec<FallbackState>,
    /// The unacknowledged conflicts over its own keys.
    conflicts: i64,
    /// The home's time of the report.
    pub(super) as_of_ms: i64,
}

impl FallbackReport {
    /// Returns the state for the home of this name.
    pub fn state(&self, key_home: &str) -> Option<&FallbackState> {
        self.states.iter().find(|state| state.key_home == key_home)
    }
}

/// Reads a home's report.
pub async fn read_fallback_report(client: &tokio_postgres::Client) -> Result<FallbackReport, tokio_postgres::Error> {
    let mut report = FallbackReport::default();
    for row in &client.query_typed("SELECT * FROM dedup.fallback_states_v1() /* dedup: sides */", &[]).await? {
        (report.as_of_ms, report.conflicts) = (row.try_get("as_of_ms")?, row.try_get("conflicts")?);
        report.states.extend(read_state(row)?);
    }
    Ok(report)
}

fn read_state(row: &Row) -> Result<Option<FallbackState>, tokio_postgres::Error> {
    let Some(key_home) = row.try_get("key_home")? else { return Ok(None) };
    let entries = row.try_get("entries")?;
    let phase = match (row.try_get("is_unreachable")?, entries) {
        (true, _) => FallbackPhase::Outage,
        (false, 0) => FallbackPhase::Idle,
        (false, _) => FallbackPhase::Delivering,
    };
    let position = LogPosition { incarnation: row.try_get("forget_incarnation")?, pos: row.try_get("forget_pos")? };
    let followed = row.try_get::<_, bool>("is_eventual")?.then_some(position);
    let (age_ms, version, topics) = (row.try_get("age_ms")?, row.try_get("epoch")?, row.try_get("topics")?);
    Ok(Some(FallbackState { key_home, phase, entries, age_ms, version, followed, topics }))
}

impl Fallbacks {
    pub(crate) fn set_report(&self, home: &Home, report: FallbackReport) {
        self.slot(home).report.store(Arc::new(report));
    }

    pub(super) fn state(&self, fallback: &Home, key_home: &str) -> FallbackState {
        self.slot(fallback).report.load().state(key_home).cloned().unwrap_or_default()
    }

    /// Makes `fallback` decide for an unreachable home, in the whole region.
    pub(crate) async fn begin_outage(&self, fallback: &Home, key_home: &Home, deadline: Instant) -> Result<(), Rejection> {
        let turn = tokio::time::timeout_at(deadline.into(), self.slot(fallback).change.lock()).await;
        let _turn = turn.map_err(|_| Rejection::HOME_UNAVAILABLE)?;
        match self.state(fallback, &key_home.spec.name) {
            FallbackState { phase: FallbackPhase::Outage, .. } => Ok(()),
            FallbackState { version, .. } => self.set_outage(fallback, key_home, version, true, deadline).await,
        }
    }

    /// Begins or ends an outage, unless the state has changed since `version`.
    pub(super) async fn set_outage(
        &self,
        fallback: &Home,
        key_home: &Home,
        version: i64,
        is_outage: bool,
        deadline: Instant,
    ) -> Result<(), Rejection> {
        let sql = "SELECT dedup.set_side_v1($1, $2, $3, $4, $5), dedup.confirmed_v1() AS confirmed /* dedup: set side */";
        self.change(fallback, sql, &[&key_home.spec.name, &version, &is_outage], deadline).await?;
        tracing::info!(home = key_home.spec.name, fallback_home = %fallback.spec.name, is_outage, "fallback state of home refreshed");
        Ok(())
    }

    /// Makes `fallback` decide the keys of a remote home in `eventual` topics. If that fails, they go to their own home.
    pub(crate) async fn begin_eventual(&self, fallback: &Home, key_home: &Home, deadline: Instant) {
        let (slot, name) = (self.slot(fallback), &key_home.spec.name);
        let has_begun = || slot.report.load().state(name).is_some_and(|state| state.followed.is_some());
        if has_begun() {
            return;
        }
        let Ok(_turn) = tokio::time::timeout_at(deadline.into(), slot.change.lock()).await else { return };
        if !has_begun() {
            let sql = "SELECT dedup.decide_at_once_v1($1, $2, $3, $4, $5), dedup.confirmed_v1() AS confirmed /* dedup: decide at once */";
            let LogPosition { incarnation, pos } = key_home.forgets.read();
            let _ = self.change(fallback, sql, &[name, &incarnation, &pos], deadline).await;
        }
    }

    /// Calls a function that takes the home's identity and `params`, and returns a status. Then reads the new report.
    pub(super) async fn change(&self, fallback: &Home, sql: &str, params: Params<'_>, deadline: Instant) -> Result<(), Rejection> {
        let call = async |client: &Client, identity: &Identity| match scalar::<String>(client, sql, &identity.with(params)).await?.as_str()
        {
            "wrong-home" => Ok(None),
            _ => read_fallback_report(client).await.map(Some).map_err(classify),
        };
        self.set_report(fallback, fallback.direct(deadline, call).await?.ok_or_else(|| fallback.mark_wrong_server("wrong-home"))?);
        Ok(())
    }

    /// Returns each fallback home of this region that is not idle for `key_home`, with its state.
    pub fn journals(&self, key_home: &str) -> Vec<(String, FallbackState)> {
        let states = self.homes.own().map(|fallback| (fallback.spec.name.clone(), self.state(fallback, key_home)));
        states.filter(|(_, state)| state.phase != FallbackPhase::Idle).collect()
    }

    /// Returns each home that has a fallback home in this region, with that home's state for it.
    pub fn states(&self) -> Vec<(String, FallbackState)> {
        let state = |home: &Arc<Home>| Some((home.spec.name.clone(), self.state(self.fallback_home(home)?, &home.spec.name)));
        self.homes.iter().filter_map(state).collect()
    }

    /// Returns the number of unacknowledged conflicts in each home of this region.
    pub fn open_conflicts(&self) -> Vec<(String, i64)> {
        self.homes.own().map(|home| (home.spec.name.clone(), self.slot(home).report.load().conflicts)).collect()
    }
}
