//! The steps before and after a restore: the import of a whole home's export. `functions/admin/restore.sql` explains how a newer export
//! replaces an older one.

use std::collections::BTreeMap;

use dedup_core::{HomeState, OwnershipMap, Position, RecordedMove};
use dedup_store::ownership::Report;
use serde_json::json;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::format::Header;
use crate::reader::SourceHome;
use crate::writer::Restore;
use crate::{Error, HomeTopic, Session};

/// An import records each of its rows in `dedup.imported`. One transaction of [`end`] reads this many of those entries.
const SWEEP_BATCH: i32 = 1_000;

/// Which homes import the rows of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableScope {
    /// The rows belong to keys, and go wherever the keys go.
    AnyHome,
    /// Other homes refer to these rows by the home's name.
    SameHome,
}

/// A restore that has begun.
pub struct StartedRestore {
    pub restore: Restore,
    /// The home's topics, including those of the export.
    pub topics: Vec<HomeTopic>,
    /// Topics that keep this home's definition, which differs from the export's.
    pub kept_topics: Vec<String>,
}

/// Returns the tables whose rows an export may contain.
pub async fn importable_tables(home: &Session) -> Result<BTreeMap<String, TableScope>, Error> {
    let sql =
        "SELECT name, export = 'home rows' FROM dedup.table_catalog_v1() WHERE key IS NOT NULL OR name = 'claims' /* dedup: import */";
    let table = |row: &Row| Ok((row.try_get(0)?, if row.try_get(1)? { TableScope::SameHome } else { TableScope::AnyHome }));
    home.client().query(sql, &[]).await?.iter().map(table).collect()
}

/// Writes the export's topics and raises the home's epoch (the high bits of its fences), so that new fences exceed the imported ones. With
/// `dry_run` it changes nothing.
pub async fn begin(home: &mut Session, header: &Header, source: &SourceHome, dry_run: bool) -> Result<StartedRestore, Error> {
    home.exclude_reshard().await?;
    let tx = home.connection.client.transaction().await?;
    let sql = "SELECT status, source, run, kept FROM dedup.restore_begin_v1($1, $2, $3, $4, $5) /* dedup: import */";
    let row = tx.query_one(sql, &[&source.id, &header.home, &header.exported_at_ms, &source.epoch, &source.topics.get()]).await?;
    let refused = |why: &str| Err(Error::Refused(why.to_owned()));
    match row.try_get(0)? {
        "older" => return refused("a newer export of the same home has already been imported here; import that file or a new export"),
        "busy" => return refused("another import of an export is running in this home; wait until it has ended"),
        _ => {}
    }
    let topics = HomeTopic::read_all(&tx).await?;
    if dry_run {
        tx.rollback().await?
    } else {
        tx.commit().await?
    }
    Ok(StartedRestore { restore: Restore { source: row.try_get(1)?, run: row.try_get(2)? }, topics, kept_topics: row.try_get(3)? })
}

/// Removes what earlier imports of the same home wrote and this one did not contain. Returns the number of rows.
pub async fn end(home: &Session, restore: Restore) -> Result<u64, Error> {
    let mut removed = 0;
    for table in importable_tables(home).await?.keys().map(String::as_str).chain(["entities"]) {
        let mut next = Some(Uuid::nil());
        while let Some(after) = next {
            let sql = "SELECT last, removed FROM dedup.restore_sweep_v1($1, $2, $3, $4) /* dedup: import */";
            let row = home.query_with_lock_retry(sql, &[&restore.source, &table, &after, &SWEEP_BATCH]).await?;
            next = row.try_get(0)?;
            removed += u64::from(row.try_get::<_, i32>(1)?.unsigned_abs());
        }
    }
    home.client().execute("SELECT dedup.restore_end_v1($1) /* dedup: import */", &[&restore.source]).await?;
    Ok(removed)
}

/// Prepares this database to replace the exported one, which has the same home name. Unless it is already in service, it is suspended
/// (rejects all requests) until the import has ended.
pub async fn begin_replacement(home: &Session) -> Result<(), Error> {
    home.client().execute("SELECT dedup.begin_replacement_v1() /* dedup: import */", &[]).await?;
    home.exchange_map(&OwnershipMap::default(), Report::Nothing).await.map(drop)
}

/// Ends what [`begin_replacement`] began. Takes over the export's record of which homes own each prefix (its ownership map) and of moves by
/// `dedup reshard`, if it has them. Returns why the home stays suspended, if it does.
pub async fn end_replacement(home: &Session, source: &SourceHome, exported_ms: i64) -> Result<Option<String>, Error> {
    let (own, exported) = (home.home_state().await?, source.state.as_deref());
    let map = exported.map(HomeState::merged_map).unwrap_or_default();
    // A position is a point in the home's history. An export without one counts as older than any known position of its epoch.
    let position = json!(exported.map_or(Position { epoch: source.epoch, ..Position::default() }, HomeState::exported_position));
    let mut moves: Vec<RecordedMove> = exported.iter().flat_map(|state| state.reflected_moves()).collect();
    moves.retain(|recorded| !own.has_switched(&recorded.details));
    let ownership = exported.filter(|_| !moves.is_empty()).map(|state| json!(state.ownership).to_string());
    let sql = "SELECT dedup.end_replacement_v1($1, $2, $3, $4) /* dedup: import */";
    home.client().execute(sql, &[&exported_ms, &position.to_string(), &ownership, &json!(moves).to_string()]).await?;
    Ok(home.exchange_map(&map, Report::Nothing).await?.suspended)
}
