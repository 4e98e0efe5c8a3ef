//! Forgetting keys for a replay frees no unfinished claim without confirmation, and never reports success for keys that it missed.

use serde_json::json;

use super::{held_keys, hold, holding_topic, keys, listed, resolve};
use crate::support::api::{check, claim, complete};
use crate::support::harness::{error_of, run, stdout_of, url};

#[test]
fn forget_all_counts_unfinished_claims_and_frees_them_only_on_request() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "replay").await;
        let forget_all = |args: &[&str]| keys(&url, "forget-all", &topic, args);
        hold(&url, &topic, "us:held").await;
        let running = claim(&url, &topic, json!({"key": "eu:running"})).await.is("first");
        check(&url, &topic, json!({"key": "eu:done"})).await.is("first");
        for args in [&[][..], &["--dry-run"], &["--free-unfinished", "1"]] {
            error_of(&mut forget_all(args), &["1 in progress, 1 in doubt", "--free-unfinished 2"]).await;
        }
        assert!(stdout_of(&mut forget_all(&["--dry-run", "--free-unfinished", "2"])).await.contains("would be forgotten"));
        check(&url, &topic, json!({"key": "eu:done"})).await.is("duplicate");
        assert_eq!(held_keys(&url, &topic).await, ["us:held"]);

        assert_eq!(complete(&url, &running.text("claim_token")).await.status, 200);
        assert!(stdout_of(&mut forget_all(&["--free-unfinished", "1"])).await.contains("freed: 0 in progress, 1 in doubt"));
        claim(&url, &topic, json!({"key": "us:held"})).await.is("first");
    });
}

#[test]
fn a_list_from_before_a_forget_all_resolves_nothing() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "stale").await;
        hold(&url, &topic, "eu:k").await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, listed(&url, &format!("topic={topic}")).await[0].to_string()).unwrap();
        stdout_of(&mut keys(&url, "forget-all", &topic, &["--free-unfinished", "1"])).await;
        let args = ["--as", "succeeded", "--file", file.path().to_str().unwrap()];
        let output = keys(&url, "resolve", &topic, &args).output().await.unwrap();
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(1), &b"eu:k: not held (absent)\n"[..]));
    });
}

#[test]
fn a_wrong_or_missing_group_is_an_error_that_names_the_right_one() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "groups").await;
        let request = json!({"key": "eu:k", "group": "billing"});
        check(&url, &topic, request.clone()).await.is("first");
        hold(&url, &topic, "eu:in-the-default-group").await;
        error_of(&mut keys(&url, "forget-all", &topic, &["--group", "biling"]), &["billing, default"]).await;
        error_of(&mut keys(&url, "forget", &topic, &["--group", "biling", "eu:k"]), &["billing, default"]).await;
        error_of(&mut keys(&url, "forget", &topic, &["eu:k"]), &["group billing", "--group"]).await;
        check(&url, &topic, request.clone()).await.is("duplicate");

        stdout_of(&mut keys(&url, "forget-all", &topic, &["--group", "billing"])).await;
        check(&url, &topic, request).await.is("first");
    });
}

#[test]
fn a_file_of_keys_is_forgotten_only_if_every_key_can_be() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "file").await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}eu:done\r\nus:held\r\neu:unknown\r\n").unwrap();
        let forget = |args: &[&str]| keys(&url, "forget", &topic, &[&["--file", file.path().to_str().unwrap()], args].concat());
        check(&url, &topic, json!({"key": "eu:done"})).await.is("first");
        hold(&url, &topic, "us:held").await;
        error_of(&mut forget(&[]), &["1 of 3 keys cannot be forgotten", "nothing was changed"]).await;

        assert_eq!(resolve(&url, &topic, "us:held", "failed").await.status, 200);
        assert_eq!(
            stdout_of(&mut forget(&["--dry-run"])).await,
            "eu:done: would be forgotten\nus:held: would be forgotten\neu:unknown: no record\n"
        );
        check(&url, &topic, json!({"key": "eu:done"})).await.is("duplicate");
        stdout_of(&mut forget(&[])).await;
        error_of(&mut forget(&[]), &["none of the keys has a record"]).await;
        for key in ["eu:done", "us:held"] {
            check(&url, &topic, json!({"key": key})).await.is("first");
        }
    });
}
