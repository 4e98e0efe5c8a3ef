//! How a home stores records: row width, index probes, locked keys, re-claims, roles and migrations.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::api::{check, claim, metrics, post, post_within, put, release, series, topic};
use crate::support::blocking::{LockWaits, claim_during, claim_new_keys};
use crate::support::harness::{clocked, dedup_command, options, run, shared, timed, url};

/// Inserts the row that a check would write. The key stays locked until `tx` ends.
pub async fn lock_key(tx: &tokio_postgres::Transaction<'_>, topic: &str, key: &str) {
    tx.execute("SELECT dedup.lock_layout(), dedup.mark_sql_caller()", &[]).await.unwrap();
    let sql = "INSERT INTO dedup.claims SELECT dedup.digest_v1($1, 0, 'default', 0, $2), dedup.fence_base() | nextval('dedup.fence_counter'), 1, \
               l.current_segment, 0, dedup.t_in(s.origin_ms, dedup.now_ms()), dedup.t_in(s.origin_ms, dedup.now_ms() + 60000), \
               dedup.t_in(s.origin_ms, dedup.now_ms()), 275 FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment";
    tx.execute(sql, &[&topic, &key]).await.unwrap();
}

/// An open transaction locks one key while four callers keep retrying it. Other keys are served meanwhile, and the locked one is
/// `key-busy` at its deadline, never `in_progress` (P2). `batch/schedule/tests.rs` in the store shows that its retries stay out
/// of the other keys' calls.
#[test]
fn slow_a_locked_key_delays_only_itself() {
    timed(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "held").await;
        let lock_waits = LockWaits::watch(&testbed.region("eu").postgres).await;
        let mut owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let tx = owner.transaction().await.unwrap();
        lock_key(&tx, &t, "eu:held").await;
        let retries = join_all((0..4).map(async |_| {
            for _ in 0..3 {
                let r = post_within(2000, &url, &format!("/v1/topics/{t}/checks"), json!({"key": "eu:held"})).await;
                assert_eq!(r.fails(503, "key-busy").body["applied"], json!("no"));
            }
        }));
        tokio::join!(claim_during(&url, &t, retries), claim_new_keys(&url, &t, 300));
        assert!(!lock_waits.of_requests().is_empty(), "the locked key's requests waited for its lock");
        // In a batch with the locked key, the other items get their verdicts.
        let items = json!([{"key": "eu:b1", "request_id": "b"}, {"key": "eu:held"}, {"key": "eu:b2", "request_id": "b"}]);
        let batch = post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"items": items})).await;
        let outcome = |r: &Value| r["verdict"].as_str().or(r["problem"]["code"].as_str()).unwrap().to_owned();
        let outcomes: Vec<String> = batch.body["results"].as_array().unwrap().iter().map(outcome).collect();
        assert_eq!(outcomes, ["first", "key-busy", "first"]);
        assert!(series(&metrics(&url).await, "dedup_held_keys_total", &[]) > 0.0);
        tx.commit().await.unwrap();
        check(&url, &t, json!({"key": "eu:held"})).await.is("duplicate");
        testbed.stop().await.unwrap();
    });
}

/// A row without its text is 56 bytes wide and has one index entry, and a key costs at most 140 bytes on disk.
#[test]
fn rows_are_narrow() {
    run(async {
        // How full the index pages end up depends on the digests, so their inputs are fixed.
        let mut options = options(&["eu"], 1);
        options.secret_hex = Some("07".repeat(32));
        let testbed = Testbed::start(options).await.unwrap();
        let (url, t) = (testbed.region("eu").instances[0].url(), "narrow");
        assert_eq!(put(&url, &format!("/v1/topics/{t}"), json!({"window_ms": 86_400_000})).await.status, 200);
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let row = owner
            .query_one(
                "SELECT sum(attlen)::bigint FROM pg_attribute WHERE attrelid = 'dedup.claims'::regclass AND attnum > 0 AND attnotnull",
                &[],
            )
            .await
            .unwrap();
        assert_eq!(row.get::<_, i64>(0), 56);
        // A larger batch becomes several concurrent calls, for which Postgres preallocates pages at random.
        for batch in 0..240 {
            let items: Vec<Value> = (0..250).map(|k| json!({"key": format!("eu:{batch}-{k}")})).collect();
            let done = post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"detail": "verdict", "items": items})).await;
            assert_eq!(done.body["counts"]["first"], json!(250));
        }
        let size: i64 =
            owner.query_one("SELECT pg_table_size('dedup.claims_s1') + pg_indexes_size('dedup.claims_s1')", &[]).await.unwrap().get(0);
        let each = size as f64 / 60_000.0;
        assert!(each <= 140.0, "{each:.1} bytes a key");
        let indexes: i64 = owner
            .query_one("SELECT count(*) FROM pg_index WHERE indrelid = 'dedup.claims_s1'::regclass AND indpred IS NULL", &[])
            .await
            .unwrap()
            .get(0);
        assert_eq!(indexes, 1);
        testbed.stop().await.unwrap();
    });
}

/// A lookup makes at most one index probe for each pair of segment and digest, and never a sequential scan.
#[test]
fn slow_lookups_probe_each_segment_once_per_key() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "probe").await;
        let path = format!("/v1/topics/{t}/checks/batch");
        let janitor = testbed.region("eu").postgres.connect("dedup_jan").await;
        let batch = |tag: usize, n: usize| {
            let items: Vec<Value> = (0..n).map(|k| json!({"key": format!("eu:{tag}-{k}")})).collect();
            json!({"detail": "verdict", "items": items})
        };
        for segment in 0..3 {
            post(&url, &path, batch(segment, 1000)).await;
            let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
            assert_eq!(done, "rotated");
            janitor.execute("SELECT dedup.prepare_segment_v1()", &[]).await.unwrap();
        }
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        owner.batch_execute("ANALYZE dedup.claims").await.unwrap();
        let scans = async || -> (i64, i64, i64) {
            let sql = "SELECT sum(seq_scan)::bigint, sum(idx_scan)::bigint, sum(n_tup_ins)::bigint
                         FROM pg_stat_user_tables WHERE relname LIKE 'claims_s%'";
            let row = owner.query_one(sql, &[]).await.unwrap();
            (row.get(0), row.get(1), row.get(2))
        };
        // Counters of idle sessions arrive late.
        let wait_for_counters = async |probes: i64, inserts: i64| {
            wait_until("the statistics", Duration::from_secs(30), || async {
                let now = scans().await;
                let is_reported = now.1 >= probes && now.2 >= inserts;
                if is_reported { Ok(now) } else { Err(format!("{now:?}, expected {probes} probes and {inserts} inserts")) }
            })
            .await
        };
        // An idle session reports its counters within ten seconds.
        let before = wait_for_counters(1, 3000).await;
        tokio::time::sleep(Duration::from_secs(11)).await;
        let before = wait_for_counters(before.1, before.2).await;
        for round in 10..20 {
            assert_eq!(post(&url, &path, batch(round, 500)).await.body["counts"]["first"], json!(500));
        }
        // Each of 5,000 keys is looked up in four segments, and its insert probes the current one once more.
        let pairs = 10 * 500 * 4;
        // From Postgres 17 on, one index scan can serve many keys.
        let version: i32 = owner.query_one("SELECT current_setting('server_version_num')::int", &[]).await.unwrap().get(0);
        let probes_min = if version < 170_000 { pairs } else { 1 };
        let after = wait_for_counters(before.1 + probes_min, before.2 + 5_000).await;
        assert_eq!(after.0, before.0, "a sequential scan");
        let probes = after.1 - before.1;
        assert!(probes <= pairs + 5_000, "{probes} probes for {pairs} pairs and 5,000 inserts");
        testbed.stop().await.unwrap();
    });
}

/// A re-claim deletes the old row and inserts a new one in the current segment. These must be two statements, or the key would be
/// lost when both rows are in the same segment.
#[test]
fn re_claims_leave_exactly_one_row_in_the_current_segment() {
    run(async {
        let mut clock = clocked().await;
        let url = clock.url(0);
        let t = topic(&url, "reclaim").await;
        let janitor = clock.testbed.region("eu").postgres.connect("dedup_jan").await;
        let owner = clock.testbed.region("eu").postgres.connect("dedup_owner").await;
        let rows = async || -> Vec<(i32, bool)> {
            let sql = "SELECT segment_id, segment_id = (SELECT current_segment FROM dedup.layout) FROM dedup.claims WHERE digest = dedup.digest_v1($1, 0, 'default', 0, 'eu:k')";
            owner.query(sql, &[&t]).await.unwrap().iter().map(|r| (r.get(0), r.get(1))).collect()
        };
        for round in 0..6 {
            if round % 2 == 1 {
                janitor.execute("SELECT dedup.prepare_segment_v1()", &[]).await.unwrap();
                let done: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
                assert_eq!(done, "rotated");
            }
            let first = claim(&url, &t, json!({"key": "eu:k", "lease_ms": 5000})).await.is("first");
            let found = rows().await;
            assert!(found.len() == 1 && found[0].1, "round {round}: {found:?}");
            // A key can be claimed again after a release, an expired lease or an expired window.
            match round % 3 {
                0 => assert_eq!(release(&url, &first.text("claim_token")).await.status, 200),
                1 => clock.forward(Duration::from_secs(6)).await,
                _ => clock.forward(Duration::from_secs(86_401)).await,
            }
        }
    });
}

/// The service role can insert and complete records, but not delete them, change their fences or expiries, or read their keys.
/// SQL callers and the janitor can call only their own functions.
/// The janitor reads the rows that it archives, but changes them only through functions.
#[test]
fn each_role_has_only_its_own_privileges() {
    run(async {
        let postgres = &shared().await.region("eu").postgres;
        let denied = async |user: &str, sql: &str| {
            let error = postgres.connect(user).await.batch_execute(sql).await.expect_err(sql);
            let code = error.code().map(|c| c.code().to_owned()).unwrap_or_default();
            assert_eq!(code, "42501", "{user}: {sql}: {error}");
        };
        for user in ["dedup_svc", "dedup_jan", "dedup_caller"] {
            for sql in [
                "DELETE FROM dedup.claims",
                "DELETE FROM dedup.claims_s1",
                "UPDATE dedup.claims_s1 SET expires = 0 WHERE false",
                "UPDATE dedup.claims_s1 SET fence = 0 WHERE false",
                "SELECT secret FROM dedup.home",
                "UPDATE dedup.layout SET generation = 0",
                "CREATE TABLE dedup.x ()",
            ] {
                denied(user, sql).await;
            }
        }
        for user in ["dedup_svc", "dedup_caller"] {
            for sql in [
                "SELECT * FROM dedup.claims",
                "SELECT key FROM dedup.claims_s1",
                "SELECT body FROM dedup.results_s1",
                "SELECT * FROM dedup.blocks",
                "DELETE FROM dedup.tombstones",
            ] {
                denied(user, sql).await;
            }
        }
        denied("dedup_jan", "UPDATE dedup.claims_s1 SET meta = 0 WHERE false").await;
        denied("dedup_caller", "UPDATE dedup.claims_s1 SET meta = 0 WHERE false").await;
        denied("dedup_svc", "CALL dedup.rotate_v1(NULL)").await;
        denied("dedup_svc", "SELECT dedup.publish_v1(1)").await;
        denied("dedup_svc", "SELECT dedup.init_home('a', 'a', '{a}', NULL, 1, 1, '')").await;
        denied("dedup_caller", "SELECT dedup.hello_v1()").await;
        denied("dedup_jan", "SELECT dedup.hello_v1()").await;
        assert!(postgres.connect("dedup_svc").await.query_one("SELECT count(*) FROM dedup.segment_list", &[]).await.is_ok());
    });
}

/// Concurrent migrations of an empty database all succeed and create one home. Migrating again changes nothing, and a different
/// secret is rejected.
#[test]
fn migrations_can_run_repeatedly_and_concurrently() {
    run(async {
        let testbed = shared().await;
        let postgres = &testbed.region("eu").postgres;
        let password = postgres.password().to_owned();
        let migrate = |config: &std::path::Path, secret: &str| {
            let mut command = dedup_command();
            command
                .args(["migrate", "--owner", "dedup_owner", "--config"])
                .arg(config)
                .env("DEDUP_OWNER_PASSWORD", &password)
                .env("DEDUP_SECRET", secret);
            command.output()
        };
        let migrate_concurrently = async |config: &std::path::Path| {
            for out in join_all((0..4).map(|_| migrate(config, testbed.secret_hex()))).await {
                let out = out.unwrap();
                assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
            }
        };
        // Returns the home's identity, segments and schema history.
        let state = async |client: &tokio_postgres::Client| -> String {
            let sql = "SELECT (SELECT jsonb_agg(h) FROM dedup.home h) || (SELECT jsonb_agg(s ORDER BY segment_id) FROM dedup.segments s) \
                       || (SELECT jsonb_agg(m ORDER BY version) FROM dedup.schema_history m)";
            client.query_one(&format!("SELECT ({sql})::text"), &[]).await.unwrap().get(0)
        };
        let config = testbed.region("eu").instances[0].config_path();
        postgres.connect("postgres").await.batch_execute("CREATE DATABASE empty OWNER dedup_owner").await.unwrap();
        let new = config.with_extension("empty.toml");
        std::fs::write(&new, std::fs::read_to_string(config).unwrap().replace("dbname=dedup", "dbname=empty")).unwrap();
        migrate_concurrently(&new).await;
        let dsn = postgres.dsn("dedup_owner").replace("dbname=dedup", "dbname=empty");
        let (owner, connection) = tokio_postgres::connect(&dsn, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        let created = state(&owner).await;
        let segments: i64 = owner.query_one("SELECT count(*) FROM dedup.segments", &[]).await.unwrap().get(0);
        assert_eq!(segments, 2, "{created}");
        migrate_concurrently(&new).await;
        assert_eq!(state(&owner).await, created);

        migrate_concurrently(config).await;
        let out = migrate(config, &"0".repeat(64)).await.unwrap();
        assert!(
            !out.status.success() && String::from_utf8_lossy(&out.stderr).contains("a different secret"),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );
        let t = topic(&url("eu", 0).await, "after").await;
        check(&url("eu", 0).await, &t, json!({"key": "eu:k"})).await.is("first");
    });
}

/// Case G4: in a batch with new keys and an existing one, the new keys commit and the existing one is a duplicate. No unique
/// violation aborts the transaction.
#[test]
fn case_g4_an_existing_key_does_not_abort_its_batch() {
    run(async {
        let testbed = shared().await;
        let url = url("eu", 0).await;
        let t = topic(&url, "g4").await;
        for round in 0..20 {
            check(&url, &t, json!({"key": format!("eu:{round}-5")})).await.is("first");
            let items: Vec<Value> = (0..10).map(|k| json!({"key": format!("eu:{round}-{k}")})).collect();
            let batch = post(&url, &format!("/v1/topics/{t}/claims/batch"), json!({"items": items})).await;
            assert_eq!(batch.body["counts"], json!({"first": 9, "duplicate": 1}));
            check(&url, &t, json!({"key": format!("eu:{round}-0")})).await.is("in_progress");
        }
        let log = std::fs::read_to_string(testbed.region("eu").postgres.log_path()).unwrap();
        assert!(!log.contains("aborted") && !log.contains("duplicate key value"), "the server's log shows a unique violation");
    });
}

/// `keep_key` decides whether a key's text is stored with its record, and for how long.
#[test]
fn key_texts_are_stored_according_to_keep_key() {
    run(async {
        let testbed = shared().await;
        let url = url("us", 0).await;
        let owner = testbed.region("us").postgres.connect("dedup_owner").await;
        for (keep, open, done, checked) in
            [("open", Some("us:c"), None, None), ("always", Some("us:c"), Some("us:c"), Some("us:k")), ("never", None, None, None)]
        {
            let t = crate::support::api::topic_with(&url, "keep", json!({"window_ms": 600_000, "keep_key": keep})).await;
            let text = async |key: &str| -> Option<String> {
                let sql = "SELECT key FROM dedup.all_texts WHERE digest = dedup.digest_v1($1, 0, 'default', 0, $2)";
                owner.query_opt(sql, &[&t, &key]).await.unwrap().and_then(|r| r.get(0))
            };
            let first = claim(&url, &t, json!({"key": "us:c", "owner": "w"})).await.is("first");
            assert_eq!(text("us:c").await.as_deref(), open, "{keep}, open");
            crate::support::api::complete(&url, &first.text("claim_token")).await;
            assert_eq!(text("us:c").await.as_deref(), done, "{keep}, done");
            check(&url, &t, json!({"key": "us:k"})).await.is("first");
            assert_eq!(text("us:k").await.as_deref(), checked, "{keep}, checked");
        }
    });
}
