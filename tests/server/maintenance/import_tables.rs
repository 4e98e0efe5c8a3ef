//! Imports the dedup table of another system.

use serde_json::json;

use crate::cold::{Cold, all_are, check_all};
use crate::support::api::{check, topic_with};
use crate::support::harness::run;

const DAY_MS: i64 = 86_400_000;

/// Imports `text`, and returns whether that succeeded, with the output.
async fn import(cold: &Cold, topic: &str, options: &str, text: impl AsRef<[u8]>) -> (bool, String) {
    let file = cold.testbed.dir().join(uuid::Uuid::new_v4().to_string());
    std::fs::write(&file, text).unwrap();
    let args: Vec<&str> = ["--topic", topic, file.to_str().unwrap()].into_iter().chain(options.split_whitespace()).collect();
    let output = cold.run("import", &args).await;
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

async fn expect(cold: &Cold, topic: &str, options: &str, text: &str, succeeds: bool, phrase: &str) {
    let (succeeded, output) = import(cold, topic, options, text).await;
    assert!(succeeded == succeeds && output.contains(phrase), "{options} on {text:?}: expected {phrase:?} in {output}");
}

#[test]
fn a_consume_log_imports_with_its_groups_and_times() {
    run(async {
        let cold = Cold::start("").await;
        let url = cold.url();
        let name = topic_with(&url, "log", json!({"window_ms": "forever"})).await;
        let log = "msg_id,topic,consumer_group,consume_time\n007,orders,billing,2025-12-24 10:00:00\n\"a,2\",orders,shipping,\n";
        let columns = "--key-column msg_id --group-column consumer_group --time-column consume_time";
        expect(&cold, &name, "", log, false, "--key-column").await;
        expect(&cold, &name, &format!("{columns} --region eu"), log, false, "line 2: the time \"2025-12-24 10:00:00\" has no time zone")
            .await;
        let columns = format!("{columns} --time-zone Asia/Shanghai --into warm");
        expect(&cold, &name, &columns, log, false, "pass `--region eu`").await;
        let shown = "\"eu:007\"  group \"billing\"  first seen 2025-12-24T02:00:00.000Z";
        expect(&cold, &name, &format!("{columns} --region eu --dry-run"), log, true, shown).await;
        let stored = "SELECT (SELECT count(*) FROM dedup.claims) + (SELECT count(*) FROM dedup.archives)";
        assert_eq!(cold.owner().await.query_one(stored, &[]).await.unwrap().get::<_, i64>(0), 0);

        expect(&cold, &name, &format!("{columns} --region eu"), log, true, "imported 2 of 2").await;
        let found = check(&url, &name, json!({"key": "eu:007", "group": "billing"})).await.is("duplicate");
        assert!(found.text("first_seen_at").starts_with("2025-12-24T0"), "{found:?}");
        check(&url, &name, json!({"key": "eu:a,2", "group": "shipping"})).await.is("duplicate");
        check(&url, &name, json!({"key": "eu:007", "group": "shipping"})).await.is("first");
        check(&url, &name, json!({"key": "eu:7", "group": "billing"})).await.is("first");
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn every_psql_copy_format_imports_the_same_keys() {
    run(async {
        let cold = Cold::start("").await;
        let (url, keys) = (cold.url(), ["eu:007", "eu:a,b;c|d", "eu:\"q\"", "eu:back\\slash", "eu:zoë"]);
        let rows: Vec<String> = keys.iter().map(|key| format!("('{key}')")).collect();
        let table = format!("SELECT k AS id, now() AS seen, E'\"x\\n\\t\\\\,' AS note FROM (VALUES {}) t (k)", rows.join(","));
        for (format, options) in [
            ("FORMAT csv, HEADER", "--key-column id --time-column seen"),
            ("FORMAT csv, HEADER, DELIMITER ';', FORCE_QUOTE *", "--key-column id --time-column seen"),
            ("FORMAT csv, ENCODING 'WIN1252'", "--key-column 1 --time-column 2 --encoding windows-1252"),
            ("FORMAT text", "--key-column 1 --time-column 2 --escape backslash"),
        ] {
            let mut psql = tokio::process::Command::new("psql");
            psql.arg(cold.region().postgres.dsn("dedup_owner")).args(["-X", "-c", &format!("COPY ({table}) TO STDOUT ({format})")]);
            let file = psql.env("PGCLIENTENCODING", "UTF8").output().await.unwrap().stdout;
            let name = topic_with(&url, "psql", json!({"window_ms": DAY_MS})).await;
            let (succeeded, output) = import(&cold, &name, options, file).await;
            assert!(succeeded && output.contains("imported 5 distinct keys"), "{format}: {output}");
            all_are(&check_all(&url, &name, keys.map(str::to_owned).into_iter()).await, "duplicate");
        }
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn misleading_files_get_an_error_or_a_warning() {
    run(async {
        let cold = Cold::start("").await;
        let url = cold.url();
        let name = topic_with(&url, "misleading", json!({"window_ms": "forever"})).await;
        for (options, text, cause) in [
            ("", "eu:1,2025-12-24 10:00:00+00\neu:2,2025-12-24 10:00:05+00\n", "--key-column"),
            ("", "eu:1\n{\"key\":\"eu:2\",\"first_seen_ms\":1766570400}\n", "line 2: first_seen_ms 1766570400 looks like seconds"),
            ("--key-column 1 --time-column 2", "eu:1,1766570400\n", "--time-format %s"),
            ("--key-column 1 --time-column 2 --time-zone UTC", "eu:1,01/02/2025\n", "--time-format"),
            ("--key-column 1 --into warm", "eu:1,1\neu:2\n", "line 2: expected 2 fields"),
        ] {
            expect(&cold, &name, options, text, false, cause).await;
        }
        check(&url, &name, json!({"key": "eu:1"})).await.is("first");

        for (options, text, phrase, key) in [
            ("--region eu --verbatim", " a \nb\t\t\n".replace('\t', " "), "2 keys begin or end with white space", "eu: a "),
            ("--region eu --trim", " c \n".to_owned(), "imported 1 ", "eu:c"),
            ("--region eu --verbatim", "eu:d\n".to_owned(), "imported 1 ", "eu:eu:d"),
            ("--whole-lines", "eu:e,f\n".to_owned(), "imported 1 ", "eu:e,f"),
            ("--region eu --key /id --time-column t --time-format %s", "{\"id\":10,\"t\":1766570400}\n".to_owned(), "imported 1 ", "eu:10"),
            ("--region eu --key-column 2 --key-column 1", "1,shop\n".to_owned(), "imported 1 ", "eu:shop:1"),
        ] {
            expect(&cold, &name, options, &text, true, phrase).await;
            check(&url, &name, json!({"key": key})).await.is("duplicate");
        }
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn padded_and_already_prefixed_keys_are_rejected() {
    run(async {
        let cold = Cold::start("").await;
        let name = topic_with(&cold.url(), "padded", json!({"window_ms": "forever"})).await;
        let columns = "--key-column 1 --group-column 2 --no-header";
        for (options, text) in [(columns, "eu:order-1, billing\n"), (columns, "eu:order-1 ,billing\n"), ("", "eu:order-1 \n")] {
            let (succeeded, output) = import(&cold, &name, options, text).await;
            assert!(!succeeded && output.contains("--trim") && output.contains("--verbatim"), "{text:?}: {output}");
        }
        expect(&cold, &name, "--region eu", "eu:order-1\n", false, "would get it twice").await;
        assert_eq!(cold.archives().await, 0);
        expect(&cold, &name, &format!("{columns} --trim"), "eu:order-1, billing\n", true, "imported 1").await;
        check(&cold.url(), &name, json!({"key": "eu:order-1", "group": "billing"})).await.is("duplicate");
    });
}

#[test]
fn an_import_leaves_a_held_key_to_its_operator() {
    run(async {
        let cold = Cold::start("").await;
        let url = cold.url();
        for tier in ["cold", "warm"] {
            let name = topic_with(&url, "held", json!({"window_ms": DAY_MS, "on_failure": "hold"})).await;
            crate::held::hold(&url, &name, "eu:held").await;
            expect(&cold, &name, &format!("--into {tier}"), "eu:held\neu:other\n", true, "imported").await;
            let resolve = json!({"key": "eu:held", "as": "retry", "reason": "not charged"});
            assert_eq!(crate::support::api::act_on_current(&url, &name, "resolve", resolve).await.status, 200);
            check(&url, &name, json!({"key": "eu:held"})).await.is("first");
            check(&url, &name, json!({"key": "eu:other"})).await.is("duplicate");
        }
    });
}
