//! An instance writes new keys and completions to the current segment itself, while the home's version that it knows is current.

use std::time::{Duration, SystemTime};

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};
use tokio_postgres::Client;
use uuid::Uuid;

use crate::support::api::{Reply, check, claim, complete, metrics, post, post_within, put, series, topic, topic_with};
use crate::support::harness::{options, run};

/// Starts a deployment in which every request reaches the home.
async fn without_caches(instances: usize) -> Testbed {
    let mut options = options(&["eu"], instances);
    options.redis = false;
    options.extra_tables = "[local]\nbytes = 0\n".into();
    Testbed::start(options).await.unwrap()
}

/// Each kind of change, with the tables whose triggers must notice it.
const CHANGES: [(&str, &str); 11] = [
    (
        "topics",
        "SELECT dedup.put_topic_v3('t', 9, gen_random_uuid(), 0, '{}', false, 5000, 1000, 1000, 'open', NULL, -1, '{}', false, false, NULL, NULL, NULL, NULL)",
    ),
    ("topics", "SELECT dedup.close_topic_v1('t', gen_random_uuid(), true, 1000)"),
    ("topics", "UPDATE dedup.topics SET generation = 1"),
    ("floors", "INSERT INTO dedup.floors (topic_id, grp, fence) VALUES (1, '', dedup.forever())"),
    ("home", "SELECT dedup.raise_epoch_v1('test')"),
    ("home", "UPDATE dedup.home SET home_id = gen_random_uuid()"),
    ("home", "SELECT dedup.record_shards('{\"eu\": [\"eu\", \"eu-2\"]}')"),
    ("layout segments", "SELECT dedup.rotate_begin_v1(10000)"),
    ("layout", "UPDATE dedup.layout SET generation = generation + 1"),
    ("segments", "UPDATE dedup.segments SET filter_id = NULL"),
    ("archives", "INSERT INTO dedup.archives VALUES (1, 'live', 0, '{}', 0, 0, 0, 0, 0, gen_random_uuid(), '{}', '{}', '{}')"),
];

/// Evaluates the guard of the instances' statements.
async fn is_unchanged(owner: &Client, (version, start): (Uuid, SystemTime)) -> bool {
    owner.query_opt("SELECT FROM dedup.unchanged_home($1, $2)", &[&version, &start]).await.unwrap().is_some()
}

/// Each change also runs with its triggers disabled, to show that the outdated call would then succeed.
#[test]
fn p1_an_outdated_version_decides_nothing() {
    run(async {
        let testbed = without_caches(1).await;
        let region = testbed.region("eu");
        assert_eq!(put(&region.instances[0].url(), "/v1/topics/t", json!({"window_ms": 600_000})).await.status, 200);
        region.instances[0].kill9().await;
        let owner = region.postgres.connect("dedup_owner").await;
        let row = owner.query_one("SELECT version, pg_postmaster_start_time() FROM dedup.layout_summary", &[]).await.unwrap();
        let known: (Uuid, SystemTime) = (row.get(0), row.get(1));

        for (tables, change) in CHANGES {
            for forgets_version in [false, true] {
                owner.batch_execute("BEGIN").await.unwrap();
                for table in tables.split(' ').filter(|_| forgets_version) {
                    owner.batch_execute(&format!("ALTER TABLE dedup.{table} DISABLE TRIGGER state_changed")).await.unwrap();
                }
                owner.batch_execute(&format!("{change}; SET CONSTRAINTS ALL IMMEDIATE")).await.unwrap();
                assert_eq!(is_unchanged(&owner, known).await, forgets_version, "{change}");
                owner.batch_execute("ROLLBACK").await.unwrap();
            }
        }
        let other_server = (known.0, known.1 + Duration::from_micros(1));
        assert!(is_unchanged(&owner, known).await && !is_unchanged(&owner, other_server).await);
        testbed.stop().await.unwrap();
    });
}

const LOG_WRITES: &str = "
    CREATE TABLE dedup.writes (fence text, stack text);
    CREATE FUNCTION dedup.log_write() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE
      v_stack text;
    BEGIN
      GET DIAGNOSTICS v_stack = PG_CONTEXT;
      INSERT INTO dedup.writes VALUES (dedup.fence_text(NEW.fence), v_stack);
      RETURN NULL;
    END $$;
    CREATE TRIGGER log_write AFTER INSERT OR UPDATE ON dedup.claims FOR EACH ROW EXECUTE FUNCTION dedup.log_write()";

pub fn without_replay_fields(mut body: Value) -> Value {
    let varying = ["replayed", "fingerprint_checked", "lease_ms_left"];
    body.as_object_mut().unwrap().retain(|name, _| !varying.contains(&name.as_str()));
    body
}

/// A retry reads the stored row. An earlier forget-all must not slow down later calls.
#[test]
fn responses_of_direct_statements_equal_the_stored_records() {
    run(async {
        let testbed = without_caches(1).await;
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        owner.batch_execute(LOG_WRITES).await.unwrap();
        let forgotten = topic(&url, "forgotten").await;
        assert_eq!(post(&url, &format!("/v1/topics/{forgotten}/records/forget-all"), json!({"reason": "test"})).await.status, 200);

        for (window, keep_key, open_text, done_text, direct_writes) in [
            (json!(600_000), "open", 1, 0, 2),
            (json!(2_592_000_123_i64), "open", 1, 0, 2),
            (json!(600_000), "always", 1, 1, 0),
            (json!("forever"), "never", 0, 0, 2),
        ] {
            let topic = topic_with(&url, "fast", json!({"window_ms": window, "keep_key": keep_key})).await;
            wait_until("a claim and its completion are written without a SQL function", Duration::from_secs(60), || async {
                let key = format!("eu:{}", Uuid::new_v4());
                let count = async |sql, text: &str| owner.query_one(sql, &[&text]).await.unwrap().get::<_, i64>(0);
                let texts = "SELECT count(*) FROM dedup.all_texts WHERE key = $1";
                check(&url, &topic, json!({"key": format!("{key}-before")})).await.is("first");
                let request = json!({"key": key, "request_id": "r", "fingerprint": "f", "owner": "worker"});
                let (first, retry) =
                    (claim(&url, &topic, request.clone()).await.is("first"), claim(&url, &topic, request).await.is("first"));
                assert_eq!(without_replay_fields(first.body.clone()), without_replay_fields(retry.body));
                assert_eq!(claim(&url, &topic, json!({"key": key})).await.is("in_progress").text("owner"), "worker");
                assert_eq!(count(texts, &key).await, open_text);

                let (done, retry) = (complete(&url, &first.text("claim_token")).await, complete(&url, &first.text("claim_token")).await);
                assert_eq!((done.status, without_replay_fields(done.body)), (200, without_replay_fields(retry.body)));
                assert_eq!(count(texts, &key).await, done_text);
                let fast = "SELECT count(*) FROM dedup.writes WHERE fence = $1 AND stack !~ 'SQL statement'";
                match count(fast, &first.text("fence")).await {
                    writes if writes == direct_writes => Ok(()),
                    writes => Err(format!("{writes} of {direct_writes} writes")),
                }
            })
            .await;
        }
        testbed.stop().await.unwrap();
    });
}

/// Makes the next insert of a direct statement wait for the advisory lock 77. It has then taken its snapshot and drawn its fence.
const GATE: &str = "
    CREATE SEQUENCE dedup.arrivals;
    CREATE FUNCTION dedup.gate() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
    DECLARE
      v_stack text;
    BEGIN
      GET DIAGNOSTICS v_stack = PG_CONTEXT;
      IF v_stack !~ 'SQL statement' THEN
        IF nextval('dedup.arrivals') = 1 THEN PERFORM pg_advisory_xact_lock_shared(77); END IF;
      END IF;
      RETURN NEW;
    END $$;
    CREATE TRIGGER gate BEFORE INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION dedup.gate();
    SELECT pg_advisory_lock(77)";

/// Checks new keys on the first instance until a direct statement waits at the [`GATE`]. Runs `meanwhile` with that key, and then returns
/// the check's response.
async fn check_around(testbed: &Testbed, topic: &str, meanwhile: impl AsyncFnOnce(&str)) -> Reply {
    post_around(testbed, &format!("/v1/topics/{topic}/checks"), |key| json!({"key": key}), meanwhile).await
}

async fn post_around(testbed: &Testbed, path: &str, request: impl Fn(&str) -> Value, meanwhile: impl AsyncFnOnce(&str)) -> Reply {
    let region = testbed.region("eu");
    let owner = region.postgres.connect("dedup_owner").await;
    owner.batch_execute(GATE).await.unwrap();
    for n in 0..100 {
        let (url, path, key) = (region.instances[0].url(), path.to_owned(), format!("eu:{n}"));
        let request = request(&key);
        let check = tokio::spawn(async move { post_within(30_000, &url, &path, request).await });
        let waits = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 77 AND NOT granted";
        wait_until("the check ends or waits", Duration::from_secs(30), || async {
            if check.is_finished() || owner.query_opt(waits, &[]).await.unwrap().is_some() { Ok(()) } else { Err(key.clone()) }
        })
        .await;
        if !check.is_finished() {
            meanwhile(&key).await;
            owner.batch_execute("SELECT pg_advisory_unlock(77)").await.unwrap();
            return check.await.unwrap();
        }
    }
    panic!("no check used the direct statement");
}

/// P1. As a control, the key is granted twice if the rotation ignores the table lock, which the statement takes before its snapshot.
#[test]
fn p1_a_rotation_waits_for_a_direct_insert() {
    run(async {
        for (lock_mode, rotation, verdict) in [("RowExclusiveLock", "held", "duplicate"), ("ignored", "rotated", "first")] {
            let testbed = without_caches(2).await;
            let (region, other) = (testbed.region("eu"), testbed.region("eu").instances[1].url());
            let (topic, owner) = (topic(&other, "race").await, region.postgres.connect("dedup_owner").await);
            let text: String =
                owner.query_one("SELECT pg_get_functiondef('dedup.layout_lock_holders'::regproc)", &[]).await.unwrap().get(0);
            owner.batch_execute(&text.replace("RowExclusiveLock", lock_mode)).await.unwrap();
            let janitor = region.postgres.connect("dedup_jan").await;
            let delayed = check_around(&testbed, &topic, async |key| {
                assert_eq!(janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get::<_, &str>(0), rotation);
                check(&other, &topic, json!({"key": key})).await.is("first");
            });
            delayed.await.is(verdict);
            testbed.stop().await.unwrap();
        }
    });
}

#[test]
fn p1_a_direct_insert_gets_a_higher_fence_than_a_grant_that_was_forgotten_meanwhile() {
    run(async {
        let testbed = without_caches(2).await;
        let other = testbed.region("eu").instances[1].url();
        let (topic, mut forgotten) = (topic(&other, "redraw").await, (String::new(), String::new()));
        let delayed = check_around(&testbed, &topic, async |key| {
            forgotten = (key.to_owned(), check(&other, &topic, json!({"key": key})).await.is("first").text("fence"));
            assert_eq!(
                post(&other, &format!("/v1/topics/{topic}/records/forget"), json!({"key": key, "reason": "test"})).await.status,
                200
            );
        });
        let fence = delayed.await.is("first").text("fence");
        assert!(fence > forgotten.1, "{forgotten:?}, then {fence}");
        assert_eq!(check(&other, &topic, json!({"key": forgotten.0})).await.is("duplicate").text("fence"), fence);
        testbed.stop().await.unwrap();
    });
}

/// The statement's snapshot still shows the forgotten keys as done.
#[test]
fn keys_that_are_forgotten_during_a_statement_hide_no_other_key_of_its_batch() {
    run(async {
        let testbed = without_caches(2).await;
        let other = testbed.region("eu").instances[1].url();
        let topic = topic(&other, "mixed").await;
        let done: Vec<String> = (0..8).map(|n| format!("eu:done-{n}")).collect();
        for key in &done {
            check(&other, &topic, json!({"key": key})).await.is("first");
        }
        // Only the general function returns a stored result.
        let token = claim(&other, &topic, json!({"key": "eu:stored"})).await.is("first").text("claim_token");
        assert_eq!(
            post(&other, "/v1/claims/complete", json!({"claim_token": token, "outcome": "succeeded", "result": {"body": "paid"}}))
                .await
                .status,
            200
        );
        let request = |new: &str| {
            let keys = [new, "eu:stored"].into_iter().chain(done.iter().map(String::as_str));
            json!({"items": keys.map(|key| json!({"key": key})).collect::<Vec<_>>()})
        };
        let forget_done = async |_: &str| {
            for key in &done {
                let forgotten = post(&other, &format!("/v1/topics/{topic}/records/forget"), json!({"key": key, "reason": "test"})).await;
                assert_eq!(forgotten.status, 200);
            }
        };
        let batch = post_around(&testbed, &format!("/v1/topics/{topic}/claims/batch"), request, forget_done).await;
        let results = batch.body["results"].as_array().unwrap();
        assert_eq!([&results[0]["verdict"], &results[1]["verdict"]], ["first", "duplicate"]);
        let counters = metrics(&testbed.region("eu").instances[0].url()).await;
        assert!(counters.contains("dedup_home_unknown_outcomes_total"));
        assert!(series(&counters, "dedup_home_unknown_outcomes_total", &[]) < 1.0, "the call was sent again");
        for (key, result) in done.iter().zip(&results[2..]) {
            let now = if result["verdict"] == "first" { "in_progress" } else { "first" };
            claim(&other, &topic, json!({"key": key})).await.is(now);
        }
        testbed.stop().await.unwrap();
    });
}

/// P1: both statements obey the guard that `p1_an_outdated_version_decides_nothing` tests.
#[test]
fn p1_an_outdated_statement_leaves_its_keys_to_the_general_function() {
    run(async {
        let testbed = without_caches(1).await;
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        owner.batch_execute(LOG_WRITES).await.unwrap();
        let topic = topic(&url, "outdated").await;
        let direct_writes_of_a_pair = async || {
            let first = claim(&url, &topic, json!({"key": format!("eu:{}", Uuid::new_v4())})).await.is("first");
            assert_eq!(complete(&url, &first.text("claim_token")).await.status, 200);
            owner
                .query("SELECT FROM dedup.writes WHERE fence = $1 AND stack !~ 'SQL statement'", &[&first.text("fence")])
                .await
                .unwrap()
                .len()
        };
        wait_until("both statements are in use", Duration::from_secs(60), || async {
            if direct_writes_of_a_pair().await == 2 { Ok(()) } else { Err("a SQL function has written".into()) }
        })
        .await;
        let guard: String = owner.query_one("SELECT pg_get_functiondef('dedup.unchanged_home'::regproc)", &[]).await.unwrap().get(0);
        owner.batch_execute(&guard.replace("layout.version = p_version", "layout.version <> p_version")).await.unwrap();
        for _ in 0..10 {
            assert_eq!(direct_writes_of_a_pair().await, 0);
        }
        testbed.stop().await.unwrap();
    });
}

#[test]
fn requests_succeed_without_the_privileges_on_the_segment() {
    run(async {
        let testbed = without_caches(1).await;
        let (url, admin) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("postgres").await);
        admin.batch_execute("REVOKE ALL ON dedup.claims_s1 FROM dedup_service").await.unwrap();
        let topic = topic(&url, "revoked").await;
        for n in 0..10 {
            let first = claim(&url, &topic, json!({"key": format!("eu:{n}")})).await.is("first");
            assert_eq!(complete(&url, &first.text("claim_token")).await.status, 200);
        }
        testbed.stop().await.unwrap();
    });
}

/// P10: drawing a fence can write to the WAL, and the call would then wait for the disk and a standby.
#[test]
fn p10_a_direct_statement_with_only_duplicates_draws_no_fence() {
    run(async {
        let testbed = without_caches(1).await;
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        let topic = topic(&url, "known").await;
        check(&url, &topic, json!({"key": "eu:done"})).await.is("first");
        claim(&url, &topic, json!({"key": "eu:running", "lease_ms": 600_000})).await.is("first");
        for _ in 0..10 {
            check(&url, &topic, json!({"key": "eu:done"})).await.is("duplicate");
            claim(&url, &topic, json!({"key": "eu:running"})).await.is("in_progress");
        }
        let drawn = "SELECT last_value - (SELECT min(fence & 17592186044415) FROM dedup.claims) + 1 FROM dedup.fence_counter";
        assert_eq!(owner.query_one(drawn, &[]).await.unwrap().get::<_, i64>(0), 2);
        testbed.stop().await.unwrap();
    });
}

#[test]
fn p1_fences_rise_over_a_new_epoch_and_a_forget_after_the_context_was_read() {
    run(async {
        let testbed = without_caches(1).await;
        let topic = topic(&testbed.region("eu").instances[0].url(), "epoch").await;
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let steps = format!(
            "DO $$ DECLARE
               c dedup.context := dedup.read_context(true);
               r dedup.request := (gen_random_uuid(), 1, 1000, 0, 1, NULL, NULL, NULL, NULL, NULL, NULL)::dedup.request;
             BEGIN
               PERFORM dedup.raise_epoch_v1('test'), dedup.forget_one(r.digest, c.now_ms, NULL);
               ASSERT (dedup.grant_keys(c, dedup.read_topics('{{{topic}}}', '{{1}}'), ARRAY[r]))[1] > dedup.fence_base();
             END $$"
        );
        owner.batch_execute(&steps).await.unwrap();
        testbed.stop().await.unwrap();
    });
}
