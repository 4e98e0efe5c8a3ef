//! Inflates one part of each valid request to the size of a whole body, and caps what that may cost.
//! `DEDUP_FUZZ_SEED` chooses the parts and their shapes, and `DEDUP_REPEAT` multiplies their number.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};

use super::cost::{BODY_BYTES, repeated, send_capped};
use super::requests::testbed_with_topic_and_machine;
use crate::cold::env_number;
use crate::support::api::{check, claim};
use crate::support::harness::{repetitions, run};

const PLACEHOLDER: &str = "inflated";

fn valid_requests(token: &str) -> Vec<(Method, &'static str, Value)> {
    let item = json!({"key": "eu:k", "group": "g", "request_id": "r", "fingerprint": "f", "window_ms": 60_000});
    let event = json!({"entity": "eu:e", "event": "go", "event_id": "1"});
    let complete = json!({"claim_token": token, "outcome": "succeeded", "result": {"status": 200, "media_type": "a/b", "headers": {"a": "b"}, "body": "x"}});
    let release = json!({"claim_token": token, "note": "n"});
    let machine = json!({
        "initial": "a", "final": ["b"], "transitions": {"a": {"go": "b"}}, "compensate": {"a": {"go": "undo"}},
        "begins_with": ["go"], "migrate": {"old": "a"}, "window_ms": 60_000,
    });
    let posts = [
        ("/v1/topics/t/checks", item.clone()),
        ("/v1/topics/t/claims", item.clone()),
        ("/v1/topics/t/checks/batch", json!({"items": [item], "group": "g"})),
        ("/v1/topics/t/claims/batch", json!({"items": [item], "owner": "o"})),
        ("/v1/topics/t/tokens", json!({"count": 1})),
        ("/v1/ids", json!({"count": 1})),
        ("/v1/claims/complete", complete.clone()),
        ("/v1/claims/complete/batch", json!({"items": [complete]})),
        ("/v1/claims/release", release.clone()),
        ("/v1/claims/release/batch", json!({"items": [release]})),
        ("/v1/claims/extend", release.clone()),
        ("/v1/claims/extend/batch", json!({"items": [release]})),
        ("/v1/topics/t/records/lookup", json!({"key": "eu:k"})),
        ("/v1/topics/t/records/last-forgotten", json!({"keys": ["eu:k"]})),
        ("/v1/topics/t/records/forget", json!({"key": "eu:k", "reason": "r"})),
        ("/v1/topics/t/records/forget-all", json!({"group": "g", "reason": "r"})),
        ("/v1/topics/t/forget-jobs", json!({"from": "2020-01-01T00:00:00Z", "reason": "r"})),
        ("/v1/topics/t/records/force-release", json!({"key": "eu:k", "reason": "r"})),
        ("/v1/topics/t/filter-runs", json!({"run": "r", "group": "g", "state": "running"})),
        ("/v1/topics/t/records/resolve", json!({"key": "eu:k", "as": "retry", "reason": "r"})),
        ("/v1/topics/t/records/resolve/batch", json!({"as": "retry", "reason": "r", "items": [{"key": "eu:k"}]})),
        ("/v1/records/find", json!({"key": "eu:k"})),
        ("/v1/machines/m/events", event.clone()),
        ("/v1/machines/m/events/batch", json!({"items": [event], "owner": "o"})),
        ("/v1/machines/m/entities/lookup", json!({"entity": "eu:e"})),
        ("/v1/conflicts/acknowledge", json!({"ids": ["eu-1"], "note": "n"})),
    ];
    let puts = [("/v1/topics/other-t", json!({"window_ms": 60_000, "default_region": "eu"})), ("/v1/machines/other-m", machine)];
    let with = |method: Method| move |(path, body)| (method.clone(), path, body);
    posts.into_iter().map(with(Method::POST)).chain(puts.into_iter().map(with(Method::PUT))).collect()
}

/// Returns a random member or element at any depth.
fn random_part<'v>(value: &'v mut Value, rng: &mut StdRng) -> &'v mut Value {
    let mut children: Vec<&mut Value> = match value {
        Value::Object(members) => members.values_mut().collect(),
        Value::Array(elements) => elements.iter_mut().collect(),
        _ => unreachable!("only containers are passed"),
    };
    let child = children.swap_remove(rng.random_range(0..children.len()));
    if (child.is_object() || child.is_array()) && rng.random_bool(0.5) { random_part(child, rng) } else { child }
}

/// Returns about a body's worth of JSON, half of the time of the same type as `original`.
fn inflated(original: &Value, rng: &mut StdRng) -> String {
    let fill = |piece: &str| piece.repeat((BODY_BYTES - 2000) / piece.len());
    let count = *[1000, usize::MAX].choose(rng).unwrap();
    let shape = match original {
        _ if rng.random_bool(0.5) => rng.random_range(0..6),
        Value::Array(_) => 0,
        Value::Object(_) => 1,
        _ => 2,
    };
    let small = ["0", "{}", "[]", "null", r#""a""#, r#"{"a":"b"}"#].choose(rng).unwrap();
    let first = original.as_object().and_then(|members| members.values().next()).or(original.get(0));
    let element = first.filter(|_| rng.random_bool(0.5)).map_or_else(|| (*small).to_owned(), Value::to_string);
    match shape {
        0 => format!("[{}]", repeated(count, |_| element.clone())),
        1 => format!("{{{}}}", repeated(count, |n| format!(r#""{n:x}":{element}"#))),
        2 => format!(r#""{}""#, fill(["a", " ", "é", r"\u0001", r"\ud800", "/~", "eu:"].choose(rng).unwrap())),
        3 => fill(["[", r#"{"a":"#].choose(rng).unwrap()),
        4 => fill("9"),
        _ => format!(r#"{{"{}":0}}"#, fill("~/")),
    }
}

#[test]
fn slow_inflated_requests_stay_within_caps_on_time_and_memory() {
    run(async {
        let testbed = testbed_with_topic_and_machine().await;
        let instance = &testbed.region("eu").instances[0];
        let (url, mut rng) = (instance.url(), StdRng::seed_from_u64(env_number("DEDUP_FUZZ_SEED", 1) as u64));
        let token = claim(&url, "t", json!({"key": "eu:open"})).await.is("first").text("claim_token");
        for (method, path, valid) in valid_requests(&token) {
            let reply = send_capped(instance.pid(), &url, (method.clone(), path), valid.to_string()).await;
            assert!(reply.status != 400, "{path}: {reply:?}");
            for _ in 0..repetitions(4) {
                let mut body = valid.clone();
                let original = std::mem::replace(random_part(&mut body, &mut rng), PLACEHOLDER.into());
                let body = body.to_string().replace(&format!(r#""{PLACEHOLDER}""#), &inflated(&original, &mut rng));
                let reply = send_capped(instance.pid(), &url, (method.clone(), path), body).await;
                assert!(reply.status < 500, "{path}: {} {}", reply.status, reply.code());
            }
        }
        check(&url, "t", json!({"key": "eu:afterwards"})).await.is("first");
        testbed.stop().await.unwrap();
    });
}
