//! `dedup reshard`: a prefix in use moves to its shards.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{SHARDS, configure, count, dedup, key_in, keys, shard_of};
use crate::claims::inbox::{RECEIPT, complete_with_receipt, forget, last_forgotten};
use crate::cold::fingerprints::{assert_details_are_kept, store_keys};
use crate::cold::{all_are, check_all};
use crate::machines::{entity, event, machine, switch};
use crate::support::api::{check, claim, complete, get, post, put, release, topic, topic_with, wait_for_homes};
use crate::support::harness::{error_of, options, run, stdout_of};

/// Starts a testbed that is ready to reshard `eu` into `homes`. It has no caches, so every verdict comes from a home.
pub async fn prepared(homes: &[&str], instances: usize) -> Testbed {
    let mut options = options(&["eu"], instances);
    options.redis = false;
    options.extra_tables = "[local]\nbytes = 0\n".into();
    options.prepare_reshard("eu", homes);
    Testbed::start(options).await.unwrap()
}

pub fn reshard(testbed: &Testbed) -> Command {
    dedup(testbed, &["reshard", "--prefix", "eu", "--owner", "dedup_owner", "--max-pause-ms", "20000"])
}

/// Runs `dedup reshard` until it crashes at the named failpoint.
pub(super) async fn crash_at(testbed: &Testbed, point: &str) {
    let file = testbed.dir().join("failpoint");
    std::fs::write(&file, point).unwrap();
    let died = reshard(testbed).env("DEDUP_FAILPOINT_FILE", &file).output().await.unwrap();
    assert_eq!(died.status.code(), None, "{died:?}");
}

/// Waits until the instance has followed the switch and serves every shard.
pub async fn switched(url: &str, topic: &str, key: &str, home: &str) {
    wait_until("the key has its new home", Duration::from_secs(20), || async {
        let found = post(url, &format!("/v1/topics/{topic}/records/lookup"), json!({"key": key})).await;
        if found.body["home_region"] == home { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    wait_for_homes(url).await;
}

pub(super) async fn import(testbed: &Testbed, topic: &str, keys: impl Iterator<Item = String>) -> Command {
    let file = testbed.dir().join("keys");
    std::fs::write(&file, keys.collect::<Vec<_>>().join("\n")).unwrap();
    dedup(testbed, &["import", "--topic", topic, "--home", "eu", file.to_str().unwrap()])
}

/// Writes one record of each kind into each future shard, and returns the tokens of the open claims.
pub(super) async fn write_state(url: &str, topics: &[String; 2], m: &str, name: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    all_are(&check_all(url, &topics[0], keys(name, 1_200)).await, "first");
    for shard in SHARDS {
        let key = |kind: &str| key_in(shard, &format!("{name}-{kind}"));
        for t in topics {
            let open = claim(url, t, json!({"key": key("open"), "lease_ms": 600_000})).await.is("first");
            tokens.push(open.text("claim_token"));
            release(url, &claim(url, t, json!({"key": key("released")})).await.text("claim_token")).await;
            let done = claim(url, t, json!({"key": key("done"), "fingerprint": "a"})).await.text("claim_token");
            let result = json!({"claim_token": done, "outcome": "failed", "result": {"status": 402}});
            assert_eq!(post(url, "/v1/claims/complete", result).await.status, 200);
        }
        let applied = event(url, m, json!({"entity": key("a#b"), "event": "on", "event_id": "c#d", "lease_ms": 600_000})).await;
        tokens.push(applied.is("applied").text("claim_token"));
        forget(url, &topics[0], &key("forgotten")).await;
        complete_with_receipt(url, &claim(url, &topics[1], json!({"key": key("inbox")})).await, Value::Null).await;
    }
    tokens
}

pub(super) async fn assert_state(url: &str, topics: &[String; 2], m: &str, name: &str) {
    all_are(&check_all(url, &topics[0], keys(name, 1_200)).await, "duplicate");
    for shard in SHARDS {
        let key = |kind: &str| key_in(shard, &format!("{name}-{kind}"));
        for t in topics {
            claim(url, t, json!({"key": key("open")})).await.is("in_progress");
            assert_eq!(check(url, t, json!({"key": key("released")})).await.is("first").body["attempt"], 2);
            check(url, t, json!({"key": key("done"), "fingerprint": "b"})).await.is("mismatch");
            let done = claim(url, t, json!({"key": key("done")})).await.is("duplicate").body;
            assert_eq!((&done["result"]["status"], &done["outcome"], &done["home_region"]), (&json!(402), &json!("failed"), &json!(shard)));
        }
        assert_eq!(claim(url, &topics[1], json!({"key": key("inbox")})).await.is("duplicate").body["inbox_receipt"], RECEIPT);
        assert_eq!(entity(url, m, &key("a#b")).await["state"], "on");
        let times = last_forgotten(url, &topics[0], json!({"keys": [key("forgotten"), key("done")]})).await;
        assert!(matches!(times[..], [Some(_), None]), "{times:?}");
    }
}

pub(super) async fn listed_claims(url: &str, topic: &str) -> Vec<Value> {
    get(url, &format!("/v1/claims?topic={topic}&state=in_progress")).await.body["claims"].as_array().unwrap().clone()
}

#[test]
fn archived_keys_move_with_their_fingerprints_and_receipts() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        let grants = store_keys(&url).await;
        let settings = [("DEDUP_JANITOR__WARM_MS", "0"), ("DEDUP_JANITOR__SEGMENT_ROWS", "1000"), ("DEDUP_JANITOR__LAYOUT_PAUSE_MS", "20")];
        let janitor = dedup(&testbed, &["janitor"]).envs(settings).stdout(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
        wait_until("the archive", Duration::from_secs(60), || async {
            owner.query_opt("SELECT FROM dedup.archives WHERE state = 'live'", &[]).await.unwrap().ok_or(String::from("none"))
        })
        .await;
        drop(janitor);

        stdout_of(&mut reshard(&testbed)).await;
        switched(&url, "details", &key_in("eu2", "k"), "eu2").await;
        assert_details_are_kept(&url, &grants, "cold").await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn an_interrupted_reshard_loses_nothing() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let url = testbed.region("eu").instances[0].url();
        let topics = [topic(&url, "kept").await, topic_with(&url, "hidden", json!({"window_ms": 86_400_000, "keep_key": "never"})).await];
        let (t, m) = (&topics[0], machine(&url, "lamp", switch()).await);
        stdout_of(&mut import(&testbed, t, keys("archived", 300)).await).await;
        let mut tokens = write_state(&url, &topics, &m, "before").await;
        let reset = topic(&url, "reset").await;

        crash_at(&testbed, "reshard.copied").await;
        wait_for_homes(&url).await;
        error_of(&mut import(&testbed, t, keys("late", 1)).await, &["`dedup reshard` is unfinished"]).await;
        tokens.extend(write_state(&url, &topics, &m, "during").await);
        let forgotten: Vec<String> = SHARDS.iter().map(|shard| key_in(shard, "archived")).collect();
        for key in &forgotten {
            post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await;
        }
        // This raises a floor in the targets too, which must not void the claim after it.
        assert_eq!(post(&url, &format!("/v1/topics/{reset}/records/forget-all"), json!({"reason": "test"})).await.status, 200);
        let after_reset = claim(&url, &reset, json!({"key": key_in("eu2", "k"), "lease_ms": 600_000})).await.is("first");
        tokens.push(after_reset.text("claim_token"));
        let first_id = post(&url, "/v1/ids", json!({})).await.body["ids"][0].clone();

        crash_at(&testbed, "reshard.paused").await;
        assert_eq!(check(&url, t, json!({"key": key_in("eu2", "paused")})).await.is("first").text("home_region"), "eu");
        crash_at(&testbed, "reshard.switched").await;
        switched(&url, t, &key_in("eu2", "paused"), "eu2").await;
        assert_state(&url, &topics, &m, "before").await;
        error_of(reshard(&testbed).arg("--cancel"), &["already moved"]).await;
        for _ in 0..2 {
            assert!(stdout_of(&mut reshard(&testbed)).await.contains("served by eu, eu2, eu3"));
        }
        wait_for_homes(&url).await;

        assert_state(&url, &topics, &m, "during").await;
        all_are(&check_all(&url, t, keys("archived", 300).filter(|key| !forgotten.contains(key))).await, "duplicate");
        all_are(&check_all(&url, t, forgotten.into_iter()).await, "first");
        assert!(post(&url, "/v1/ids", json!({})).await.body["ids"][0].as_str() > first_id.as_str());
        for (name, open) in [(t.clone(), 6), (topics[1].clone(), 6), (format!("machine/{m}"), 6), (reset, 1)] {
            assert_eq!(listed_claims(&url, &name).await.len(), open, "{name}");
        }
        for token in &tokens {
            let completed = complete(&url, token).await;
            assert_eq!((completed.status, &completed.body["state"]), (200, &json!("done")), "{completed:?}");
        }
        for shard in SHARDS {
            for t in &topics {
                check(&url, t, json!({"key": key_in(shard, "during-open")})).await.is("duplicate");
            }
            assert_eq!(count(&testbed, shard, "dedup.entities").await, 2);
            assert_eq!(count(&testbed, shard, "pg_trigger WHERE tgname = 'log_move_change'").await, 0);
        }

        let key = key_in("eu3", "before-done");
        post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await;
        for shard in SHARDS {
            let copies = format!(
                "dedup.topics t, dedup.results r WHERE t.name = '{t}' AND r.digest = dedup.digest_v1(t.name, t.generation, 'default', 0, '{key}')"
            );
            assert_eq!(count(&testbed, shard, &copies).await, 0, "{shard} keeps no forgotten result");
        }

        // The final configuration no longer names the old home as the owner.
        configure(&testbed, r#"prefixes = ["eu"]"#, "");
        assert!(stdout_of(&mut dedup(&testbed, &["migrate", "--owner", "dedup_owner"])).await.contains("eu3: up to date"));
        let instance = &testbed.region("eu").instances[0];
        instance.kill9().await;
        instance.start().await.unwrap();
        all_are(&check_all(&url, t, keys("during", 1_200)).await, "duplicate");
        wait_until("the old home's filter loads", Duration::from_secs(20), || async {
            let homes = get(&url, "/v1/regions").await;
            if homes.body["homes"][0]["filters_loaded"] == 1 { Ok(()) } else { Err(format!("{homes:?}")) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_moved_claim_can_be_lost_to_a_new_owner() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let url = testbed.region("eu").instances[0].url();
        let topics = [topic(&url, "kept").await, topic_with(&url, "hidden", json!({"window_ms": 86_400_000, "keep_key": "never"})).await];
        let (moved, stayed) = (key_in("eu3", "k"), key_in("eu", "k"));
        let mut old = Vec::new();
        for t in &topics {
            old.push(claim(&url, t, json!({"key": moved, "lease_ms": 600_000})).await.is("first"));
        }
        // A claim during a rotation leaves a reservation in the next segment.
        let janitor = testbed.region("eu").postgres.connect("dedup_jan").await;
        janitor.batch_execute("SELECT dedup.rotate_begin_v1(1000)").await.unwrap();
        let reserved = claim(&url, &topics[0], json!({"key": key_in("eu2", "k"), "lease_ms": 600_000})).await.is("first");
        let unmoved = claim(&url, &topics[0], json!({"key": stayed, "lease_ms": 600_000})).await.text("claim_token");
        stdout_of(&mut reshard(&testbed)).await;
        switched(&url, &topics[0], &moved, "eu3").await;

        let caller = testbed.region("eu").postgres.connect("dedup_caller").await;
        assert_eq!(complete(&url, &reserved.text("claim_token")).await.status, 200);
        caller.execute("SELECT dedup.complete($1)", &[&unmoved]).await.unwrap();
        for (t, old) in topics.iter().zip(old) {
            let in_sql = caller.execute("SELECT dedup.complete($1)", &[&old.text("claim_token")]).await.unwrap_err();
            assert_eq!(in_sql.code().unwrap().code(), "DD012");
            post(&url, &format!("/v1/topics/{t}/records/force-release"), json!({"key": moved, "reason": "test"})).await;
            assert!(claim(&url, t, json!({"key": moved})).await.is("first").text("fence") > old.text("fence"));
            complete(&url, &old.text("claim_token")).await.fails(409, "lease-lost");
            claim(&url, t, json!({"key": moved})).await.is("in_progress");
        }
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_prefix_moves_to_one_other_home() {
    run(async {
        let testbed = prepared(&["eu2"], 1).await;
        let url = testbed.region("eu").instances[0].url();
        let t = topic_with(&url, "pinned", json!({"window_ms": 86_400_000, "pinned_region": "eu"})).await;
        let open = claim(&url, &t, json!({"key": "order-1", "lease_ms": 600_000})).await.is("first");
        configure(&testbed, r#"prefixes = ["eu"]"#, "prefixes = [] # too early");
        error_of(&mut dedup(&testbed, &["migrate", "--owner", "dedup_owner", "--home", "eu2"]), &["home eu holds the keys of prefix eu"])
            .await;
        configure(&testbed, "prefixes = [] # too early", r#"prefixes = ["eu"]"#);
        stdout_of(&mut reshard(&testbed)).await;
        switched(&url, &t, "order-1", "eu2").await;
        let caller = testbed.region("eu").postgres.connect("dedup_caller").await;
        let error = caller.execute("SELECT dedup.is_first($1, 'order-2')", &[&t]).await.unwrap_err();
        assert_eq!(error.as_db_error().unwrap().detail(), Some("eu2"));

        configure(&testbed, "prefixes = []", r#"prefixes = ["eu"]"#);
        configure(&testbed, r#"prefixes = ["eu"]"#, "prefixes = []");
        configure(&testbed, "[shards]\neu = [\"eu2\"]", "");
        let instance = &testbed.region("eu").instances[0];
        instance.kill9().await;
        instance.start().await.unwrap();
        assert_eq!(complete(&url, &open.text("claim_token")).await.status, 200);
        assert_eq!(check(&url, &t, json!({"key": "order-1"})).await.is("duplicate").text("home_region"), "eu2");
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_new_sharded_prefix_needs_confirmation() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let migrate = || dedup(&testbed, &["migrate", "--owner", "dedup_owner"]);
        configure(&testbed, "[shards]\neu =", "[shards]\nue =");
        error_of(&mut migrate(), &["adds the new prefix ue to the existing home eu", "--new-prefix ue"]).await;
        configure(&testbed, "[shards]\nue =", "[shards]\neu =");
        stdout_of(&mut reshard(&testbed)).await;

        configure(&testbed, "[shards]\n", "[shards]\npay = [\"eu2\", \"eu3\"]\n");
        assert!(stdout_of(&mut dedup(&testbed, &["check-config"])).await.contains("shards.pay=[eu2 eu3]"));
        assert!(stdout_of(migrate().args(["--new-prefix", "pay"])).await.contains("eu2: applied the new prefix pay"));
        assert!(stdout_of(&mut migrate()).await.contains("eu2: up to date"));
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_cancelled_reshard_leaves_nothing_behind() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let url = testbed.region("eu").instances[0].url();
        let loose = topic_with(&url, "loose", json!({"window_ms": 600_000, "consistency": "available"})).await;
        error_of(&mut reshard(&testbed), &[&loose, "set it to strong"]).await;
        assert_eq!(put(&url, &format!("/v1/topics/{loose}"), json!({"window_ms": 600_000, "consistency": "strong"})).await.status, 200);
        let (t, key) = (topic(&url, "cancel").await, key_in("eu2", "archived"));
        all_are(&check_all(&url, &t, keys("k", 30)).await, "first");
        stdout_of(&mut import(&testbed, &t, keys("archived", 30)).await).await;
        crash_at(&testbed, "reshard.copied").await;

        configure(&testbed, r#"prefixes = ["eu"]"#, "prefixes = [] # moved");
        error_of(&mut dedup(&testbed, &["migrate", "--owner", "dedup_owner"]), &["until `dedup reshard` has moved it"]).await;
        error_of(&mut dedup(&testbed, &["migrate", "--owner", "dedup_owner", "--home", "eu2"]), &["home eu holds the keys of prefix eu"])
            .await;
        configure(&testbed, "prefixes = [] # moved", r#"prefixes = ["eu"]"#);

        stdout_of(reshard(&testbed).arg("--cancel")).await;
        assert_eq!(count(&testbed, "eu2", "dedup.claims").await, 0);
        assert_eq!(count(&testbed, "eu", "pg_trigger WHERE tgname = 'log_move_change'").await, 0);
        post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": key, "reason": "test"})).await;
        stdout_of(&mut reshard(&testbed)).await;
        switched(&url, &t, &key_in("eu2", "k"), "eu2").await;
        all_are(&check_all(&url, &t, keys("k", 30)).await, "duplicate");
        check(&url, &t, json!({"key": key})).await.is("first");
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_the_switch_waits_for_open_transactions_and_outdated_instances() {
    run(async {
        use tokio::io::{AsyncBufReadExt, BufReader};
        let testbed = prepared(&SHARDS, 2).await;
        let eu = testbed.region("eu");
        let (url, outdated) = (eu.instances[0].url(), &eu.instances[1]);
        let (t, key) = (topic(&url, "wait").await, key_in("eu2", "k"));
        let config = std::fs::read_to_string(outdated.config_path()).unwrap();
        std::fs::write(outdated.config_path(), config.split("[[homes]]\nname = \"eu2\"").next().unwrap()).unwrap();
        outdated.sigterm_and_wait(Duration::from_secs(30)).await;
        outdated.start().await.unwrap();
        crash_at(&testbed, "reshard.copied").await;
        let caller = eu.postgres.connect("dedup_caller").await;
        caller.batch_execute(&format!("BEGIN; SELECT dedup.is_first('{t}', '{key}')")).await.unwrap();

        let mut command = dedup(&testbed, &["reshard", "--prefix", "eu", "--owner", "dedup_owner"]);
        let mut running = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(running.stdout.take().unwrap()).lines();
        let mut wait_for = async |text: &str| while !lines.next_line().await.unwrap().expect(text).contains(text) {};
        wait_for("instance eu-2 is not connected to home eu2").await;
        outdated.sigterm_and_wait(Duration::from_secs(30)).await;
        std::fs::write(outdated.config_path(), config.replace(r#"["eu", "eu2", "eu3"]"#, r#"["eu", "eu3", "eu2"]"#)).unwrap();
        outdated.start().await.unwrap();
        wait_for("instance eu-2 lists other [shards] for prefix eu").await;
        outdated.sigterm_and_wait(Duration::from_secs(30)).await;
        wait_for("an open transaction blocks the switch").await;
        assert_eq!(check(&url, &t, json!({"key": key_in("eu3", "k")})).await.is("first").text("home_region"), "eu");
        caller.batch_execute("COMMIT").await.unwrap();
        assert!(running.wait().await.unwrap().success());

        switched(&url, &t, &key, shard_of(&key)).await;
        check(&url, &t, json!({"key": key})).await.is("duplicate");
        assert!(outdated.start().await.unwrap_err().to_string().contains("correct [shards]"));
        testbed.stop().await.unwrap();
    });
}

#[test]
fn claims_with_texts_in_their_rows_keep_their_keys_and_owners() {
    run(async {
        let testbed = prepared(&SHARDS, 1).await;
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        let topic = topic(&url, "texts").await;
        let claim_in_each_shard = async |name: &str| {
            let items = SHARDS.map(|shard| json!({"key": key_in(shard, name), "owner": shard}));
            let batch = json!({"items": items, "lease_ms": 600_000});
            assert_eq!(post(&url, &format!("/v1/topics/{topic}/claims/batch"), batch).await.status, 200);
        };
        claim_in_each_shard("before").await;
        crash_at(&testbed, "reshard.copied").await;
        wait_for_homes(&url).await;
        claim_in_each_shard("during").await;
        assert!(count(&testbed, "eu", "dedup.texts_in_rows").await > 0);
        let direct = owner.query_one("SELECT direct_segment FROM dedup.layout_summary", &[]).await.unwrap();
        assert_eq!(direct.get::<_, Option<i32>>(0), None, "the switch could not block an instance's own statement");
        stdout_of(&mut reshard(&testbed)).await;
        switched(&url, &topic, &key_in("eu2", "before"), "eu2").await;

        let listed = listed_claims(&url, &topic).await;
        assert_eq!(listed.len(), 2 * SHARDS.len(), "{listed:?}");
        for (shard, name) in SHARDS.iter().flat_map(|shard| [(shard, "before"), (shard, "during")]) {
            assert!(listed.iter().any(|claim| claim["key"] == key_in(shard, name) && claim["owner"] == *shard), "{name}: {listed:?}");
        }
        testbed.stop().await.unwrap();
    });
}
