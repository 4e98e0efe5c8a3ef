//! A few short runs of the fault rig: the promises hold while things break, and the checker notices when they do not.
//!
//! `make chaos` runs every fault, `make soak` for as long as one likes.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on should stop there")]

use std::time::Duration;

use dedup_chaos::{Gates, Plan, Report, SABOTAGES, fault, run};
use dedup_testbed::{RedisKind, dedup_bin};
use tokio::sync::Mutex;

/// One run at a time: each wants the machine's two cores.
static ONE: Mutex<()> = Mutex::const_new(());

fn smoke(name: &str, seed: u64, sabotage: Option<&str>) -> Report {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let _one = ONE.lock().await;
        let _deadline = dedup_testbed::Deadline::start();
        let plan = Plan {
            fault: fault(name).unwrap(),
            seed,
            strikes_for: Duration::from_millis(1200),
            workers: 16,
            dedup: dedup_bin(),
            keep: None,
            sabotage: sabotage.map(|s| *SABOTAGES.iter().find(|x| x.name == s).unwrap()),
            redis: RedisKind::Server,
            gates: Gates::smoke(),
        };
        run(&plan).await.unwrap()
    })
}

fn passes(name: &str, seed: u64) {
    let report = smoke(name, seed, None);
    assert!(report.outcome.bad_keys == 0 && report.passes(), "{}", report.complaint());
}

/// P1 to P6: instances are killed under load.
#[test]
fn slow_p1_p3_p4_instances_are_killed() {
    passes("service-kill", 1);
}

/// P3 and P4: Postgres is killed under load.
#[test]
fn slow_p3_p4_postgres_is_killed() {
    passes("pg-kill", 2);
}

/// P4, case M1: replies to commits are lost, commits are dropped; the same request ids settle all of it.
#[test]
fn slow_p4_case_m1_lost_replies_are_settled() {
    passes("ack-eater", 3);
}

/// P3: a failover to a synchronous standby loses nothing that was acknowledged.
#[test]
fn slow_p3_a_failover_loses_nothing() {
    passes("failover", 4);
}

/// P1 with segments that rotate all the time beside long transactions.
#[test]
fn slow_p1_rotation_beside_long_transactions() {
    passes("rotation-long", 5);
}

#[test]
fn slow_a_home_becomes_four_shards_under_load() {
    passes("reshard", 13);
}

/// The rig bites: a home whose fences go down is noticed.
#[test]
fn slow_a_broken_home_is_noticed() {
    let report = smoke("none", 6, Some("fence-not-raised"));
    assert!(report.outcome.bad_keys > 0 && report.outcome.by_invariant.contains_key("I4"), "{}", report.complaint());
    assert!(report.outcome.shown.as_deref().is_some_and(|s| s.contains("seed 6")), "{}", report.complaint());
    std::fs::remove_file(report.history.unwrap()).unwrap();
}

/// The switch by which the rig breaks a program exists in builds made for that and in no other.
#[test]
fn no_ordinary_build_can_be_broken() {
    let grep = std::process::Command::new("grep").args(["-qF", "DEDUP_SABOTAGE"]).arg(dedup_bin()).status().unwrap();
    assert_eq!(grep.code(), Some(1), "grep exits with 1 if it finds no match");
}

/// P3: a wait for the standbys that somebody cancels is nobody's word, however often it is asked for again.
/// Seen to fail with a service that only took the warned call itself for unknown: repeating it acknowledged a claim that the failover lost.
#[test]
fn slow_p3_a_cancelled_wait_is_no_word() {
    passes("cancel-sync", 12);
}
