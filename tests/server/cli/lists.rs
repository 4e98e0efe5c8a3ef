//! The commands that list and look up, with their filters and `--json`, and `dedup topics delete`.

use serde_json::{Value, json};

use crate::machines::order;
use crate::support::api::{check, claim, get, post, put, topic, topic_with};
use crate::support::harness::{dedup_command, error_of, run, stdout_of, url};

async fn dedup(url: &str, args: &[&str]) -> String {
    stdout_of(dedup_command().args(args).args(["--url", url])).await
}

async fn objects(url: &str, args: &[&str]) -> Vec<Value> {
    dedup(url, &[args, &["--json"]].concat()).await.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn claims_are_filtered_by_group_and_error_and_resolved_from_their_json() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic_with(&url, "held", json!({"window_ms": 86_400_000, "on_failure": "hold"})).await;
        for (key, group, note) in [("eu:a b", "billing", "Bank\ntimeout"), ("eu:c", "billing", "declined"), ("eu:a b", "mail", "timeout")] {
            let token = claim(&url, &t, json!({"key": key, "group": group})).await.is("first").text("claim_token");
            assert_eq!(post(&url, "/v1/claims/release", json!({"claim_token": token, "note": note})).await.status, 200);
        }
        let list = ["claims", "list", "--topic", &t];
        assert_eq!(objects(&url, &[&list[..], &["--group", "billing"]].concat()).await.len(), 2);
        let found = objects(&url, &[&list[..], &["--group", "billing", "--error", "TIMEOUT"]].concat()).await;
        assert_eq!(found.iter().map(|claim| [&claim["key"], &claim["note"]]).collect::<Vec<_>>(), [["eu:a b", "Bank\ntimeout"]]);

        // `jq` indents its output by default, and Windows adds a byte order mark.
        let file = tempfile::NamedTempFile::new().unwrap();
        let resolve = ["keys", "resolve", "--topic", &t, "--as", "succeeded", "--reason", "paid", "--file", file.path().to_str().unwrap()];
        std::fs::write(&file, format!("{}\n{{\"key\": \"eu:c\"}}\n", found[0])).unwrap();
        error_of(dedup_command().args(resolve).args(["--url", &url]), &["whole object", "line 2"]).await;
        std::fs::write(&file, format!("\u{feff}{:#}\r\n", found[0])).unwrap();
        assert!(dedup(&url, &resolve).await.contains("eu:a b: resolved (in_doubt)"));
        assert_eq!(objects(&url, &list).await.len(), 2);

        let entries = objects(&url, &["audit", "--record", found[0]["record"].as_str().unwrap()]).await;
        assert_eq!(entries.iter().map(|entry| [&entry["action"], &entry["reason"]]).collect::<Vec<_>>(), [["resolve-succeeded", "paid"]]);
        let table = dedup(&url, &["audit", "--topic", &t]).await;
        assert!(table.lines().nth(1).unwrap().contains("resolve-succeeded") && table.contains("on_failure: - -> hold"), "{table}");
    });
}

#[test]
fn every_list_and_lookup_prints_json() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "json").await;
        let token = claim(&url, &t, json!({"key": format!("eu:{t}")})).await.is("first").text("claim_token");
        post(&url, "/v1/claims/complete", json!({"claim_token": token, "outcome": "succeeded", "result": {"body": "card-4711"}})).await;
        assert_eq!(put(&url, &format!("/v1/machines/{t}"), order()).await.status, 200);
        post(&url, &format!("/v1/machines/{t}/events"), json!({"entity": "eu:1", "event": "pay", "event_id": "7"})).await;

        let topics = objects(&url, &["topics", "list"]).await;
        assert_eq!(topics.iter().find(|topic| topic["topic"] == t).unwrap()["window_ms"], 86_400_000);
        assert!(objects(&url, &["machines", "list"]).await.iter().any(|machine| machine["machine"] == t));
        assert_eq!(objects(&url, &["machines", "show", &t]).await[0]["transitions"], order()["transitions"]);
        assert_eq!(objects(&url, &["entities", "lookup", "--machine", &t, "eu:1"]).await[0]["events"][0]["event_id"], "7");
        assert!(objects(&url, &["segments"]).await.iter().any(|segment| segment["state"] == "open"));
        assert_eq!(objects(&url, &["conflicts", "list", "--topic", &t]).await, [] as [Value; 0]);

        let found = objects(&url, &["keys", "lookup", &format!("eu:{t}")]).await;
        assert_eq!((found.len(), &found[0]["topic"], &found[0]["state"]), (1, &json!(t), &json!("done")));
        assert!(!found[0].to_string().contains("card-4711"), "{}", found[0]);
        assert!(objects(&url, &["keys", "lookup", "--show-result", &format!("eu:{t}")]).await[0].to_string().contains("card-4711"));
        assert_eq!(objects(&url, &["keys", "lookup", "--topic", &t, "eu:other"]).await[0]["state"], "absent");
        let token: Value = serde_json::from_str(&stdout_of(dedup_command().args(["token", "new", "--json"])).await).unwrap();
        assert_eq!(token["token_sha256"].as_str().unwrap().len(), 64);
    });
}

#[test]
fn a_topic_is_deleted_only_while_it_has_no_keys() {
    run(async {
        let url = url("eu", 0).await;
        let (used, unused) = (topic(&url, "used").await, topic(&url, "unused").await);
        check(&url, &used, json!({"key": "eu:k"})).await.is("first");
        error_of(dedup_command().args(["topics", "delete", &used, "--url", &url]), &["topic-in-use"]).await;
        check(&url, &used, json!({"key": "eu:k"})).await.is("duplicate");
        assert_eq!(dedup(&url, &["topics", "delete", &unused]).await, format!("{unused}: deleted\n"));
        get(&url, &format!("/v1/topics/{unused}")).await.fails(404, "topic-not-found");
    });
}
