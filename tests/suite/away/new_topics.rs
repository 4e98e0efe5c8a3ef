//! An instance learns of a topic from each home separately, and must route its keys alike in any order.

use serde_json::json;

use super::{Cut, exact, policy, provisional};
use crate::api::{check, put, topic_with};
use crate::harness::run;

/// If the key's home decided the first delivery, the fallback home would accept the redelivery too.
#[test]
fn a_new_eventual_topic_is_decided_locally_from_its_first_key() {
    run(async {
        let cut = Cut::with_instances("strong", 1).await;
        let (here, there) = (cut.url(0), cut.us().instances[0].url());
        // Several rounds, because a heartbeat may load the copy of `eu` before the check needs it.
        for round in 1..=5 {
            let topic = topic_with(&there, "new", policy("eventual")).await;
            // A request with an outdated topic makes the instance reload the topics of `us`, but not those of `eu`.
            let changed = put(&there, &format!("/v1/topics/{}", cut.topic), json!({"window_ms": 86_400_000 + round})).await;
            assert_eq!(changed.status, 200, "{changed:?}");
            exact(check(&here, &cut.topic, json!({"key": format!("us:{round}")})).await, "first");

            provisional(check(&here, &topic, json!({"key": "us:delivered-twice"})).await, "first");
            provisional(check(&here, &topic, json!({"key": "us:delivered-twice"})).await, "duplicate");
        }
        cut.testbed.stop().await.unwrap();
    });
}
