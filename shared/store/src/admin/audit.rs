//! Reads a home's audit log.

use std::time::Instant;

use dedup_core::HomeId;
use tokio_postgres::Row;

use super::Admin;
use super::types::AuditEntry;
use crate::Rejection;
use crate::postgres::calls::{Identity, all};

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
        let sql = "SELECT id, at_ms, actor, action, topic, grp, digest, reason
                     FROM unnest(coalesce($3::text[], '{NULL}')) t(name), dedup.audit_v1($1, $2, t.name, $4, $5::int)
                    ORDER BY id DESC LIMIT $5::int /* dedup: audit */";
        let call = async |client: &_, who: &Identity| {
            all(client, sql, &[&who.home_id, &who.secret_id, &topics, &before, &limit], read_entry).await
        };
        self.tiers.homes.get(home).direct(deadline, call).await
    }
}

fn read_entry(row: &Row) -> Result<AuditEntry, tokio_postgres::Error> {
    Ok(AuditEntry {
        id: row.try_get(0)?,
        at_ms: row.try_get(1)?,
        actor: row.try_get(2)?,
        action: row.try_get(3)?,
        topic: row.try_get(4)?,
        group: row.try_get(5)?,
        digest: row.try_get(6)?,
        reason: row.try_get(7)?,
    })
}
