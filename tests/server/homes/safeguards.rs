//! An instance rejects an unsafe home and names the cause, such as a different secret, an incompatible schema or weak durability.

use std::time::{Duration, Instant};

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;

use crate::support::api::{check, get, topic};
use crate::support::harness::{options, run, shared, timed};

/// An instance does not start if its home may lose committed writes, and the error names the setting. `allow_weak_durability` overrides
/// the check.
#[test]
fn weak_durability_prevents_startup_unless_allowed() {
    run(async {
        for (setting, value) in [("fsync", "off"), ("full_page_writes", "off")] {
            let mut options = options(&["eu"], 1);
            options.postgres_settings = vec![(setting.into(), value.into())];
            let error = Testbed::start(options.clone())
                .await
                .err()
                .map(|e| e.to_string())
                .unwrap_or_else(|| panic!("{setting} = {value} was accepted"));
            assert!(error.contains(setting) && error.contains("allow_weak_durability"), "{error}");
            options.extra_config = "allow_weak_durability = true".into();
            let testbed = Testbed::start(options).await.unwrap();
            let url = testbed.region("eu").instances[0].url();
            let t = topic(&url, "weak").await;
            check(&url, &t, json!({"key": "eu:k"})).await.is("first");
            testbed.stop().await.unwrap();
        }
    });
}

/// A remote home with a different secret, name, prefixes or functions, or one that needs a newer release, is marked down without
/// affecting other homes. If it is the instance's own home, the instance does not start.
#[test]
fn homes_with_another_secret_or_a_newer_schema_are_rejected() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let (eu, us) = (testbed.region("eu"), testbed.region("us"));
        let url = eu.instances[0].url();
        let t = topic(&url, "fit").await;
        check(&url, &t, json!({"key": "us:0"})).await.is("first");
        let owner = us.postgres.connect("dedup_owner").await;
        let original: (Vec<u8>, i32, String, Vec<u8>) = {
            let row = owner.query_one("SELECT secret_id, min_client, functions, secret FROM dedup.home", &[]).await.unwrap();
            (row.get(0), row.get(1), row.get(2), row.get(3))
        };
        for (change, cause) in [
            ("UPDATE dedup.home SET secret_id = decode('0102030405060708', 'hex'), secret = sha256('other')", "a different secret"),
            ("UPDATE dedup.home SET min_client = 99", "99"),
            ("UPDATE dedup.home SET name = 'mars'", "mars"),
            ("UPDATE dedup.home SET prefixes = '{us,ca}'", "prefixes"),
            ("UPDATE dedup.home SET functions = 'of last week'", "functions"),
        ] {
            owner.batch_execute(change).await.unwrap();
            eu.instances[0].kill9().await;
            eu.instances[0].start().await.unwrap();
            let seen = get(&url, "/v1/regions").await;
            let why = seen.body["homes"][1]["why"].as_str().unwrap_or_default().to_owned();
            assert!(seen.body["homes"][1]["state"] == json!("down") && why.contains(cause), "{change}: {seen:?}");
            check(&url, &t, json!({"key": "us:k"})).await.fails(503, "home-unavailable");
            check(&url, &t, json!({"key": format!("eu:{cause}")})).await.is("first");
            if cause == "a different secret" {
                // The instance in `us` has no configured secret, so it would adopt its home's.
                let restore = "UPDATE dedup.home SET secret_id = $1, secret = $2";
                owner.execute(restore, &[&original.0, &original.3]).await.unwrap();
                continue;
            }
            us.instances[0].kill9().await;
            let error = us.instances[0].start().await.expect_err("the instance must reject its own home").to_string();
            assert!(error.contains(cause), "{error}");
            let restore = "UPDATE dedup.home SET secret_id = $1, min_client = $2, name = 'us', prefixes = '{us}', functions = $3";
            owner.execute(restore, &[&original.0, &original.1, &original.2]).await.unwrap();
        }
        us.instances[0].start().await.unwrap();
        wait_until("the home is used again", Duration::from_secs(30), || async {
            let r = check(&url, &t, json!({"key": "us:k"})).await;
            if r.status == 200 { Ok(r.is("first")) } else { Err(format!("{r:?}")) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

/// Each call carries the identity of its intended home, so it has no effect if a different database receives it.
#[test]
fn a_call_that_reaches_another_home_does_nothing() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "other").await;
        check(&url, &t, json!({"key": "eu:0"})).await.is("first");
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let home: uuid::Uuid = owner.query_one("SELECT home_id FROM dedup.home", &[]).await.unwrap().get(0);
        owner.batch_execute("UPDATE dedup.home SET home_id = gen_random_uuid()").await.unwrap();
        let rejected = check(&url, &t, json!({"key": "eu:1"})).await.fails(503, "home-unavailable");
        assert_eq!(rejected.body["applied"], json!("no"));
        let rows: i64 = owner.query_one("SELECT count(*) FROM dedup.claims", &[]).await.unwrap().get(0);
        assert_eq!(rows, 1);
        owner.execute("UPDATE dedup.home SET home_id = $1", &[&home]).await.unwrap();
        wait_until("the home is accepted again", Duration::from_secs(30), || async {
            let r = check(&url, &t, json!({"key": "eu:1"})).await;
            if r.status == 200 { Ok(r.is("first")) } else { Err(format!("{r:?}")) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}

/// The service's login can call only its own functions. Of the tables, it can use only those of its direct statements.
#[test]
fn the_services_login_has_only_what_its_statements_need() {
    run(async {
        let service = shared().await.region("eu").postgres.connect("dedup_svc").await;
        let sql = "SELECT coalesce(string_agg(c.relname, ' ' ORDER BY c.relname), '') FROM pg_class c WHERE c.relnamespace = 'dedup'::regnamespace AND c.relkind IN ('r', 'p', 'v') AND NOT c.relispartition \
                   AND has_table_privilege(c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')";
        assert_eq!(service.query_one(sql, &[]).await.unwrap().get::<_, String>(0), "forget_position layout_summary segment_list");
        for statement in
            ["SELECT dedup.raise_epoch_v1('theirs')", "SELECT dedup.retire_v1(1)", "CREATE TABLE dedup.mine ()", "SET ROLE dedup_owner"]
        {
            let rejected = service.batch_execute(statement).await.unwrap_err();
            assert_eq!(rejected.code().map(tokio_postgres::error::SqlState::code), Some("42501"), "{statement}: {rejected:?}");
        }
    });
}

/// A running instance detects weakened durability, and a primary that is older than one it has already seen. A raised epoch invalidates
/// cached entries and raises fences.
#[test]
fn weakened_durability_and_epoch_changes_are_detected_at_runtime() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let eu = testbed.region("eu");
        let url = eu.instances[0].url();
        let t = topic(&url, "weaker").await;
        let first = check(&url, &t, json!({"key": "eu:k"})).await.is("first");
        let (root, owner) = (eu.postgres.connect("postgres").await, eu.postgres.connect("dedup_owner").await);
        let wait_for_status = async |key: &str, status: u16| {
            wait_until("the service notices", Duration::from_secs(30), || async {
                // Use a new key each time, because a cached key gets its verdict whatever the home's state.
                let r = check(&url, &t, json!({"key": format!("{key}-{}", rand::random::<u64>())})).await;
                if r.status == status { Ok(r) } else { Err(format!("{r:?}")) }
            })
            .await
        };
        root.batch_execute("ALTER SYSTEM SET fsync = off").await.unwrap();
        root.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        wait_for_status("eu:1", 503).await.fails(503, "home-unavailable");
        root.batch_execute("ALTER SYSTEM RESET fsync").await.unwrap();
        root.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        wait_for_status("eu:2", 200).await;

        check(&url, &t, json!({"key": "eu:k"})).await.is("duplicate");
        owner.batch_execute("UPDATE dedup.home SET epoch = epoch + 1").await.unwrap();
        let later = wait_for_status("eu:6", 200).await;
        assert!(later.text("fence")[..5] > first.text("fence")[..5], "{later:?}");
        assert_eq!(
            check(&url, &t, json!({"key": "eu:k"})).await.is("duplicate").text("tier"),
            "warm",
            "entries from the previous epoch must not be used"
        );

        // Simulate an old primary that is unaware of the promotion.
        owner.batch_execute("UPDATE dedup.home SET epoch = epoch - 1").await.unwrap();
        let rejected = check(&url, &t, json!({"key": "eu:7"})).await;
        assert_eq!(rejected.status, 503, "{rejected:?}");
        wait_for_status("eu:8", 503).await;
        owner.batch_execute("UPDATE dedup.home SET epoch = epoch + 1").await.unwrap();
        wait_for_status("eu:9", 200).await;
        testbed.stop().await.unwrap();
    });
}

/// If the server's clock is set back to before the last standby confirmation, the home recovers with the next confirmation, without
/// waiting for the clock to catch up. The test moves the stored time forward, which is equivalent.
///
/// As a control, the home stays down with a function that always keeps the later confirmation.
#[test]
fn slow_a_home_recovers_with_the_next_confirmation_after_its_clock_is_set_back() {
    timed(async {
        let mut options = options(&["eu"], 1);
        options.standbys = 1;
        options.proxies = false;
        options.postgres_settings.push(("synchronous_standby_names".into(), "standby_1".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let eu = testbed.region("eu");
        let url = eu.instances[0].url();
        let t = topic(&url, "back").await;
        let root = eu.postgres.connect("postgres").await;
        let owner = eu.postgres.connect("dedup_owner").await;
        let text: String = owner.query_one("SELECT pg_get_functiondef('dedup.confirm_v1'::regproc)", &[]).await.unwrap().get(0);
        let keeps_later = text.replace(
            "CASE WHEN c.at > clock_timestamp() THEN excluded.at ELSE greatest(c.at, excluded.at) END",
            "greatest(c.at, excluded.at)",
        );
        assert_ne!(text, keeps_later);
        let set_clock_back = "UPDATE dedup.confirmed SET at = at + interval '60 s', counts_from = counts_from + interval '60 s'";
        let serves_within = async |within: Duration| {
            let until = Instant::now() + within;
            loop {
                let r = check(&url, &t, json!({"key": format!("eu:{}", rand::random::<u64>())})).await;
                if r.status == 200 || Instant::now() > until {
                    return r.status == 200;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        for (function, up) in [(&text, true), (&keeps_later, false)] {
            // Otherwise a heartbeat could replace the confirmation before the check.
            owner.batch_execute(&keeps_later).await.unwrap();
            assert!(serves_within(Duration::from_secs(10)).await, "the home is up before the clock changes");
            root.batch_execute(set_clock_back).await.unwrap();
            assert_eq!(check(&url, &t, json!({"key": "eu:then"})).await.status, 503, "a confirmation from the future is invalid");
            owner.batch_execute(function).await.unwrap();
            assert_eq!(serves_within(Duration::from_secs(5)).await, up);
        }
        testbed.stop().await.unwrap();
    });
}

/// One of three standbys may be promoted while the old primary still runs. The instance and doctor reject a `synchronous_standby_names`
/// under which the other standbys could confirm commits on both primaries, and accept a safe quorum.
#[test]
fn slow_quorums_that_allow_a_split_brain_are_rejected() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.standbys = 3;
        options.postgres_settings.push(("synchronous_standby_names".into(), "'ANY 2 (standby_1, standby_2, standby_3)'".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let eu = testbed.region("eu");
        let url = eu.instances[0].url();
        let t = topic(&url, "quorum").await;
        let root = eu.postgres.connect("postgres").await;
        let wait_for_status = async |status: u16| {
            wait_until("the service notices", Duration::from_secs(15), || async {
                let r = check(&url, &t, json!({"key": format!("eu:{}", rand::random::<u64>())})).await;
                if r.status == status { Ok(r) } else { Err(format!("{r:?}")) }
            })
            .await
        };
        wait_for_status(200).await;
        for (setting, why) in [
            ("ANY 1 (standby_1, standby_2, standby_3)", "standbys, two primaries could both commit"),
            ("*", "* matches any number"),
            ("2 (*)", "* matches any number"),
        ] {
            // ALTER SYSTEM waits for no standby.
            root.batch_execute(&format!("ALTER SYSTEM SET synchronous_standby_names = '{setting}'")).await.unwrap();
            root.batch_execute("SELECT pg_reload_conf()").await.unwrap();
            wait_for_status(503).await;
            wait_until("the cause is reported", Duration::from_secs(30), || async {
                let regions = get(&url, "/v1/regions").await.body.to_string();
                if regions.contains(why) { Ok(()) } else { Err(regions) }
            })
            .await;
            let mut doctor = crate::support::harness::dedup_command();
            doctor.args(["doctor", "--config"]).arg(eu.instances[0].config_path()).env("DEDUP_HOME_EU_PASSWORD", eu.postgres.password());
            let out = doctor.output().await.unwrap();
            assert!(!out.status.success() && String::from_utf8_lossy(&out.stdout).contains(why), "{setting}: {out:?}");
            root.batch_execute("ALTER SYSTEM RESET synchronous_standby_names").await.unwrap();
            root.batch_execute("SELECT pg_reload_conf()").await.unwrap();
            wait_for_status(200).await;
        }
        testbed.stop().await.unwrap();
    });
}
