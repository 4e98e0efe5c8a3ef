//! No table grows without a bound, and large tables do not delay requests.
//!
//! Each table gets enough rows for ten or more pages of its reader. `DEDUP_BULK` multiplies them, as the suite `soak` does.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::json;

use crate::cold::{Cold, all_are, check_all, env_number};
use crate::support::api::{call, check, post, topic, topic_with};
use crate::support::blocking::{DeleteGate, claim_during, claim_new_keys};
use crate::support::harness::{options, run};

const BULK_TIMEOUT: Duration = Duration::from_secs(300);
const READ_LOG_FUNCTION: &str = "SELECT pg_get_functiondef('dedup.forgets_v1(bigint, bigint, bigint, int)'::regprocedure)";

fn bulk(n: usize) -> i64 {
    i64::try_from(n * env_number("DEDUP_BULK", 1)).unwrap()
}

/// An instance that starts with a long forget log serves requests immediately, but trusts no cached entry until it has read the log.
#[test]
fn slow_a_long_forget_log_does_not_block_an_instance_from_starting() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 2)).await.unwrap();
        let eu = testbed.region("eu");
        let (url, late) = (eu.instances[0].url(), &eu.instances[1]);
        let t = topic(&url, "log").await;
        check(&url, &t, json!({"key": "eu:known"})).await.is("first");
        late.kill9().await;
        let owner = eu.postgres.connect("dedup_owner").await;
        let sql = "INSERT INTO dedup.forget_log SELECT n, gen_random_uuid(), dedup.now_ms() FROM generate_series(1, $1::bigint) n";
        // The most entries that an instance keeps.
        let entries = bulk(1_000_000);
        owner.execute(sql, &[&entries]).await.unwrap();
        owner.execute("UPDATE dedup.forget_position SET pos = $1, at_ms = dedup.now_ms()", &[&entries]).await.unwrap();
        // Until this is undone, the instance gets the log's first page again and again.
        let original: String = owner.query_one(READ_LOG_FUNCTION, &[]).await.unwrap().get(0);
        let endless = original.replacen("BEGIN", "BEGIN v_from := 0; PERFORM pg_sleep(0.1);", 1);
        assert_ne!(endless, original);
        owner.batch_execute(&endless).await.unwrap();
        late.start().await.unwrap();
        let late = late.url();
        wait_until("the instance responds", Duration::from_secs(30), || async {
            let reply = check(&late, &t, json!({"key": "eu:known"})).await;
            if reply.status == 200 { Ok(reply.is("duplicate")) } else { Err(format!("{reply:?}")) }
        })
        .await;
        assert_ne!(check(&late, &t, json!({"key": "eu:known"})).await.is("duplicate").text("tier"), "local");
        owner.batch_execute(&original).await.unwrap();
        wait_until("the instance trusts its cache again", BULK_TIMEOUT, || async {
            let reply = check(&late, &t, json!({"key": "eu:known"})).await.is("duplicate");
            if reply.text("tier") == "local" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": "eu:known", "reason": "test"})).await;
        wait_until("the instance applies the forget", Duration::from_secs(30), || async {
            let reply = check(&late, &t, json!({"key": "eu:known"})).await;
            if reply.verdict() == "first" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

/// Claims proceed while the janitor publishes an archive with many tombstones, and trims the forget log, the audit log and the
/// forgotten keys.
#[test]
fn slow_many_tombstones_and_old_rows_delay_no_claim() {
    run(async {
        let mut cold = Cold::start("warm_ms = 0\nforgets_keep_ms = 3600000\naudit_keep_ms = 3600000\n").await;
        let url = cold.url();
        let t = topic_with(&url, "graves", json!({"window_ms": 30 * 86_400_000_i64})).await;
        let owner = cold.owner().await;
        all_are(&check_all(&url, &t, (0..1000).map(|k| format!("eu:{k}"))).await, "first");
        cold.janitor().fail_at("archive.built");
        cold.forward(Duration::from_secs(86_400 + 1)).await;
        wait_until("an archive is built", Duration::from_secs(30), || async {
            cold.janitor().exit_status().await.map(|_| ()).ok_or(String::from("still running"))
        })
        .await;
        let rows = bulk(60_000);
        for sql in [
            "INSERT INTO dedup.tombstones (digest, place) SELECT gen_random_uuid(), 1 FROM generate_series(1, $1::bigint)",
            "INSERT INTO dedup.audit (at_ms, actor, action, topic, grp, digest, reason) \
             SELECT 1, '', 'forget', '', '', gen_random_uuid(), '' FROM generate_series(1, $1::bigint)",
            "INSERT INTO dedup.forget_log SELECT n, gen_random_uuid(), 1 FROM generate_series(1, $1::bigint) n",
            "INSERT INTO dedup.forgotten_keys SELECT gen_random_uuid(), 1 FROM generate_series(1, $1::bigint / 3)",
        ] {
            owner.execute(sql, &[&rows]).await.unwrap();
        }
        owner.execute("UPDATE dedup.forget_position SET pos = $1", &[&rows]).await.unwrap();
        // A key that is forgotten between building and publishing the archive stays forgotten.
        let forgotten = post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": "eu:7", "reason": "test"})).await;
        assert_eq!(forgotten.body["removed"], json!(true), "{forgotten:?}");
        let busy = topic_with(&url, "busy", json!({"window_ms": 86_400_000})).await;
        let postgres = &cold.region().postgres;
        let gates = join_all(["tombstones", "audit", "forget_log", "forgotten_keys"].map(|table| DeleteGate::close(postgres, table))).await;
        cold.janitor().start().await.unwrap();
        join_all(gates.into_iter().map(async |gate| {
            gate.wait_until_reached().await;
            claim_new_keys(&url, &busy, 20).await;
            gate.open().await;
        }))
        .await;
        let trimmed = wait_until("old rows are gone", BULK_TIMEOUT, || async {
            let sql = "SELECT (SELECT count(*) FROM dedup.tombstones WHERE place > 0), (SELECT count(*) FROM dedup.audit), \
                    (SELECT count(*) FROM dedup.forget_log) + (SELECT count(*) FROM dedup.forgotten_keys)";
            let row = owner.query_one(sql, &[]).await.unwrap();
            let left: [i64; 3] = [row.get(0), row.get(1), row.get(2)];
            if left[0] == 0 && left[1] < 10 && left[2] < 10 { Ok(()) } else { Err(format!("{left:?}")) }
        });
        claim_during(&url, &busy, trimmed).await;
        cold.wait_until_idle().await;
        check(&url, &t, json!({"key": "eu:7"})).await.is("first");
        all_are(&check_all(&url, &t, (8..1000).map(|k| format!("eu:{k}"))).await, "duplicate");
        cold.testbed.stop().await.unwrap();
    });
}

/// Deleting a topic delays no claim, even if `dedup.topic_use` has many rows for another topic. The janitor trims those rows.
#[test]
fn slow_many_topic_use_rows_delay_no_claim() {
    run(async {
        let cold = Cold::start("warm_ms = 86400000\n").await;
        let url = cold.url();
        cold.janitor().kill9().await;
        let (gone, busy) = (topic(&url, "gone").await, topic_with(&url, "busy", json!({"window_ms": 86_400_000})).await);
        check(&url, &busy, json!({"key": "eu:1"})).await.is("first");
        let owner = cold.owner().await;
        let rows = bulk(40_000);
        let sql = "INSERT INTO dedup.topic_use SELECT (SELECT topic_id FROM dedup.topics WHERE name = $2), n FROM generate_series(1, $1::bigint) n";
        owner.execute(sql, &[&rows, &busy]).await.unwrap();
        let deleting = call(reqwest::Method::DELETE, &url, "/v1/topics/none", None, &[]);
        assert_eq!(deleting.await.unwrap().status, 404);
        let path = format!("/v1/topics/{gone}");
        let gate = DeleteGate::close(&cold.region().postgres, "topic_use").await;
        let deleted = claim_during(&url, &busy, call(reqwest::Method::DELETE, &url, &path, None, &[])).await;
        assert_eq!(deleted.unwrap().status, 200);
        cold.janitor().start().await.unwrap();
        gate.wait_until_reached().await;
        claim_new_keys(&url, &busy, 20).await;
        gate.open().await;
        let swept = wait_until("the rows are trimmed", BULK_TIMEOUT, || async {
            let left: i64 = owner.query_one("SELECT count(*) FROM dedup.topic_use", &[]).await.unwrap().get(0);
            if left <= 3 { Ok(()) } else { Err(left.to_string()) }
        });
        claim_during(&url, &busy, swept).await;
        call(reqwest::Method::DELETE, &url, &format!("/v1/topics/{busy}"), None, &[]).await.unwrap().fails(409, "topic-in-use");
        cold.testbed.stop().await.unwrap();
    });
}

/// `docs/internals/bounds.md` lists exactly the schema's tables, and the functions that set a lock timeout, with its value.
#[test]
fn every_table_and_lock_wait_has_a_documented_bound() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let page = include_str!("../../../docs/internals/bounds.md");
        let first_cells = |heading: &str| -> std::collections::BTreeMap<String, String> {
            let part = page.split("\n## ").find(|part| part.starts_with(heading)).unwrap();
            let rows = part.lines().filter(|l| l.starts_with("| `"));
            rows.flat_map(|l| {
                let mut cells = l.trim_matches('|').split('|').map(str::trim);
                let (names, second) = (cells.next().unwrap().to_owned(), cells.next().unwrap().to_owned());
                names.split(", ").map(|n| (n.trim_matches('`').to_owned(), second.clone())).collect::<Vec<_>>()
            })
            .collect()
        };
        let tables = "SELECT c.relname::text FROM pg_class c WHERE c.relnamespace = 'dedup'::regnamespace AND c.relkind IN ('r', 'p') AND NOT c.relispartition";
        let tables: std::collections::BTreeSet<String> = owner.query(tables, &[]).await.unwrap().iter().map(|r| r.get(0)).collect();
        assert_eq!(first_cells("Tables").into_keys().collect::<std::collections::BTreeSet<_>>(), tables);
        let waits = "SELECT p.proname::text, substring(c FROM 'lock_timeout=(.*)') FROM pg_proc p, unnest(p.proconfig) c \
                     WHERE p.pronamespace = 'dedup'::regnamespace AND c LIKE 'lock_timeout=%'";
        let waits: std::collections::BTreeMap<String, String> = owner
            .query(waits, &[])
            .await
            .unwrap()
            .iter()
            .map(|r| (r.get(0), r.get::<_, String>(1).replace('s', " s").replace("m s", " ms")))
            .collect();
        assert_eq!(first_cells("Waits"), waits);
        // No function takes the layout lock exclusively, because all callers share it.
        let exclusive_lockers = "SELECT p.proname::text FROM pg_proc p WHERE p.pronamespace = 'dedup'::regnamespace AND p.prosrc ~ 'advisory_(xact_)?lock\\(dedup.lock_class\\(\\), (1|dedup.layout_lock_id\\(\\))\\)'";
        let exclusive_lockers: Vec<String> = owner.query(exclusive_lockers, &[]).await.unwrap().iter().map(|r| r.get(0)).collect();
        assert_eq!(exclusive_lockers, Vec::<String>::new());
        testbed.stop().await.unwrap();
    });
}
