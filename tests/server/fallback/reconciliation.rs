//! How a home reconciles a journal's grants with releases, expired leases, windows and forgets.

use std::time::Duration;

use dedup_testbed::{Mode, Testbed, wait_until};
use serde_json::{Value, json};
use tokio_postgres::error::SqlState;

use super::{TwoRegions, policy};
use crate::machines::with;
use crate::support::api::{check, claim, complete, get, post, put, release};
use crate::support::harness::{options, run, timed};

impl TwoRegions {
    pub(super) async fn change_topic(&self, consistency: &str, changes: Value) {
        let reply = put(&self.url(0), &format!("/v1/topics/{}", self.topic), with(policy(consistency), changes)).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    /// Runs a query with the topic as `$1` in the home `us`, and returns its only value.
    pub(super) async fn in_us(&self, sql: &str) -> String {
        self.us().postgres.connect("dedup_owner").await.query_one(sql, &[&self.topic]).await.unwrap().get(0)
    }

    /// Sets both homes' clocks ahead of real time.
    pub(super) async fn set_clocks(&self, seconds: u32) {
        let sql = format!(
            "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE \
             AS $$ SELECT clock_timestamp() + interval '{seconds} seconds' $$"
        );
        for region in ["eu", "us"] {
            self.testbed.region(region).postgres.connect("dedup_owner").await.batch_execute(&sql).await.unwrap();
        }
    }

    async fn trim_us(&self) {
        self.in_us("SELECT $1::text || dedup.trim_logs_v1(86400000, 86400000000, 86400000, 1000) || dedup.trim_grants_v1(1000)").await;
    }

    pub(super) async fn recover(&self) {
        self.reconnect_us().await;
        self.wait_until_reconciled().await;
    }

    /// Waits until the home has reconciled every queued entry. Under `eventual`, the journal never closes.
    pub(super) async fn wait_until_delivered(&self) {
        let owner = self.testbed.region("eu").postgres.connect("dedup_owner").await;
        wait_until("the journal is empty", Duration::from_secs(30), || async {
            let rows: i64 = owner.query_one("SELECT count(*) FROM dedup.journal", &[]).await.unwrap().get(0);
            if rows == 0 { Ok(()) } else { Err(rows.to_string()) }
        })
        .await;
    }

    /// For each conflict of `key`, the homes that decided its sides.
    pub(super) async fn deciders(&self, key: &str) -> Vec<String> {
        let sides =
            |conflict: &Value| format!("{} {}", conflict["sides"][0]["decided_in"], conflict["sides"][1]["decided_in"]).replace('"', "");
        self.conflicts("").await.iter().filter(|conflict| conflict["key"] == key).map(sides).collect()
    }
}

#[test]
fn a_release_in_another_region_keeps_a_key_exhausted() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        fixture.change_topic("available", json!({"max_attempts": 2})).await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        for key in ["us:spent", "us:spent", "us:busy", "us:busy"] {
            release(&eu_url, &claim(&eu_url, t, json!({"key": key})).await.is("first").text("claim_token")).await;
        }
        fixture.set_clocks(2).await;
        fixture.disconnect_us().await;
        release(&eu_url, &claim(&eu_url, t, json!({"key": "us:spent"})).await.is("first").text("claim_token")).await;
        let busy = claim(&eu_url, t, json!({"key": "us:busy"})).await.is("first");
        fixture.recover().await;

        claim(&eu_url, t, json!({"key": "us:spent"})).await.is("exhausted");
        // A live claim stays valid, and does not reset the attempts.
        claim(&eu_url, t, json!({"key": "us:busy"})).await.is("in_progress");
        assert_eq!(release(&eu_url, &busy.text("claim_token")).await.status, 200);
        claim(&eu_url, t, json!({"key": "us:busy"})).await.is("exhausted");
    });
}

#[test]
fn the_token_of_a_released_grant_does_not_finish_a_later_one_of_the_same_request() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        let grant = async |key: &str| claim(&eu_url, t, json!({"key": key, "request_id": "R"})).await.is("first").text("claim_token");
        let at_home = grant("us:home").await;
        release(&eu_url, &at_home).await;
        fixture.disconnect_us().await;
        let elsewhere = grant("us:elsewhere").await;
        release(&eu_url, &elsewhere).await;
        let grants = [("us:home", at_home, grant("us:home").await), ("us:elsewhere", elsewhere, grant("us:elsewhere").await)];
        fixture.recover().await;
        for (key, old, new) in grants {
            release(&eu_url, &old).await.fails(409, "lease-lost");
            claim(&eu_url, t, json!({"key": key})).await.is("in_progress");
            assert_eq!(complete(&eu_url, &new).await.status, 200);
        }
    });
}

#[test]
fn a_forget_job_removes_only_grants_in_its_range() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        fixture.change_topic("eventual", json!({"keep_key": "always"})).await;
        let (eu, us, t) = (fixture.url(0), fixture.us().instances[0].url(), &fixture.topic);
        // The instance in `us` learns of the topic's change asynchronously.
        wait_until("us decides keys of eu", Duration::from_secs(20), || async {
            check(&us, t, json!({"key": format!("eu:{}", uuid::Uuid::new_v4())})).await.is("first");
            let sides = fixture.in_us("SELECT count(*)::text FROM dedup.sides WHERE for_home = 'eu' AND $1::text <> ''").await;
            if sides == "1" { Ok(()) } else { Err(sides) }
        })
        .await;
        check(&us, t, json!({"key": "us:k"})).await.is("first");
        check(&eu, t, json!({"key": "us:l"})).await.is("first");
        fixture.wait_until_delivered().await;
        fixture.set_clocks(2).await;
        let from = fixture.in_us("SELECT to_jsonb(dedup.now() - interval '1 second') ->> 0 WHERE $1::text <> ''").await;
        check(&eu, t, json!({"key": "us:k"})).await.is("first");
        fixture.wait_until_delivered().await;

        let job = post(&eu, &format!("/v1/topics/{t}/forget-jobs"), json!({"from": from, "reason": "replay"})).await;
        assert_eq!(job.status, 202, "{job:?}");
        for region in ["eu", "us"] {
            let owner = fixture.testbed.region(region).postgres.connect("dedup_owner").await;
            assert!(owner.query_one("SELECT ended FROM dedup.job_step_v1(100)", &[]).await.unwrap().get::<_, bool>(0));
        }
        let sql = "SELECT (SELECT heard_pos FROM dedup.sides WHERE for_home = 'eu' AND $1::text <> '')::text";
        wait_until("us has followed the forget log of eu", Duration::from_secs(20), || async {
            if fixture.in_us(sql).await == "0" { Err("not yet".to_owned()) } else { Ok(()) }
        })
        .await;
        assert_eq!(fixture.decide_in_us("us:k", false).await, "duplicate");
        check(&eu, t, json!({"key": "us:l"})).await.is("duplicate");
        check(&eu, t, json!({"key": "us:k"})).await.is("first");
    });
}

#[test]
fn p5_a_claim_that_a_forget_job_restores_keeps_its_token() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        fixture.change_topic("available", json!({"keep_key": "always"})).await;
        let (eu, us, t) = (fixture.url(0), fixture.us().instances[0].url(), &fixture.topic);
        let request = json!({"key": "us:k", "request_id": "r", "lease_ms": 600_000});
        let loser = claim(&us, t, request.clone()).await.is("first");
        fixture.set_clocks(10).await;
        let from = fixture.in_us("SELECT to_jsonb(dedup.now() - interval '1 second') ->> 0 WHERE $1::text <> ''").await;
        fixture.disconnect_us().await;
        check(&eu, t, json!({"key": "us:k"})).await.is("first");
        fixture.recover().await;
        complete(&us, &loser.text("claim_token")).await.fails(409, "lease-lost");

        let job = post(&eu, &format!("/v1/topics/{t}/forget-jobs"), json!({"from": from, "reason": "replay"})).await;
        assert_eq!(job.status, 202, "{job:?}");
        assert_eq!(fixture.in_us("SELECT ended::text FROM dedup.job_step_v1(100) WHERE $1::text <> ''").await, "true");
        let fence = "SELECT fence FROM dedup.claim($1, 'us:k', request_id => 'r')";
        assert_eq!(fixture.in_us(fence).await, loser.text("fence"));
        assert_eq!(complete(&us, &loser.text("claim_token")).await.status, 200);
    });
}

#[test]
fn a_second_grant_of_one_region_is_listed_with_its_decider_however_old() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        fixture.change_topic("available", json!({"window_ms": 864_000_000})).await;
        fixture.disconnect_us().await;
        check(&fixture.url(0), &fixture.topic, json!({"key": "us:k"})).await.is("first");
        fixture.recover().await;
        fixture.change_topic("eventual", json!({"window_ms": 864_000_000})).await;
        fixture.set_clocks(9 * 86_400).await;
        fixture.trim_us().await;
        check(&fixture.url(0), &fixture.topic, json!({"key": "us:k"})).await.is("first");
        fixture.wait_until_delivered().await;
        assert_eq!(fixture.deciders("us:k").await, ["eu eu"]);
    });
}

#[test]
fn conflicts_outlast_the_window_and_the_longer_window_applies() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        fixture.disconnect_us().await;
        check(&eu_url, t, json!({"key": "us:short", "window_ms": 30_000})).await.is("first");
        check(&eu_url, t, json!({"key": "us:long"})).await.is("first");
        let short = "SELECT verdict FROM dedup.check($1, 'us:short', window_ms => 30000)";
        assert_eq!(fixture.in_us(short).await, "first");
        assert_eq!(fixture.in_us("SELECT verdict FROM dedup.check($1, 'us:long', window_ms => 600000)").await, "first");
        fixture.set_clocks(300).await;
        assert_eq!(fixture.in_us(short).await, "first");
        fixture.trim_us().await;
        fixture.recover().await;
        assert_eq!((fixture.deciders("us:short").await.len(), fixture.deciders("us:long").await.len()), (1, 1));
        fixture.set_clocks(3_600).await;
        assert_eq!(fixture.decide_in_us("us:long", false).await, "duplicate");

        // Once every journal has arrived, only the grant that still excludes others is kept.
        wait_until("earlier grants are removed", Duration::from_secs(40), || async {
            fixture.trim_us().await;
            let kept = fixture.in_us("SELECT count(*)::text FROM dedup.past_grants WHERE $1::text <> ''").await;
            if kept == "1" { Ok(()) } else { Err(kept) }
        })
        .await;
    });
}

#[test]
fn a_claim_that_lost_also_conflicts_with_the_next_grant() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        let winner = claim(&eu_url, t, json!({"key": "us:k"})).await.is("first");
        fixture.disconnect_us().await;
        claim(&eu_url, t, json!({"key": "us:k"})).await.is("first");
        fixture.recover().await;
        assert_eq!(release(&eu_url, &winner.text("claim_token")).await.status, 200);
        claim(&eu_url, t, json!({"key": "us:k"})).await.is("first");
        assert_eq!(fixture.deciders("us:k").await, ["us eu", "us eu"]);
    });
}

#[test]
fn forgetting_removes_the_key_from_conflicts() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        fixture.disconnect_us().await;
        for key in ["us:jane@example.org", "us:other"] {
            check(&eu_url, t, json!({"key": key})).await.is("first");
            assert_eq!(fixture.decide_in_us(key, false).await, "first");
        }
        fixture.recover().await;
        let keys = async || fixture.conflicts("").await.iter().map(|conflict| conflict["key"].clone()).collect::<Vec<_>>();
        let forget = json!({"key": "us:jane@example.org", "reason": "erasure"});
        assert_eq!(post(&eu_url, &format!("/v1/topics/{t}/records/forget"), forget).await.status, 200);
        assert_eq!(keys().await, [json!("us:other"), Value::Null]);
        let forgotten = post(&eu_url, &format!("/v1/topics/{t}/records/forget-all"), json!({"reason": "erasure"})).await;
        assert_eq!(forgotten.status, 200, "{forgotten:?}");
        assert_eq!(keys().await, [Value::Null, Value::Null]);
    });
}

#[test]
fn a_topic_is_not_reported_missing_while_a_home_cannot_be_read() {
    timed(async {
        let mut options = options(&["eu", "us"], 1);
        options.proxies = true;
        let testbed = Testbed::start(options).await.unwrap();
        let eu_url = testbed.region("eu").instances[0].url();
        get(&eu_url, "/v1/topics/new").await.fails(404, "topic-not-found");
        testbed.region("us").proxy.as_ref().unwrap().set_mode(Mode::LoseReplies);
        // The topic exists in both homes, and the instance can read only its own.
        let create = "SELECT dedup.put_topic_v3('new', 1, '00000000-0000-0000-0000-000000000001', 0, '{}', false, 60000, 1000, 1000, \
                      'open', NULL, -1, '{}', false, false, NULL, NULL, NULL, NULL)";
        for region in ["us", "eu"] {
            testbed.region(region).postgres.connect("dedup_owner").await.batch_execute(create).await.unwrap();
        }
        check(&eu_url, "new", json!({"key": "us:k"})).await.fails(503, "home-unavailable");
        check(&eu_url, "perhaps-only-in-us", json!({"key": "us:k"})).await.fails(503, "home-unavailable");
    });
}

#[test]
fn a_lapsed_claim_is_renewed_in_the_fallback_home() {
    run(async {
        let fixture = TwoRegions::with_instances("eventual", 1).await;
        let request = json!({"key": "us:k", "request_id": "R", "lease_ms": 5_000});
        let first = claim(&fixture.url(0), &fixture.topic, request.clone()).await.is("first");
        fixture.set_clocks(10).await;
        let renewed = claim(&fixture.url(0), &fixture.topic, request).await.is("first");
        assert_eq!((&renewed.body["replayed"], renewed.text("fence")), (&json!(true), first.text("fence")));
    });
}

#[test]
fn a_forget_does_not_overtake_a_delivery_that_has_not_committed() {
    run(async {
        let fixture = TwoRegions::with_instances("available", 1).await;
        let (delivery, operator) = (fixture.us().postgres.connect("dedup_owner").await, fixture.us().postgres.connect("dedup_owner").await);
        let deliver = "SELECT dedup.take_in_v1(home_id, secret_id, 'eu', ARRAY[json_build_object(
            'digest', md5('k'), 'fence', dedup.fence_base(), 'request_hash', 7, 'fingerprint', 0, 'meta', dedup.check_meta(),
            'first_seen_ms', dedup.now_ms(), 'ends_ms', dedup.now_ms(), 'expires_ms', dedup.now_ms() + 3600000,
            'topic', $1::text, 'grp', 'default')::text])::text FROM dedup.home";
        let forget = "SELECT removed FROM dedup.home, dedup.forget_v1(home_id, secret_id, md5('k')::uuid, 'test', $1, 'default', 'race', NULL, true)";
        delivery.batch_execute("BEGIN").await.unwrap();
        delivery.query_one(deliver, &[&fixture.topic]).await.unwrap();
        let error = operator.query_one(forget, &[&fixture.topic]).await.expect_err("the forget reported success, but the key will survive");
        assert_eq!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
        delivery.batch_execute("COMMIT").await.unwrap();
        assert!(operator.query_one(forget, &[&fixture.topic]).await.unwrap().get::<_, bool>(0));
    });
}
