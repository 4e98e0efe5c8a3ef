//! Topic policies: message age, attempt limits, holding, observe mode and issued keys. Also unique ids.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};

use crate::support::api::{Reply, check, claim, complete, get, post, put, topic, topic_with};
use crate::support::harness::{Clocked, clocked, options, run, shared, url};

const HOUR: i64 = 3_600_000;

fn hours(n: u64) -> Duration {
    Duration::from_secs(n * 3600)
}

async fn release(url: &str, token: &str, note: &str) {
    let response = post(url, "/v1/claims/release", json!({"claim_token": token, "note": note})).await;
    assert_eq!(response.status, 200, "{response:?}");
}

/// With `sent_at`, a message that is older than the window is never `first`, in single requests, batches and SQL. A stored record
/// still decides the verdict, and a producer's clock that is ahead changes nothing.
#[test]
fn a_message_older_than_the_window_is_not_first() {
    run(async {
        let mut clocked = clocked().await;
        let url = clocked.url(0);
        let t = topic_with(&url, "aged", json!({"window_ms": HOUR})).await;
        let now = clocked.now_ms();
        let at = |ms: i64| json!({"key": "eu:m", "sent_at": ms});
        check(&url, &t, at(now - HOUR / 2)).await.is("first");
        check(&url, &t, at(now - HOUR / 2)).await.is("duplicate");
        // The key's window has ended, so without `sent_at` it would be `first` again.
        clocked.forward_and_sync(hours(1), &t).await;
        let late = check(&url, &t, at(now - HOUR / 2)).await.is("outside_window");
        let owner = clocked.testbed.region("eu").postgres.connect("dedup_owner").await;
        let ms = "SELECT (extract(epoch FROM $1::text::timestamptz) * 1000)::bigint";
        let first_until: i64 = owner.query_one(ms, &[&late.text("first_until")]).await.unwrap().get(0);
        assert_eq!(first_until, now + HOUR / 2, "{late:?}");
        let batch =
            post(&url, &format!("/v1/topics/{t}/claims/batch"), json!({"items": [at(now - HOUR / 2), {"key": "eu:m"}, at(5)]})).await;
        let verdicts: Vec<&Value> = batch.body["results"].as_array().unwrap().iter().map(|r| &r["verdict"]).collect();
        assert_eq!(verdicts, ["outside_window", "first", "in_progress"], "each item is judged by its own age: {batch:?}");
        assert_eq!(batch.body["counts"], json!({"outside_window": 1, "first": 1, "in_progress": 1}));
        // A time ahead of the home's clock counts as now.
        check(&url, &t, json!({"key": "eu:ahead", "sent_at": "2999-01-01T00:00:00Z"})).await.is("first");
        let sql = "SELECT verdict, (extract(epoch FROM first_until) * 1000)::bigint FROM dedup.check($1, 'eu:sql', sent_at => to_timestamp($2::bigint / 1000.0))";
        let row = owner.query_one(sql, &[&t, &(now - HOUR)]).await.unwrap();
        assert_eq!((row.get::<_, String>(0).as_str(), row.get::<_, i64>(1)), ("outside_window", now));
    });
}

/// A key is `exhausted` after `max_attempts` attempts, until an operator resolves it for a retry.
#[test]
fn attempts_are_limited_and_restart_after_a_resolve() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic_with(&url, "attempts", json!({"window_ms": HOUR, "max_attempts": 2})).await;
        let request = |owner: &str| json!({"key": "eu:poison", "owner": owner});
        let first = claim(&url, &t, request("a")).await.is("first");
        release(&url, &first.text("claim_token"), "it broke").await;
        let second = claim(&url, &t, request("b")).await.is("first");
        assert_eq!(second.body["attempt"], 2);
        release(&url, &second.text("claim_token"), "again").await;
        for (endpoint, body) in [("claims", request("c")), ("checks", json!({"key": "eu:poison"}))] {
            let response = post(&url, &format!("/v1/topics/{t}/{endpoint}"), body).await.is("exhausted");
            let previous = &response.body["previous"];
            assert_eq!(
                (&previous["attempt"], &previous["owner"], &previous["note"]),
                (&json!(2), &json!("b"), &json!("again")),
                "{response:?}"
            );
        }
        let listed = get(&url, &format!("/v1/claims?topic={t}&state=exhausted")).await;
        assert_eq!(listed.body["claims"][0]["key"], "eu:poison", "{listed:?}");
        let resolve =
            json!({"key": "eu:poison", "as": "retry", "reason": "the parser is mended", "fence": listed.body["claims"][0]["fence"]});
        let done = post(&url, &format!("/v1/topics/{t}/records/resolve"), resolve).await;
        assert_eq!((done.status, &done.body["state"]), (200, &json!("released")), "{done:?}");
        let third = claim(&url, &t, request("d")).await.is("first");
        assert_eq!((&third.body["attempt"], third.body.get("previous")), (&json!(1), None), "{third:?}");
        complete(&url, &third.text("claim_token")).await;
        claim(&url, &t, request("e")).await.is("duplicate");
    });
}

/// With `on_failure: hold`, no claim takes over an expired lease. The key is `in_doubt` until an operator resolves it or its
/// owner completes it.
#[test]
fn a_lapsed_claim_is_in_doubt_until_resolved_or_completed() {
    run(async {
        let mut clocked = clocked().await;
        let url = clocked.url(0);
        let t = topic_with(&url, "held", json!({"window_ms": 24 * HOUR, "on_failure": "hold"})).await;
        let request = |key: &str, owner: &str| json!({"key": key, "owner": owner, "lease_ms": 60_000});
        let recovered = claim(&url, &t, request("eu:back", "a")).await.is("first");
        let crashed = claim(&url, &t, request("eu:gone", "a")).await.is("first");
        let note = json!({"claim_token": crashed.text("claim_token"), "lease_ms": 60_000, "note": "charge sent"});
        assert_eq!(post(&url, "/v1/claims/extend", note).await.status, 200);
        clocked.forward_and_sync(Duration::from_secs(61), &t).await;
        for key in ["eu:back", "eu:gone"] {
            for _ in 0..2 {
                claim(&url, &t, request(key, "b")).await.is("in_doubt");
            }
        }
        let in_doubt = check(&url, &t, json!({"key": "eu:gone"})).await.is("in_doubt");
        assert_eq!(
            (&in_doubt.body["previous"]["owner"], &in_doubt.body["previous"]["note"]),
            (&json!("a"), &json!("charge sent")),
            "{in_doubt:?}"
        );
        let listed = get(&url, &format!("/v1/claims?topic={t}&state=in_doubt")).await;
        assert_eq!(listed.body["claims"].as_array().map(Vec::len), Some(2), "{listed:?}");
        // The owner's fence stays current.
        complete(&url, &recovered.text("claim_token")).await;
        claim(&url, &t, request("eu:back", "b")).await.is("duplicate");
        let result = json!({"status": 201, "media_type": "text/plain", "body": "charged"});
        let resolve = json!({"key": "eu:gone", "as": "succeeded", "result": result, "reason": "the provider says so"});
        let done = post(&url, &format!("/v1/topics/{t}/records/resolve"), resolve.clone()).await;
        assert_eq!((done.status, &done.body["state"]), (200, &json!("done")), "{done:?}");
        let duplicate = claim(&url, &t, request("eu:gone", "b")).await.is("duplicate");
        assert_eq!(duplicate.body["result"]["body"], "charged", "{duplicate:?}");
        let late = post(&url, "/v1/claims/complete", json!({"claim_token": crashed.text("claim_token"), "outcome": "succeeded"})).await;
        assert_eq!((late.status, &late.body["code"]), (409, &json!("lease-lost")), "{late:?}");
        let again = post(&url, &format!("/v1/topics/{t}/records/resolve"), resolve).await;
        assert_eq!((again.status, &again.body["state"]), (404, &json!("done")), "{again:?}");
    });
}

/// In observe mode, every request gets `first`, and `would_be` has the real verdict. Only the token of the real `first` can
/// change the record.
#[test]
fn observe_mode_returns_first_to_every_request() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic_with(&url, "observed", json!({"window_ms": HOUR, "mode": "observe"})).await;
        let real = claim(&url, &t, json!({"key": "eu:o"})).await.is("first");
        assert_eq!((&real.body["enforced"], &real.body["would_be"]), (&json!(false), &json!("first")));
        let other = claim(&url, &t, json!({"key": "eu:o"})).await.is("first");
        assert_eq!((&other.body["enforced"], &other.body["would_be"]), (&json!(false), &json!("in_progress")), "{other:?}");
        for (call, more) in [("extend", json!({})), ("release", json!({})), ("complete", json!({"outcome": "failed"}))] {
            let mut body = more;
            body["claim_token"] = other.body["claim_token"].clone();
            let response = post(&url, &format!("/v1/claims/{call}"), body).await;
            assert_eq!((response.status, &response.body["enforced"]), (200, &json!(false)), "{call}: {response:?}");
        }
        let third = claim(&url, &t, json!({"key": "eu:o"})).await.is("first");
        assert_eq!(third.body["would_be"], "in_progress", "the others changed nothing: {third:?}");
        complete(&url, &real.text("claim_token")).await;
        let done =
            post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"detail": "verdict", "items": [{"key": "eu:o"}, {"key": "eu:n"}]}))
                .await;
        assert_eq!(done.body["results"], json!([{"verdict": "first", "would_be": "duplicate"}, {"verdict": "first", "would_be": "first"}]));
        let app = shared().await.region("eu").postgres.connect("dedup_caller").await;
        let row = app.query_one("SELECT verdict, enforced, would_be FROM dedup.check($1, 'eu:o')", &[&t]).await.unwrap();
        assert_eq!((row.get::<_, &str>(0), row.get::<_, bool>(1), row.get::<_, &str>(2)), ("first", false, "duplicate"));
        // Enforcement starts with the first request after the update.
        let put = put(&url, &format!("/v1/topics/{t}"), json!({"window_ms": HOUR})).await;
        assert_eq!(put.status, 200, "{put:?}");
        let enforced = check(&url, &t, json!({"key": "eu:o"})).await.is("duplicate");
        assert_eq!(enforced.body.get("would_be"), None);
    });
}

/// In observe mode, neither a locked key nor a lost lease causes an error, in single requests, batches and SQL.
#[test]
fn observe_mode_hides_locked_keys_and_lost_leases() {
    run(async {
        let mut clocked = clocked().await;
        let url = clocked.url(0);
        let t = topic_with(&url, "unstopped", json!({"window_ms": HOUR, "mode": "observe"})).await;
        let postgres = &clocked.testbed.region("eu").postgres;
        let (mut holder, other) = (postgres.connect("dedup_caller").await, postgres.connect("dedup_caller").await);
        let open = holder.transaction().await.unwrap();
        open.query_one("SELECT dedup.check($1, 'eu:held')", &[&t]).await.unwrap();
        let would_be = |body: &Value| (body["verdict"].clone(), body["would_be"].clone());
        let undecided = (json!("first"), json!("undecided"));
        let send = async |call: &str, body: Value| {
            let path = format!("/v1/topics/{t}/{call}");
            let short_deadline = [("dedup-deadline-ms", "500")];
            crate::support::api::call(reqwest::Method::POST, &url, &path, Some(body.to_string().into_bytes()), &short_deadline)
                .await
                .unwrap()
        };
        let response = send("claims", json!({"key": "eu:held"})).await;
        assert_eq!(
            (response.status, would_be(&response.body), &response.body["attempt"]),
            (200, undecided.clone(), &json!(1)),
            "{response:?}"
        );
        complete(&url, &response.text("claim_token")).await;
        for detail in ["full", "verdict"] {
            let batch = send("checks/batch", json!({"detail": detail, "items": [{"key": "eu:held"}]})).await;
            assert_eq!(
                (would_be(&batch.body["results"][0]), &batch.body["counts"]),
                (undecided.clone(), &json!({"undecided": 1})),
                "{batch:?}"
            );
        }
        let row = other.query_one("SELECT verdict, would_be, claim_token FROM dedup.claim($1, 'eu:held')", &[&t]).await.unwrap();
        assert_eq!((row.get::<_, &str>(0), row.get::<_, &str>(1)), ("first", "undecided"));
        other.query_one("SELECT dedup.complete($1)", &[&row.get::<_, &str>(2)]).await.unwrap();
        open.rollback().await.unwrap();

        // The real owners' leases expire, and other claims take over.
        let lapsed = json!({"key": "eu:slow", "lease_ms": 1000});
        let slow = [claim(&url, &t, lapsed.clone()).await, claim(&url, &t, json!({"key": "eu:sql", "lease_ms": 1000})).await];
        clocked.forward_and_sync(Duration::from_secs(2), &t).await;
        for key in ["eu:slow", "eu:sql"] {
            assert_eq!(claim(&url, &t, json!({"key": key})).await.is("first").body["attempt"], 2);
        }
        let completed = complete(&url, &slow[0].text("claim_token")).await;
        assert_eq!((completed.status, &completed.body["enforced"]), (200, &json!(false)), "{completed:?}");
        let completed = other.query_one("SELECT state FROM dedup.complete($1)", &[&slow[1].text("claim_token")]).await.unwrap();
        assert_eq!(completed.get::<_, &str>(0), "done");
        assert_eq!(claim(&url, &t, lapsed).await.body["would_be"], "in_progress", "the late completion changed nothing");
    });
}

/// P1 and P2 for issued keys: a hundred concurrent uses get one `first`. A key that was not issued is unknown, and a used key is
/// stored for its whole lifetime, even beyond the window. Redis is down, to show that it is not needed.
#[test]
fn an_issued_key_is_first_once() {
    run(async {
        let testbed = Clocked::start(options(&["eu"], 2)).await.testbed;
        let region = testbed.region("eu");
        region.redis.as_ref().expect("a Redis").kill9().await;
        let urls: Vec<String> = region.instances.iter().map(|i| i.url()).collect();
        let t = topic_with(&urls[0], "forms", json!({"window_ms": 1000, "keys": "issued"})).await;
        let issued = post(&urls[0], &format!("/v1/topics/{t}/tokens"), json!({"count": 3, "lifetime_ms": 600_000})).await;
        assert_eq!(issued.status, 201, "{issued:?}");
        let keys: Vec<String> =
            issued.body["tokens"].as_array().unwrap().iter().map(|token| token["key"].as_str().unwrap().to_owned()).collect();
        assert_eq!(keys.len(), 3);
        let uses = futures_util::future::join_all((0..100).map(|n| {
            let (url, t, key) = (&urls[n % 2], &t, &keys[0]);
            async move { claim(url, t, json!({"key": key, "lease_ms": 1000})).await }
        }))
        .await;
        let firsts: Vec<&Reply> = uses.iter().filter(|response| response.body["verdict"] == "first").collect();
        assert_eq!(firsts.len(), 1, "{uses:?}");
        assert!(uses.iter().all(|response| response.status == 200));
        let result = json!({"status": 201, "media_type": "application/json", "body": "{\"id\":1}"});
        let token = firsts[0].text("claim_token");
        let done = post(&urls[0], "/v1/claims/complete", json!({"claim_token": token, "outcome": "succeeded", "result": result})).await;
        assert_eq!(done.status, 200, "{done:?}");
        let app = region.postgres.connect("dedup_caller").await;
        let row = app
            .query_one("SELECT verdict, expires_at > now() + interval '9 minutes' FROM dedup.check($1, $2)", &[&t, &keys[0]])
            .await
            .unwrap();
        assert_eq!((row.get::<_, &str>(0), row.get::<_, bool>(1)), ("duplicate", true), "stored for the key's whole lifetime");
        let replay = claim(&urls[1], &t, json!({"key": keys[0]})).await.is("duplicate");
        assert_eq!(
            (replay.header("idempotent-replayed"), replay.header("idempotency-expires").is_some()),
            (Some("true"), true),
            "{replay:?}"
        );
        for unknown in ["eu:order-1".to_owned(), format!("{}x", keys[1]), keys[1].replacen("dt1.", "dt1.A", 1)] {
            let response = check(&urls[0], &t, json!({"key": unknown})).await;
            assert_eq!(
                (response.status, &response.body["code"], &response.body["pointer"]),
                (422, &json!("token-unknown"), &json!("/key")),
                "{response:?}"
            );
            let error = app.query_one("SELECT dedup.is_first($1, $2)", &[&t, &unknown]).await.unwrap_err();
            assert_eq!(error.code().map(|code| code.code().to_owned()), Some("DD018".to_owned()), "{error:?}");
        }
        // Keys can also be issued in SQL.
        let key: String = app.query_one("SELECT key FROM dedup.issue_tokens($1)", &[&t]).await.unwrap().get(0);
        check(&urls[1], &t, json!({"key": key})).await.is("first");
        // After a forget-all, keys that were issued earlier are unknown.
        let all = post(&urls[0], &format!("/v1/topics/{t}/records/forget-all"), json!({"reason": "test"})).await;
        assert_eq!(all.status, 200, "{all:?}");
        assert_eq!(check(&urls[0], &t, json!({"key": keys[2]})).await.body["code"], "token-unknown");
        let any = topic(&urls[0], "any").await;
        let rejected = post(&urls[0], &format!("/v1/topics/{any}/tokens"), json!({})).await;
        assert_eq!((rejected.status, &rejected.body["code"]), (409, &json!("keys-not-issued")), "{rejected:?}");
        testbed.stop().await.unwrap();
    });
}

/// An issued key that expires unused is `outside_window`. A used one is a duplicate for as long as its record is stored.
#[test]
fn an_expired_issued_key_is_a_duplicate_only_while_it_is_stored() {
    run(async {
        let mut clocked = clocked().await;
        let url = clocked.url(0);
        let ticks = topic(&url, "ticks").await;
        let t = topic_with(&url, "expired", json!({"window_ms": 4 * HOUR, "keys": "issued", "token_lifetime_ms": HOUR})).await;
        let issued = post(&url, &format!("/v1/topics/{t}/tokens"), json!({"count": 2})).await;
        let key = |n: usize| issued.body["tokens"][n]["key"].clone();
        check(&url, &t, json!({"key": key(0)})).await.is("first");
        // Keys are issued by the instance's upper bound of home time, which can be seconds ahead of the frozen clock.
        clocked.forward_and_sync(hours(1) + Duration::from_secs(60), &ticks).await;
        check(&url, &t, json!({"key": key(0)})).await.is("duplicate");
        check(&url, &t, json!({"key": key(1)})).await.is("outside_window");
        clocked.forward_and_sync(hours(4), &ticks).await;
        check(&url, &t, json!({"key": key(0)})).await.is("outside_window");
    });
}

/// Ids are unique and increase in real time, across instances, SQL callers and a crash of the home.
#[test]
fn ids_are_unique_and_rise() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 2)).await.unwrap();
        let urls: Vec<String> = testbed.region("eu").instances.iter().map(|i| i.url()).collect();
        let mut last = String::new();
        let mut seen = std::collections::BTreeSet::new();
        for round in 0..3 {
            for url in &urls {
                let all = futures_util::future::join_all((0..20).map(|n| post(url, "/v1/ids", json!({"count": n + 1})))).await;
                let mut ids: Vec<String> = Vec::new();
                for response in all {
                    assert_eq!(response.status, 200, "{response:?}");
                    let returned: Vec<String> = serde_json::from_value(response.body["ids"].clone()).unwrap();
                    assert!(returned.is_sorted(), "{returned:?}");
                    ids.extend(returned);
                }
                assert!(ids.iter().all(|id| *id > last), "each id exceeds all earlier ones: {last}");
                last = ids.iter().max().unwrap().clone();
                assert!(ids.into_iter().all(|id| seen.insert(id)), "an id was returned twice");
            }
            let app = testbed.region("eu").postgres.connect("dedup_caller").await;
            for row in app.query("SELECT dedup.next_ids(10)", &[]).await.unwrap() {
                let id: String = row.get(0);
                assert!(id > last && seen.insert(id.clone()));
                last = id;
            }
            drop(app);
            if round == 0 {
                let postgres = &testbed.region("eu").postgres;
                postgres.kill9().await;
                postgres.start().await.unwrap();
                for url in &urls {
                    wait_until("ids are available again", Duration::from_secs(30), || async {
                        let response = post(url, "/v1/ids", json!({})).await;
                        if response.status == 200 { Ok(()) } else { Err(format!("{response:?}")) }
                    })
                    .await;
                }
            }
        }
        let range = post(&urls[0], "/v1/ids", json!({"count": 10_000, "detail": "range"})).await;
        assert_eq!((range.body["first"].as_str().map(str::len), &range.body["count"]), (Some(25), &json!(10_000)), "{range:?}");
        testbed.stop().await.unwrap();
    });
}
