//! Reads a home's audit log.

use std::time::Instant;

use dedup_core::{Digest, HomeId};
use tokio_postgres::Row;

use super::Admin;
use super::types::AuditEntry;
use crate::postgres::calls::from_row;
use crate::rejection::Rejection;

impl Admin {
    /// Returns the entries with ids below `before`, newest first. `topics` and `records` (hashes of keys) are optional filters.
    pub async fn audit(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        records: Option<&[Digest]>,
        before: i64,
        limit: i32,
        deadline: Instant,
    ) -> Result<Vec<AuditEntry>, Rejection> {
        let sql = "SELECT a.* FROM unnest(coalesce($3::text[], '{NULL}')) t(name), unnest(coalesce($6::uuid[], '{NULL}')) r(digest),
                                   dedup.audit_v2($1, $2, t.name, r.digest, $4, $5::int) a
                    ORDER BY a.id DESC LIMIT $5::int /* dedup: audit */";
        let read = |row: &Row| {
            let details = row.try_get::<_, Option<&str>>("details")?.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
            Ok(from_row!(row, AuditEntry { id, at_ms, actor, action, topic, digest, reason; group: row.try_get("grp")?, details }))
        };
        let records: Option<Vec<_>> = records.map(|records| records.iter().map(|digest| digest.0).collect());
        self.tiers.homes.get(home).query(deadline, sql, &[&topics, &before, &limit, &records], read).await
    }
}
