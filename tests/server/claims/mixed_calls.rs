//! One call serves requests of any topics, groups, windows and leases, whether or not their keys are new.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::claims::direct_statements::without_replay_fields;
use crate::support::api::{check, claim, complete, get, metrics, post, post_within, release, series, topic, topic_with, wait_until_local};
use crate::support::harness::{options_without_deadline, run};

const KEYS: usize = 20;

/// Logs every write of a record, after waiting for the advisory lock 77.
const LOG_WRITES: &str = "
    CREATE TABLE dedup.writes (n bigserial, fence text, operation text, call xid8);
    CREATE FUNCTION dedup.log_write() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
    BEGIN
      IF NEW.fence = 0 THEN RETURN NEW; END IF;   -- the health probe
      PERFORM pg_advisory_xact_lock_shared(77);
      INSERT INTO dedup.writes VALUES (DEFAULT, dedup.fence_text(NEW.fence), TG_OP, pg_current_xact_id());
      RETURN NEW;
    END $$;
    CREATE TRIGGER log_write BEFORE INSERT OR UPDATE ON dedup.claims FOR EACH ROW EXECUTE FUNCTION dedup.log_write()";

struct Home {
    testbed: Testbed,
    url: String,
    owner: Client,
}

impl Home {
    /// Every request reaches the home.
    async fn start() -> Self {
        let mut options = options_without_deadline(&["eu"], 1);
        options.redis = false;
        options.extra_tables = "[local]\nbytes = 0\n".into();
        let testbed = Testbed::start(options).await.unwrap();
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        wait_until_local(&url).await;
        owner.batch_execute(LOG_WRITES).await.unwrap();
        Self { testbed, url, owner }
    }

    async fn number(&self, sql: &str) -> i64 {
        self.owner.query_one(sql, &[]).await.unwrap().get(0)
    }

    /// Sends the batches at once, and returns their results. Writes are blocked until they have queued up behind a first call.
    async fn send_together(&self, batches: &[(String, Value)]) -> Vec<Vec<Value>> {
        self.owner.batch_execute("TRUNCATE dedup.writes RESTART IDENTITY; SELECT pg_advisory_lock(77)").await.unwrap();
        let responses = join_all(batches.iter().map(|(path, body)| post(&self.url, path, body.clone())));
        let open = async {
            let items: usize = batches.iter().map(|(_, body)| body["items"].as_array().unwrap().len()).sum();
            wait_until("every batch waits for the home", Duration::from_secs(30), || async {
                let waiting = series(&metrics(&self.url).await, "dedup_home_queued", &[]);
                if waiting >= items as f64 { Ok(()) } else { Err(format!("{waiting} of {items} items")) }
            })
            .await;
            self.owner.batch_execute("SELECT pg_advisory_unlock(77)").await.unwrap();
        };
        tokio::join!(responses, open).0.iter().map(|response| response.body["results"].as_array().unwrap().clone()).collect()
    }

    /// Asserts that the last batches needed fewer calls than there are topics, and that no write was rolled back.
    async fn assert_shared_calls(&self, topics: usize, writes: usize) {
        let calls = self.number("SELECT count(DISTINCT call::text) FROM dedup.writes").await;
        assert!(calls < topics as i64, "{calls} calls for {topics} topics");
        assert_eq!(self.number("SELECT last_value FROM dedup.writes_n_seq").await, writes as i64);
    }
}

fn items(keys: std::ops::Range<usize>) -> Vec<Value> {
    keys.map(|n| json!({"key": format!("eu:{n}"), "owner": format!("worker-{n}")})).collect()
}

/// Each topic's key 0 is done, key 1 is in progress and key 2 was released. A retry reads the rows that were stored.
#[test]
fn topics_share_calls_and_keep_their_own_settings() {
    run(async {
        let home = Home::start().await;
        let url = &home.url;
        let mut topics = Vec::new();
        for n in 0..12 {
            let (keep_key, window) = (["open", "always", "never"][n % 3], if n == 0 { json!("forever") } else { json!(600_000 * n) });
            let mut policy = json!({"window_ms": window, "lease_ms": 100_000 + n * 1_000, "keep_key": keep_key});
            if n % 4 > 1 {
                policy["keep_results_ms"] = json!((n % 2) * 300_000);
            }
            let (topic, group) = (topic_with(url, "mixed", policy).await, format!("group-{}", n % 5));
            let token = async |key| claim(url, &topic, json!({"key": key, "group": group})).await.is("first").text("claim_token");
            assert_eq!(complete(url, &token("eu:0").await).await.status, 200);
            token("eu:1").await;
            assert_eq!(release(url, &token("eu:2").await).await.status, 200);
            topics.push((topic, group));
        }
        let claims = |(topic, group): &(String, String)| {
            let mut items = items(0..KEYS);
            items.iter_mut().for_each(|item| item["request_id"] = json!("r"));
            (format!("/v1/topics/{topic}/claims/batch"), json!({"group": group, "items": items}))
        };
        let claims: Vec<_> = topics.iter().map(claims).collect();
        let granted = home.send_together(&claims).await;
        home.assert_shared_calls(topics.len(), topics.len() * (KEYS - 2)).await;

        for (n, ((path, body), results)) in claims.iter().zip(&granted).enumerate() {
            let verdicts: Vec<&str> = results.iter().map(|result| result["verdict"].as_str().unwrap()).collect();
            assert_eq!(verdicts, [&["duplicate", "in_progress"][..], &["first"; KEYS - 2]].concat());
            assert_eq!((&results[2]["attempt"], &results[3]["attempt"]), (&json!(2), &json!(1)));
            assert_eq!(results[3]["lease_ms_left"], 100_000 + n * 1_000);
            let retried = post(url, path, body.clone()).await.body["results"].as_array().unwrap().clone();
            for (first, retry) in results.iter().zip(retried).skip(3) {
                assert_eq!(without_replay_fields(first.clone()), without_replay_fields(retry));
            }
            let listed = get(url, &format!("/v1/claims?topic={}&state=in_progress&limit=100", topics[n].0)).await.body;
            let listed = listed["claims"].as_array().unwrap();
            assert_eq!(listed.len(), KEYS - 1, "{listed:?}");
            let last = listed.iter().find(|claim| claim["owner"] == "worker-19").unwrap();
            assert_eq!((&last["key"], &last["group"]), (&if n % 3 == 2 { Value::Null } else { json!("eu:19") }, &json!(topics[n].1)));
        }

        // Each batch also has a completion that is sent again.
        let completion = |result: &Value| json!({"claim_token": result["claim_token"], "outcome": "succeeded", "result": {"body": "x"}});
        let mut completions = Vec::new();
        for results in &granted {
            assert_eq!(post(url, "/v1/claims/complete", completion(&results[2])).await.status, 200);
            let items: Vec<Value> = results[2..].iter().map(completion).collect();
            completions.push(("/v1/claims/complete/batch".to_owned(), json!({"items": items})));
        }
        let completed = home.send_together(&completions).await;
        home.assert_shared_calls(topics.len(), topics.len() * (KEYS - 3)).await;
        for (n, ((path, body), results)) in completions.iter().zip(completed).enumerate() {
            let retried = post(url, path, body.clone()).await.body["results"].as_array().unwrap().clone();
            for (item, (first, retry)) in results.into_iter().zip(retried).enumerate() {
                assert_eq!((&first["state"], first["replayed"] == true), (&json!("done"), item == 0), "{first}");
                assert_eq!(without_replay_fields(first), without_replay_fields(retry));
            }
            let duplicate = claim(url, &topics[n].0, json!({"key": "eu:19", "group": topics[n].1})).await.is("duplicate");
            assert_eq!(duplicate.body["result"]["body"], if n % 4 == 2 { Value::Null } else { json!("x") }, "{duplicate:?}");
            let texts = format!("SELECT count(*) FROM dedup.all_texts JOIN dedup.topics USING (topic_id) WHERE name = '{}'", topics[n].0);
            assert_eq!(home.number(&texts).await, if n % 3 == 1 { KEYS as i64 } else { 1 }, "topic {n}");
        }
        home.testbed.stop().await.unwrap();
    });
}

/// The direct statement grants the new keys, and passes the duplicate to the general function.
#[test]
fn an_unexpected_duplicate_changes_no_other_verdict() {
    run(async {
        let home = Home::start().await;
        let path = format!("/v1/topics/{}/claims/batch", topic(&home.url, "unexpected").await);
        for start in (0..5_000).step_by(1_000) {
            let new = post(&home.url, &path, json!({"items": items(start..start + 900), "detail": "verdict"})).await;
            assert_eq!(new.body["counts"], json!({"first": 900}));
            let batch = post(&home.url, &path, json!({"items": items(start + 899..start + 949)})).await;
            assert_eq!(batch.body["counts"], json!({"first": 49, "in_progress": 1}));
            assert!(batch.body["results"].as_array().unwrap().iter().all(|result| result["replayed"] != true), "{batch:?}");
        }
    });
}

#[test]
fn a_changed_topic_fails_no_other_topic_of_its_call() {
    run(async {
        let home = Home::start().await;
        let (changed, other) = (topic(&home.url, "changed").await, topic(&home.url, "other").await);
        let sql = "SELECT d.status FROM dedup.home h, dedup.decide_v5(h.home_id, h.secret_id, dedup.forever(),
            ARRAY[$2, $3], ARRAY[0, (SELECT revision FROM dedup.topics WHERE name = $3)], NULL, NULL, NULL,
            ARRAY[gen_random_uuid()], '{1}', '{1000}', '{0}', '{2}', NULL, NULL, NULL, NULL, NULL, NULL, $1, NULL, NULL) d";
        for (is_shared, status) in [(true, "blocked"), (false, "stale-topics")] {
            assert_eq!(home.owner.query_one(sql, &[&is_shared, &changed, &other]).await.unwrap().get::<_, &str>(0), status);
        }
    });
}

/// Trying locked keys one by one is slow. A lock simulates that time, so the test does not depend on the machine's speed.
#[test]
fn the_locked_keys_of_a_large_batch_delay_no_other_topic() {
    run(async {
        let home = Home::start().await;
        let url = &home.url;
        let (locked, free) = (topic(url, "locked").await, topic(url, "free").await);
        let sql = "SELECT pg_get_functiondef('dedup.decide_separately'::regproc)";
        let text: String = home.owner.query_one(sql, &[]).await.unwrap().get(0);
        let waits = "BEGIN SET LOCAL lock_timeout = 0; PERFORM pg_advisory_xact_lock_shared(78); SET LOCAL lock_timeout = 3;";
        home.owner.batch_execute(&text.replacen("BEGIN", waits, 1)).await.unwrap();
        home.owner.batch_execute("SELECT pg_advisory_lock(78)").await.unwrap();
        let caller = home.testbed.region("eu").postgres.connect("dedup_caller").await;
        caller.batch_execute(&format!("BEGIN; SELECT dedup.check('{locked}', 'eu:0')")).await.unwrap();

        let batch = async |topic: &str, keys| {
            post_within(20_000, url, &format!("/v1/topics/{topic}/claims/batch"), json!({"items": items(keys)})).await.body["counts"]
                .clone()
        };
        let others = async {
            for counts in join_all((0..10).map(|n| batch(&free, n * KEYS..(n + 1) * KEYS))).await {
                assert_eq!(counts, json!({"first": KEYS}));
            }
            wait_until("the batch is slow", Duration::from_secs(20), || async {
                let waiting = home.number("SELECT count(*) FROM pg_locks WHERE objid = 78 AND NOT granted").await;
                if waiting > 0 { Ok(()) } else { Err("no call waits".to_owned()) }
            })
            .await;
            assert_eq!(batch(&free, 1_000..1_000 + KEYS).await, json!({"first": KEYS}));
            check(url, &free, json!({"key": "eu:single"})).await.is("first");
            home.owner.batch_execute("SELECT pg_advisory_unlock(78)").await.unwrap();
        };
        assert_eq!(tokio::join!(batch(&locked, 0..KEYS), others).0, json!({"first": KEYS - 1, "undecided": 1}));
    });
}

#[test]
fn a_locked_claim_delays_no_other_completion_of_a_large_batch() {
    run(async {
        let home = Home::start().await;
        let (url, topic) = (&home.url, topic(&home.url, "locked").await);
        let claims = post(url, &format!("/v1/topics/{topic}/claims/batch"), json!({"items": items(0..KEYS)})).await;
        let tokens: Vec<&str> = claims.body["results"].as_array().unwrap().iter().map(|r| r["claim_token"].as_str().unwrap()).collect();
        let caller = home.testbed.region("eu").postgres.connect("dedup_caller").await;
        caller.batch_execute(&format!("BEGIN; SELECT dedup.complete('{}')", tokens[0])).await.unwrap();
        let items: Vec<Value> = tokens.iter().map(|token| json!({"claim_token": token, "outcome": "succeeded"})).collect();
        let results = post(url, "/v1/claims/complete/batch", json!({"items": items})).await.body["results"].clone();
        assert_eq!(results[0]["problem"]["code"], "key-busy", "{results}");
        assert!(results.as_array().unwrap()[1..].iter().all(|result| result["state"] == "done" && result["replayed"] != true), "{results}");
    });
}

/// The home must know how long a topic's records live, or it would let the topic be deleted under them.
#[test]
fn a_longer_window_of_a_verified_topic_is_recorded() {
    run(async {
        let home = Home::start().await;
        let topic = topic_with(&home.url, "longer", json!({"window_ms": 86_400_000})).await;
        for (key, window_ms) in [("eu:1", 60_000), ("eu:2", 60_000), ("eu:3", 86_400_000)] {
            check(&home.url, &topic, json!({"key": key, "window_ms": window_ms})).await.is("first");
        }
        assert!(home.number("SELECT max(live_until_ms) - dedup.now_ms() FROM dedup.topic_use").await > 86_000_000);
    });
}
