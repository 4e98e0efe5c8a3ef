//! Merges an ownership map with one home's copy of it.
//!
//! The map records which home owns each key prefix, and each home's position: how far its database has advanced. A position includes a
//! checkpoint (unrelated to Postgres's), a counter that rises about once a second while the home accepts keys. A database that is behind
//! the map, as after a restore, is suspended: it returns no verdicts.
//!
//! The map also lists each home's runs, the periods in which one Postgres process served it. Comparing them with a database's own runs
//! reveals a loss: a period whose keys the database may lack.

use dedup_core::{HomeState, Loss, OwnershipMap, Run};
use tokio_postgres::GenericClient;
use tokio_postgres::types::Type;
use uuid::Uuid;

use crate::postgres::JsonText;

/// The limit on attempts, each of which may lose to a concurrent writer.
const ATTEMPTS: usize = 5;

/// The result of `dedup.home_state_v1`.
#[derive(Debug, Clone, Default, serde::Deserialize)]
pub struct StoredState {
    /// Its prefixes, moves and copy of the map.
    pub state: HomeState,
    /// The [`dedup_core::DeploymentId`], in hexadecimal.
    #[serde(rename = "secret_id")]
    pub deployment: String,
    /// Whether `dedup recover --as-copy` has separated the home from its original deployment.
    #[serde(default)]
    pub is_copy: bool,
    /// Why the home is suspended, if it is.
    pub suspended: Option<String>,
    /// The time of its last checkpoint.
    pub checkpoint_ms: i64,
    /// `checkpoint_ms` at the last restart or restore.
    pub opened_with_ms: i64,
    /// Identifies the server process and the database. `None` if the schema predates runs.
    pub opened_as: Option<String>,
    /// The home has not served since its last restart or restore.
    #[serde(default)]
    pub is_reopened: bool,
    /// When the last detected loss began, whether or not an operator has acknowledged it.
    pub lost_from_ms: Option<i64>,
    /// The possible loss that no operator has acknowledged.
    pub loss: Option<Loss>,
    /// Detects concurrent changes. `None` if the schema predates the map.
    pub revision: Option<Uuid>,
    /// Its synchronous standbys, if any, have recently confirmed this primary.
    pub(crate) is_confirmed: bool,
    /// About a second has passed since the map was last written.
    pub(crate) is_write_due: bool,
}

impl StoredState {
    /// Returns the run of the server process that was read, unless that has not served yet.
    pub fn current_run(&self) -> Option<&Run> {
        self.state.runs.last().filter(|_| !self.is_reopened)
    }

    /// Returns the loss that `map` shows, unless the home has recorded all of it.
    pub fn unrecorded_loss(&self, map: &OwnershipMap) -> Option<Loss> {
        self.state.missing_period(map, self.opened_with_ms).filter(|new| self.loss.is_none_or(|old| old.union(*new) != old))
    }
}

/// Whether an exchange adds the home's own position to the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The home is in use. Any database that it replaces is outdated from now on.
    Position,
    /// Like `Position`, but is written even if the home has just written a checkpoint. An instance sends it when it stops.
    FinalPosition,
    /// The exchange only spreads the map.
    Nothing,
}

/// The outcome of an exchange.
pub struct Exchanged {
    /// The home's state, with the merged map.
    pub state: HomeState,
    /// Why the home is suspended, if it is.
    pub suspended: Option<String>,
    /// The possible loss that no operator has acknowledged.
    pub loss: Option<Loss>,
    /// Identifies the server process and the database.
    pub opened_as: String,
    /// False if the exchange must be repeated: an urgent change was not written, or the home was about to take over a moved prefix.
    pub is_stored: bool,
}

/// Reads a home's state.
pub async fn read_state(client: &impl GenericClient) -> Result<StoredState, tokio_postgres::Error> {
    let JsonText(stored) = client.query_typed_one("SELECT dedup.home_state_v1() /* dedup: ownership */", &[]).await?.try_get(0)?;
    Ok(stored)
}

/// Stores `known` in the home, and suspends or resumes the home accordingly.
pub async fn exchange(client: &impl GenericClient, known: &OwnershipMap, report: Report) -> Result<Exchanged, tokio_postgres::Error> {
    for _ in 1..ATTEMPTS {
        let exchanged = try_exchange(client, known, report).await?;
        if exchanged.is_stored {
            return Ok(exchanged);
        }
    }
    try_exchange(client, known, report).await
}

/// Reads the home's state, merges `known` into it, and writes the result unless another writer has changed `revision` meanwhile.
async fn try_exchange(client: &impl GenericClient, known: &OwnershipMap, report: Report) -> Result<Exchanged, tokio_postgres::Error> {
    let stored = read_state(client).await?;
    let state = &stored.state;
    let mut merged = state.merged_map();
    merged.merge(known);
    let suspended = state.suspension(&merged).map(|why| why.message(&state.name));
    // Set if `dedup reshard` has copied a whole prefix to this home and handed it over. The write below makes the home serve it.
    // This `position` is the id of the last copied batch, not a home's position.
    let received = state.completed_copy(&merged).and_then(|moved| moved.position);
    // A primary that no standby has confirmed may have been replaced. Its position must not make the new primary look outdated.
    let position = (report != Report::Nothing && suspended.is_none() && stored.is_confirmed).then(|| state.next_position());
    // `merged` is what is known already. `map` adds the home's new position, which holds only if the write below commits.
    let mut map = merged.clone();
    position.into_iter().for_each(|position| map.add_position(&state.name, position));
    if let (Some(_), Some(run)) = (position, stored.current_run()) {
        map.record_service(&state.name, run, state.now_ms);
    }

    let new_loss = stored.unrecorded_loss(&merged);
    // Checkpoints advance all the time, so they alone are written only about once a second.
    let is_urgent = suspended != stored.suspended || received.is_some() || new_loss.is_some() || map.differs_beyond_checkpoints(&state.map);
    let is_due = stored.is_write_due || report == Report::FinalPosition;
    // Stays `None` if nothing is written: there was no need, another writer won, or a routine write failed.
    let mut runs: Option<JsonText<Vec<Run>>> = None;
    // The last case is the home's first use after a restart or restore. That write starts its new run.
    if is_urgent || is_due && map != state.map || stored.is_reopened && position.is_some() {
        // A home that has `received` a prefix is behind the map only until this write, so it is not suspended.
        let (json, reason) = (serde_json::json!(map).to_string(), suspended.as_ref().filter(|_| received.is_none()));
        let (has_lost_commits, checkpoint) = (state.has_lost_commits(&merged), position.map(|position| position.checkpoint));
        let sql = "SELECT dedup.store_map_v2($1, $2, $3, $4, $5, $6, $7) /* dedup: ownership */";
        let written = client
            .query_typed_one(
                sql,
                &[
                    (&stored.revision, Type::UUID),
                    (&json, Type::TEXT),
                    (&reason, Type::TEXT),
                    (&has_lost_commits, Type::BOOL),
                    (&checkpoint, Type::INT8),
                    (&received, Type::UUID),
                    (&new_loss.map(|loss| [loss.from_ms, loss.until_ms].to_vec()), Type::INT8_ARRAY),
                ],
            )
            .await;
        runs = match written {
            // A home with a full disk can still serve duplicates.
            Err(error) if !is_urgent && error.as_db_error().is_some() => None,
            written => written?.try_get(0)?,
        };
    }
    let is_written = runs.is_some();
    runs.into_iter().for_each(|JsonText(runs)| map.add_runs(&state.name, &runs));
    let loss = if new_loss.is_some() && is_written { read_state(client).await?.loss } else { stored.loss };
    // Return the new position only if it was committed. Otherwise other homes would learn of a checkpoint that this one lacks.
    let state = HomeState { map: if is_written { map } else { merged }, ..stored.state };
    Ok(Exchanged {
        state,
        suspended,
        loss,
        opened_as: stored.opened_as.unwrap_or_default(),
        is_stored: received.is_none() && (is_written || !is_urgent),
    })
}
