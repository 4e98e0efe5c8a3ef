//! Schema migrations of a home that is in use: functions are replaced atomically, a newer schema is left unchanged, and Postgres logs
//! no errors.

use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dedup_testbed::{Region, Testbed, wait_until};
use serde_json::json;

use crate::support::api::{check, claim, complete, topic};
use crate::support::harness::{dedup_command, options, run, shared, timed};

/// `dedup migrate` as the owner.
async fn migrate(region: &Region, secret: &str, args: &[&str]) -> Output {
    let mut command = dedup_command();
    command.args(["migrate", "--owner", "dedup_owner", "--config"]).arg(region.instances[0].config_path()).args(args);
    command.env("DEDUP_OWNER_PASSWORD", region.postgres.password()).env("DEDUP_SECRET", secret);
    command.output().await.unwrap()
}

fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// A home with older functions is migrated under load from REST and SQL callers. No call fails, no key is granted twice, and the older
/// functions no longer apply afterwards. `--dry-run` reports the change without making it.
#[test]
fn functions_are_replaced_atomically_under_load() {
    timed(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let region = testbed.region("eu");
        let url = region.instances[0].url();
        let t = topic(&url, "upgrade").await;
        let owner = region.postgres.connect("dedup_owner").await;
        let open = claim(&url, &t, json!({"key": "eu:held", "lease_ms": 600_000})).await.is("first");
        // Simulate an older function, which reports a duplicate as a mismatch.
        let text: String = owner.query_one("SELECT pg_get_functiondef('dedup.judge_v2'::regproc)", &[]).await.unwrap().get(0);
        let older = text.replace("THEN 7", "THEN 4").replace("ELSE 7", "ELSE 4");
        assert_ne!(text, older, "{text}");
        owner.batch_execute(&older).await.unwrap();
        owner.batch_execute("UPDATE dedup.home SET functions = 'older'").await.unwrap();

        let planned = migrate(region, testbed.secret_hex(), &["--dry-run"]).await;
        assert!(
            planned.status.success() && printed(&planned).contains("would atomically replace all SQL functions"),
            "{}",
            printed(&planned)
        );
        let functions: String = owner.query_one("SELECT functions FROM dedup.home", &[]).await.unwrap().get(0);
        assert_eq!(functions, "older");

        let stop = Arc::new(AtomicBool::new(false));
        let rest = |n: usize| {
            let (url, t, stop) = (url.clone(), t.clone(), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut requests = 0;
                while !stop.load(Ordering::Relaxed) {
                    check(&url, &t, json!({"key": format!("eu:rest-{n}-{requests}")})).await.is("first");
                    requests += 1;
                }
                requests
            })
        };
        let sql = |n: usize, client: tokio_postgres::Client| {
            let (t, stop) = (t.clone(), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut requests = 0;
                while !stop.load(Ordering::Relaxed) {
                    let key = format!("eu:sql-{n}-{requests}");
                    let first: bool = client.query_one("SELECT dedup.is_first($1, $2)", &[&t, &key]).await.unwrap().get(0);
                    assert!(first);
                    requests += 1;
                }
                requests
            })
        };
        let mut callers = vec![rest(0), rest(1)];
        for n in 0..2 {
            callers.push(sql(n, region.postgres.connect("dedup_caller").await));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        let done = migrate(region, testbed.secret_hex(), &[]).await;
        assert!(done.status.success() && printed(&done).contains("applied SQL functions of schema"), "{}", printed(&done));
        tokio::time::sleep(Duration::from_millis(500)).await;
        stop.store(true, Ordering::Relaxed);
        for (n, caller) in callers.into_iter().enumerate() {
            let requests: usize = caller.await.unwrap();
            assert!(requests > 10, "caller {n} sent only {requests} requests");
            let kind = if n < 2 { "rest" } else { "sql" };
            for k in [0, requests / 2, requests - 1] {
                check(&url, &t, json!({"key": format!("eu:{kind}-{}-{k}", n % 2)})).await.is("duplicate");
            }
        }
        // A claim from before the migration can be completed after it.
        assert_eq!(complete(&url, &open.text("claim_token")).await.status, 200);
        check(&url, &t, json!({"key": "eu:held"})).await.is("duplicate");
        let again = migrate(region, testbed.secret_hex(), &[]).await;
        assert!(again.status.success() && printed(&again).contains("up to date"), "{}", printed(&again));
        testbed.stop().await.unwrap();
    });
}

/// A home that a newer release has migrated still serves this release's instances. This release's `migrate` leaves it unchanged, and
/// says to use the newer binary. A first migration, a repeated one and a start leave no error in the Postgres log.
#[test]
fn a_newer_home_is_left_alone_and_a_migration_leaves_no_error() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.postgres_settings.push(("log_min_messages".into(), "error".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let region = testbed.region("eu");
        let url = region.instances[0].url();
        let t = topic(&url, "newer").await;
        check(&url, &t, json!({"key": "eu:k"})).await.is("first");
        let again = migrate(region, testbed.secret_hex(), &[]).await;
        assert!(again.status.success(), "{}", printed(&again));
        let log = std::fs::read_to_string(region.postgres.log_path()).unwrap();
        let errors: Vec<&str> = log.lines().filter(|line| line.contains("ERROR")).collect();
        assert!(errors.is_empty(), "{errors:#?}");

        let owner = region.postgres.connect("dedup_owner").await;
        owner.batch_execute("UPDATE dedup.home SET schema = schema + 1, functions = 'newer'").await.unwrap();
        for args in [&[][..], &["--dry-run"][..]] {
            let rejected = migrate(region, testbed.secret_hex(), args).await;
            assert!(rejected.status.code() == Some(1) && printed(&rejected).contains("use the newer binary"), "{}", printed(&rejected));
        }
        let functions: String = owner.query_one("SELECT functions FROM dedup.home", &[]).await.unwrap().get(0);
        assert_eq!(functions, "newer");
        region.instances[0].kill9().await;
        region.instances[0].start().await.unwrap();
        wait_until("the instance serves", Duration::from_secs(30), || async {
            let reply = check(&url, &t, json!({"key": "eu:k"})).await;
            if reply.status == 200 { Ok(reply.is("duplicate")) } else { Err(format!("{reply:?}")) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_migration_drops_obsolete_functions_but_nothing_of_a_user() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let region = testbed.region("eu");
        let owner = region.postgres.connect("dedup_owner").await;
        // An earlier version has defined three more functions, one of them beside a current one of the same name.
        let earlier = "BEGIN;
            CREATE FUNCTION dedup.unused() RETURNS int RETURN 1;
            CREATE FUNCTION dedup.now_ms(unused int) RETURNS int RETURN 1;
            CREATE FUNCTION dedup.in_a_view() RETURNS int RETURN 2;
            SELECT dedup.mark_defined_functions('older');
            UPDATE dedup.home SET functions = 'older';
            COMMIT";
        owner.batch_execute(earlier).await.unwrap();
        let users = "CREATE FUNCTION dedup.my_report() RETURNS int RETURN 3;
            CREATE VIEW public.my_view AS SELECT dedup.in_a_view() + dedup.my_report() AS n";
        owner.batch_execute(&format!("{users}; CREATE FUNCTION dedup.my_helper() RETURNS int RETURN 4")).await.unwrap();

        let remaining = async || -> Vec<String> {
            let sql =
                "SELECT array_agg(f) FROM unnest('{unused(), now_ms(int), now_ms(), in_a_view(), my_report(), my_helper()}'::text[]) f
                        WHERE to_regprocedure('dedup.' || f) IS NOT NULL";
            owner.query_one(sql, &[]).await.unwrap().get(0)
        };
        let done = migrate(region, testbed.secret_hex(), &[]).await;
        assert!(
            done.status.success() && printed(&done).contains("view public.my_view depends on function dedup.in_a_view()"),
            "{}",
            printed(&done)
        );
        assert_eq!(remaining().await, ["now_ms()", "in_a_view()", "my_report()", "my_helper()"]);
        assert_eq!(owner.query_one("SELECT n FROM public.my_view", &[]).await.unwrap().get::<_, i32>(0), 5);
        let caller = region.postgres.connect("dedup_caller").await;
        caller.batch_execute("SELECT dedup.my_helper()").await.expect("the user's function keeps its privileges");

        owner.batch_execute("DROP VIEW public.my_view").await.unwrap();
        assert!(migrate(region, testbed.secret_hex(), &[]).await.status.success());
        assert_eq!(remaining().await, ["now_ms()", "my_report()", "my_helper()"]);
        testbed.stop().await.unwrap();
    });
}

/// The suite `upgrade` does the same with real builds of earlier releases.
#[test]
fn a_home_before_the_previous_release_is_migrated_only_when_its_programs_have_stopped() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let region = testbed.region("eu");
        let (owner, janitor) = (region.postgres.connect("dedup_owner").await, region.postgres.connect("dedup_jan").await);
        janitor.batch_execute("SELECT pg_advisory_lock(1684366453, 4)").await.unwrap();
        let instance: String = wait_until("the instance reports", Duration::from_secs(30), || async {
            let row = owner.query_opt("SELECT instance FROM dedup.feeds", &[]).await.unwrap();
            row.map(|row| row.get(0)).ok_or_else(|| "no report".to_owned())
        })
        .await;
        owner.batch_execute("UPDATE dedup.home SET schema = 63, functions = 'older'").await.unwrap();
        assert!(printed(&migrate(region, testbed.secret_hex(), &["--dry-run"]).await).contains("must stop first"));

        let migration_error = async || {
            let rejected = migrate(region, testbed.secret_hex(), &[]).await;
            assert_eq!(rejected.status.code(), Some(1), "{}", printed(&rejected));
            assert_eq!(owner.query_one("SELECT functions FROM dedup.home", &[]).await.unwrap().get::<_, &str>(0), "older");
            printed(&rejected)
        };
        let both = migration_error().await;
        assert!(both.contains(&format!("the instance {instance} in region eu, a janitor (user dedup_jan")), "{both}");
        // Its last report stays in the table.
        region.instances[0].kill9().await;
        let one = migration_error().await;
        assert!(one.contains("in use by a janitor"), "{one}");
        janitor.batch_execute("SELECT pg_advisory_unlock_all()").await.unwrap();
        assert!(migrate(region, testbed.secret_hex(), &[]).await.status.success());
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_program_that_is_too_old_for_the_schema_is_rejected() {
    run(async {
        let postgres = &shared().await.region("eu").postgres;
        for (user, function) in [("svc", "hello_v1"), ("svc", "pulse_v1"), ("jan", "home_v1"), ("jan", "verify_schema_v1")] {
            let (session, call) = (postgres.connect(&format!("dedup_{user}")).await, format!("SELECT dedup.{function}()"));
            let error = session.batch_execute(&call).await.unwrap_err();
            assert!(error.as_db_error().unwrap().message().contains("upgrade this program"), "{call}: {error:?}");
            // Release 0.5.0 states version 3, and itself compares it with what `hello_v1` returns.
            let is_served = session.batch_execute(&format!("SET dedup.client_version = 3; {call}")).await.is_ok();
            assert_eq!(is_served, function == "hello_v1", "{call}");
            session.batch_execute(&format!("SET dedup.client_version = 4; {call}")).await.unwrap();
        }
    });
}
