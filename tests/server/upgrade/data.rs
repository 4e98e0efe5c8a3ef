//! The databases and exports of a release give the same verdicts today.

use std::process::Stdio;
use std::time::Duration;

use dedup_testbed::{Postgres, Testbed, free_port, wait_until};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::{Release, describe_schema};
use crate::support::api::{call, check, post, put};
use crate::support::harness::{dedup_command, error_of, options, run, shared, stdout_of};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The homes of a fixture, and the configuration of an instance of `eu`.
struct Deployment {
    testbed: Testbed,
    expected: Value,
    url: String,
}

impl Deployment {
    async fn empty(release: &Release) -> Self {
        let mut expected = release.json("expected.json");
        convert_hold_topics(&mut expected);
        let homes: Vec<&str> = expected["homes"].as_array().unwrap().iter().map(|home| home.as_str().unwrap()).collect();
        let mut options = options(&homes, 0);
        options.redis = false;
        let testbed = Testbed::start_stores(options).await.unwrap();
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let mut config = format!("region = 'eu'\nlisten = '{address}'\n");
        for region in testbed.regions() {
            let roles = "CREATE ROLE dedup_service; CREATE ROLE dedup_app; CREATE ROLE dedup_janitor ADMIN dedup_owner";
            region.postgres.connect("postgres").await.batch_execute(roles).await.unwrap();
            region.postgres.create_login_roles().await.unwrap();
            let (name, port) = (&region.name, region.postgres.port());
            config += &format!("[[homes]]\nname = '{name}'\nregion = '{name}'\nprefixes = ['{name}']\n");
            config += &format!("postgres = 'host=127.0.0.1 port={port} user=dedup_svc dbname=dedup'\n");
        }
        if let Some(shards) = expected["shards"].as_object().filter(|shards| !shards.is_empty()) {
            config += "[shards]\n";
            config.extend(shards.iter().map(|(prefix, homes)| format!("{prefix} = {homes}\n")));
        }
        std::fs::write(testbed.dir().join("dedup.toml"), config).unwrap();
        Self { testbed, expected, url: format!("http://{address}") }
    }

    async fn restored(release: &Release) -> Self {
        let deployment = Self::empty(release).await;
        for region in deployment.testbed.regions() {
            let dump = release.unpacked(&format!("{}.dump.gz", region.name));
            stdout_of(Command::new("psql").args(["-X1", "-vON_ERROR_STOP=1", &region.postgres.dsn("postgres"), "-f"]).arg(dump.path()))
                .await;
        }
        deployment
    }

    fn eu(&self) -> &Postgres {
        &self.testbed.region("eu").postgres
    }

    fn dedup(&self, args: &[&str]) -> Command {
        let mut command = dedup_command();
        command.args(args).arg("--config").arg(self.testbed.dir().join("dedup.toml")).kill_on_drop(true);
        command.envs(["OWNER", "JANITOR", "HOME_EU", "HOME_US"].map(|login| (format!("DEDUP_{login}_PASSWORD"), self.eu().password())));
        command.env("DEDUP_SECRET", self.expected["secret"].as_str().unwrap());
        command
    }

    /// Migrates every home, freezes its clock at the time of the fixture, and starts the instance.
    async fn migrate_and_serve(&self) -> Child {
        for region in self.testbed.regions() {
            let mut migrate = self.dedup(&["migrate", "--owner", "dedup_owner", "--home", &region.name]);
            // The newest release may already have the current schema.
            let first = stdout_of(&mut migrate).await;
            assert!(first.contains("applied") || first.contains("up to date"), "{first}");
            assert!(stdout_of(&mut migrate).await.contains("up to date"));
            let now_ms = &self.expected["now_ms"];
            let freeze = format!("CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz RETURN to_timestamp({now_ms} / 1000.0)");
            region.postgres.connect("dedup_owner").await.batch_execute(&freeze).await.unwrap();
        }
        let instance = self.dedup(&["serve"]).stderr(Stdio::null()).spawn().unwrap();
        wait_until("the instance is ready", TIMEOUT, || async {
            let reply = call(Method::GET, &self.url, "/readyz", None, &[]).await.map_err(|error| error.to_string())?;
            if reply.status == 200 { Ok(()) } else { Err(reply.body.to_string()) }
        })
        .await;
        instance
    }

    /// `dedup recover` must recognise the server in every release's schema.
    async fn assert_a_server_listed_twice_is_one_primary(&self, release: &Release) {
        let (path, port) = (self.testbed.dir().join("dedup.toml"), self.eu().port());
        let config = std::fs::read_to_string(&path).unwrap();
        let twice = config.replace(&format!("127.0.0.1 port={port}"), &format!("localhost,127.0.0.1 port={port},{port}"));
        std::fs::write(&path, twice).unwrap();
        let plan = stdout_of(&mut self.dedup(&["recover", "--home", "eu", "--owner", "dedup_owner", "--dry-run"])).await;
        assert!(plan.contains("another address of the same server"), "{release:?}: {plan}");
        std::fs::write(path, config).unwrap();
    }

    /// Middlewares look for keys of earlier formats only in legacy topics.
    async fn assert_only_its_topics_are_legacy(&self) {
        let is_legacy = async |topic: &str| {
            post(&self.url, &format!("/v1/topics/{topic}/records/lookup"), json!({"key": "eu:any"})).await.body["legacy_topic"].clone()
        };
        for topic in self.expected["topics"].as_object().unwrap().keys() {
            assert_eq!(is_legacy(topic).await, true, "{topic}");
        }
        let created = put(&self.url, "/v1/topics/created-later", json!({"window_ms": 60_000})).await;
        assert_eq!(created.body["homes"]["eu"], "applied", "{created:?}");
        assert_eq!(is_legacy("created-later").await, false);
    }

    async fn replay(&self, steps: &str) {
        let caller = self.eu().connect("dedup_caller").await;
        let (steps, mut failures) = (self.expected[steps].as_array().unwrap(), Vec::new());
        for step in steps {
            let text = |field: &str| step[field].as_str().unwrap();
            let actual = if step.get("sql").is_some() {
                json!({"value": caller.query_one(text("sql"), &[]).await.unwrap().get::<_, &str>(0)})
            } else {
                let body = step.get("body").map(|body| body.to_string().into_bytes());
                let reply = call(text("method").parse().unwrap(), &self.url, text("path"), body, &[]).await.unwrap();
                json!({"status": reply.status, "response": reply.body})
            };
            if !["value", "status", "response"].iter().all(|field| contains(&actual[field], &step[field])) {
                failures.push(format!("expected {step}\n     got {actual}"));
            }
        }
        assert!(!steps.is_empty() && failures.is_empty(), "{}", failures.join("\n"));
    }
}

/// Applies the upgrade step for hold topics to their definitions, and to the responses that show them.
fn convert_hold_topics(value: &mut Value) {
    if value.as_object_mut().and_then(|fields| fields.remove("on_lapse")).is_some_and(|policy| policy == "hold") {
        value["on_failure"] = json!("hold");
        value["consistency"] = json!("strong");
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(convert_hold_topics),
        Value::Array(items) => items.iter_mut().for_each(convert_hold_topics),
        _ => {}
    }
}

/// Compares recursively, but allows objects in `actual` to have additional fields.
fn contains(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, value)| contains(&actual[name], value)),
        (Value::Array(actual), Value::Array(items)) => actual.len() == items.len() && actual.iter().zip(items).all(|(a, b)| contains(a, b)),
        _ => actual == expected,
    }
}

#[test]
fn databases_migrate_to_the_schema_of_a_new_home_with_their_verdicts() {
    run(async {
        for release in Release::all() {
            let deployment = Deployment::restored(&release).await;
            deployment.assert_a_server_listed_twice_is_one_primary(&release).await;
            let _instance = deployment.migrate_and_serve().await;
            let (migrated, fresh) = (describe_schema(deployment.eu()).await, describe_schema(&shared().await.region("us").postgres).await);
            assert_eq!(migrated.symmetric_difference(&fresh).collect::<Vec<_>>(), [""; 0], "{release:?}");
            deployment.replay("after_migration").await;
            deployment.assert_only_its_topics_are_legacy().await;
            stdout_of(&mut deployment.dedup(&["export"])).await;
        }
    });
}

#[test]
fn the_migration_names_converted_topics_and_keeps_a_function_with_a_familiar_name() {
    run(async {
        let release = Release::all().into_iter().find(|release| release.0.ends_with("ec8716b")).unwrap();
        let deployment = Deployment::restored(&release).await;
        let owner = deployment.eu().connect("dedup_owner").await;
        owner.batch_execute("CREATE FUNCTION dedup.lookup(n int) RETURNS int RETURN n").await.unwrap();
        error_of(&mut deployment.dedup(&["migrate", "--owner", "dedup_svc"]), &["--owner dedup_owner"]).await;

        let output = stdout_of(&mut deployment.dedup(&["migrate", "--owner", "postgres"])).await;
        assert!(
            output.contains("on_failure = hold for topic held,") && output.contains("consistency = strong for topic held-available"),
            "{output}"
        );
        assert_eq!(owner.query_one("SELECT dedup.lookup(7)", &[]).await.unwrap().get::<_, i32>(0), 7);
        let foreign = "SELECT count(*) FROM pg_proc WHERE pronamespace = 'dedup'::regnamespace AND proowner <> 'dedup_owner'::regrole";
        assert_eq!(owner.query_one(foreign, &[]).await.unwrap().get::<_, i64>(0), 0, "a superuser migrates as the owner");
    });
}

/// A janitor that is stopped for the upgrade can leave one segment's table detached, and another's half detached.
#[test]
fn a_home_migrates_while_its_janitor_is_dropping_segments() {
    run(async {
        let release = Release::all().into_iter().find(|release| release.0.ends_with("daa9c66")).unwrap();
        let deployment = Deployment::restored(&release).await;
        let (janitor, reader) = (deployment.eu().connect("postgres").await, deployment.eu().connect("postgres").await);
        let tables = "
            CREATE TABLE dedup.claims_s1 (LIKE dedup.claims);
            CREATE TABLE dedup.claims_s2 PARTITION OF dedup.claims FOR VALUES IN (2);
            ALTER TABLE dedup.claims_s1 OWNER TO dedup_janitor;
            ALTER TABLE dedup.claims_s2 OWNER TO dedup_janitor;
            SET lock_timeout = '100ms'";
        janitor.batch_execute(tables).await.unwrap();
        reader.batch_execute("BEGIN; LOCK dedup.claims IN ACCESS SHARE MODE").await.unwrap();
        janitor.batch_execute("ALTER TABLE dedup.claims DETACH PARTITION dedup.claims_s2 CONCURRENTLY").await.unwrap_err();
        reader.batch_execute("COMMIT").await.unwrap();
        assert_eq!(reader.query("SELECT FROM pg_inherits WHERE inhdetachpending", &[]).await.unwrap().len(), 1);

        let _instance = deployment.migrate_and_serve().await;
        deployment.replay("after_migration").await;
        janitor.batch_execute("RESET lock_timeout; ALTER TABLE dedup.claims DETACH PARTITION dedup.claims_s2 FINALIZE").await.unwrap();
        janitor.batch_execute("DROP TABLE dedup.claims_s1, dedup.claims_s2").await.unwrap();
    });
}

#[test]
fn exports_import_with_their_verdicts() {
    run(async {
        for release in Release::all() {
            let deployment = Deployment::empty(&release).await;
            let _instance = deployment.migrate_and_serve().await;
            for kind in ["topics", "machines"] {
                for (name, body) in deployment.expected[kind].as_object().unwrap() {
                    assert_eq!(put(&deployment.url, &format!("/v1/{kind}/{name}"), body.clone()).await.status, 200);
                }
            }
            stdout_of(deployment.dedup(&["import"]).arg(release.0.join("export.bin"))).await;
            deployment.replay("after_import").await;
            deployment.assert_only_its_topics_are_legacy().await;
        }
    });
}

#[test]
fn the_upgrade_of_the_first_release_is_atomic_and_keeps_its_key_rule() {
    run(async {
        let release = Release::all().into_iter().find(|release| release.0.ends_with("21d8ba1")).unwrap();
        let deployment = Deployment::restored(&release).await;
        let before = describe_schema(deployment.eu()).await;
        error_of(deployment.dedup(&["export"]).env_remove("DEDUP_SECRET"), &["run `dedup migrate`"]).await;
        let migrate = || deployment.dedup(&["migrate", "--owner", "dedup_owner"]);
        assert!(stdout_of(migrate().arg("--dry-run")).await.contains("would apply the upgrade from release 0.1.0-alpha"));
        // The secret is checked by the last statement of the upgrade.
        error_of(migrate().env("DEDUP_SECRET", "77".repeat(32)), &["a different secret"]).await;
        assert_eq!(describe_schema(deployment.eu()).await, before);

        let _instance = deployment.migrate_and_serve().await;
        let topics = deployment.expected["topics"].as_object().unwrap();
        let (topic, _) = topics.iter().find(|(_, policy)| policy["default_region"] == "eu").unwrap();
        let update = json!({"window_ms": "forever", "lease_ms": 4321, "default_region": "eu"});
        assert_eq!(put(&deployment.url, &format!("/v1/topics/{topic}"), update).await.status, 200);
        check(&deployment.url, topic, json!({"key": "order:1"})).await.is("duplicate");
        check(&deployment.url, topic, json!({"key": "Note:"})).await.is("first");
        let lines = deployment.testbed.dir().join("lines");
        std::fs::write(&lines, "order:1\nNote:\nnew:1\n").unwrap();
        let filter = ["filter", "--url", &deployment.url, "--topic", topic];
        assert_eq!(stdout_of(dedup_command().args(filter).arg(lines)).await, "new:1\n");
    });
}
