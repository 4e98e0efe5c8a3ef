//! Forgetting a single key, in the home and in every cache (P6), and looking a key up.

use std::time::Duration;

use dedup_testbed::{Service, Testbed, wait_until};
use serde_json::json;

use crate::support::api::{check, claim, complete, post, topic};
use crate::support::harness::{options, run, shared, timed, url};

/// A forgotten key is `first` again on every instance of every region, even if all caches contained it.
#[test]
fn a_forgotten_key_is_first_again_everywhere() {
    timed(async {
        // With the shared servers' long timeouts, the forget call itself would wait for a slow instance.
        let testbed = Testbed::start(options(&["eu", "us"], 2)).await.unwrap();
        let urls: Vec<String> = testbed.regions().iter().flat_map(|region| &region.instances).map(Service::url).collect();
        let t = topic(&urls[0], "forget").await;
        for round in 0..urls.len() * 2 {
            let key = format!("eu:{round}");
            check(&urls[0], &t, json!({"key": key})).await.is("first");
            for _ in 0..2 {
                for url in &urls {
                    check(url, &t, json!({"key": key})).await.is("duplicate");
                }
            }
            let forgotten = post(&urls[round % 4], &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await;
            assert_eq!((forgotten.status, forgotten.body["removed"].clone()), (200, json!(true)), "{forgotten:?}");
            // The instance that served the forget knows at once. The rounds take turns in which other instance gets the next check.
            let other = &urls[(round + 1) % 4];
            wait_until("the other instance invalidates its caches", Duration::from_secs(30), || async {
                let r = post(other, &format!("/v1/topics/{t}/records/lookup"), json!({"key": key})).await;
                let is_cached = r.body["caches"].as_array().unwrap().iter().any(|c| c["state"] == "believed");
                if is_cached { Err(format!("{r:?}")) } else { Ok(()) }
            })
            .await;
            check(other, &t, json!({"key": key})).await.is("first");
            let again =
                post(other, &format!("/v1/topics/{t}/records/forget"), json!({"key": format!("{key}-never"), "reason": "test"})).await;
            assert_eq!((again.status, again.body["removed"].clone()), (200, json!(false)));
        }
        // Without notifications, an instance would read the log only with its next heartbeat, and most forgets would be `pending`.
        wait_until("five forgets in a row reach every region", Duration::from_secs(120), || async {
            for _ in 0..5 {
                let key = format!("eu:{:016x}", rand::random::<u64>());
                check(&urls[0], &t, json!({"key": key})).await.is("first");
                let forgotten = post(&urls[0], &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await;
                if forgotten.body["regions"] != json!({"eu": "done", "us": "done"}) {
                    return Err(format!("{forgotten:?}"));
                }
            }
            Ok(())
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

/// The token of a forgotten claim gets `lease-lost` with the state `forgotten`. A forget requires a reason, which is audited.
#[test]
fn a_forget_invalidates_the_claim_token_and_is_audited() {
    run(async {
        let url = url("us", 0).await;
        let t = topic(&url, "audit").await;
        let first = claim(&url, &t, json!({"key": "us:k", "lease_ms": 600_000})).await.is("first");
        let path = format!("/v1/topics/{t}/records/forget");
        post(&url, &path, json!({"key": "us:k"})).await.fails(400, "invalid-field");
        post(&url, &path, json!({"key": "us:k", "reason": " "})).await.fails(400, "invalid-field");
        assert_eq!(
            post(&url, &path, json!({"key": "us:k", "reason": "customer asked", "force": true, "fence": first.body["fence"]})).await.body["removed"],
            json!(true)
        );
        assert_eq!(complete(&url, &first.text("claim_token")).await.fails(409, "lease-lost").text("state"), "forgotten");
        let next = claim(&url, &t, json!({"key": "us:k"})).await.is("first");
        assert_eq!(next.body["attempt"], json!(1));
        assert!(next.text("fence") > first.text("fence"));
        let owner = shared().await.region("us").postgres.connect("dedup_owner").await;
        let row = owner.query_one("SELECT actor, action, reason, grp FROM dedup.audit WHERE topic = $1", &[&t]).await.unwrap();
        let row: [String; 4] = [row.get(0), row.get(1), row.get(2), row.get(3)];
        assert_eq!(row, ["anonymous", "forget", "customer asked", "default"]);
    });
}

/// `lookup` shows the key's state in each tier, and does not claim the key.
#[test]
fn a_lookup_shows_each_tier_and_claims_nothing() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "lookup").await;
        let path = format!("/v1/topics/{t}/records/lookup");
        let lookup = || post(&url, &path, json!({"key": "eu:k"}));
        assert_eq!(lookup().await.body["home"]["state"], json!("absent"));
        let first = claim(&url, &t, json!({"key": "eu:k", "owner": "w", "fingerprint": "f"})).await.is("first");
        let open = lookup().await.body;
        assert_eq!((open["home"]["state"].clone(), open["home"]["record"]["owner"].clone()), (json!("in_progress"), json!("w")));
        assert_eq!(open["home"]["record"]["fence"], first.body["fence"]);
        assert!(open["caches"].as_array().unwrap().iter().all(|c| c["state"] == "absent"), "{open}");
        complete(&url, &first.text("claim_token")).await;
        let done = lookup().await.body;
        assert_eq!((done["home"]["state"].clone(), done["caches"][0]["state"].clone()), (json!("done"), json!("believed")));
        claim(&url, &t, json!({"key": "eu:k", "request_id": "x"})).await.is("duplicate");
    });
}
