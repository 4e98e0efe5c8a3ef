//! No setting of the database or a role changes what dedup's sessions do.

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;

use super::{admin, assert_healthy, assert_outage, grant, url};
use crate::homes::providers::{archive_new_key, archiving_home};
use crate::maintenance::shards::dedup;
use crate::maintenance::shards::operator::TIMEOUT;
use crate::support::api::{check, claim, complete, post, topic};
use crate::support::harness::{run, stdout_of};

/// Awkward values of the text settings that Postgres validates, and of numbers whose extreme would take the whole machine or disk.
const VALUES: [(&str, &str); 21] = [
    ("backtrace_functions", "errstart"),
    ("client_encoding", "LATIN1"),
    ("commit_delay", "1000"),
    ("createrole_self_grant", "set"),
    ("DateStyle", "SQL, DMY"),
    ("default_table_access_method", "heap"),
    ("default_tablespace", "pg_default"),
    ("default_text_search_config", "pg_catalog.german"),
    ("dynamic_library_path", "/nonexistent:$libdir"),
    ("lc_messages", "POSIX"),
    ("lc_monetary", "POSIX"),
    ("lc_numeric", "POSIX"),
    ("lc_time", "POSIX"),
    ("max_stack_depth", "500"),
    ("restrict_nonsystem_relation_kind", "view"),
    ("search_path", "trap"),
    ("temp_tablespaces", "pg_default"),
    ("TimeZone", "Asia/Kathmandu"),
    ("timezone_abbreviations", "India"),
    // It applies until the session's first statement, so a much lower value would make the login fail.
    ("transaction_timeout", "5000"),
    ("wal_consistency_checking", "heap"),
];
/// Each setting that prevents a login, with its value and the text that the error must contain.
const REFUSED: [(&str, &str, &str); 3] = [
    ("default_transaction_read_only", "on", "default_transaction_read_only"),
    ("local_preload_libraries", "absent_local", "absent_local"),
    ("session_preload_libraries", "absent_session", "absent_session"),
];
/// These describe the current transaction, only fill the server's log, or exist to test Postgres itself.
const SKIPPED: &str =
    "^(transaction_(isolation|read_only|deferrable)|log_.*_stats|debug_(print|discard|copy|write|raw).*|trace_.*|oauth_.*)$";

/// Gives every setting its lowest value, or its highest.
async fn set_everything(testbed: &Testbed, is_high: bool) {
    let superuser = testbed.region("eu").postgres.connect("postgres").await;
    let sql = "SELECT name, CASE vartype
                 WHEN 'bool' THEN $1::boolean::text
                 WHEN 'enum' THEN enumvals[CASE WHEN $1 THEN cardinality(enumvals) ELSE 1 END]
                 WHEN 'real' THEN CASE WHEN $1 THEN least(max_val::numeric, 1e10)::text ELSE min_val END
                 -- For a limit, 0 usually means none.
                 WHEN 'integer' THEN CASE WHEN $1 THEN max_val WHEN name ~ 'timeout$' THEN '1' ELSE min_val END
                 ELSE 'awkward' END
               FROM pg_settings WHERE context IN ('user', 'superuser') AND name !~ $2";
    let rows = superuser.query(sql, &[&is_high, &SKIPPED]).await.unwrap();
    assert!(rows.len() > 150, "{}", rows.len());
    for (name, extreme) in rows.iter().map(|row| (row.get::<_, &str>(0), row.get::<_, &str>(1))) {
        if REFUSED.iter().any(|(refused, ..)| *refused == name) {
            continue;
        }
        let value = VALUES.iter().find(|(other, _)| *other == name).map_or(extreme, |(_, value)| value);
        for role in ["dedup_svc", "dedup_jan", "dedup_owner"] {
            match superuser.batch_execute(&format!(r#"ALTER ROLE {role} SET "{name}" = '{value}'"#)).await {
                // This build or platform does not support the value.
                Err(error) if ["22023", "0A000"].contains(&error.code().unwrap().code()) && value == extreme => {}
                result => result.unwrap_or_else(|error| panic!("{name}: {error:?}")),
            }
        }
    }
}

async fn end_sessions(testbed: &Testbed) {
    admin(testbed, "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename IN ('dedup_svc', 'dedup_jan')").await;
}

#[test]
fn slow_a_key_reaches_its_archive_under_every_setting() {
    run(async {
        let testbed = Testbed::start(archiving_home()).await.unwrap();
        let url = url(&testbed);
        let trap = "CREATE SCHEMA trap; GRANT USAGE ON SCHEMA trap TO PUBLIC;
                    CREATE FUNCTION trap.pg_try_advisory_lock(int, int) RETURNS boolean RETURN 1 / (random() * 0)::int = 0";
        admin(&testbed, trap).await;
        // Some values would only make a call slow.
        let guard = "CREATE FUNCTION trap.guard() RETURNS trigger LANGUAGE plpgsql AS $$
                     DECLARE inherited text := (SELECT string_agg(name, ', ') FROM pg_settings
                       WHERE context = 'user' AND source = 'user' AND name !~ 'tablespace' AND boot_val IS NOT NULL);
                     BEGIN IF inherited IS NOT NULL THEN RAISE 'inherited: %', inherited; END IF; RETURN NULL; END $$;
                     CREATE TRIGGER guard AFTER INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION trap.guard()";
        admin(&testbed, guard).await;
        for is_high in [false, true] {
            set_everything(&testbed, is_high).await;
            admin(
                &testbed,
                "ALTER DATABASE dedup SET session_replication_role = replica; ALTER ROLE dedup_jan RESET session_replication_role",
            )
            .await;
            end_sessions(&testbed).await;
            stdout_of(&mut dedup(&testbed, &["migrate", "--owner", "dedup_owner"])).await;
            crate::support::api::wait_for_homes(&url).await;
            let t = topic(&url, "settings").await;
            grant(&url, &t, "eu:forgotten").await;
            assert_eq!(
                post(&url, &format!("/v1/topics/{t}/records/forget"), json!({"key": "eu:forgotten", "reason": "test"})).await.status,
                200
            );
            let token = claim(&url, &t, json!({"key": r"eu:a\b'é"})).await.is("first").text("claim_token");
            assert_eq!(complete(&url, &token).await.status, 200);
            archive_new_key(&url, &t).await;
            wait_until("the claim is archived", TIMEOUT, || async {
                let reply = claim(&url, &t, json!({"key": r"eu:a\b'é"})).await.is("duplicate");
                if reply.body["tier"] == "cold" { Ok(()) } else { Err(reply.body.to_string()) }
            })
            .await;
            check(&url, &t, json!({"key": "eu:forgotten"})).await.is("first");
            stdout_of(dedup(&testbed, &["export"]).arg("--output").arg(testbed.dir().join(format!("export-{is_high}")))).await;
            assert_healthy(&testbed, &t).await;
        }

        let t = topic(&url, "refused").await;
        for (name, value, cause) in REFUSED {
            admin(&testbed, &format!("ALTER ROLE dedup_svc SET {name} = '{value}'")).await;
            end_sessions(&testbed).await;
            assert_outage(&testbed, &t, cause).await;
            admin(&testbed, &format!("ALTER ROLE dedup_svc RESET {name}")).await;
        }
        assert_healthy(&testbed, &t).await;
        testbed.stop().await.unwrap();
    });
}
