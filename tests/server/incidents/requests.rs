//! A home is `up` only while its requests can succeed.

use std::collections::HashMap;
use std::time::Duration;

use dedup_testbed::{Options, Testbed, wait_until};

use super::{admin, assert_healthy, assert_outage, doctor, follow_advice, grant, home_entry, new_key, url};
use crate::maintenance::shards::operator::{TIMEOUT, uncached};
use crate::support::api::{claim, complete, metrics, post_within, series, topic};
use crate::support::harness::run;

/// Terminates the service's sessions except for its notification connection, which is the oldest.
const END_REQUEST_SESSIONS: &str = "SELECT pg_terminate_backend(pid, 5000) FROM (
    SELECT pid FROM pg_stat_activity WHERE usename = 'dedup_svc' ORDER BY backend_start OFFSET 1) s";

#[test]
fn slow_failing_requests_are_reported_with_their_cause() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let (url, t) = (url(&testbed), topic(&url(&testbed), "failing").await);
        let exhaust = format!("ALTER ROLE dedup_svc CONNECTION LIMIT 1; {END_REQUEST_SESSIONS}");
        let trigger = "CREATE FUNCTION public.audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''audit log is full'' USING DETAIL = NEW; END';
                       CREATE TRIGGER audit BEFORE INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION public.audit()";
        for (fault, cause, repair) in [
            (exhaust.as_str(), "too many connections", "ALTER ROLE dedup_svc CONNECTION LIMIT -1"),
            (trigger, "audit log is full", "DROP TRIGGER audit ON dedup.claims"),
            // Doctor can detect this fault only through the instance's report.
            (
                "REVOKE EXECUTE ON FUNCTION dedup.decide_v5 FROM dedup_service",
                "permission denied for function",
                "GRANT EXECUTE ON FUNCTION dedup.decide_v5 TO dedup_service",
            ),
        ] {
            admin(&testbed, fault).await;
            let report = assert_outage(&testbed, &t, cause).await;
            assert!(!report.contains("password") && !report.contains("DETAIL"), "{report}");
            admin(&testbed, repair).await;
            assert_healthy(&testbed, &t).await;
        }

        // The state also changes while there are no requests.
        for (change, state) in [(exhaust.as_str(), "down"), ("ALTER ROLE dedup_svc CONNECTION LIMIT -1", "up")] {
            admin(&testbed, change).await;
            wait_until("the idle home's state", TIMEOUT, || async {
                let entry = home_entry(&url).await;
                if entry["state"] == state { Ok(()) } else { Err(entry.to_string()) }
            })
            .await;
        }

        admin(&testbed, "REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC").await;
        let report = assert_outage(&testbed, &t, "pg_walfile_name").await;
        follow_advice(&testbed, &t, &report).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_failing_completions_and_a_locked_table_are_reported_too() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let (url, t) = (url(&testbed), topic(&url(&testbed), "completions").await);
        let replace_index = "CREATE PUBLICATION cdc FOR TABLE dedup.claims; CREATE UNIQUE INDEX ON dedup.claims_s1 (digest);
                             DROP INDEX dedup.claims_s1_digest_idx";
        admin(&testbed, replace_index).await;
        wait_until("the failing completions are reported", TIMEOUT, || async {
            let token = claim(&url, &t, new_key()).await.is("first").text("claim_token");
            assert_eq!(complete(&url, &token).await.status, 503);
            claim(&url, &t, new_key()).await.is("first");
            let entry = home_entry(&url).await;
            if entry["why"].as_str().is_some_and(|why| why.contains("replica identity")) { Ok(()) } else { Err(entry.to_string()) }
        })
        .await;
        follow_advice(&testbed, &t, &doctor(&testbed).await.1).await;
        assert_eq!(complete(&url, &claim(&url, &t, new_key()).await.text("claim_token")).await.status, 200);

        let holder = testbed.region("eu").postgres.connect("postgres").await;
        holder.batch_execute("BEGIN; LOCK dedup.claims IN SHARE MODE").await.unwrap();
        wait_until("the lock is reported", TIMEOUT, || async {
            assert_eq!(post_within(500, &url, &format!("/v1/topics/{t}/checks"), new_key()).await.status, 503);
            let entry = home_entry(&url).await;
            if entry["state"] == "down" { Ok(()) } else { Err(entry.to_string()) }
        })
        .await;
        let (passes, report) = doctor(&testbed).await;
        assert!(!passes && report.contains("lock timeout"), "{report}");
        drop(holder);
        assert_healthy(&testbed, &t).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_crash_invents_no_sql_verdicts() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let (postgres, url) = (&testbed.region("eu").postgres, url(&testbed));
        let t = topic(&url, "counted").await;
        for (round, key) in [(1, "eu:a"), (2, "eu:b")] {
            let caller = postgres.connect("dedup_caller").await;
            for _ in 0..2 {
                caller.execute("SELECT dedup.is_first($1, $2)", &[&t, &key]).await.unwrap();
            }
            grant(&url, &t, &format!("eu:flush-{round}")).await;
            postgres.kill9().await;
            postgres.start().await.unwrap();
            wait_until("the stored statistics are exact", TIMEOUT, || async {
                let sql = "SELECT first + duplicate FROM dedup.stats_sql_counted, dedup.stats_sql_current WHERE topic = $1";
                let stored: Option<i64> = postgres.connect("dedup_owner").await.query_opt(sql, &[&t]).await.unwrap().map(|row| row.get(0));
                let shown = series(&metrics(&url).await, "dedup_sql_decisions_total", &[&t]);
                assert!(shown <= f64::from(2 * round), "{shown}");
                if stored == Some(i64::from(2 * round)) && shown == f64::from(2 * round) {
                    Ok(())
                } else {
                    Err(format!("{stored:?}, {shown}"))
                }
            })
            .await;
        }
        testbed.stop().await.unwrap();
    });
}

/// Returns what Postgres has logged since both sessions of the janitor began this round.
fn after_round(log: &str, round: usize) -> Option<String> {
    let (mut lines, mut rounds_by_pid) = (log.lines(), HashMap::<&str, usize>::new());
    while rounds_by_pid.values().filter(|rounds| **rounds >= round).count() < 2 {
        let line = lines.find(|line| line.contains("dedup: activity"))?;
        *rounds_by_pid.entry(line.split(['[', ']']).nth(1).unwrap()).or_default() += 1;
    }
    Some(lines.collect::<Vec<_>>().join("\n"))
}

#[test]
fn slow_an_idle_home_gets_few_calls() {
    run(async {
        let mut options = Options { janitor: true, ..uncached(&["eu"]) };
        options.postgres_settings.push(("log_statement".into(), "all".into()));
        let testbed = Testbed::start(options).await.unwrap();
        // The janitor's own calls are the clock, so that the machine's speed cannot change the result.
        let idle = wait_until("four rounds in both sessions of the janitor", Duration::from_secs(90), || async {
            let log = std::fs::read_to_string(testbed.region("eu").postgres.log_path()).unwrap();
            match [3, 4].map(|round| after_round(&log, round)) {
                [Some(idle), Some(_)] => Ok(idle),
                _ => Err(String::new()),
            }
        })
        .await;
        assert!(idle.contains("dedup: pulse") && !idle.contains("dedup: heartbeat") && !idle.contains("dedup: trim"), "{idle}");
        testbed.stop().await.unwrap();
    });
}
