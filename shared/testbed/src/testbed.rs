//! Starts and stops a testbed: a set of local regions, each with its stores (Postgres and Redis) and instances. A watchdog process
//! (`watchdog.rs`) stops the servers and removes their files, even if this process is killed.

use std::path::Path;
use std::sync::Arc;

use futures_util::future::try_join_all;

use crate::home_pool::{Loan, Topology};
use crate::provision::{self, Deployment, HomeSource};
use crate::schema_template::SchemaTemplate;
use crate::slot::ProcessSlot;
use crate::template::hex;
use crate::watchdog::Watchdog;
use crate::{Error, Janitor, Options, Patroni, Postgres, Prometheus, Redis, Rules, Service};

/// Regions that run until this is dropped.
#[derive(Debug)]
pub struct Testbed {
    regions: Vec<Region>,
    prometheus: Option<Prometheus>,
    secret_hex: String,
    watchdog: Arc<Watchdog>,
    /// Set if the homes go to `home_pool.rs` afterwards, for other tests to reuse.
    loan: Option<Loan>,
}

/// The servers of one region. Each additional home of a region (`Options::extra_homes`) also has a `Region`, without instances.
#[derive(Debug)]
pub struct Region {
    /// Name of the region, its home and its prefix.
    pub name: String,
    /// The home of its keys.
    pub postgres: Postgres,
    /// The proxy between all regions' instances and this home, with [`Options::proxies`].
    pub proxy: Option<crate::Proxy>,
    /// The home's standbys, if any.
    pub standbys: Vec<Postgres>,
    /// The manager of the home's nodes, with [`Options::patroni`].
    pub patroni: Option<Patroni>,
    /// The first or only Redis server, unless Redis is disabled.
    pub redis: Option<Redis>,
    /// The remaining Redis servers, if there are several.
    pub other_redis: Vec<Redis>,
    /// The Redis sentinels, if any.
    pub sentinels: Vec<Redis>,
    /// The proxy between the instances and their Redis, with [`Options::redis_proxies`].
    pub redis_proxy: Option<crate::Proxy>,
    /// The instances, in the order of their names; none after [`Testbed::start_stores`].
    pub instances: Vec<Service>,
    /// The janitor, with [`Options::janitor`].
    pub janitor: Option<Janitor>,
}

impl Region {
    /// Returns all Redis servers except the sentinels.
    pub fn redis_servers(&self) -> impl Iterator<Item = &Redis> {
        self.redis.iter().chain(&self.other_redis)
    }

    /// Waits until every Redis server responds and every replica is in sync with its primary.
    ///
    /// # Panics
    /// On timeout.
    pub async fn wait_until_redis_in_sync(&self) {
        crate::redis::wait_until_in_sync(&self.redis_servers().collect::<Vec<_>>()).await;
    }
}

impl Testbed {
    /// Starts stores, migrates the homes and starts the instances; returns when all are ready.
    ///
    /// # Errors
    /// Returns the first failure, after stopping all servers that had started.
    pub async fn start(options: Options) -> Result<Self, Error> {
        let schema = if options.copies_schema { Some(SchemaTemplate::get(&options).await?) } else { None };
        Self::start_from(schema, options).await
    }

    pub(crate) async fn start_from(schema: Option<&SchemaTemplate>, options: Options) -> Result<Self, Error> {
        (options.steps)("starting Postgres and Redis");
        let mut new = match Topology::of(&options) {
            Some(topology) => Self::with_pooled_homes(topology, schema, &options).await?,
            None => {
                let mut new = Self::empty(options.secret_hex.clone())?;
                new.start_new_homes(schema, &options, &Arc::clone(&new.watchdog)).await?;
                new
            }
        };
        let homes = provision::homes(&new.regions, &options);
        let deployment = Deployment { homes: &homes, secret_hex: &new.secret_hex, options: &options, watchdog: &new.watchdog };
        (options.steps)("starting the service instances");
        let instances = new.regions.iter().map(|region| deployment.serve(region));
        let instances = try_join_all(instances).await?;
        for (region, instances) in new.regions.iter_mut().zip(instances) {
            region.instances = instances;
        }
        if options.janitor {
            (options.steps)("starting the janitors");
            let janitors = try_join_all(new.regions.iter().map(|region| deployment.janitor(region))).await?;
            for (region, janitor) in new.regions.iter_mut().zip(janitors) {
                region.janitor = Some(janitor);
            }
        }
        Ok(new)
    }

    /// Starts Postgres and Redis only: each home has an empty database `dedup` and the role `dedup_owner`.
    ///
    /// # Errors
    /// Returns the first failure, after stopping all servers that had started.
    pub async fn start_stores(options: Options) -> Result<Self, Error> {
        let mut new = Self::empty(options.secret_hex.clone())?;
        let owner = Arc::clone(&new.watchdog);
        new.start_stores_with(options.regions.iter().map(|_| HomeSource::New { schema: None, owner: &owner }).collect(), &options).await?;
        Ok(new)
    }

    fn empty(secret_hex: Option<String>) -> Result<Self, Error> {
        let secret_hex = secret_hex.unwrap_or_else(|| hex(&rand::random::<[u8; 32]>()));
        Ok(Self { regions: Vec::new(), prometheus: None, secret_hex, watchdog: Arc::new(Watchdog::start()?), loan: None })
    }

    async fn start_stores_with(&mut self, homes: Vec<HomeSource<'_>>, options: &Options) -> Result<(), Error> {
        let regions = options.regions.iter().zip(homes).map(|(name, home)| provision::stores(name, home, options, &self.watchdog));
        self.regions = try_join_all(regions).await?;
        Ok(())
    }

    /// Starts the stores, and migrates the homes. `owner` stops their Postgres.
    async fn start_new_homes(&mut self, schema: Option<&SchemaTemplate>, options: &Options, owner: &Arc<Watchdog>) -> Result<(), Error> {
        let sources = options.regions.iter().map(|_| HomeSource::New { schema, owner }).collect();
        self.start_stores_with(sources, options).await?;
        (options.steps)("migrating the schemas");
        let homes = provision::homes(&self.regions, options);
        let deployment = Deployment { homes: &homes, secret_hex: &self.secret_hex, options, watchdog: &self.watchdog };
        if let Some(schema) = schema {
            let copies = self.regions.iter().zip(&homes);
            try_join_all(copies.map(|(region, home)| schema.initialize(&region.postgres, home, &self.secret_hex))).await?;
        }
        try_join_all(self.regions.iter().map(|region| deployment.migrate(region))).await?;
        if schema.is_none() {
            try_join_all(self.regions.iter().map(|region| region.postgres.create_login_roles())).await?;
        }
        Ok(())
    }

    /// Starts the stores with homes from the pool, or with new ones that join it afterwards.
    async fn with_pooled_homes(topology: Topology, schema: Option<&SchemaTemplate>, options: &Options) -> Result<Self, Error> {
        if let Some((loan, homes)) = Loan::borrow(&topology).await {
            let mut new = Self::empty(Some(loan.secret_hex.clone()))?;
            let sources = homes.into_iter().map(|home| HomeSource::Borrowed(Box::new(home))).collect();
            new.start_stores_with(sources, options).await?;
            new.loan = Some(loan);
            return Ok(new);
        }
        let (mut new, owner) = (Self::empty(None)?, Arc::new(Watchdog::start()?));
        new.start_new_homes(schema, options, &owner).await?;
        let homes: Vec<&Postgres> = new.regions.iter().map(|region| &region.postgres).collect();
        new.loan = Some(Loan::first(topology, &homes, &new.secret_hex, owner).await?);
        Ok(new)
    }

    /// Starts a Prometheus that scrapes every instance each second, and evaluates its rules every `rules_s` seconds. It stops
    /// with the testbed.
    ///
    /// # Errors
    /// If Prometheus is not installed, or rejects the rules.
    pub async fn start_prometheus(&mut self, rules: &[Rules<'_>], rules_s: u32) -> Result<&Prometheus, Error> {
        let started = Prometheus::start(&self.regions, rules, rules_s, self.watchdog.dir(), &self.watchdog).await?;
        Ok(self.prometheus.insert(started))
    }

    /// All regions, in the order of the options.
    #[must_use]
    pub fn regions(&self) -> &[Region] {
        &self.regions
    }

    /// Returns the region with this name.
    ///
    /// # Panics
    /// If there is none of that name.
    #[must_use]
    pub fn region(&self, name: &str) -> &Region {
        self.regions.iter().find(|r| r.name == name).unwrap_or_else(|| panic!("this testbed has no region {name}"))
    }

    /// Returns the directory with all data, configuration and logs, except those of borrowed homes. It is removed with the testbed.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.watchdog.dir()
    }

    /// Registers a regular file for removal with the testbed, unless it has been replaced by then. Supports only one file.
    ///
    /// # Errors
    /// If the file's metadata cannot be read.
    pub fn remove_on_cleanup(&self, file: &Path) -> Result<(), Error> {
        let file = std::path::absolute(file).map_err(Error::io("find a file registered for cleanup"))?;
        if file.is_file() { self.watchdog.add_file(&file) } else { Ok(()) }
    }

    /// The deployment's secret: 64 hex digits.
    #[must_use]
    pub fn secret_hex(&self) -> &str {
        &self.secret_hex
    }

    /// Stops every process, removes the directory and waits for both. Dropping the testbed does the same, but ignores errors.
    /// Borrowed homes return to their pool instead.
    ///
    /// # Errors
    /// If something could not be removed.
    pub async fn stop(self) -> Result<(), Error> {
        self.thaw();
        let watchdog = Arc::clone(&self.watchdog);
        let closed = tokio::task::spawn_blocking(move || watchdog.close()).await;
        for slot in self.slots() {
            slot.exit_status().await?;
        }
        closed.map_err(|_| Error::Watchdog("could not be waited for"))?
    }

    fn slots(&self) -> impl Iterator<Item = &ProcessSlot> {
        let regions = self.regions.iter().flat_map(|region| {
            let stores = [Some(region.postgres.slot()), region.janitor.as_ref().map(Janitor::slot)];
            let stores =
                stores.into_iter().flatten().chain(region.standbys.iter().map(Postgres::slot)).chain(region.postgres.pooler_slot());
            let stores = stores
                .chain(region.redis_servers().chain(&region.sentinels).map(Redis::slot))
                .chain(region.patroni.iter().flat_map(Patroni::slots));
            stores.chain(region.instances.iter().map(Service::slot))
        });
        regions.chain(self.prometheus.iter().map(Prometheus::slot))
    }

    /// Resumes frozen backends, which would delay their postmaster's exit by 5 s.
    fn thaw(&self) {
        let nodes = |region: &'_ Region| region.standbys.iter().chain([&region.postgres]).for_each(Postgres::thaw);
        self.regions.iter().for_each(nodes);
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.thaw();
        self.watchdog.close().ok();
        if let Some(loan) = self.loan.take() {
            loan.release(self.regions.drain(..).map(|region| region.postgres).collect());
        }
    }
}
