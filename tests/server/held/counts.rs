//! Every held key is counted and listed, whatever else the home stores.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};

use super::{claim_and_release, held_keys, hold, holding_topic, listed};
use crate::support::api::{get, metrics, post, series};
use crate::support::harness::{options, run, url};

fn items(name: &str, count: usize) -> Vec<Value> {
    (0..count).map(|n| json!({"key": format!("eu:{name}-{n}")})).collect()
}

/// Returns the number of table and index rows that a call reads.
async fn rows_read(owner: &tokio_postgres::Client, call: &str) -> i64 {
    let total = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class WHERE relnamespace = 'dedup'::regnamespace";
    owner.batch_execute("BEGIN").await.unwrap();
    let before: i64 = owner.query_one(total, &[]).await.unwrap().get(0);
    owner.batch_execute(&format!("SELECT dedup.{call} FROM dedup.home")).await.unwrap();
    let after: i64 = owner.query_one(total, &[]).await.unwrap().get(0);
    owner.batch_execute("ROLLBACK").await.unwrap();
    after - before
}

/// A finished claim leaves a dead entry in its segment's index of open claims. Only the first scan reads it, and marks it for later ones.
async fn assert_reads_few_rows(owner: &tokio_postgres::Client, call: &str, least: i64) {
    wait_until(call, Duration::from_secs(10), || async {
        let rows = rows_read(owner, call).await;
        if (least..1000).contains(&rows) { Ok(()) } else { Err(format!("{rows} rows")) }
    })
    .await;
}

#[test]
fn slow_released_claims_neither_hide_held_keys_nor_make_them_costly() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let topic = holding_topic(&url, "crowded").await;
        let held: Vec<String> = (0..10).map(|n| format!("eu:held-{n}")).collect();
        for (n, keys) in held.chunks(5).enumerate() {
            claim_and_release(&url, &topic, items(&format!("released-{n}"), 10_000), json!({"kind": "no_effect"})).await;
            for key in keys {
                hold(&url, &topic, key).await;
            }
        }
        let page = get(&url, "/v1/claims?state=in_doubt").await.body;
        assert_eq!((page["claims"].as_array().unwrap().len(), &page["next_cursor"]), (10, &Value::Null), "one page has them all");
        assert_eq!(held_keys(&url, &topic).await, held);
        wait_until("the gauge counts them", Duration::from_secs(60), || async {
            let count = series(&metrics(&url).await, "dedup_open_claims", &["state=\"in_doubt\""]);
            if count == 10.0 { Ok(()) } else { Err(count.to_string()) }
        })
        .await;

        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let list = format!("open_claims_v2(home_id, secret_id, '{{{topic}}}', '{{in_doubt}}', NULL, NULL, 0, NULL, 100, NULL)");
        for call in [list.as_str(), "gauges_v3(home_id, secret_id, 10000)", &format!("count_unfinished('{topic}', NULL)")] {
            assert_reads_few_rows(&owner, call, 10).await;
        }
    });
}

#[test]
fn the_gauges_read_a_bounded_number_of_held_keys() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let topic = holding_topic(&url, "flooded").await;
        claim_and_release(&url, &topic, items("held", 2_000), json!({})).await;
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        assert_reads_few_rows(&owner, "gauges_v3(home_id, secret_id, 100)", 100).await;

        owner.batch_execute("DROP FUNCTION dedup.claim_counts").await.unwrap();
        wait_until("only the claims' gauges are missing", Duration::from_secs(60), || async {
            let text = metrics(&url).await;
            if text.contains("\ndedup_segments{") && !text.contains("\ndedup_open_claims{") { Ok(()) } else { Err(text) }
        })
        .await;
    });
}

/// P14: nothing writes when a lease expires, so these claims are found through their segments.
#[test]
fn a_page_of_abandoned_claims_reads_only_that_page() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        let (topic, owner) = (holding_topic(&url, "crashed").await, postgres.connect("dedup_owner").await);
        owner.batch_execute("VACUUM ANALYZE dedup.claims").await.unwrap();
        for n in 0..40 {
            let batch = json!({"items": items(&format!("crashed-{n}"), 100), "lease_ms": 1_000});
            assert_eq!(post(&url, &format!("/v1/topics/{topic}/claims/batch"), batch).await.body["counts"]["first"], 100);
            if n == 20 {
                postgres.connect("dedup_jan").await.batch_execute("CALL dedup.rotate_v1(NULL)").await.unwrap();
            }
        }
        wait_until("each is listed once", Duration::from_secs(60), || async {
            let keys = held_keys(&url, &topic).await;
            if keys.len() == 4_000 && keys.windows(2).all(|pair| pair[0] != pair[1]) { Ok(()) } else { Err(keys.len().to_string()) }
        })
        .await;
        let middle = "(SELECT dedup.list_order(origin_ms, gen_random_uuid()) FROM dedup.layout_summary)";
        let list = |after| format!("open_claims_v2(home_id, secret_id, '{{{topic}}}', '{{in_doubt}}', NULL, NULL, 1, {after}, 100, NULL)");
        let start = "'00000000-0000-0000-0000-000000000000'";
        for call in [list(start), list(middle), "gauges_v3(home_id, secret_id, 100)".to_owned()] {
            assert_reads_few_rows(&owner, &call, 100).await;
        }
    });
}

#[test]
fn the_list_is_filtered_by_error_and_owner() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "filtered").await;
        for (prefix, owner, note) in
            [("eu", "worker-1", "Gateway TIMEOUT"), ("us", "worker-2", "timeout: 100% <b>"), ("eu", "cron", "declined")]
        {
            let items = (0..3).map(|n| json!({"key": format!("{prefix}:{owner}-{n}"), "owner": owner})).collect();
            claim_and_release(&url, &topic, items, json!({"note": note})).await;
        }
        for (filter, count) in [("note=timeout", 6), ("note=%25", 3), ("note=_", 0), ("owner=WORKER", 6), ("note=timeout&owner=-2", 3)] {
            assert_eq!(listed(&url, &format!("state=in_doubt&topic={topic}&{filter}")).await.len(), count, "{filter}");
        }
        get(&url, "/v1/claims?note=%00").await.fails(400, "invalid-field");
    });
}
