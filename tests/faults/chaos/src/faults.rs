//! The table of faults. Each entry defines the servers that it needs, the workload, and a function that injects the fault once and heals
//! it. A sleep in that function is the duration of the fault. To add a fault, add an entry here and its function to a submodule.

mod callers;
mod clocks;
mod failovers;
mod fallback;
mod network;
mod patroni;
mod procedures;
mod processes;
mod segments;
mod shards;
mod stores;

use std::path::Path;

use dedup_testbed::Options;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rand::rngs::StdRng;

pub use self::failovers::fail_over;
pub(crate) use self::shards::SHARDS;
use crate::rig::Rig;
use crate::workload::{Mix, Workload};

/// Injects the fault once and heals it. The last argument counts the injections.
type Inject = for<'a> fn(&'a Rig, &'a mut StdRng, usize) -> BoxFuture<'a, anyhow::Result<()>>;
/// Sends one round of extra load, for faults that consist of caller behaviour. The last argument counts the rounds.
type ExtraLoad = for<'a> fn(&'a Workload, &'a mut StdRng, usize) -> BoxFuture<'a, ()>;

/// How a fault's connections differ from the testbed's default proxies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxySetup {
    None,
    /// A proxy is between the callers and each instance.
    Instances,
    /// A separate proxy is between the second instance and the home's first node.
    SecondInstance,
    /// The second instance reaches the home only through HAProxy.
    HaProxy,
    /// The home's own instances bypass its proxy.
    OwnRegion,
}

/// A fault scenario.
#[derive(Debug, Clone, Copy)]
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// The description that `--list` prints.
    pub description: &'static str,
    /// The fault loses responses, so a run without unknown outcomes is inconclusive.
    pub expects_unknowns: bool,
    /// The fault loses acknowledged claims, and the checker must detect that.
    pub loses_data: bool,
    /// The homes' clocks are not shifted.
    pub(crate) steady_clocks: bool,
    /// The overload may outlast the injections, so calls need not succeed afterwards.
    pub(crate) stays_overloaded: bool,
    /// The home stays healthy, so calls must not return `store-unavailable`.
    pub(crate) home_healthy: bool,
    /// No faults are injected into the fallback homes.
    pub(crate) fallbacks_healthy: bool,
    /// Fallback homes must decide some requests, or the run is inconclusive.
    pub(crate) needs_fallback: bool,
    /// The age at which a janitor archives a record, if one runs.
    pub(crate) archived_after_ms: Option<u64>,
    /// How much longer than planned the injections may take.
    pub(crate) overrun_s: u64,
    /// The first prefix ends up in [`SHARDS`], and all topics are `strong`.
    pub(crate) is_sharded: bool,
    pub(crate) proxy_setup: ProxySetup,
    pub(crate) prepare: fn(&mut Options, &Path) -> anyhow::Result<()>,
    pub(crate) mix: fn(&mut Mix),
    pub(crate) extra_load: Option<ExtraLoad>,
    pub(crate) inject: Inject,
    skip_reason: fn() -> Option<String>,
}

const fn define(name: &'static str, description: &'static str, inject: Inject) -> Fault {
    Fault {
        name,
        description,
        expects_unknowns: false,
        loses_data: false,
        steady_clocks: true,
        stays_overloaded: false,
        home_healthy: false,
        fallbacks_healthy: false,
        needs_fallback: false,
        archived_after_ms: None,
        overrun_s: 0,
        is_sharded: false,
        proxy_setup: ProxySetup::None,
        prepare: |_, _| Ok(()),
        mix: |_| {},
        extra_load: None,
        inject,
        skip_reason: || None,
    }
}

impl Fault {
    /// Requires unknown outcomes.
    const fn with_unknowns(self) -> Self {
        Self { expects_unknowns: true, ..self }
    }

    /// Sets the function that configures the servers.
    const fn with_servers(self, prepare: fn(&mut Options, &Path) -> anyhow::Result<()>) -> Self {
        Self { prepare, ..self }
    }

    /// Sets the function that adjusts the workload.
    const fn with_mix(self, mix: fn(&mut Mix)) -> Self {
        Self { mix, ..self }
    }

    /// Adds load besides the workers.
    const fn with_extra_load(self, extra_load: ExtraLoad) -> Self {
        Self { extra_load: Some(extra_load), ..self }
    }

    /// Requires fallback decisions, and sends most requests to topics that allow them.
    const fn with_fallback(self) -> Self {
        Self { needs_fallback: true, ..self }.with_unknowns().with_mix(fallback::fallback_mix)
    }

    /// Returns the reason if this machine cannot run the fault.
    #[must_use]
    pub fn skip_reason(&self) -> Option<String> {
        (self.skip_reason)()
    }
}

/// All faults.
pub const FAULTS: &[Fault] = &[
    define("none", "no fault", |rig, _, _| callers::idle(rig).boxed()),
    define("service-kill", "instances are killed (-9) and started again", |rig, rng, _| processes::service_kill(rig, rng).boxed())
        .with_unknowns(),
    define("rolling-restart", "instances get SIGTERM and are restarted, one at a time", |rig, _, n| {
        processes::rolling_restart(rig, n).boxed()
    }),
    define("hang-up", "callers disconnect at random times", |rig, _, _| callers::idle(rig).boxed())
        .with_unknowns()
        .with_extra_load(|workload, rng, _| callers::hang_up(workload, rng).boxed()),
    define("pg-kill", "Postgres is killed (-9) and started again", |rig, _, _| processes::pg_kill(rig).boxed()).with_unknowns(),
    define("pg-restart", "Postgres is restarted cleanly", |rig, _, _| processes::pg_restart(rig).boxed()).with_unknowns(),
    define("pg-stall", "Postgres is frozen for a while", |rig, rng, _| processes::pg_stall(rig, rng).boxed()).with_unknowns(),
    define(
        "failover",
        "the primary dies, the more advanced synchronous standby is promoted, the old primary comes back as a standby",
        |rig, rng, _| failovers::failover(rig, rng).boxed(),
    )
    .with_unknowns()
    .with_servers(failovers::two_synchronous),
    Fault {
        loses_data: true,
        ..define("failover-async", "a failover to a lagging asynchronous standby", |rig, _, _| failovers::lossy_failover(rig).boxed())
            .with_unknowns()
            .with_servers(failovers::one_asynchronous)
    },
    Fault {
        skip_reason: dedup_testbed::patroni_unavailable_reason,
        proxy_setup: ProxySetup::HaProxy,
        ..define(
            "patroni",
            "Patroni with etcd: a switchover, then the primary's machine dies; one instance connects directly, the other through HAProxy",
            |rig, rng, n| patroni::inject(rig, rng, n).boxed(),
        )
        .with_unknowns()
        .with_servers(patroni::prepare)
    },
    // SQL callers are left out, because they must handle an uncertain commit during a failover themselves. See `FAULTS.md`.
    Fault {
        proxy_setup: ProxySetup::SecondInstance,
        ..define(
            "old-primary",
            "a standby is promoted while the old primary keeps running without standbys, with instances still connected to it",
            |rig, _, _| failovers::old_primary(rig).boxed(),
        )
        .with_unknowns()
        .with_servers(failovers::two_synchronous_with_proxy)
        .with_mix(|mix| mix.sql = 0)
    },
    define("failover-three", "a failover with three standbys, of which two must confirm", |rig, rng, _| {
        failovers::failover(rig, rng).boxed()
    })
    .with_unknowns()
    .with_servers(failovers::three_synchronous),
    define("server-clock", "the clock of a server with standbys is set back by up to two minutes", |rig, rng, _| {
        failovers::server_clock(rig, rng).boxed()
    })
    .with_unknowns()
    .with_servers(failovers::two_synchronous)
    .with_mix(|mix| mix.sql = 0),
    define("standby-down", "all synchronous standbys are down for a while", |rig, rng, _| failovers::standby_down(rig, rng).boxed())
        .with_unknowns()
        .with_servers(failovers::two_synchronous),
    define("cancel-sync", "waits for the standbys are cancelled, then the primary dies and a standby is promoted", |rig, _, _| {
        failovers::cancel_sync(rig).boxed()
    })
    .with_unknowns()
    .with_servers(failovers::two_synchronous)
    .with_mix(|mix| mix.sql = 0),
    define("disk-full", "the disk of Postgres fills up", |rig, rng, _| stores::disk_full(rig, rng).boxed())
        .with_servers(stores::small_disk),
    define("no-connections", "another client uses all Postgres connections", |rig, _, _| stores::no_connections(rig).boxed())
        .with_servers(stores::few_connections),
    Fault {
        home_healthy: true,
        ..define("lock-wait", "open transactions lock contested keys", |rig, _, _| callers::lock_wait(rig).boxed())
            .with_mix(callers::in_transactions)
    },
    define("cut", "the link to the home is cut in both directions", |rig, rng, _| network::cut_both(rig, rng).boxed()).with_unknowns(),
    define("cut-requests", "requests to the home are lost", |rig, rng, _| network::cut_requests(rig, rng).boxed()).with_unknowns(),
    define("cut-replies", "replies from the home are lost", |rig, rng, _| network::cut_replies(rig, rng).boxed()).with_unknowns(),
    Fault {
        skip_reason: dedup_testbed::netns_unavailable_reason,
        ..define("ns-cut", "the three cuts at kernel level, with Postgres in its own network namespace", |rig, rng, _| {
            network::namespace_cut(rig, rng).boxed()
        })
        .with_unknowns()
        .with_servers(network::in_namespaces)
    },
    define("slow-line", "the link to the home takes 150 ms each way, with jitter and stalls", |rig, rng, _| {
        network::slow_link(rig, rng).boxed()
    })
    .with_unknowns(),
    define("redis-down", "Redis is killed and started again", |rig, rng, _| stores::redis_down(rig, rng).boxed()),
    define("redis-stall", "Redis is frozen for a while", |rig, rng, _| stores::redis_stall(rig, rng).boxed()),
    define("redis-garbage", "values in Redis are damaged, swapped, and of wrong types", |rig, rng, _| {
        stores::redis_garbage(rig, rng).boxed()
    }),
    define("redis-flush", "Redis is emptied", |rig, _, _| stores::redis_flush(rig).boxed()),
    define("redis-failover", "the Redis primary dies, and the sentinels promote a replica", |rig, rng, _| {
        stores::redis_failover(rig, rng).boxed()
    })
    .with_servers(stores::with_sentinels),
    define("redis-cluster", "a Redis Cluster: slots move, and primaries die", |rig, rng, n| stores::redis_cluster(rig, rng, n).boxed())
        .with_servers(stores::as_cluster),
    define("redis-eater", "replies of Redis are lost or late, and connections to it reset", |rig, rng, _| {
        network::redis_eater(rig, rng).boxed()
    })
    .with_servers(network::with_redis_proxies),
    define("app-clock", "the clocks of the instances jump by two hours", |rig, _, n| clocks::app_clock(rig, n).boxed())
        .with_servers(clocks::fake_clock),
    Fault {
        steady_clocks: false,
        ..define("region-clocks", "the clocks of the homes differ, by up to 30 s", |rig, rng, _| clocks::region_clocks(rig, rng).boxed())
    },
    Fault {
        steady_clocks: false,
        ..define("clock-forward", "the home's clock steps forward by an hour", |rig, _, _| clocks::step(rig, 3_600_000).boxed())
    },
    Fault {
        steady_clocks: false,
        ..define("clock-back", "the home's clock steps back by an hour", |rig, _, _| clocks::step(rig, -3_600_000).boxed())
    },
    define("rotation", "segments rotate every 100 ms", |rig, rng, _| segments::rotate(rig, rng).boxed()),
    define("rotation-long", "segments rotate while callers keep transactions open for long", |rig, rng, _| {
        segments::rotate(rig, rng).boxed()
    })
    .with_mix(|mix| (mix.sql, mix.lingering) = (30, 3)),
    define("rotation-steady", "segments rotate while SQL callers follow one another without a gap", |rig, rng, _| {
        segments::rotate_steadily(rig, rng).boxed()
    })
    .with_mix(|mix| (mix.sql, mix.lingering) = (60, 100)),
    Fault {
        archived_after_ms: Some(segments::WARM_MS),
        ..define(
            "cold",
            "a janitor seals, archives and merges within seconds, and is killed and restarted at random points",
            |rig, rng, _| segments::cold(rig, rng).boxed(),
        )
        .with_servers(segments::fast_janitor)
        .with_mix(|mix| mix.late = 25)
    },
    Fault {
        home_healthy: true,
        ..define("caller-tx", "callers hold, commit and roll back transactions, and their sessions are killed", |rig, _, _| {
            callers::kill_sessions(rig).boxed()
        })
        .with_mix(callers::in_transactions)
    },
    define("service-stall", "instances are frozen for the length of two leases", |rig, rng, _| processes::service_stall(rig, rng).boxed())
        .with_unknowns()
        .with_mix(|mix| mix.abandoned = 40),
    define("repeats", "most successful calls are sent again", |rig, _, _| callers::idle(rig).boxed()).with_mix(|mix| mix.repeats = 75),
    define("ack-eater", "replies to commits are lost, commits are dropped, replies come late", |rig, rng, _| {
        network::ack_eater(rig, rng).boxed()
    })
    .with_unknowns(),
    Fault {
        proxy_setup: ProxySetup::Instances,
        ..define("http-eater", "requests and replies between callers and instances are lost or late", |rig, rng, _| {
            network::http_eater(rig, rng).boxed()
        })
        .with_unknowns()
    },
    define("reset", "connections to the home are reset", |rig, rng, _| network::reset(rig, rng).boxed()).with_unknowns(),
    define(
        "waits",
        "claims wait with a one-minute deadline and are sent twice at once, while the home's replies are lost or late",
        |rig, rng, n| {
            async move { if n % 2 == 0 { network::cut_replies(rig, rng).await } else { network::ack_eater(rig, rng).await } }.boxed()
        },
    )
    .with_unknowns()
    .with_mix(|mix| (mix.waits, mix.concurrent_retries, mix.requests_per_key) = (60, 30, 8)),
    define(
        "topics-cut",
        "topics are created, used, updated concurrently and deleted while the link to a home is slow or cut",
        |rig, rng, _| network::delay_and_cut(rig, rng).boxed(),
    )
    .with_unknowns()
    .with_extra_load(|workload, rng, round| callers::topics(workload, rng, round).boxed()),
    Fault {
        proxy_setup: ProxySetup::OwnRegion,
        fallbacks_healthy: true,
        ..define(
            "away-cut",
            "the home is cut off until fallback homes take over; replies are then lost during reconciliation",
            |rig, rng, _| fallback::home_cut_off(rig, rng).boxed(),
        )
        .with_servers(fallback::three_regions)
        .with_fallback()
    },
    Fault {
        fallbacks_healthy: true,
        ..define("away-killed", "the home is down until fallback homes take over", |rig, rng, _| fallback::home_killed(rig, rng).boxed())
            .with_servers(fallback::three_regions)
            .with_fallback()
    },
    Fault {
        proxy_setup: ProxySetup::OwnRegion,
        ..define("away-decider", "the home is cut off, and fallback regions crash before and during reconciliation", |rig, rng, _| {
            fallback::fallback_killed(rig, rng).boxed()
        })
        .with_servers(fallback::three_regions)
        .with_fallback()
    },
    define("away-both", "the home and a fallback home are down at the same time", |rig, rng, _| fallback::both_killed(rig, rng).boxed())
        .with_servers(fallback::three_regions)
        .with_fallback(),
    define("away-failover", "the home fails over, and does so again during reconciliation", |rig, rng, _| {
        fallback::failover_during_reconciliation(rig, rng).boxed()
    })
    .with_servers(fallback::two_with_standbys)
    .with_fallback(),
    Fault {
        is_sharded: true,
        ..define("shard-failover", "one of four shards fails over", |rig, rng, _| shards::failover(rig, rng).boxed())
            .with_servers(shards::four)
    },
    Fault {
        is_sharded: true,
        skip_reason: dedup_testbed::patroni_unavailable_reason,
        ..define("shard-move", "Patroni moves one of four shards to another node", |rig, rng, _| shards::switch_over(rig, rng).boxed())
            .with_servers(shards::four_with_patroni)
    },
    Fault {
        is_sharded: true,
        archived_after_ms: Some(segments::WARM_MS),
        // The first injection runs the command four times.
        overrun_s: 90,
        ..define(
            "reshard",
            "a home with archives becomes four shards, the command is killed on the way, and shards fail over",
            |rig, rng, n| shards::convert_and_fail_over(rig, rng, n).boxed(),
        )
        .with_servers(shards::unconverted)
        .with_mix(|mix| mix.late = 25)
    },
    Fault {
        is_sharded: true,
        ..define("reshard-cached", "the same conversion with caches, waiting claims and a second region", |rig, rng, n| {
            shards::convert_and_fail_over(rig, rng, n).boxed()
        })
        .with_servers(shards::unconverted_with_caches)
        .with_mix(|mix| mix.waits = 10)
    },
    define("batches", "concurrent batches contain repeated keys", |rig, _, _| callers::idle(rig).boxed())
        .with_mix(|mix| (mix.batches, mix.claims, mix.checks, mix.requests_per_key) = (90, 10, 10, 3)),
    define("hot-key", "hundreds of concurrent requests use one key", |rig, _, _| callers::idle(rig).boxed())
        .with_mix(|mix| mix.requests_per_key = 12)
        .with_extra_load(|workload, _, round| callers::hot_key(workload, round).boxed()),
    define("upgrade", "a live upgrade: the home is migrated, then the instances are restarted in turn", |rig, _, _| {
        procedures::upgrade(rig).boxed()
    }),
    define("restore", "the documented restore: the home is lost, and recovered from a backup and the archived WAL", |rig, rng, _| {
        procedures::restore(rig, rng).boxed()
    })
    .with_servers(procedures::with_wal_archive),
    define("migrate", "four migrations run concurrently, and one is killed", |rig, rng, _| segments::migrate(rig, rng).boxed()),
    Fault {
        stays_overloaded: true,
        ..define("overload", "several times as many callers as can be served", |rig, _, _| callers::idle(rig).boxed())
            .with_extra_load(|workload, _, round| callers::overload(workload, round).boxed())
    },
];

/// Finds a fault by name.
#[must_use]
pub fn fault(name: &str) -> Option<Fault> {
    FAULTS.iter().copied().find(|f| f.name == name)
}
