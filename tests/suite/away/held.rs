//! Held work in a fallback home, and retries whose outcome is unknown.

use dedup_testbed::{Mode, Odds};
use serde_json::json;

use super::{Cut, exact, provisional};
use crate::api::{check, claim, complete, post, post_within};
use crate::harness::{run, timed};
use crate::held::{HOUR_MS, assert_index_matches_records, held_keys, hold};

#[test]
fn a_key_stays_held_through_an_outage_that_outlasts_its_window() {
    run(async {
        let cut = Cut::with_instances("available", 1).await;
        cut.change_topic("available", json!({"on_failure": "hold", "window_ms": HOUR_MS})).await;
        let (url, topic) = (cut.url(0), &cut.topic);
        cut.cut().await;
        for key in ["us:failed", "us:resolved"] {
            hold(&url, topic, key).await;
        }
        let token = claim(&url, topic, json!({"key": "us:crashed"})).await.is("first").text("claim_token");
        cut.set_clocks(7200).await;
        for key in ["us:failed", "us:crashed"] {
            provisional(claim(&url, topic, json!({"key": key})).await, "in_doubt");
        }
        let batch = json!({"as": "succeeded", "reason": "charged", "items": [{"key": "us:resolved"}]});
        let resolved = post(&url, &format!("/v1/topics/{topic}/records/resolve/batch"), batch).await;
        assert_eq!(resolved.body["results"][0]["status"], "resolved", "{resolved:?}");

        cut.recover().await;
        assert_eq!(held_keys(&url, topic).await, ["us:crashed", "us:failed"]);
        assert_eq!(cut.there("us:crashed", true).await, "in_doubt");
        assert_eq!(complete(&url, &token).await.body["state"], "done");
        cut.set_clocks(7200 + 3000).await;
        for (key, verdict) in [("us:failed", "in_doubt"), ("us:resolved", "duplicate"), ("us:crashed", "duplicate")] {
            assert_eq!(cut.there(key, true).await, verdict, "{key}");
        }
        for home in cut.testbed.regions() {
            assert_index_matches_records(home).await;
        }
    });
}

#[test]
fn a_retry_with_an_unknown_outcome_waits_for_the_grant_of_its_own_region() {
    timed(async {
        let cut = Cut::with_instances("available", 1).await;
        let (url, topic) = (cut.url(0), &cut.topic);
        exact(check(&url, topic, json!({"key": "us:first-use"})).await, "first");
        // The request reaches the home, which is then cut off before it can commit.
        let home = cut.us().postgres.connect("dedup_owner").await;
        home.batch_execute("BEGIN; LOCK TABLE dedup.claims").await.unwrap();
        cut.line().set_odds(Odds::NO_COMMIT_REPLIES);
        let retried = json!({"key": "us:k", "request_id": "retried"});
        let path = format!("/v1/topics/{topic}/checks");
        post_within(500, &url, &path, retried.clone()).await.fails(503, "claim-outcome-unknown");
        cut.line().set_odds(Odds::default());
        cut.cut().await;
        let end_sessions = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'dedup_svc'";
        cut.us().postgres.connect("postgres").await.batch_execute(end_sessions).await.unwrap();
        home.batch_execute("ROLLBACK").await.unwrap();
        provisional(check(&url, topic, json!({"key": "us:k", "request_id": "other"})).await, "first");

        // The home is reachable again, but cannot take in the journal yet.
        home.batch_execute("BEGIN; LOCK TABLE dedup.taken IN SHARE MODE").await.unwrap();
        cut.line().set_mode(Mode::Pass);
        crate::api::wait_for_homes(&url).await;
        check(&url, topic, retried.clone()).await.fails(503, "claim-outcome-unknown");
        home.batch_execute("ROLLBACK").await.unwrap();
        cut.settled().await;
        exact(check(&url, topic, retried).await, "duplicate");
        assert_eq!(cut.conflicts("").await.len(), 0);
    });
}
