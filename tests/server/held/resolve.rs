//! Resolving many held keys at once.

use serde_json::{Value, json};
use tokio::process::Command;

use super::{HOUR_MS, claim_and_release, held_keys, hold, holding, holding_topic, listed, resolve};
use crate::console::pages::Visitor;
use crate::machines::with;
use crate::support::api::{Reply, check, claim, get, post, topic_with};
use crate::support::harness::{dedup_command, error_of, run, shared, stdout_of, url};

async fn resolve_batch(url: &str, topic: &str, fields: Value) -> Reply {
    let request = with(json!({"as": "succeeded", "reason": "the provider charged"}), fields);
    post(url, &format!("/v1/topics/{topic}/records/resolve/batch"), request).await
}

/// Returns the status and earlier state of each result, or its problem code.
fn outcomes(reply: &Reply) -> Vec<String> {
    let describe = |result: &Value| match result["status"].as_str() {
        Some(status) => format!("{status} {}", result["state"].as_str().unwrap()),
        None => result["problem"]["code"].as_str().unwrap().to_owned(),
    };
    reply.body["results"].as_array().unwrap_or_else(|| panic!("{reply:?}")).iter().map(describe).collect()
}

#[test]
fn only_held_keys_are_resolved_and_each_is_audited() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "bulk").await;
        let held = ["eu:held", "us:held"].map(|key| json!({"key": key, "owner": "worker-1"}));
        claim_and_release(&url, &topic, held.into(), json!({"note": "<b>timeout</b>"})).await;
        claim(&url, &topic, json!({"key": "eu:running"})).await.is("first");
        check(&url, &topic, json!({"key": "eu:done"})).await.is("first");
        let items = ["eu:held", "eu:running", "us:held", "eu:done", "eu:absent", "nowhere:k"].map(|key| json!({"key": key}));
        let expected = |status: &str| {
            let held = format!("{status} in_doubt");
            [&held, "not_held in_progress", &held, "not_held done", "not_held absent", "unknown-region"].map(String::from)
        };

        assert_eq!(outcomes(&resolve_batch(&url, &topic, json!({"items": items, "dry_run": true})).await), expected("would_resolve"));
        assert_eq!(held_keys(&url, &topic).await, ["eu:held", "us:held"]);
        let resolved = resolve_batch(&url, &topic, json!({"items": items})).await;
        assert_eq!(outcomes(&resolved), expected("resolved"));
        assert_eq!(resolved.body["counts"], json!({"resolved": 2, "not_held": 3, "invalid": 1}));
        assert_eq!(outcomes(&resolve_batch(&url, &topic, json!({"items": items, "as": "retry"})).await)[0], "not_held done");

        for (key, verdict) in [("eu:held", "duplicate"), ("us:held", "duplicate"), ("eu:running", "in_progress"), ("eu:absent", "first")] {
            claim(&url, &topic, json!({"key": key})).await.is(verdict);
        }
        let audit = get(&url, &format!("/v1/audit?topic={topic}")).await.body;
        let fields = |entry: &Value| json!([entry["action"], entry["reason"], entry["owner"], entry["note"]]);
        let entries: Vec<Value> = audit["entries"].as_array().unwrap().iter().filter(|entry| entry["group"] != "").map(fields).collect();
        assert_eq!(entries, vec![json!(["resolve-succeeded", "the provider charged", "worker-1", "<b>timeout</b>"]); 2]);
    });
}

#[test]
fn a_listed_claim_is_resolved_by_record_unless_a_later_attempt_is_held() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "hidden", with(holding(HOUR_MS), json!({"keep_key": "never"}))).await;
        let other = holding_topic(&url, "other").await;
        for key in ["eu:same", "eu:again"] {
            hold(&url, &topic, key).await;
        }
        let mut claims = listed(&url, &format!("state=in_doubt&topic={topic}")).await;
        claims.sort_by_key(|claim| claim["fence"].to_string());
        let items: Vec<Value> = claims.iter().map(|claim| json!({"record": claim["record"], "fence": claim["fence"]})).collect();
        resolve(&url, &topic, "eu:again", "retry").await;
        hold(&url, &topic, "eu:again").await;

        assert_eq!(outcomes(&resolve_batch(&url, &other, json!({"items": items})).await), ["not_held absent"; 2]);
        assert_eq!(outcomes(&resolve_batch(&url, &topic, json!({"items": items})).await), ["resolved in_doubt", "changed in_doubt"]);
        claim(&url, &topic, json!({"key": "eu:same"})).await.is("duplicate");
        claim(&url, &topic, json!({"key": "eu:again"})).await.is("in_doubt");
    });
}

#[test]
fn two_operators_resolve_each_key_of_a_full_batch_once() {
    run(async {
        let (eu, us) = (url("eu", 0).await, url("us", 0).await);
        let topic = holding_topic(&eu, "raced").await;
        let items: Vec<Value> = (0..1000).map(|n| json!({"key": format!("eu:{n}")})).collect();
        claim_and_release(&eu, &topic, items.clone(), json!({})).await;
        let too_many = [&items[..], &items[..1]].concat();
        resolve_batch(&eu, &topic, json!({"items": too_many})).await.fails(413, "batch-too-large");

        let claims = listed(&eu, &format!("topic={topic}")).await;
        let items: Vec<Value> = claims.iter().map(|claim| json!({"key": claim["key"], "fence": claim["fence"]})).collect();
        let (one, other) = tokio::join!(
            resolve_batch(&eu, &topic, json!({"items": items})),
            resolve_batch(&us, &topic, json!({"items": items, "as": "failed"}))
        );
        for (one, other) in outcomes(&one).iter().zip(outcomes(&other)) {
            assert!((one == "resolved in_doubt") != (other == "resolved in_doubt"), "{one} and {other}");
        }
        let owner = shared().await.region("eu").postgres.connect("dedup_owner").await;
        let audited = "SELECT count(*) FROM dedup.audit WHERE topic = $1 AND action LIKE 'resolve-%'";
        assert_eq!(owner.query_one(audited, &[&topic]).await.unwrap().get::<_, i64>(0), 1000);
    });
}

#[test]
fn the_command_resolves_a_list_and_names_the_group_of_a_held_key() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "listed").await;
        let keys: Vec<String> = (0..600).map(|n| format!("eu:{n}")).collect();
        claim_and_release(&url, &topic, keys.iter().map(|key| json!({"key": key, "group": "billing"})).collect(), json!({})).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{}\r\neu:absent\r\n", keys[1..].join("\r\n"))).unwrap();
        let command = |args: &[&str]| -> Command {
            let mut command = dedup_command();
            command.args(["keys", "resolve", "--url", &url, "--topic", &topic, "--as", "succeeded", "--reason", "charged"]).args(args);
            command.stdin(file.reopen().unwrap());
            command
        };
        error_of(&mut command(&["eu:0"]), &["held in group billing"]).await;
        let without_group = command(&["--file", "-"]).output().await.unwrap();
        assert!(!without_group.status.success() && String::from_utf8(without_group.stderr).unwrap().contains("held in group billing"));

        let planned = stdout_of(&mut command(&["--group", "billing", "--file", file.path().to_str().unwrap(), "--dry-run"])).await;
        assert_eq!((planned.matches("would be resolved").count(), held_keys(&url, &topic).await.len()), (599, 600));
        let resolved = stdout_of(&mut command(&["--group", "billing", "--file", "-"])).await;
        assert!(resolved.starts_with("eu:1: resolved (in_doubt)\n") && resolved.ends_with("eu:absent: not held (absent)\n"), "{resolved}");
        assert_eq!(held_keys(&url, &topic).await, ["eu:0"]);
    });
}

#[test]
fn a_resolve_stores_a_result_from_the_command_line_and_the_console() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "result").await;
        let json = r#"{"charge": "ch_1"}"#;
        hold(&url, &topic, "eu:command").await;
        let resolve = |result| super::keys(&url, "resolve", &topic, &["--as", "succeeded", "--result", result, "eu:command"]);
        assert!(String::from_utf8(resolve("ch_1").output().await.unwrap().stderr).unwrap().contains("not JSON"));
        stdout_of(&mut resolve(json)).await;

        hold(&url, &topic, "eu:console").await;
        let visitor = Visitor::new(&url);
        let fence = visitor.find(&topic, "eu:console").await.field("fence");
        let form =
            [("topic", &*topic), ("key", "eu:console"), ("kind", "resolve"), ("as", "succeeded"), ("reason", "r"), ("fence", &fence)];
        visitor.post("/console/key/do", &[&form[..], &[("result", "ch_1")]].concat()).await.has("is not valid JSON");
        visitor.post("/console/key/do", &[&form[..], &[("result", json)]].concat()).await.has("Resolved.");
        for key in ["eu:command", "eu:console"] {
            let result = &claim(&url, &topic, json!({"key": key})).await.is("duplicate").body["result"];
            assert_eq!((&result["body"], &result["media_type"]), (&json!(json), &json!("application/json")));
        }
    });
}

#[test]
fn a_wrapped_list_is_rejected_with_the_cause() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "wrapped").await;
        hold(&url, &topic, "eu:k").await;
        let entry = listed(&url, &format!("topic={topic}")).await.remove(0);
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, cause) in [
            (json!([entry]).to_string(), "JSON array"),
            (format!("{:#}", json!([entry])), "JSON array"),
            (json!(["eu:k", "eu:a", "eu:b", "eu:c"]).to_string(), "JSON array"),
            (format!("# checked on Monday\n{entry}\n"), "line 1: this is a comment"),
            (format!("{entry}\n// the end\n"), "line 2: this is a comment"),
            (json!({"key": entry["key"], "fence": entry["fence"]}).to_string(), "a whole object"),
            (format!("```json\n{entry}\n```\n"), "Markdown code fence"),
            ("```\neu:k\n```\n".to_owned(), "Markdown code fence"),
        ] {
            std::fs::write(&file, text).unwrap();
            let path = file.path().to_str().unwrap();
            error_of(&mut super::keys(&url, "resolve", &topic, &["--as", "succeeded", "--file", path]), &[cause]).await;
            error_of(&mut super::keys(&url, "forget", &topic, &["--file", path]), &[cause]).await;
        }
        assert_eq!(held_keys(&url, &topic).await, ["eu:k"]);
    });
}

#[test]
fn filters_ignore_the_case_of_every_letter_and_take_text_literally() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "case").await;
        let failure = json!({"note": "Échec (réseau) [5*]"});
        claim_and_release(&url, &topic, vec![json!({"key": "eu:k", "owner": "Сервер-1"})], failure).await;
        for (filter, count) in [("note=échec", 1), ("note=RÉSEAU) [5*", 1), ("owner=сЕРВЕР-", 1), ("note=é.hec", 0), ("note=\\", 0)]
        {
            assert_eq!(listed(&url, &format!("topic={topic}&{filter}")).await.len(), count, "{filter}");
        }
    });
}
