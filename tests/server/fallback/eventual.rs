//! With `consistency: eventual`, the caller's region always decides without a cross-region round trip, and delivers its grants to the
//! key's home later.

use std::time::Duration;

use dedup_testbed::{Mode, wait_until};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{TwoRegions, exact, policy, provisional};
use crate::support::api::{Reply, check, claim, complete, get, post, post_within, put, release, topic_with, wait_for_homes};
use crate::support::harness::{repetitions, run};

/// Shorter than a round trip over the link, which takes twice [`ONE_WAY`].
const DEADLINE_MS: u64 = 3800;
const ONE_WAY: Duration = Duration::from_secs(2);

/// Sends a request whose deadline is too short for a cross-region round trip.
async fn post_with_short_deadline(url: &str, topic: &str, path: &str, body: Value) -> Reply {
    post_within(DEADLINE_MS, url, &format!("/v1/topics/{topic}/{path}"), body).await
}

/// P1, P4, P5: all instances of a region decide another region's keys consistently, without a round trip to it. That covers claims,
/// results, releases, extensions, batches, issued keys and late messages. The grants soon reach the key's home, and their duplicates
/// are still recognized locally after that.
#[test]
fn a_region_decides_locally_and_delivers_its_grants_later() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, other, us_url, t) = (fixture.url(0), fixture.url(1), fixture.us().instances[0].url(), &fixture.topic);
        let issued = topic_with(&eu_url, "issued", json!({"window_ms": 86_400_000, "consistency": "eventual", "keys": "issued"})).await;
        let strong = topic_with(&eu_url, "strong", json!({"window_ms": 86_400_000})).await;
        let token = post(&eu_url, &format!("/v1/topics/{issued}/tokens"), json!({"region": "us"})).await.body["tokens"][0]["key"].clone();
        fixture.link().set_delay(ONE_WAY);
        assert_eq!(post_with_short_deadline(&eu_url, &strong, "checks", json!({"key": "us:far"})).await.status, 503);

        exact(post_with_short_deadline(&eu_url, t, "checks", json!({"key": "eu:own"})).await, "first");
        let requests = (0..40).map(|n| {
            let url = fixture.url(n % 2);
            async move { post_with_short_deadline(&url, t, "claims", json!({"key": "us:race", "request_id": format!("r{n}")})).await }
        });
        let replies = join_all(requests).await;
        let firsts: Vec<&Reply> = replies.iter().filter(|a| a.verdict() == "first").collect();
        assert_eq!((firsts.len(), replies.iter().filter(|a| a.verdict() == "in_progress").count()), (1, 39), "{replies:?}");
        let result =
            json!({"claim_token": firsts[0].text("claim_token"), "outcome": "succeeded", "result": {"status": 201, "body": "made"}});
        assert_eq!(post(&other, "/v1/claims/complete", result.clone()).await.body["state"], "done");
        let duplicate = provisional(post_with_short_deadline(&eu_url, t, "claims", json!({"key": "us:race"})).await, "duplicate");
        assert_eq!(duplicate.body["result"]["body"], "made");
        let first = provisional(post_with_short_deadline(&eu_url, t, "claims", json!({"key": "us:back"})).await, "first");
        assert_eq!(release(&other, &first.text("claim_token")).await.body["state"], "released");
        let second = provisional(post_with_short_deadline(&other, t, "claims", json!({"key": "us:back"})).await, "first");
        assert_eq!(second.body["attempt"], 2);
        let open = second.text("claim_token");
        assert_eq!(
            post(&eu_url, "/v1/claims/extend", json!({"claim_token": open, "lease_ms": 600_000})).await.body["state"],
            "in_progress"
        );
        let batch = json!({"items": [{"key": "us:b1"}, {"key": "eu:b2"}, {"key": "us:race"}, {"key": "us:b1"}]});
        let batch = post_with_short_deadline(&eu_url, t, "checks/batch", batch).await;
        let text = |r: &Value, field: &str| r[field].as_str().unwrap().to_owned();
        let verdicts: Vec<_> =
            batch.body["results"].as_array().unwrap().iter().map(|r| (text(r, "verdict"), text(r, "certainty"))).collect();
        let expected = [("first", "provisional"), ("first", "exact"), ("duplicate", "provisional"), ("duplicate", "provisional")];
        assert_eq!(verdicts, expected.map(|(verdict, certainty)| (verdict.to_owned(), certainty.to_owned())));
        provisional(
            post_with_short_deadline(&eu_url, t, "checks", json!({"key": "us:late", "sent_at": "2020-01-01T00:00:00Z"})).await,
            "outside_window",
        );
        provisional(post_with_short_deadline(&eu_url, &issued, "checks", json!({"key": token})).await, "first");
        provisional(post_with_short_deadline(&other, &issued, "checks", json!({"key": token})).await, "duplicate");
        post_with_short_deadline(&eu_url, &issued, "checks", json!({"key": "us:made-up"})).await.fails(422, "token-unknown");

        // Every grant is delivered except the open claim, which is finished in the region that granted it.
        fixture.link().set_delay(Duration::ZERO);
        let journal = fixture.testbed.region("eu").postgres.connect("dedup_owner").await;
        wait_until("the finished grants are delivered", Duration::from_secs(60), || async {
            let left: i64 = journal.query_one("SELECT count(*) FROM dedup.journal", &[]).await.unwrap().get(0);
            if left == 1 { Ok(()) } else { Err(format!("the journal has {left} entries instead of 1")) }
        })
        .await;
        wait_for_homes(&us_url).await;
        let duplicate = exact(claim(&us_url, t, json!({"key": "us:race"})).await, "duplicate");
        assert_eq!(duplicate.body["result"], json!({"status": 201, "headers": {}, "body": "made"}));
        exact(check(&us_url, t, json!({"key": "us:b1"})).await, "duplicate");
        exact(check(&us_url, &issued, json!({"key": token})).await, "duplicate");
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        for url in [&eu_url, &other] {
            provisional(post_with_short_deadline(url, t, "checks", json!({"key": "us:race"})).await, "duplicate");
            provisional(post_with_short_deadline(url, t, "checks", json!({"key": "us:b1"})).await, "duplicate");
        }
        provisional(post_with_short_deadline(&eu_url, t, "checks", json!({"key": "us:cut"})).await, "first");
        provisional(post_with_short_deadline(&other, t, "checks", json!({"key": "us:cut"})).await, "duplicate");
        assert_eq!(post(&other, "/v1/claims/complete", result).await.body["replayed"], true);
        assert_eq!(complete(&other, &open).await.body["state"], "done");
        complete(&eu_url, &first.text("claim_token")).await.fails(409, "lease-lost");
        let lookup = post(&eu_url, &format!("/v1/topics/{t}/records/lookup"), json!({"key": "us:back"})).await;
        assert_eq!((&lookup.body["home"]["state"], &lookup.body["home"]["decided_in"]), (&json!("done"), &json!("eu")), "{lookup:?}");
        fixture.reconnect_us().await;
        fixture.wait_until_reconciled().await;
        exact(check(&us_url, t, json!({"key": "us:back"})).await, "duplicate");
        assert_eq!(fixture.conflicts("").await, Vec::<Value>::new());

        // A grant by the key's home becomes a conflict when the other grant arrives.
        exact(check(&us_url, t, json!({"key": "us:both"})).await, "first");
        provisional(check(&eu_url, t, json!({"key": "us:both"})).await, "first");
        fixture.wait_until_reconciled().await;
        let found = fixture.conflicts("").await;
        assert_eq!((found.len(), &found[0]["key"], &found[0]["sides"][0]["decided_in"]), (1, &json!("us:both"), &json!("us")), "{found:?}");
        let hold = json!({"window_ms": 86_400_000, "consistency": "eventual", "on_failure": "hold"});
        put(&eu_url, "/v1/topics/held", hold).await.fails(400, "invalid-field");
        fixture.testbed.stop().await.unwrap();
    });
}

/// A forget removes a key from every home, even while its grant is being delivered, and even if another region receives the request.
/// The key is then `first` exactly once more.
#[test]
fn slow_a_forget_also_removes_the_key_from_the_fallback_home() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, other, us_url, t) = (fixture.url(0), fixture.url(1), fixture.us().instances[0].url(), &fixture.topic);
        fixture.link().set_delay(Duration::from_millis(40));
        let forget = async |url: &str, key: &str| {
            let path = format!("/v1/topics/{t}/records/forget");
            let forgotten = post(url, &path, json!({"key": key, "reason": "again"})).await;
            assert_eq!(forgotten.status, 200, "{forgotten:?}");
            forgotten.body
        };
        for n in 0..repetitions(6) {
            let key = format!("us:{n}");
            provisional(check(&eu_url, t, json!({"key": key})).await, "first");
            // The random delay makes some forgets coincide with the delivery.
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..400))).await;
            assert_eq!(forget(&eu_url, &key).await["removed"], true);
            provisional(check(&other, t, json!({"key": key})).await, "first");
            provisional(check(&eu_url, t, json!({"key": key})).await, "duplicate");
        }
        fixture.wait_until_reconciled().await;
        // Over a slow link, a region's confirmation arrives late, and each retry is a new forget.
        fixture.link().set_delay(Duration::ZERO);
        for n in 0..repetitions(6) {
            let key = format!("us:{n}");
            provisional(check(&eu_url, t, json!({"key": key})).await, "duplicate");
            wait_until("all regions have applied the forget", Duration::from_secs(20), || async {
                let forgotten = forget(&us_url, &key).await;
                if forgotten["regions"]["eu"] == "done" { Ok(()) } else { Err(forgotten.to_string()) }
            })
            .await;
            provisional(check(&eu_url, t, json!({"key": key})).await, "first");
            provisional(check(&other, t, json!({"key": key})).await, "duplicate");
        }
        fixture.wait_until_reconciled().await;
        assert_eq!(fixture.conflicts("").await, Vec::<Value>::new());

        // The two grants of a forgotten key do not conflict with a later grant.
        exact(claim(&us_url, t, json!({"key": "us:twice"})).await, "first");
        provisional(check(&eu_url, t, json!({"key": "us:twice"})).await, "first");
        fixture.wait_until_reconciled().await;
        assert_eq!(fixture.conflicts("").await.len(), 1);
        wait_until("all regions have applied the forget", Duration::from_secs(20), || async {
            let forgotten = forget(&us_url, "us:twice").await;
            if forgotten["regions"]["eu"] == "done" { Ok(()) } else { Err(forgotten.to_string()) }
        })
        .await;
        provisional(check(&eu_url, t, json!({"key": "us:twice"})).await, "first");
        fixture.wait_until_reconciled().await;
        assert_eq!(fixture.conflicts("").await.len(), 1);
        fixture.testbed.stop().await.unwrap();
    });
}

/// P3: a forget that fails because the key's home is unreachable removes nothing from that home, although homes follow each other's
/// forget logs.
#[test]
fn a_forget_that_never_reached_the_home_removes_nothing_from_it() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, us_url, t) = (fixture.url(0), fixture.us().instances[0].url(), &fixture.topic);
        // Make each home a fallback for the other, so that each follows the other's forget log.
        provisional(check(&eu_url, t, json!({"key": "us:known"})).await, "first");
        wait_until("the other region also decides locally", Duration::from_secs(20), || async {
            let reply = check(&us_url, t, json!({"key": format!("eu:{}", rand::random::<u32>())})).await;
            if reply.body["certainty"] == "provisional" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        fixture.wait_until_reconciled().await;
        exact(check(&us_url, t, json!({"key": "us:theirs"})).await, "first");
        exact(check(&eu_url, t, json!({"key": "eu:ours"})).await, "first");
        let forget =
            async |key: &str| post(&eu_url, &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "away"})).await;
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        wait_until("the home is unreachable", Duration::from_secs(20), || async {
            let reply = forget("us:theirs").await;
            if reply.code() == "home-unavailable" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        forget("us:known").await.fails(503, "home-unavailable");
        fixture.reconnect_us().await;
        fixture.wait_until_reconciled().await;
        // Once `us` confirms a later forget, it has read the log up to that entry.
        wait_until("all regions have applied the forget", Duration::from_secs(20), || async {
            let reply = forget("eu:ours").await;
            if reply.body["regions"]["us"] == "done" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        exact(check(&us_url, t, json!({"key": "us:theirs"})).await, "duplicate");
        exact(check(&us_url, t, json!({"key": "us:known"})).await, "duplicate");
        fixture.testbed.stop().await.unwrap();
    });
}

/// A topic's `consistency` changes while the journal has entries. Every grant stays valid in the region that made it, and reaches the
/// key's home without a conflict.
#[test]
fn slow_consistency_may_change_while_the_journal_has_entries() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, other, us_url, t) = (fixture.url(0), fixture.url(1), fixture.us().instances[0].url(), &fixture.topic);
        let change = async |consistency: &str| {
            let changed = put(&eu_url, &format!("/v1/topics/{t}"), policy(consistency)).await;
            assert!(changed.status == 200 || changed.status == 202, "{changed:?}");
            wait_until("the other instance knows", Duration::from_secs(30), || async {
                let topic = get(&other, &format!("/v1/topics/{t}")).await;
                if topic.body["consistency"] == consistency { Ok(()) } else { Err(format!("{topic:?}")) }
            })
            .await;
        };
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        let items: Vec<Value> = (0..500).map(|n| json!({"key": format!("us:{n}")})).collect();
        let batch = json!({"detail": "verdict", "items": items});
        let counts = async |url: &str| post(url, &format!("/v1/topics/{t}/checks/batch"), batch.clone()).await.body["counts"].clone();
        assert_eq!(counts(&eu_url).await, json!({"first": 500}));
        let open = provisional(claim(&eu_url, t, json!({"key": "us:open"})).await, "first").text("claim_token");
        let released = provisional(claim(&eu_url, t, json!({"key": "us:back"})).await, "first").text("claim_token");
        release(&eu_url, &released).await;

        change("strong").await;
        for url in [&eu_url, &other] {
            assert_eq!(counts(url).await, json!({"duplicate": 500}), "keys in the journal keep their verdicts");
            provisional(claim(url, t, json!({"key": "us:open"})).await, "in_progress");
            check(url, t, json!({"key": "us:new"})).await.fails(503, "home-unavailable");
        }
        change("available").await;
        wait_until("the fallback home decides", Duration::from_secs(20), || async {
            let reply = check(&eu_url, t, json!({"key": "us:new"})).await;
            if reply.body["verdict"] == "first" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        provisional(check(&other, t, json!({"key": "us:new"})).await, "duplicate");
        let second = provisional(claim(&other, t, json!({"key": "us:back"})).await, "first");
        assert_eq!(second.body["attempt"], 2);
        fixture.reconnect_us().await;
        fixture.wait_until_reconciled().await;
        assert_eq!(counts(&us_url).await, json!({"duplicate": 500}));
        exact(claim(&eu_url, t, json!({"key": "us:open"})).await, "in_progress");
        assert_eq!(complete(&eu_url, &open).await.body["state"], "done");
        assert_eq!(complete(&other, &second.text("claim_token")).await.body["state"], "done");

        change("eventual").await;
        assert_eq!(counts(&other).await, json!({"duplicate": 500}), "the fallback home retains its completed keys");
        let moved = provisional(claim(&eu_url, t, json!({"key": "us:held"})).await, "first").text("claim_token");
        change("strong").await;
        let in_progress = claim(&other, t, json!({"key": "us:held"})).await.is("in_progress");
        assert!(in_progress.body["lease_ms_left"].as_i64().unwrap() > 0, "{in_progress:?}");
        fixture.wait_until_reconciled().await;
        exact(claim(&us_url, t, json!({"key": "us:held"})).await, "in_progress");
        assert_eq!(complete(&eu_url, &moved).await.body["state"], "done", "the claim has moved, and its token is still valid");
        exact(check(&other, t, json!({"key": "us:held"})).await, "duplicate");
        // The claim was completed in the key's home, which therefore keeps deciding this key after the topic is `eventual` again.
        change("eventual").await;
        for url in [&eu_url, &other] {
            exact(check(url, t, json!({"key": "us:held"})).await, "duplicate");
        }
        provisional(check(&eu_url, t, json!({"key": "us:after"})).await, "first");
        fixture.wait_until_reconciled().await;
        assert_eq!(fixture.conflicts("").await, Vec::<Value>::new());
        fixture.testbed.stop().await.unwrap();
    });
}

/// While the fallback home is down, requests fail with 503. The key's home is reachable but must not decide, because it has not
/// received the fallback home's grants yet.
#[test]
fn there_is_no_verdict_while_the_fallback_home_is_down() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        provisional(check(&eu_url, t, json!({"key": "us:once"})).await, "first");
        let eu = fixture.testbed.region("eu");
        eu.postgres.kill9().await;
        fixture.reconnect_us().await;
        wait_until("the key's home is up again", Duration::from_secs(20), || async {
            let regions = get(&eu_url, "/v1/regions").await;
            let us = regions.body["homes"].as_array().unwrap().iter().find(|home| home["name"] == "us").cloned().unwrap();
            if us["state"] == "up" { Ok(()) } else { Err(us.to_string()) }
        })
        .await;
        for instance in &eu.instances {
            check(&instance.url(), t, json!({"key": "us:once"})).await.fails(503, "home-unavailable");
        }
        eu.postgres.start().await.unwrap();
        wait_until("the fallback home is up again", Duration::from_secs(30), || async {
            let reply = check(&eu_url, t, json!({"key": "us:once"})).await;
            if reply.status == 200 { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        wait_until("the other instance knows", Duration::from_secs(30), || async {
            let reply = check(&fixture.url(1), t, json!({"key": "us:once"})).await;
            if reply.status == 200 { Ok(provisional(reply, "duplicate")) } else { Err(format!("{reply:?}")) }
        })
        .await;
        fixture.wait_until_reconciled().await;
        assert_eq!(fixture.conflicts("").await, Vec::<Value>::new());
        fixture.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_delivered_claim_stays_exclusive_while_its_lease_outlasts_the_window() {
    run(async {
        let regions = TwoRegions::with_instances("available", 1).await;
        let (url, topic) = (regions.url(0), &regions.topic);
        regions.disconnect_us().await;
        let grant = claim(&url, topic, json!({"key": "us:long"})).await.is("first");
        regions.reconnect_us().await;
        regions.wait_until_reconciled().await;
        assert_eq!(put(&url, &format!("/v1/topics/{topic}"), policy("eventual")).await.status, 200);
        wait_until("the region decides the topic's keys", Duration::from_secs(60), || async {
            let reply = check(&url, topic, json!({"key": format!("us:{}", rand::random::<u64>())})).await;
            if reply.body["certainty"] == "provisional" { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        for hours in [20, 40] {
            for region in regions.testbed.regions() {
                let sql = format!(
                    "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE \
                     AS $$ SELECT clock_timestamp() + interval '{hours} hours' $$"
                );
                region.postgres.connect("dedup_owner").await.batch_execute(&sql).await.unwrap();
            }
            let extended = post(&url, "/v1/claims/extend", json!({"claim_token": grant.text("claim_token"), "lease_ms": 86_400_000})).await;
            assert_eq!(extended.body["state"], "in_progress", "{extended:?}");
            claim(&url, topic, json!({"key": "us:long"})).await.is("in_progress");
        }
        regions.testbed.stop().await.unwrap();
    });
}
