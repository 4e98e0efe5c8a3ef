//! A connection to a verified home, for the janitor and for commands such as `dedup import`.
//!
//! A home keeps recent keys in segments (table partitions), and older ones in compact archives.

use tokio_postgres::Client;
use uuid::Uuid;

use super::archive::{ArchiveBuilder, ExpiryRounding};
use super::error::TaskError;
use super::filter::FilterParams;
use super::layout::{self, Change};
use super::settings::ArchiveSettings;
use crate::postgres::{HomeProblem, PgTarget, SCHEMA_VERSION, call_verify_schema, connect_once, is_schema_compatible};

/// Is called with the name of each step at which a test may kill the process.
pub type Failpoint = fn(&'static str);

/// Maintenance scans whole segments, and must leave the other cores to requests. It pauses inside transactions to limit its
/// load, so it needs a long idle timeout.
const SESSION: &str = "SET max_parallel_workers_per_gather = 0; SET idle_in_transaction_session_timeout = '10min' /* dedup: janitor */";

/// A session in a home whose schema this program can use.
pub struct HomeConnection {
    /// Runs its statements.
    pub client: Client,
    /// How archives are built in this home.
    pub settings: ArchiveSettings,
    /// Lets a test crash the process at a named step.
    pub failpoint: Failpoint,
    home_id: Uuid,
    secret_id: [u8; 8],
}

impl HomeConnection {
    /// Connects, and verifies that the database is the primary of the home `name` in `region`.
    pub async fn open(
        target: &PgTarget,
        name: &str,
        region: &str,
        settings: ArchiveSettings,
        failpoint: Failpoint,
    ) -> Result<Self, TaskError> {
        let client = connect_once(target).await?;
        let row = client.query_one("SELECT * FROM dedup.home_v1() /* dedup: janitor */", &[]).await?;
        let (found, found_region): (String, String) = (row.try_get("name")?, row.try_get("region")?);
        if found != name || found_region != region {
            return Err(TaskError::NotThisHome(format!(
                "the database belongs to home {found:?} in region {found_region:?}, but the configuration expects {name:?} in {region:?}"
            )));
        }
        let schema: i32 = row.try_get("schema")?;
        if schema < SCHEMA_VERSION {
            return Err(TaskError::NotThisHome(format!(
                "the database has schema version {schema}, but this binary requires {SCHEMA_VERSION}; run `dedup migrate`"
            )));
        }
        if !is_schema_compatible(schema, row.try_get("functions")?) {
            return Err(TaskError::NotThisHome(HomeProblem::OtherFunctions.to_string()));
        }
        if row.try_get("in_recovery")? {
            return Err(TaskError::NotThisHome("the database is a standby; connect to the primary".into()));
        }
        client.batch_execute(SESSION).await?;
        let secret_id: Vec<u8> = row.try_get("secret_id")?;
        let secret_id = secret_id.try_into().map_err(|_| TaskError::NotThisHome("the home's secret ID is not 8 bytes long".into()))?;
        Ok(Self { client, settings, failpoint, home_id: row.try_get("home_id")?, secret_id })
    }

    /// Identifies the secret with which the home's keys are hashed.
    pub fn secret_id(&self) -> [u8; 8] {
        self.secret_id
    }

    /// Fails if the schema is incomplete. Rows may then be missing, and triggers may not record a change of segments or archives.
    pub async fn verify_schema(&self) -> Result<(), TaskError> {
        call_verify_schema(&self.client).await?.map_or(Ok(()), |why| Err(TaskError::Refused(why)))
    }

    /// Returns the home's time, and the horizon up to which expired records may be dropped. Records that expired later must stay: they may
    /// conflict with a claim that another home accepted during an outage and has not yet copied here.
    pub async fn times(&self) -> Result<ExpiryRounding, TaskError> {
        self.times_until(i64::MAX).await
    }

    /// Like [`HomeConnection::times`], but treats a clock beyond `latest_ms` as if it showed that time.
    pub(super) async fn times_until(&self, latest_ms: i64) -> Result<ExpiryRounding, TaskError> {
        let sql = "SELECT now_ms, CASE WHEN $2 THEN least(dedup.reconciled_until_v1(), now_ms) ELSE now_ms END
                     FROM least(dedup.now_ms(), $1) now_ms /* dedup: janitor */";
        let row = self.client.query_one(sql, &[&latest_ms, &self.settings.has_other_homes]).await?;
        Ok(ExpiryRounding { now_ms: row.try_get(0)?, horizon_ms: row.try_get(1)?, step_ms: self.settings.segment_ms })
    }

    pub(super) fn filter_params(&self) -> FilterParams {
        FilterParams { home_id: self.home_id, secret_id: self.secret_id, fpr: self.settings.filter_fpr }
    }

    /// Returns a builder that works at full speed, in a transaction of this connection.
    pub fn archive_builder(&self) -> ArchiveBuilder {
        ArchiveBuilder::new(self.filter_params(), self.failpoint)
    }

    /// Returns once lookups use a built archive. If the caller dies first, the home's janitor publishes it.
    pub async fn publish(&self, archive: i32) -> Result<(), TaskError> {
        while layout::publish(self, archive).await? == Change::Blocked {
            tokio::time::sleep(self.settings.layout_pause).await;
        }
        Ok(())
    }
}
