//! Reads a home's audit log.

use std::time::Instant;

use dedup_core::HomeId;
use tokio_postgres::Row;

use super::Admin;
use super::types::AuditEntry;
use crate::Rejection;
use crate::postgres::calls::from_row;

impl Admin {
    /// Returns the entries before an id, newest first.
    pub async fn audit(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        before: i64,
        limit: i32,
        deadline: Instant,
    ) -> Result<Vec<AuditEntry>, Rejection> {
        let sql = "SELECT a.* FROM unnest(coalesce($3::text[], '{NULL}')) t(name), dedup.audit_v1($1, $2, t.name, $4, $5::int) a
                    ORDER BY a.id DESC LIMIT $5::int /* dedup: audit */";
        let read =
            |row: &Row| Ok(from_row!(row, AuditEntry { id, at_ms, actor, action, topic, digest, reason; group: row.try_get("grp")? }));
        self.tiers.homes.get(home).query(deadline, sql, &[&topics, &before, &limit], read).await
    }
}
