//! A migrated cluster that tests copy, because a copy is much faster than running the migrations.

use std::path::PathBuf;

use tokio::sync::OnceCell;

use crate::config::Home;
use crate::postgres::fast_verifier;
use crate::template::Template;
use crate::{Error, Options, Postgres, Testbed};

/// Undoes `dedup.init_home`, so that each copy can call it. A test compares a copy with a migrated home.
const REMOVE_IDENTITY: &str = "
    DROP TABLE dedup.claims_s1, dedup.claims_s2, dedup.results_s1, dedup.results_s2;
    TRUNCATE dedup.home, dedup.heartbeat, dedup.layout, dedup.ownership, dedup.segments";

/// A stopped cluster with the roles, tables and functions of a home, but no name, secret or partitions (`dedup.segments`).
#[derive(Debug)]
pub(crate) struct SchemaTemplate {
    pub(crate) data: PathBuf,
    version: i32,
    min_client: i32,
    functions_digest: String,
}

impl SchemaTemplate {
    /// Returns this process's template. The first call creates it with the executable of `options`.
    pub(crate) async fn get(options: &Options) -> Result<&'static Self, Error> {
        static SHARED: OnceCell<SchemaTemplate> = OnceCell::const_new();
        SHARED.get_or_try_init(|| Self::create(options.dedup_bin.clone())).await
    }

    async fn create(dedup_bin: PathBuf) -> Result<Self, Error> {
        let options = Options { regions: vec!["template".into()], instances: 0, redis: false, ..Options::new(dedup_bin) };
        let testbed = Testbed::start_from(None, options).await?;
        let postgres = &testbed.regions()[0].postgres;
        let owner = postgres.connect("dedup_owner").await;
        let failed = |source| Error::Sql { what: "prepare the schema template", source };
        let home = owner.query_one("SELECT schema, min_client, functions FROM dedup.home", &[]).await.map_err(failed)?;
        owner.batch_execute(REMOVE_IDENTITY).await.map_err(failed)?;
        let superuser = postgres.connect("postgres").await;
        // Store the password as a SCRAM hash with one iteration, because tests log in thousands of times.
        superuser.batch_execute(&format!("ALTER ROLE postgres PASSWORD '{}'", fast_verifier(postgres.password()))).await.map_err(failed)?;
        // Otherwise every copy sets the catalog's hint bits again, and autovacuum analyses it.
        superuser.batch_execute("VACUUM (FREEZE, ANALYZE) pg_attribute, pg_class, pg_depend, pg_proc, pg_type").await.map_err(failed)?;
        postgres.stop_fast().await;
        let data = Template::get().await?.data.with_file_name("migrated");
        std::fs::rename(testbed.dir().join("template/postgres"), &data).map_err(Error::io("move the schema template"))?;
        testbed.stop().await?;
        Ok(Self { data, version: home.get(0), min_client: home.get(1), functions_digest: home.get(2) })
    }

    /// Gives a running copy the identity of `home`. `dedup migrate` then only adds its prefixes, and the record of which homes own each
    /// prefix.
    pub(crate) async fn initialize(&self, copy: &Postgres, home: &Home, secret_hex: &str) -> Result<(), Error> {
        let Self { version, min_client, functions_digest, .. } = self;
        let owner = copy.connect("dedup_owner").await;
        let failed = |source| Error::Sql { what: "initialize a copy of the schema template", source };
        // Restore the row that a migration inserts. A new home has no prefixes from an older release (`inherited`), and no time up to
        // which its data is known to be complete (`checkpoint_ms`).
        owner.batch_execute("INSERT INTO dedup.ownership (inherited, checkpoint_ms) VALUES ('{}', 0)").await.map_err(failed)?;
        let sql = "SELECT dedup.init_home($1, $2, '{}', decode($3, 'hex'), $4, $5, $6)";
        owner.execute(sql, &[&home.name, &home.region, &secret_hex, version, min_client, functions_digest]).await.map_err(failed)?;
        Ok(())
    }
}
