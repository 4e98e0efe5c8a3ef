//! A prefix moves to another home, by export and import. Scripts that predate `dedup reshard` rely on these steps.

use std::path::Path;
use std::time::Duration;

use dedup_testbed::{Service, Testbed, wait_until};
use serde_json::json;

use crate::api::{check, claim, complete, get, post, put, topic_with};
use crate::cold::{all_are, check_all};
use crate::harness::{dedup_command, options, run};
use crate::machines::{event, machine, switch};

/// Says in a configuration which prefixes a home owns.
fn owns(config: &Path, home: &str, prefixes: &str) {
    let text = std::fs::read_to_string(config).unwrap();
    let begin = format!("name = \"{home}\"\nregion = \"{home}\"\nprefixes = [");
    let (before, rest) = text.split_once(&begin).unwrap();
    let (_, behind) = rest.split_once(']').unwrap();
    std::fs::write(config, format!("{before}{begin}{prefixes}]{behind}")).unwrap();
}

async fn restart(instance: &Service) {
    instance.sigterm_and_wait(Duration::from_secs(10)).await;
    instance.start().await.unwrap();
}

/// A command of a region's operator, with the configuration of its first instance.
async fn dedup(testbed: &Testbed, region: &str, args: &[&str]) {
    let region = testbed.region(region);
    let password = region.postgres.password();
    let mut command = dedup_command();
    command.args(args).arg("--config").arg(region.instances[0].config_path()).env("DEDUP_SECRET", testbed.secret_hex());
    for name in ["DEDUP_OWNER_PASSWORD", "DEDUP_JANITOR_PASSWORD", "DEDUP_HOME_EU_PASSWORD", "DEDUP_HOME_US_PASSWORD"] {
        command.env(name, password);
    }
    let done = command.output().await.unwrap();
    assert!(done.status.success(), "{args:?}: {done:?}");
}

/// `pay:…` leaves `eu` for `us`: what was seen before is a duplicate afterwards, and at no moment are its keys judged by a part of what is known. Until the new
/// home has it all, callers are told to come back; an instance that still has the old table goes on in the old home, until it is cut off; a claim that is under
/// way ends where it began. Keys of other prefixes notice nothing.
#[test]
fn a_prefix_leaves_its_home_with_all_that_is_known_of_it() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 2)).await.unwrap();
        let (eu, us) = (&testbed.region("eu"), &testbed.region("us"));
        let owner = eu.postgres.connect("dedup_owner").await;
        for instance in eu.instances.iter().chain(&us.instances) {
            owns(instance.config_path(), "eu", "\"eu\", \"pay\"");
        }
        dedup(&testbed, "eu", &["migrate", "--home", "eu", "--owner", "dedup_owner"]).await;
        for instance in &eu.instances {
            restart(instance).await;
        }
        // The new home serves nobody yet.
        for instance in &us.instances {
            instance.sigterm_and_wait(Duration::from_secs(30)).await;
        }
        let (new, old) = (&eu.instances[0], &eu.instances[1]);
        let (here, there) = (new.url(), old.url());
        let plain = topic_with(&here, "plain", json!({"window_ms": 86_400_000})).await;
        let kept = topic_with(&here, "kept", json!({"window_ms": 86_400_000, "keep_key": "always"})).await;
        let topics = [&plain, &kept];
        let keys = |prefix: &'static str, range: std::ops::Range<u32>| range.map(move |n| format!("{prefix}:{n}"));
        for t in topics {
            all_are(&check_all(&here, t, keys("pay", 0..200).chain(keys("eu", 0..50))).await, "first");
        }
        let m = machine(&here, "lamp", switch()).await;
        for entity in ["eu:lamp", "pay:lamp"] {
            event(&here, &m, json!({"entity": entity, "event": "on"})).await.is("applied");
        }
        let open = claim(&here, &plain, json!({"key": "pay:open", "lease_ms": 600_000})).await.is("first");
        let file = testbed.dir().join("eu.ndjson");
        let file = file.to_str().unwrap();
        let carry = async || {
            dedup(&testbed, "eu", &["export", "--output", file]).await;
            dedup(&testbed, "us", &["import", file]).await;
        };

        // 1 and 2: the new table, and the bulk of the memory, while all goes on.
        for instance in us.instances.iter().chain([new]) {
            owns(instance.config_path(), "eu", "\"eu\"");
            owns(instance.config_path(), "us", "\"us\", \"pay\"");
        }
        carry().await;
        // The janitor of the new home keeps entities of a prefix that it does not own yet.
        let (new_owner, review) = (us.postgres.connect("dedup_owner").await, "SELECT dedup.review_entities_v1(100)");
        new_owner.batch_execute(&format!("{review}; UPDATE dedup.entity_pass SET prefixes_ms = 0; {review}; {review}")).await.unwrap();
        assert_eq!(new_owner.query_one("SELECT count(*) FROM dedup.entities", &[]).await.unwrap().get::<_, i64>(0), 1);
        owner.batch_execute(review).await.unwrap();
        // A floor that the new home draws meanwhile does not hide claims that are imported later.
        let forgotten = topic_with(&here, "forgotten", json!({"window_ms": 86_400_000})).await;
        let forget_all = post(&here, &format!("/v1/topics/{forgotten}/records/forget-all"), json!({"reason": "test"})).await;
        assert_eq!(forget_all.status, 200, "{forget_all:?}");
        claim(&here, &forgotten, json!({"key": "pay:listed", "lease_ms": 600_000})).await.is("first");
        all_are(&check_all(&here, &plain, keys("pay", 200..250)).await, "first");

        // 3: the old home gives it up; instances are started again, but for one that somebody forgets.
        owner.batch_execute("UPDATE dedup.home SET prefixes = array_remove(prefixes, 'pay')").await.unwrap();
        restart(new).await;
        for key in ["pay:1", "pay:new"] {
            check(&here, &plain, json!({"key": key})).await.fails(503, "home-unavailable");
        }
        check(&here, &plain, json!({"key": "eu:1"})).await.is("duplicate");
        check(&there, &plain, json!({"key": "pay:1"})).await.is("duplicate");
        check(&there, &plain, json!({"key": "pay:250"})).await.is("first");
        let caller = eu.postgres.connect("dedup_caller").await;
        let refused = caller.query("SELECT dedup.check($1, 'pay:1')", &[&plain]).await.unwrap_err();
        assert_eq!(refused.code().unwrap().code(), "DD012", "{refused:?}");

        // 4: whoever still has the old table is cut off.
        let sql = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = 'dedup_svc'";
        eu.postgres.connect("postgres").await.batch_execute(sql).await.unwrap();
        wait_until("the forgotten instance is refused", Duration::from_secs(20), || async {
            let reply = check(&there, &plain, json!({"key": format!("pay:{:x}", rand::random::<u64>())})).await;
            if reply.status == 503 { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        // 5: what is open ends where it began.
        wait_until("the old home is there for the others", Duration::from_secs(20), || async {
            let reply = complete(&here, &open.text("claim_token")).await;
            if reply.status == 200 { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;

        // 6 and 7: what came since, then the new home owns it.
        carry().await;
        check(&here, &plain, json!({"key": "pay:1"})).await.fails(503, "home-unavailable");
        dedup(&testbed, "us", &["migrate", "--home", "us", "--owner", "dedup_owner"]).await;
        let next = wait_until("the new home answers", Duration::from_secs(30), || async {
            let reply = claim(&here, &plain, json!({"key": "pay:next"})).await;
            if reply.status == 200 { Ok(reply.is("first")) } else { Err(format!("{reply:?}")) }
        })
        .await;
        let fence = |reply: &crate::api::Reply| reply.text("fence");
        assert!(fence(&next) > fence(&open), "{next:?} {open:?}");
        owns(old.config_path(), "eu", "\"eu\"");
        owns(old.config_path(), "us", "\"us\", \"pay\"");
        restart(old).await;
        for instance in &us.instances {
            instance.start().await.unwrap();
        }
        for url in [&here, &there, &us.instances[0].url()] {
            let seen = keys("pay", 0..251).chain(["pay:open".to_owned()]).chain(keys("eu", 0..50));
            all_are(&check_all(url, &plain, seen).await, "duplicate");
            all_are(&check_all(url, &kept, keys("pay", 0..200).chain(keys("eu", 0..50))).await, "duplicate");
        }
        check(&there, &plain, json!({"key": "pay:251"})).await.is("first");
        let listed = get(&here, &format!("/v1/claims?topic={forgotten}")).await.body;
        assert!(listed["claims"].as_array().unwrap().iter().any(|claim| claim["home_region"] == "us"), "{listed}");
        // Each entity counts in its own home only, so a state that both have left can be removed.
        for entity in ["eu:lamp", "pay:lamp"] {
            assert_eq!(event(&here, &m, json!({"entity": entity, "event": "off"})).await.is("applied").body["version"], 2);
        }
        let without_on = json!({"initial": "off", "final": ["broken"], "transitions": {"off": {"on": "broken"}}, "window_ms": 86_400_000});
        let changed = put(&here, &format!("/v1/machines/{m}"), without_on).await;
        assert_eq!(changed.status, 200, "{changed:?}");
        let names = "SELECT string_agg(name, ' ' ORDER BY name) FROM dedup.entities";
        assert_eq!(new_owner.query_one(names, &[]).await.unwrap().get::<_, String>(0), "pay:lamp");
        for (age_days, left) in [(6, "eu:lamp pay:lamp"), (8, "eu:lamp")] {
            let older = format!("UPDATE dedup.entity_pass SET prefixes_ms = dedup.now_ms() - {age_days} * 86400000::bigint");
            owner.batch_execute(&format!("{review}; {older}; {review}")).await.unwrap();
            assert_eq!(owner.query_one(names, &[]).await.unwrap().get::<_, String>(0), left);
        }
        testbed.stop().await.unwrap();
    });
}
