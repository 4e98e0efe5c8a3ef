//! Links and searches lead to the right page, or say why they cannot.

use std::time::{Duration, UNIX_EPOCH};

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;

use crate::console::pages::Visitor;
use crate::http::authentication::callers;
use crate::support::api::{check, claim, complete, post, put, release_as, topic, topic_with};
use crate::support::harness::{options, run, url};

#[test]
fn sign_in_returns_to_the_requested_page_with_its_filters() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.extra_tables = callers();
        let testbed = Testbed::start(options).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let (anonymous, operator) = (Visitor::new(&url), Visitor::signed_in(&url, "operate-token").await);
        for path in ["/console/claims?state=in_doubt&note=a%20b", "/console/conflicts?open=true", "/console/audit", "/console?period=1h"] {
            let marker = if path.contains('?') { '&' } else { '?' };
            let next = anonymous.open(&format!("{path}{marker}again")).await.field("next").replace("&amp;", "&");
            let signed_in = anonymous.send("/console/sign-in", &[("token", "operate-token"), ("next", &next)], &[]).await;
            assert_eq!(signed_in.header("location"), format!("{path}{marker}signed-in"));
            assert_eq!(operator.open(signed_in.header("location")).await.status, 200);
        }
        for next in ["/console/claims.evil.example", "/console/../v1/topics", "https://evil.example/console"] {
            let signed_in = anonymous.send("/console/sign-in", &[("token", "operate-token"), ("next", next)], &[]).await;
            assert_eq!(signed_in.header("location"), "/console?signed-in");
        }
    });
}

#[test]
fn a_mistyped_address_is_explained_and_an_added_parameter_is_ignored() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let t = topic(&visitor.url, "console-typo").await;
        for page in ["", "/claims", "/conflicts", "/topics", "/audit"] {
            assert_eq!(visitor.open(&format!("/console{page}?topic=paymnets")).await.has("No such topic: paymnets").status, 404);
            assert_eq!(visitor.open(&format!("/console{page}?topic={t}&utm_source=x")).await.has(&t).status, 200);
        }
        visitor.open("/console?region=mars").await.has("No such region: mars");
        assert_eq!(visitor.open("/console/topics/?topic=a").await.header("location"), "/console/topics?topic=a");
        assert_eq!(visitor.open("/console/topcis").await.has("<h1>Not found</h1>").status, 404);
        for topic in ["", t.as_str()] {
            visitor.find(topic, "eu:with-space ").await.has("ends with white space");
        }
        visitor.open("/console/runbook").await.has("id=\"deduphomeunreachable\"").lacks(".md\"");
    });
}

#[test]
fn the_console_on_the_admin_listener_has_the_page_that_it_links_to() {
    run(async {
        let port = dedup_testbed::free_port().unwrap();
        let mut options = options(&["eu"], 1);
        options.extra_config = format!("admin_listen = \"127.0.0.1:{port}\"");
        let testbed = Testbed::start(options).await.unwrap();
        let admin = Visitor::new(&format!("http://127.0.0.1:{port}"));
        admin.wait_for_overview(&["href=\"/docs\""]).await;
        assert_eq!(admin.open("/openapi.json").await.status, 200);
        assert!(admin.open("/docs").await.status < 400);
        assert_eq!(Visitor::new(&testbed.region("eu").instances[0].url()).open("/console").await.status, 404);
    });
}

#[test]
fn a_search_shows_each_records_own_state_and_who_forgot_a_key() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let (failed, lapsed) = (topic(&visitor.url, "console-failed").await, topic(&visitor.url, "console-lapsed").await);
        let key = format!("eu:{failed}");
        let first = claim(&visitor.url, &failed, json!({"key": key, "group": "billing"})).await.is("first");
        post(&visitor.url, "/v1/claims/complete", json!({"claim_token": first.text("claim_token"), "outcome": "failed"})).await;
        claim(&visitor.url, &lapsed, json!({"key": key, "lease_ms": 1_000})).await.is("first");
        wait_until("the lease expires", Duration::from_secs(40), || async {
            let page = visitor.find("", &key).await;
            if page.has("mark bad\">Failed permanently<").html.contains("mark bad\">Lease expired<") { Ok(()) } else { Err(page.html) }
        })
        .await;

        let key = format!("{key}-forgotten");
        check(&visitor.url, &failed, json!({"key": key, "group": "billing"})).await.is("first");
        let forget = json!({"key": key, "group": "billing", "reason": "asked by support"});
        assert_eq!(post(&visitor.url, &format!("/v1/topics/{failed}/records/forget"), forget).await.status, 200);
        for topic in ["", failed.as_str()] {
            visitor.find(topic, &key).await.has("forgot it").has("asked by support").has("<bdi>billing</bdi>").lacks("never seen");
        }
        visitor.open(&format!("/console/audit?topic={failed}")).await.has("forgot a key");
        visitor.open(&format!("/console/audit?topic={lapsed}")).await.has(&format!("created the topic {lapsed}")).lacks("forgot a key");
    });
}

#[test]
fn a_keys_page_says_that_earlier_attempts_are_not_kept() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let t = topic_with(&visitor.url, "console-attempts", json!({"window_ms": 604_800_000})).await;
        release_as(&visitor.url, &claim(&visitor.url, &t, json!({"key": "eu:k"})).await.is("first"), "failed").await;
        complete(&visitor.url, &claim(&visitor.url, &t, json!({"key": "eu:k"})).await.is("first").text("claim_token")).await;
        visitor.find(&t, "eu:k").await.has("This was attempt 2").has("does not keep the times and errors of earlier").has("(in 7 days)");
    });
}

#[test]
fn an_entitys_page_has_its_event_ids_times_and_whole_definition() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let machine = format!("console-{:08x}", rand::random::<u32>());
        let definition = json!({"initial": "created", "final": ["cancelled"], "window_ms": 216_000_000, "order": "event_time",
            "transitions": {"created": {"cancel": "cancelled", "pay": "paid"}, "paid": {"cancel": "cancelled"}},
            "compensate": {"cancelled": {"pay": "refund"}}, "pinned_region": "us"});
        let created = put(&visitor.url, &format!("/v1/machines/{machine}"), definition).await;
        assert_eq!(created.status, 200, "{created:?}");
        let event =
            json!({"entity": "order-1", "event": "pay", "event_id": "evt-7", "occurred_at": UNIX_EPOCH.elapsed().unwrap().as_millis()});
        assert_eq!(post(&visitor.url, &format!("/v1/machines/{machine}/events"), event).await.verdict(), "applied");
        let page = visitor.post("/console/machines", &[("machine", &machine), ("entity", "order-1")]).await;
        page.has("<bdi>evt-7</bdi> · occurred 20").has(" · recorded 20").has("placeholder=\"order-1\"");
        page.has("<b>refund</b>").has("by the time at which they occurred").has("2 days 12 h").has("<dd>us</dd>");
        page.has(&format!("href=\"/console/machines#machine={machine}&amp;entity=order-1\""));
    });
}
