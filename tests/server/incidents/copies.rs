//! Rehearsing a restore cannot hurt the original, although the copy's configuration names its Redis and its other homes.

use std::path::PathBuf;
use std::process::Stdio;

use dedup_testbed::{Options, Testbed, wait_until};
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use uuid::Uuid;

use super::{as_printed, outcome, url};
use crate::maintenance::shards::dedup;
use crate::maintenance::shards::operator::{TIMEOUT, advance_position, verdicts};
use crate::support::api::{check, get, topic, wait_for_homes};
use crate::support::harness::{error_of, options, run, stdout_of};

/// Homes that were restored into the database `copy` of their original's server.
struct Restored<'t> {
    testbed: &'t Testbed,
    config: PathBuf,
}

impl<'t> Restored<'t> {
    async fn new(testbed: &'t Testbed, homes: &[&str]) -> Self {
        let instance = &testbed.region("eu").instances[0];
        let mut text = std::fs::read_to_string(instance.config_path()).unwrap();
        text = text.replace(&format!("127.0.0.1:{}\"", instance.port()), "127.0.0.1:0\"");
        for home in homes {
            let (postgres, dump) = (&testbed.region(home).postgres, testbed.dir().join("dump"));
            stdout_of(postgres.tool("pg_dump").unwrap().args(["-Fc", "-f"]).arg(&dump)).await;
            postgres.connect("postgres").await.batch_execute("CREATE DATABASE copy OWNER dedup_owner").await.unwrap();
            stdout_of(postgres.tool("pg_restore").unwrap().args(["--exit-on-error", "-d", "copy"]).arg(&dump)).await;
            let login = format!("port={} user=dedup_svc dbname=", postgres.port());
            text = text.replace(&format!("{login}dedup"), &format!("{login}copy"));
        }
        let config = testbed.dir().join("copy.toml");
        std::fs::write(&config, text).unwrap();
        Self { testbed, config }
    }

    fn command(&self, arguments: &str) -> Command {
        as_printed(&format!(r#"exec "$0" {arguments} --config {}"#, self.config.display()), &dedup(self.testbed, &[]))
    }

    async fn recover(&self, home: &str, flags: &str) -> String {
        stdout_of(&mut self.command(&format!("recover --owner dedup_owner --home {home} {flags}"))).await
    }

    /// Starts an instance, and returns it with its URL.
    async fn serve(&self) -> (Child, String) {
        let ready = self.testbed.dir().join(format!("copy-ready-{}", Uuid::new_v4()));
        let mut serve = self.command(&format!("serve --ready-file {}", ready.display()));
        let child = serve.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let text =
            wait_until("the instance listens", TIMEOUT, || async { std::fs::read_to_string(&ready).map_err(|error| error.to_string()) })
                .await;
        (child, format!("http://{}", serde_json::from_str::<Value>(&text).unwrap()["listen"].as_str().unwrap()))
    }
}

/// Every cached verdict comes from Redis.
fn original_options(regions: &[&str]) -> Options {
    let mut options = options(regions, 1);
    options.borrows_homes = false;
    options.extra_tables = "[local]\nbytes = 0\n".into();
    options
}

async fn original(regions: &[&str]) -> Testbed {
    Testbed::start(original_options(regions)).await.unwrap()
}

fn keys(name: &str) -> Vec<String> {
    (0..50).map(|n| format!("{name}-{n}")).collect()
}

/// Makes these keys duplicates, and waits until Redis has the last one.
async fn cache_keys(url: &str, topic: &str, keys: &[String]) {
    assert_eq!(verdicts(url, topic, keys.to_vec()).await, ["first"; 50]);
    wait_until("Redis has the keys", TIMEOUT, || async {
        let reply = check(url, topic, json!({"key": keys[49]})).await;
        if reply.body["tier"] == "hot" { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

async fn assert_unaffected(testbed: &Testbed, topic: &str) {
    // Meanwhile the original exchanges its position with Redis and the other homes several times.
    advance_position(testbed, topic, "eu", "us").await;
    assert_eq!(verdicts(&url(testbed), topic, keys("eu:rehearsal")).await, ["first"; 50]);
    let (passes, report) = outcome(&mut dedup(testbed, &["doctor"])).await;
    assert!(passes && !report.contains("may be lost") && !report.contains("epoch 2"), "{report}");
}

#[test]
fn slow_a_copy_of_one_home_is_separate_from_the_original() {
    run(async {
        let testbed = original(&["eu", "us"]).await;
        let t = topic(&url(&testbed), "rehearsal").await;
        cache_keys(&url(&testbed), &t, &keys("eu:backed-up")).await;
        let copy = Restored::new(&testbed, &["eu"]).await;

        // The original gets no requests meanwhile.
        error_of(&mut copy.command("recover --owner dedup_owner --home eu"), &["still serving", "--as-copy", "Nothing was changed"]).await;
        let on_original = ["recover", "--owner", "dedup_owner", "--home", "eu"];
        assert!(!stdout_of(dedup(&testbed, &on_original).arg("--dry-run")).await.contains("still serving"));
        error_of(dedup(&testbed, &on_original).arg("--as-copy"), &["may be the original", "Nothing was changed"]).await;

        assert!(copy.recover("eu", "--as-copy").await.contains("also names home us"));
        let (instance, copy_url) = copy.serve().await;
        assert_eq!(verdicts(&copy_url, &t, keys("eu:backed-up")).await, ["duplicate"; 50]);
        cache_keys(&copy_url, &t, &keys("eu:rehearsal")).await;
        check(&copy_url, &t, json!({"key": "us:rehearsal"})).await.fails(503, "home-unavailable");
        assert!(get(&copy_url, "/v1/regions").await.body["homes"][1]["why"].as_str().unwrap().contains("another deployment"));
        assert!(!copy.recover("eu", "").await.contains("still serving"));
        stdout_of(&mut copy.command("raise-epoch --owner dedup_owner --home eu --reason rehearsal")).await;
        assert_unaffected(&testbed, &t).await;

        // An operator can bring keys back from a backup, without the copy's ownership map.
        cache_keys(&copy_url, &t, &keys("eu:exported")).await;
        let file = testbed.dir().join("copy.jsonl");
        std::fs::write(&file, stdout_of(&mut copy.command("export")).await).unwrap();
        stdout_of(dedup(&testbed, &["import"]).arg(&file)).await;
        assert_eq!(verdicts(&url(&testbed), &t, keys("eu:exported")).await, ["duplicate"; 50]);
        advance_position(&testbed, &t, "eu", "us").await;
        let (passes, report) = outcome(&mut dedup(&testbed, &["doctor"])).await;
        assert!(passes && !report.contains("may be lost"), "{report}");
        drop(instance);
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_a_copy_that_archives_its_wal_needs_an_archive_of_its_own() {
    run(async {
        let mut options = original_options(&["eu"]);
        let settings = [("archive_mode", "on"), ("archive_command", "true"), ("wal_level", "replica")];
        options.postgres_settings.extend(settings.map(|(name, value)| (name.into(), value.into())));
        let testbed = Testbed::start(options).await.unwrap();
        let copy = Restored::new(&testbed, &["eu"]).await;
        error_of(&mut copy.command("recover --owner dedup_owner --home eu --as-copy"), &["archive_mode", "Nothing was changed"]).await;
        assert!(copy.recover("eu", "--as-copy --own-wal-archive").await.contains("belongs to the copy"));
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_copies_of_all_homes_form_one_deployment() {
    run(async {
        let testbed = original(&["eu", "us"]).await;
        let t = topic(&url(&testbed), "rehearsal").await;
        let copy = Restored::new(&testbed, &["eu", "us"]).await;
        for home in ["us", "eu", "us"] {
            copy.recover(home, "--as-copy").await;
        }
        let (instance, copy_url) = copy.serve().await;
        wait_for_homes(&copy_url).await;
        cache_keys(&copy_url, &t, &keys("eu:rehearsal")).await;
        cache_keys(&copy_url, &t, &keys("us:rehearsal")).await;
        let (passes, report) = outcome(&mut copy.command("doctor")).await;
        assert!(passes && report.contains("in the copy"), "{report}");
        assert_unaffected(&testbed, &t).await;
        assert_eq!(verdicts(&url(&testbed), &t, keys("us:rehearsal")).await, ["first"; 50]);
        drop(instance);
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_a_copy_of_a_regions_second_home_leaves_the_first_alone() {
    run(async {
        let mut options = original_options(&["eu", "eu2", "us"]);
        options.extra_homes = vec![("eu2".into(), "eu".into())];
        let testbed = Testbed::start(options).await.unwrap();
        let t = topic(&url(&testbed), "rehearsal").await;
        let copy = Restored::new(&testbed, &["eu2"]).await;
        copy.recover("eu2", "--as-copy").await;
        let (instance, copy_url) = copy.serve().await;
        for key in ["eu:rehearsal-0", "us:rehearsal-0"] {
            check(&copy_url, &t, json!({"key": key})).await.fails(503, "home-unavailable");
        }
        drop(instance);

        let error = "home eu is not in that copy";
        for command in [
            "migrate --owner dedup_owner",
            "migrate --owner dedup_owner --home eu2",
            "recover --owner dedup_owner --home eu",
            "raise-epoch --owner dedup_owner --home eu --reason rehearsal",
            &format!("import --home eu --topic {t} /dev/null"),
        ] {
            error_of(&mut copy.command(command), &[error]).await;
        }
        let log = testbed.dir().join("copy-janitor.log");
        let janitor = copy.command(&format!("janitor >{} 2>&1", log.display())).env("DEDUP_LOG__LEVEL", "info").spawn().unwrap();
        wait_until("the janitor leads only the copy", TIMEOUT, || async {
            let log = std::fs::read_to_string(&log).unwrap_or_default();
            if log.contains(error) && log.matches("became leader").count() == 1 { Ok(()) } else { Err(log) }
        })
        .await;
        drop(janitor);

        // As the manual advises, the other homes are removed from the configuration.
        let text = std::fs::read_to_string(&copy.config).unwrap();
        let is_original = |table: &&str| table.starts_with("[homes]]") && !table.contains("dbname=copy");
        std::fs::write(&copy.config, text.split("\n[").filter(|table| !is_original(table)).collect::<Vec<_>>().join("\n[")).unwrap();
        stdout_of(&mut copy.command("migrate --owner dedup_owner")).await;
        let (instance, copy_url) = copy.serve().await;
        cache_keys(&copy_url, &t, &keys("eu2:rehearsal")).await;
        drop(instance);
        assert_unaffected(&testbed, &t).await;
        assert_eq!(verdicts(&url(&testbed), &t, keys("eu2:rehearsal")).await, ["first"; 50]);
        testbed.stop().await.unwrap();
    });
}

/// No command can tell an original whose instances are stopped from a restored database.
#[test]
fn slow_an_accidentally_separated_original_can_be_reunited() {
    run(async {
        let testbed = original(&["eu", "us"]).await;
        let t = topic(&url(&testbed), "mistake").await;
        for prefix in ["eu:before", "us:before"] {
            cache_keys(&url(&testbed), &t, &keys(prefix)).await;
        }
        for region in testbed.regions() {
            region.instances[0].sigterm_and_wait(TIMEOUT).await;
        }
        for home in ["eu", "us"] {
            wait_until("the instances count as stopped", TIMEOUT, || async {
                let (passes, output) =
                    outcome(&mut dedup(&testbed, &["recover", "--as-copy", "--owner", "dedup_owner", "--home", home])).await;
                if passes { Ok(()) } else { Err(output) }
            })
            .await;
        }
        for region in testbed.regions() {
            region.instances[0].start().await.unwrap();
        }
        wait_for_homes(&url(&testbed)).await;
        for prefix in ["eu:before", "us:before"] {
            assert_eq!(verdicts(&url(&testbed), &t, keys(prefix)).await, ["duplicate"; 50]);
        }
        assert_eq!(verdicts(&url(&testbed), &t, keys("us:after")).await, ["first"; 50]);
        testbed.stop().await.unwrap();
    });
}

/// Without `--as-copy`, the two databases compete for the home, and one is suspended. No key may be skipped even then.
#[test]
fn slow_keys_of_an_unseparated_copy_never_become_duplicates() {
    run(async {
        let testbed = original(&["eu"]).await;
        let t = topic(&url(&testbed), "rehearsal").await;
        let copy = Restored::new(&testbed, &["eu"]).await;
        let (instance, copy_url) = copy.serve().await;
        cache_keys(&copy_url, &t, &keys("eu:rehearsal")).await;
        for key in keys("eu:rehearsal") {
            let reply = check(&url(&testbed), &t, json!({"key": key})).await;
            assert!(reply.status == 503 || reply.verdict() == "first", "{reply:?}");
        }
        drop(instance);
        testbed.stop().await.unwrap();
    });
}
