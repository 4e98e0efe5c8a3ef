//! Operator actions (force-release, resolve and forget) on keys that a fallback home granted.

use std::time::Duration;

use dedup_testbed::{Mode, wait_until};
use serde_json::{Value, json};

use super::{TwoRegions, exact, provisional};
use crate::support::api::{Reply, act_on_current, check, claim, complete, get, post, topic_with};
use crate::support::harness::run;

async fn force_release(url: &str, topic: &str, key: &str) -> Reply {
    post(url, &format!("/v1/topics/{topic}/records/force-release"), json!({"key": key, "reason": "gone"})).await
}

async fn resolve(url: &str, topic: &str, key: &str, resolution: &str) -> Reply {
    act_on_current(url, topic, "resolve", json!({"key": key, "as": resolution, "reason": "looked", "force": true})).await
}

async fn forget(url: &str, topic: &str, key: &str) -> Value {
    post(url, &format!("/v1/topics/{topic}/records/forget"), json!({"key": key, "reason": "again"})).await.body
}

/// P5: an operator can release or resolve a claim through any instance, in whichever home it is open. The owner can then no longer
/// complete it. All callers see the operator's decision, and no conflict is listed.
#[test]
fn any_instance_can_release_or_resolve_a_fallback_claim() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, other, us_url, t) = (fixture.url(0), fixture.url(1), fixture.us().instances[0].url(), &fixture.topic);

        for (key, operator_url) in [("us:held", &us_url), ("us:kept", &other)] {
            let open = provisional(claim(&eu_url, t, json!({"key": key, "owner": "w1"})).await, "first");
            let released = force_release(operator_url, t, key).await;
            assert_eq!((&released.body["decided_in"], &released.body["owner"]), (&json!("eu"), &json!("w1")), "{released:?}");
            complete(&eu_url, &open.text("claim_token")).await.fails(409, "lease-lost");
            let next = provisional(claim(&other, t, json!({"key": key})).await, "first");
            assert_eq!(next.body["attempt"], 2);
            assert_eq!(complete(&eu_url, &next.text("claim_token")).await.body["state"], "done");
            force_release(operator_url, t, key).await.fails(404, "record-not-found");
        }

        // A claim that is resolved through the key's home region is a duplicate in both regions.
        let lost = provisional(claim(&eu_url, t, json!({"key": "us:lost"})).await, "first");
        let resolved =
            json!({"key": "us:lost", "as": "succeeded", "reason": "seen in the shop", "force": true, "result": {"body": "made"}});
        let resolved = post(&us_url, &format!("/v1/topics/{t}/records/resolve"), resolved).await;
        assert_eq!((&resolved.body["state"], &resolved.body["decided_in"]), (&json!("done"), &json!("eu")), "{resolved:?}");
        complete(&eu_url, &lost.text("claim_token")).await.fails(409, "lease-lost");
        assert_eq!(provisional(check(&other, t, json!({"key": "us:lost"})).await, "duplicate").body["result"]["body"], "made");
        fixture.wait_until_reconciled().await;
        assert_eq!(exact(check(&us_url, t, json!({"key": "us:lost"})).await, "duplicate").body["result"]["body"], "made");

        // An exhausted key is exhausted in both regions until an operator resolves it.
        let once = json!({"window_ms": 86_400_000, "consistency": "eventual", "max_attempts": 1});
        let once = topic_with(&eu_url, "once", once).await;
        let only = provisional(claim(&eu_url, &once, json!({"key": "us:once"})).await, "first");
        assert_eq!(post(&eu_url, "/v1/claims/release", json!({"claim_token": only.text("claim_token")})).await.body["state"], "released");
        fixture.wait_until_reconciled().await;
        for url in [&eu_url, &us_url] {
            claim(url, &once, json!({"key": "us:once"})).await.is("exhausted");
        }
        assert_eq!(resolve(&eu_url, &once, "us:once", "failed").await.body["outcome"], "failed");
        for url in [&eu_url, &us_url] {
            assert_eq!(claim(url, &once, json!({"key": "us:once"})).await.is("duplicate").body["outcome"], "failed");
        }
        fixture.wait_until_reconciled().await;
        let found = get(&eu_url, "/v1/conflicts").await.body["conflicts"].clone();
        assert_eq!(found, json!([]));

        // A claim that is open in both homes is released in both. While the key's home is unreachable, the response lists it as
        // incomplete.
        exact(claim(&us_url, t, json!({"key": "us:two"})).await, "first");
        provisional(claim(&eu_url, t, json!({"key": "us:two"})).await, "first");
        assert_eq!(force_release(&eu_url, t, "us:two").await.body["state"], "released");
        assert_eq!(exact(claim(&us_url, t, json!({"key": "us:two"})).await, "first").body["attempt"], 2);
        assert_eq!(provisional(claim(&eu_url, t, json!({"key": "us:two"})).await, "first").body["attempt"], 2);
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        wait_until("the home is reported as unreachable", Duration::from_secs(20), || async {
            let released = force_release(&eu_url, t, "us:two").await;
            let next = claim(&eu_url, t, json!({"key": "us:two"})).await;
            let seen = (released.body["incomplete"].clone(), next.verdict().to_owned());
            if seen == (json!(["us"]), "first".to_owned()) { Ok(()) } else { Err(format!("{released:?}, {next:?}")) }
        })
        .await;
        fixture.testbed.stop().await.unwrap();
    });
}

/// A forget reports `removed` even if only another region's fallback home had the record. The owner's completion then fails with the
/// state `forgotten`.
#[test]
fn a_forget_reports_a_record_that_only_a_fallback_home_had() {
    run(async {
        let fixture = TwoRegions::with("eventual").await;
        let (eu_url, us_url, t) = (fixture.url(0), fixture.us().instances[0].url(), &fixture.topic);
        let open = provisional(claim(&eu_url, t, json!({"key": "us:held"})).await, "first");
        let (path, request) = (format!("/v1/topics/{t}/records/forget"), json!({"key": "us:held", "reason": "again"}));
        post(&us_url, &path, request.clone()).await.fails(409, "unfinished-claims");
        let confirmed = crate::machines::with(request, json!({"force": true, "fence": open.body["fence"]}));
        assert_eq!(post(&us_url, &path, confirmed.clone()).await.body["removed"], true);
        assert_eq!(complete(&eu_url, &open.text("claim_token")).await.fails(409, "lease-lost").body["state"], "forgotten");
        assert_eq!(provisional(claim(&eu_url, t, json!({"key": "us:held"})).await, "first").body["attempt"], 1);
        assert_eq!(post(&us_url, &path, confirmed).await.body["replayed"], true);
        claim(&eu_url, t, json!({"key": "us:held"})).await.is("in_progress");
        assert_eq!(forget(&us_url, t, "us:never").await["removed"], false);
        fixture.testbed.stop().await.unwrap();
    });
}

/// An operator can release or resolve a fallback home's claim during the outage, and the key's home receives the change later.
#[test]
fn a_fallback_claim_can_be_released_or_resolved_during_the_outage() {
    run(async {
        let fixture = TwoRegions::start().await;
        let (eu_url, other, us_url, t) = (fixture.url(0), fixture.url(1), fixture.us().instances[0].url(), &fixture.topic);
        fixture.disconnect_us().await;
        let open = provisional(claim(&eu_url, t, json!({"key": "us:held"})).await, "first");
        let lost = provisional(claim(&eu_url, t, json!({"key": "us:lost"})).await, "first");
        let released = force_release(&other, t, "us:held").await;
        assert_eq!((&released.body["decided_in"], &released.body["incomplete"]), (&json!("eu"), &json!(["us"])), "{released:?}");
        assert_eq!(resolve(&other, t, "us:lost", "succeeded").await.body["state"], "done");
        // This also works from `us`, whose own home is unreachable, once its instance has learned that `eu` is the fallback.
        let far = provisional(claim(&eu_url, t, json!({"key": "us:far"})).await, "first");
        wait_until("the other region releases the claim", Duration::from_secs(20), || async {
            let released = force_release(&us_url, t, "us:far").await;
            if released.body["decided_in"] == "eu" { Ok(()) } else { Err(format!("{released:?}")) }
        })
        .await;
        // The fallback home has no record of other keys.
        force_release(&other, t, "us:unknown").await.fails(503, "home-unavailable");
        fixture.reconnect_us().await;
        fixture.wait_until_reconciled().await;
        for token in [open, lost, far] {
            complete(&eu_url, &token.text("claim_token")).await.fails(409, "lease-lost");
        }
        assert_eq!(exact(claim(&us_url, t, json!({"key": "us:held"})).await, "first").body["attempt"], 2);
        exact(claim(&us_url, t, json!({"key": "us:lost"})).await, "duplicate");
        assert_eq!(fixture.conflicts("").await, Vec::<Value>::new());
        fixture.testbed.stop().await.unwrap();
    });
}

/// A forget in the fallback home alone would leave the key's home with its record.
#[test]
fn a_forget_in_an_outage_changes_nothing() {
    run(async {
        let fixture = TwoRegions::start().await;
        let (eu_url, t) = (fixture.url(0), &fixture.topic);
        let banners = topic_with(&eu_url, "banners", json!({"window_ms": 86_400_000, "consistency": "eventual"})).await;
        provisional(check(&eu_url, &banners, json!({"key": "us:banner"})).await, "first");
        exact(check(&eu_url, t, json!({"key": "us:known"})).await, "first");
        fixture.disconnect_us().await;
        check(&eu_url, t, json!({"key": "us:known"})).await.is("duplicate");
        let path = format!("/v1/topics/{t}/records/forget");
        let rejected = post(&eu_url, &path, json!({"key": "us:known", "reason": "again"})).await.fails(503, "home-unavailable");
        assert_eq!(rejected.body["applied"], "no");
        // Once the region confirms this forget, its caches have also applied every earlier one.
        wait_until("the region's log is read", Duration::from_secs(20), || async {
            let regions = forget(&eu_url, t, "eu:other").await["regions"].clone();
            if regions["eu"] == "done" { Ok(()) } else { Err(regions.to_string()) }
        })
        .await;
        check(&eu_url, t, json!({"key": "us:known"})).await.is("duplicate");

        provisional(check(&eu_url, t, json!({"key": "us:new"})).await, "first");
        post(&eu_url, &path, json!({"key": "us:new", "reason": "sent by mistake"})).await.fails(503, "home-unavailable");
        check(&eu_url, t, json!({"key": "us:new"})).await.is("duplicate");
        fixture.testbed.stop().await.unwrap();
    });
}

/// A journal that arrives after a forget job does not restore keys in the job's range. Keys that were granted after the job are kept.
#[test]
fn a_late_journal_does_not_restore_keys_that_a_job_forgot() {
    run(async {
        let fixture = TwoRegions::start().await;
        let (eu_url, us_url) = (fixture.url(0), fixture.us().instances[0].url());
        let policy = json!({"window_ms": 86_400_000, "consistency": "available", "keep_key": "always"});
        let t = &topic_with(&eu_url, "ranges", policy).await;
        fixture.disconnect_us().await;
        provisional(check(&eu_url, t, json!({"key": "us:bad"})).await, "first");
        // Run the whole job in the unreachable home, before the key is delivered.
        let owner = fixture.us().postgres.connect("dedup_owner").await;
        let job = "SELECT dedup.start_job_v1(h.home_id, h.secret_id, gen_random_uuid(), $1, NULL, 0, 9000000000000, false, 'me', 'bad') FROM dedup.home h";
        let begun: String = owner.query_one(job, &[t]).await.unwrap().get(0);
        assert_eq!(begun, "ok");
        while owner.query_one("SELECT job IS NOT NULL FROM dedup.job_step_v1(1000)", &[]).await.unwrap().get(0) {}
        provisional(check(&eu_url, t, json!({"key": "us:good"})).await, "first");
        fixture.reconnect_us().await;
        fixture.wait_until_reconciled().await;
        exact(check(&us_url, t, json!({"key": "us:bad"})).await, "first");
        exact(check(&us_url, t, json!({"key": "us:good"})).await, "duplicate");
        fixture.testbed.stop().await.unwrap();
    });
}
