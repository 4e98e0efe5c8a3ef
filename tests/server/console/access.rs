//! REST, the console and `/metrics` apply the same scopes, quotas and logging.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use reqwest::Method;
use serde_json::{Value, json};

use crate::console::pages::Visitor;
use crate::http::instance::caller;
use crate::machines::order;
use crate::support::api::{Reply, call, http, series};
use crate::support::harness::{options, run};

struct Deployment(Testbed);

impl Deployment {
    /// Two instances, the topics `mine` and `theirs`, and the machine `order`.
    async fn start() -> Self {
        let mut options = options(&["eu"], 2);
        options.extra_tables = [
            caller("admin", "role = \"admin\""),
            caller("mine", "role = \"operate\"\ntopics = [\"mine\", \"ma*\"]"),
            caller("slow", "role = \"use\"\nrequests_per_second = 2"),
            caller("few", "role = \"use\"\nkeys_per_second = 1"),
        ]
        .concat();
        let this = Self(Testbed::start(options).await.unwrap());
        for topic in ["mine", "theirs"] {
            this.admin(Method::PUT, &format!("/v1/topics/{topic}"), json!({"window_ms": 86_400_000, "on_failure": "hold"})).await;
        }
        this.admin(Method::PUT, "/v1/machines/order", order()).await;
        this
    }

    fn url(&self, n: usize) -> String {
        self.0.region("eu").instances[n].url()
    }

    async fn call(&self, name: &str, method: Method, path: &str, body: Value) -> Reply {
        let body = (!body.is_null()).then(|| body.to_string().into_bytes());
        call(method, &self.url(0), path, body, &[("authorization", &format!("Bearer {name}-token"))]).await.unwrap()
    }

    async fn admin(&self, method: Method, path: &str, body: Value) -> Reply {
        let reply = self.call("admin", method, path, body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply
    }

    async fn metrics(&self, name: &str) -> String {
        let request = http().get(format!("{}/metrics", self.url(0))).bearer_auth(format!("{name}-token"));
        request.send().await.unwrap().error_for_status().unwrap().text().await.unwrap()
    }

    async fn add_conflicts(&self, topic: &str, count: i32) {
        let sql = "INSERT INTO dedup.conflicts (found_ms, digest, topic, grp, key, sides) \
                   SELECT dedup.now_ms(), gen_random_uuid(), $1, 'default', 'eu:' || $1 || n, '[]' FROM generate_series(1, $2) n";
        self.0.region("eu").postgres.connect("dedup_owner").await.execute(sql, &[&topic, &count]).await.unwrap();
    }
}

#[test]
fn metrics_and_patterns_reveal_only_granted_topics_and_machines() {
    run(async {
        let eu = Deployment::start().await;
        for topic in ["mine", "theirs"] {
            eu.admin(Method::POST, &format!("/v1/topics/{topic}/checks"), json!({"key": "eu:1"})).await;
        }
        let pay = json!({"entity": "eu:1", "event": "pay", "event_id": "1"});
        eu.admin(Method::POST, "/v1/machines/order/events", pay.clone()).await;
        eu.call("mine", Method::POST, "/v1/machines/order/events", pay).await.fails(403, "topic-not-permitted");

        let (all, own) = (eu.metrics("admin").await, eu.metrics("mine").await);
        assert!(all.contains("topic=\"theirs\"") && all.contains("machine=\"order\""), "{all}");
        assert!(own.contains("topic=\"mine\"") && !own.contains("theirs") && !own.contains("order\""), "{own}");
    });
}

#[test]
fn lists_and_counts_are_filtered_before_paging() {
    run(async {
        let eu = Deployment::start().await;
        for (topic, count) in [("mine", 1), ("theirs", 120)] {
            eu.add_conflicts(topic, count).await;
            for n in 0..count.min(3) {
                let key = format!("eu:{n}");
                eu.admin(Method::POST, &format!("/v1/topics/{topic}/records/forget"), json!({"key": key, "reason": "test"})).await;
                eu.admin(Method::POST, &format!("/v1/topics/{topic}/claims"), json!({"key": key, "lease_ms": 1_000})).await;
            }
        }
        for (path, list, count) in [("/v1/conflicts?limit=2", "conflicts", 1), ("/v1/audit?limit=3", "entries", 2)] {
            let page = eu.call("mine", Method::GET, path, Value::Null).await.body;
            let topics: Vec<&Value> = page[list].as_array().unwrap().iter().map(|entry| &entry["topic"]).collect();
            assert_eq!((topics, &page["next_cursor"]), (vec![&json!("mine"); count], &Value::Null), "{page}");
        }
        for (name, conflicts, claims) in
            [("admin", "121 keys of home eu", "4 claims in doubt in home eu"), ("mine", ">1 key of home eu", "1 claim in doubt in home eu")]
        {
            let visitor = Visitor::signed_in(&eu.url(0), &format!("{name}-token")).await;
            wait_until("the overview counts them", Duration::from_secs(40), || async {
                let html = visitor.open("/console/live").await.html;
                if html.contains(conflicts) && html.contains(claims) { Ok(()) } else { Err(html) }
            })
            .await;
        }
        Visitor::signed_in(&eu.url(0), "mine-token").await.open("/console/conflicts").await.has("eu:mine1").lacks("theirs");
    });
}

#[test]
fn conflicts_are_acknowledged_in_bulk_within_the_callers_topics() {
    run(async {
        let eu = Deployment::start().await;
        eu.add_conflicts("theirs", 1).await;
        eu.add_conflicts("mine", 10_005).await;
        let acknowledge = async |body: Value| eu.call("mine", Method::POST, "/v1/conflicts/acknowledge", body).await;
        let result = |acknowledged: u32, more: bool, not_found: &[&str]| json!({"acknowledged": acknowledged, "more": more, "not_found": not_found, "incomplete": []});
        let owner = eu.0.region("eu").postgres.connect("dedup_owner").await;
        let counted =
            async || owner.query_one("SELECT conflicts FROM dedup.fallback_states_v1() LIMIT 1", &[]).await.unwrap().get::<_, i64>(0);
        assert_eq!(counted().await, 10_000, "the count that runs every second is capped");

        assert_eq!(acknowledge(json!({"ids": ["eu-1", "eu-2", "eu-3", "x"]})).await.body, result(2, false, &["x", "eu-1"]));
        acknowledge(json!({"topic": "theirs"})).await.fails(403, "topic-not-permitted");
        acknowledge(json!({})).await.fails(400, "invalid-field");
        eu.call("admin", Method::POST, "/v1/conflicts/acknowledge", json!({"topic": "typo"})).await.fails(404, "topic-not-found");
        assert_eq!(acknowledge(json!({"topic": "mine", "before": "2020-01-01T00:00:00Z"})).await.body, result(0, false, &[]));
        assert_eq!(acknowledge(json!({"topic": "mine", "note": "seen"})).await.body, result(10_000, true, &[]));
        assert_eq!(acknowledge(json!({"topic": "mine"})).await.body, result(3, false, &[]));
        assert_eq!(counted().await, 1);

        // The open conflict is the oldest row, and does not keep the others from being removed.
        let trim = "SELECT dedup.trim_logs_v1(86400000, -60000, 86400000, 1)";
        owner.batch_execute("DELETE FROM dedup.audit").await.unwrap();
        assert_eq!(owner.query_one(trim, &[]).await.unwrap().get::<_, i32>(0), 1);
    });
}

#[test]
fn the_console_and_issued_keys_count_against_quotas() {
    run(async {
        let eu = Deployment::start().await;
        let visitor = Visitor::signed_in(&eu.url(0), "slow-token").await;
        let mut rejected = 0;
        for _ in 0..100 {
            rejected += u32::from(visitor.open("/console/key").await.status == 429);
        }
        assert!(rejected > 50, "{rejected}");
        assert_eq!(Visitor::new(&eu.url(0)).send("/console/sign-in", &[("token", "wrong")], &[]).await.status, 401);
        let metrics = eu.metrics("admin").await;
        assert_eq!(series(&metrics, "dedup_refused_calls_total", &["code=\"quota-exceeded\""]), f64::from(rejected));
        assert_eq!(series(&metrics, "dedup_refused_calls_total", &["code=\"unauthenticated\""]), 1.0);

        eu.admin(Method::PUT, "/v1/topics/issued", json!({"window_ms": 86_400_000, "keys": "issued"})).await;
        let issue = async || eu.call("few", Method::POST, "/v1/topics/issued/tokens", json!({"count": 1_000})).await;
        assert_eq!(issue().await.status, 201);
        issue().await.fails(429, "quota-exceeded");
    });
}

#[test]
fn signing_out_ends_the_cookie_on_every_instance() {
    run(async {
        let eu = Deployment::start().await;
        let (leaving, staying) = (Visitor::signed_in(&eu.url(0), "mine-token").await, Visitor::signed_in(&eu.url(0), "mine-token").await);
        assert_eq!(leaving.post("/console/sign-out", &[]).await.status, 303);
        for n in 0..2 {
            let status = async |cookie: &str| Visitor { url: eu.url(n), cookie: cookie.to_owned() }.open("/console/key").await.status;
            assert_eq!(status(&leaving.cookie).await, 401);
            assert_eq!(status(&leaving.cookie.replacen('=', "=0", 1)).await, 401, "the same expiry time with a leading zero");
            assert_eq!(status(&staying.cookie).await, 200);
        }
    });
}

#[test]
fn deployment_statistics_cover_only_the_callers_topics() {
    run(async {
        let eu = Deployment::start().await;
        for topic in ["mine", "theirs", "theirs"] {
            eu.admin(Method::POST, &format!("/v1/topics/{topic}/checks"), json!({"key": "eu:1"})).await;
        }
        Visitor::signed_in(&eu.url(0), "admin-token").await.wait_for_overview(&["theirs", "33.3%"]).await;
        let visitor = Visitor::signed_in(&eu.url(0), "mine-token").await;
        visitor.wait_for_overview(&["topic=mine"]).await.lacks("theirs").lacks("33.3");
        visitor.open("/console/hour").await.has(",[1,0]]").lacks("[2,1]");
        for path in ["/console", "/console/live", "/console/hour"] {
            assert_eq!(visitor.open(&format!("{path}?topic=theirs")).await.status, 403);
        }
        let body = eu.call("mine", Method::GET, "/v1/stats?period=24h", Value::Null).await.body;
        let region = &body["regions"][0];
        assert_eq!([&region["first"], &region["duplicate"], &region["history"][0]["first"]], [1, 0, 1], "{body}");
        assert!(!body.to_string().contains("theirs"), "{body}");
        eu.call("mine", Method::GET, "/v1/stats?period=24h&topic=theirs", Value::Null).await.fails(403, "topic-not-permitted");
    });
}
