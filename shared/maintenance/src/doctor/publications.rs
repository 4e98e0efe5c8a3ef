//! Finds publications that send the deployment's secret to their subscribers.

use tokio_postgres::Client;

use super::{Finding, with_timeout};

/// Warns if a publication includes `dedup.home`, whether by name, by schema or as one of all tables.
pub(super) async fn check(client: &Client) -> Option<Finding> {
    let sql = "SELECT string_agg(pubname::text, ', ' ORDER BY pubname) FROM pg_publication_tables
        WHERE schemaname = 'dedup' AND tablename = 'home' /* dedup: doctor */";
    let names: Option<String> = with_timeout(client.query_typed_one(sql, &[])).await.ok()?.try_get(0).ok()?;
    Some(Finding::warn(
        format!("publications: subscribers of {} can read the deployment secret in dedup.home", names?),
        "publish only your own tables, unless the subscriber is a copy of this home (docs/operate/managed-postgres.md)",
    ))
}
