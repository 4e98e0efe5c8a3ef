//! Records in every state keep their verdicts as they move through all tiers.

use std::time::Duration;

use dedup_testbed::wait_until;
use serde_json::{Value, json};

use super::{Cold, all_are, check_all, cold_duplicate};
use crate::support::api::{check, claim, complete, post, release, topic_with};
use crate::support::harness::run;

const DAY: Duration = Duration::from_secs(86_400);

/// P1, P2, P3, P5, P7: done, failed, open, lapsed, released and expired records survive every tier change, over REST and SQL.
///
/// Open claims move to the open segment with their fence, and completed keys are found in the archive. Forgotten keys stay forgotten
/// through archiving and merging. Keys expire on time, or at most one segment period late in an archive.
#[test]
fn every_kind_of_record_survives_every_tier() {
    run(async {
        let mut cold = Cold::start("warm_ms = 86400000\n").await;
        let url = cold.url();
        let t = topic_with(&url, "life", json!({"window_ms": 40 * 86_400_000_i64, "lease_ms": 86_400_000})).await;
        let forever = topic_with(&url, "life-ever", json!({"window_ms": "forever"})).await;
        all_are(&check_all(&url, &t, (0..3_000).map(|k| format!("eu:{k}"))).await, "first");
        all_are(&check_all(&url, &forever, (0..50).map(|k| format!("eu:{k}"))).await, "first");
        // Each key gets a different window, so that there are more expiry classes than fit in one byte.
        let distinct_windows: Vec<Value> =
            (1..=360_i64).map(|days| json!({"key": format!("eu:w{days}"), "window_ms": days * 86_400_000})).collect();
        let reply = post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"detail": "verdict", "items": distinct_windows})).await;
        assert_eq!(reply.body["counts"], json!({"first": 360}), "{reply:?}");
        check(&url, &t, json!({"key": "eu:short", "window_ms": 86_400_000})).await.is("first");
        check(&url, &t, json!({"key": "eu:week", "window_ms": 5 * 86_400_000_i64})).await.is("first");
        let failed = claim(&url, &t, json!({"key": "eu:failed"})).await.is("first");
        post(&url, "/v1/claims/complete", json!({"claim_token": failed.text("claim_token"), "outcome": "failed"})).await;
        let stored = claim(&url, &t, json!({"key": "eu:stored"})).await.is("first");
        post(
            &url,
            "/v1/claims/complete",
            json!({"claim_token": stored.text("claim_token"), "outcome": "succeeded", "result": {"body": "x"}}),
        )
        .await;
        let open = claim(&url, &t, json!({"key": "eu:open", "owner": "me", "request_id": "open"})).await.is("first");
        let late = claim(&url, &t, json!({"key": "eu:late", "request_id": "late"})).await.is("first");
        let released = claim(&url, &t, json!({"key": "eu:released"})).await.is("first");
        release(&url, &released.text("claim_token")).await;
        claim(&url, &t, json!({"key": "eu:lapses", "lease_ms": 1000, "window_ms": 86_400_000})).await.is("first");
        let app = cold.region().postgres.connect("dedup_caller").await;
        let sql =
            async |key: &str| app.query_one("SELECT verdict FROM dedup.check($1, $2)", &[&t, &key]).await.unwrap().get::<_, String>(0);

        // Over the next days, the segment is sealed, gets a filter and is archived.
        let token = open.text("claim_token");
        for day in 1..=3 {
            assert!(day > 1 || cold.archives().await == 0);
            post(&url, "/v1/claims/extend", json!({"claim_token": token, "lease_ms": 86_400_000})).await;
            cold.next_day().await;
            cold.wait_for_filters().await;
            check(&url, &t, json!({"key": format!("eu:day-{day}")})).await.is("first");
            all_are(&check_all(&url, &t, (0..3_000).map(|k| format!("eu:{k}"))).await, "duplicate");
            all_are(&check_all(&url, &t, (0..200).map(|k| format!("eu:new-{day}-{k}"))).await, "first");
        }
        post(&url, "/v1/claims/extend", json!({"claim_token": token, "lease_ms": 86_400_000})).await;
        assert!(cold.archives().await >= 1, "{:?}", cold.segments().await);
        let body = cold_duplicate(&url, &t, "eu:7").await;
        assert_eq!(
            (&body["certainty"], &body["fingerprint_checked"], &body["outcome"]),
            (&json!("exact"), &json!(false), &json!("succeeded"))
        );
        assert!(body["first_seen_between"][0].is_string() && body["first_seen_between"][1].is_string(), "{body}");
        assert!(body["fence"].is_null() && body["first_seen_at"].is_null() && body["expires_at"].is_string(), "{body}");
        assert_eq!(cold_duplicate(&url, &t, "eu:failed").await["outcome"], json!("failed"));
        assert_eq!(cold_duplicate(&url, &t, "eu:stored").await["result_omitted"], json!(true));
        assert_eq!(cold_duplicate(&url, &forever, "eu:7").await["expires_at"], json!(null));
        claim(&url, &t, json!({"key": "eu:8"})).await.is("duplicate");
        // SQL callers find archived keys too, singly and in batches.
        assert_eq!(sql("eu:9").await, "duplicate");
        assert_eq!(sql("eu:sql-new").await, "first");
        let many = app
            .query("SELECT verdict FROM dedup.check_many($1, ARRAY['eu:10', 'eu:sql-new', 'eu:sql-newer', 'eu:10'])", &[&t])
            .await
            .unwrap();
        let many: Vec<String> = many.iter().map(|r| r.get(0)).collect();
        assert_eq!(many, ["duplicate", "duplicate", "first", "duplicate"]);
        all_are(&check_all(&url, &t, (4..=360).map(|days| format!("eu:w{days}"))).await, "duplicate");
        all_are(&check_all(&url, &t, (1..=2).map(|days| format!("eu:w{days}"))).await, "first");
        let classes = cold.owner().await.query_one("SELECT max(cardinality(class_expires)) FROM dedup.archives", &[]).await.unwrap();
        assert!(classes.get::<_, i32>(0) > 256, "each expiry class must need two bytes");
        // Unfinished claims have moved to the open segment unchanged.
        let again = claim(&url, &t, json!({"key": "eu:open", "request_id": "other"})).await.is("in_progress");
        assert_eq!((again.text("fence"), again.text("owner")), (open.text("fence"), "me".into()));
        assert_eq!(again.text("first_seen_at"), open.text("first_seen_at"));
        assert_eq!(complete(&url, &token).await.body["state"], json!("done"));
        check(&url, &t, json!({"key": "eu:open"})).await.is("duplicate");
        // P4 and P5: the owner retries after days. No other worker has taken over, so the grant is replayed.
        let again = claim(&url, &t, json!({"key": "eu:late", "request_id": "late"})).await.is("first");
        assert_eq!((again.text("fence"), &again.body["replayed"]), (late.text("fence"), &json!(true)));
        assert_eq!(claim(&url, &t, json!({"key": "eu:released"})).await.is("first").body["attempt"], json!(2));
        assert_eq!(claim(&url, &t, json!({"key": "eu:lapses"})).await.is("first").body["attempt"], json!(1), "its window had ended");
        // The one-day window has expired, and the five-day window has not.
        check(&url, &t, json!({"key": "eu:short"})).await.is("first");
        check(&url, &t, json!({"key": "eu:week"})).await.is("duplicate");
        let lookup = post(&url, &format!("/v1/topics/{t}/records/lookup"), json!({"key": "eu:week"})).await;
        assert_eq!(lookup.body["home"]["state"], json!("done"), "{lookup:?}");
        assert!(lookup.body["home"]["record"]["segment"].as_str().unwrap().contains("cold"), "{lookup:?}");

        // Forget archived keys, and grant some of them again. A merge must preserve both changes.
        let forget = async |key: &str| {
            post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await.body["removed"].clone()
        };
        assert_eq!(
            (forget("eu:20").await, forget("eu:21").await, forget("eu:22").await, forget("eu:none").await),
            (json!(true), json!(true), json!(true), json!(false))
        );
        check(&url, &t, json!({"key": "eu:20"})).await.is("first");
        assert_eq!(sql("eu:21").await, "first");
        for _ in 4..=7 {
            cold.next_day().await;
        }
        cold.wait_for_filters().await;
        assert!(cold.segments().await.iter().any(|s| s["level"] == json!(1) && s["state"] == "cold"), "{:?}", cold.segments().await);
        all_are(&check_all(&url, &t, (0..20).chain(23..3_000).map(|k| format!("eu:{k}"))).await, "duplicate");
        all_are(&check_all(&url, &t, ["eu:20", "eu:21", "eu:open"].map(String::from).into_iter()).await, "duplicate");
        check(&url, &t, json!({"key": "eu:22"})).await.is("first");
        cold_duplicate(&url, &t, "eu:7").await;
        check(&url, &t, json!({"key": "eu:week"})).await.is("first");

        // Archived keys never expire early, and at most a day late. Keys with the window `forever` remain.
        cold.forward(DAY * 32).await;
        let until = cold_duplicate(&url, &t, "eu:7").await["expires_at"].as_str().unwrap().to_owned();
        let expires_soon =
            cold.owner().await.query_one("SELECT ($1::text::timestamptz - dedup.now()) < '2 days'", &[&until]).await.unwrap();
        assert!(expires_soon.get::<_, bool>(0), "{until}");
        cold.forward(DAY * 2).await;
        all_are(&check_all(&url, &t, (43..=360).map(|days| format!("eu:w{days}"))).await, "duplicate");
        all_are(&check_all(&url, &t, (4..=39).map(|days| format!("eu:w{days}"))).await, "first");
        all_are(&check_all(&url, &t, (100..200).map(|k| format!("eu:{k}"))).await, "first");
        cold.wait_until_idle().await;
        cold.forward(DAY * 45).await;
        cold.wait_until_idle().await;
        cold.forward(DAY * 3).await;
        cold.wait_until_idle().await;
        all_are(&check_all(&url, &t, (100..200).map(|k| format!("eu:{k}"))).await, "first");
        cold_duplicate(&url, &forever, "eu:7").await;
        let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'dedup' AND tablename ~ '^(claims|results)_s' AND NOT EXISTS \
                      (SELECT 1 FROM dedup.segments s WHERE s.parted AND tablename IN ('claims_s' || s.segment_id, 'results_s' || s.segment_id))";
        let orphans: i64 = cold.owner().await.query_one(tables, &[]).await.unwrap().get(0);
        assert_eq!(orphans, 0);
        cold.testbed.stop().await.unwrap();
    });
}

/// P3: a key expires and is granted again while its segment is being archived. If the new claim is released or its lease expires, the
/// next claim must get `first`, although the old record expires up to a day later in the archive.
#[test]
fn a_key_granted_again_during_archiving_is_not_hidden_by_its_old_record() {
    run(async {
        let mut cold = Cold::start("warm_ms = 86400000\n").await;
        cold.forward_past_midnight().await;
        let url = cold.url();
        let t = topic_with(&url, "anew", json!({"window_ms": 40 * 86_400_000_i64, "lease_ms": 1000})).await;
        let short =
            ["eu:released", "eu:lapsed", "eu:checked", "eu:left"].map(|key| json!({"key": key, "window_ms": 172_800_000 + 3_600_000}));
        let reply = post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"detail": "verdict", "items": short})).await;
        assert_eq!(reply.body["counts"], json!({"first": 4}), "{reply:?}");
        check(&url, &t, json!({"key": "eu:long"})).await.is("first");
        cold.next_day().await;
        cold.janitor().fail_at("archive.built");
        cold.forward(DAY).await;
        wait_until("the archive is built but not published", Duration::from_secs(30), || async {
            if cold.janitor().exit_status().await.is_some() { Ok(()) } else { Err(cold.plan().await) }
        })
        .await;
        check(&url, &t, json!({"key": "eu:released"})).await.is("duplicate");
        cold.forward(Duration::from_secs(4000)).await;
        let released = claim(&url, &t, json!({"key": "eu:released"})).await.is("first");
        claim(&url, &t, json!({"key": "eu:lapsed"})).await.is("first");
        check(&url, &t, json!({"key": "eu:checked"})).await.is("first");
        release(&url, &released.text("claim_token")).await;
        cold.janitor().start().await.unwrap();
        cold.wait_until_idle().await;
        assert_eq!(cold.archives().await, 1, "{:?}", cold.segments().await);
        cold.forward(Duration::from_secs(10)).await;
        for key in ["eu:released", "eu:lapsed"] {
            assert_eq!(claim(&url, &t, json!({"key": key})).await.is("first").body["attempt"], json!(2), "{key}");
        }
        check(&url, &t, json!({"key": "eu:checked"})).await.is("duplicate");
        // This key got no request in the meantime, so it is retained until its rounded expiry time in the archive.
        cold_duplicate(&url, &t, "eu:left").await;
        cold_duplicate(&url, &t, "eu:long").await;
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn archives_with_too_many_classes_do_not_keep_the_others_from_merging() {
    run(async {
        let mut cold = Cold::start("warm_ms = 0\n").await;
        let url = cold.url();
        let t = topic_with(&url, "classes", json!({"window_ms": "forever"})).await;
        // Gives a new archive 25,000 further classes of its own.
        let widen = "UPDATE dedup.archives SET
                       class_expires = class_expires || ARRAY(SELECT to_ms + 9000000000 + n FROM generate_series(1, 25000) n),
                       class_flags = class_flags || array_fill(0, '{25000}'), class_keys = class_keys || array_fill(1::bigint, '{25000}')
                      WHERE state = 'live' AND cardinality(class_expires) = 1";
        let owner = cold.owner().await;
        for day in 0..7 {
            check(&url, &t, json!({"key": format!("eu:{day}")})).await.is("first");
            cold.next_day().await;
            if day < 3 {
                owner.execute(widen, &[]).await.unwrap();
            }
        }
        cold.wait_for("SELECT EXISTS (SELECT FROM dedup.archives WHERE state = 'live' AND level = 1 AND keys = 4)").await;
        for day in 0..7 {
            cold_duplicate(&url, &t, &format!("eu:{day}")).await;
        }
        cold.testbed.stop().await.unwrap();
    });
}
