//! A home serves only while its schema is complete.

use std::collections::BTreeSet;

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;

use super::{admin, assert_healthy, assert_loss, assert_outage, doctor, follow_advice, grant, new_key, url};
use crate::maintenance::shards::dedup;
use crate::maintenance::shards::operator::{TIMEOUT, advance_position, assert_suspended_in_sql, uncached};
use crate::support::api::{check, topic};
use crate::support::harness::{run, shared, stdout_of};

#[test]
fn the_list_of_required_objects_matches_a_new_home() {
    run(async {
        let owner = shared().await.region("eu").postgres.connect("dedup_owner").await;
        let sql = "WITH tables AS (SELECT oid, relname, relispartition FROM pg_class WHERE relnamespace = 'dedup'::regnamespace AND relkind IN ('r', 'p')),
            found AS (
              SELECT relname, CASE WHEN indisprimary THEN 'primary key' WHEN NOT indisunique THEN 'index'
                                   WHEN relispartition THEN 'unique index' ELSE 'unique key' END
                FROM tables t JOIN pg_index ON indrelid = t.oid
              UNION ALL SELECT relname, 'constraint' FROM tables t JOIN pg_constraint ON conrelid = t.oid AND contype IN ('c', 'f', 'x')
              UNION ALL SELECT relname, 'trigger' FROM tables t JOIN pg_trigger ON tgrelid = t.oid AND NOT tgisinternal
              UNION ALL SELECT relname, 'partition' FROM tables WHERE relispartition)
            SELECT ARRAY(SELECT f::text FROM found f ORDER BY 1), ARRAY(SELECT (relation, kind)::text FROM dedup.required_objects()
                     WHERE kind NOT IN ('replica identity', 'sequence value') ORDER BY 1),
                   ARRAY(SELECT dedup.describe_faults(true))";
        let row = owner.query_one(sql, &[]).await.unwrap();
        assert_eq!(row.get::<_, Vec<String>>(0), row.get::<_, Vec<String>>(1), "update dedup.required_objects");
        assert_eq!(row.get::<_, Vec<String>>(2), [""; 0]);
    });
}

#[test]
fn slow_a_damaged_schema_refuses_all_callers_until_the_advised_repair() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let (url, t) = (url(&testbed), topic(&url(&testbed), "damage").await);
        grant(&url, &t, "eu:old").await;
        let repeat_rows = "INSERT INTO dedup.claims_s1 SELECT digest, fence + 1000, request_hash, segment_id, fingerprint, first_seen, expires, ends, meta
                           FROM dedup.claims_s1";
        for (damage, cause) in [
            (format!("DROP INDEX dedup.claims_s1_digest_idx; {repeat_rows}").as_str(), "unique index on dedup.claims_s1 (digest)"),
            ("UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'dedup.results_s1_digest_fence_idx'::regclass", "dedup.results_s1"),
            ("ALTER TABLE dedup.segments DISABLE TRIGGER state_changed", "trigger state_changed on dedup.segments"),
            ("ALTER TABLE dedup.claims DETACH PARTITION dedup.claims_s1", "partition dedup.claims_s1"),
            ("ALTER TABLE dedup.claims_s1 SET UNLOGGED", "WAL logging of dedup.claims_s1"),
        ] {
            admin(&testbed, damage).await;
            let report = assert_outage(&testbed, &t, cause).await;
            assert_suspended_in_sql(&testbed, &t, "eu").await;
            let output = follow_advice(&testbed, &t, &report).await;
            assert_eq!(output.contains("accepted twice"), damage.contains("INSERT"), "{output}");
            assert!(!output.contains("may be lost"), "{output}");
            check(&url, &t, json!({"key": "eu:old"})).await.is("duplicate");
        }

        // These cost speed or a safeguard, but change no verdict.
        // Each is its own transaction, because one that locks several tables can deadlock with the instance's background queries.
        for harmless in [
            "DROP INDEX dedup.audit_topic_id_idx",
            "DROP INDEX dedup.claims_s2_digest_idx",
            "ALTER TABLE dedup.home DROP CONSTRAINT home_epoch_check",
            "ALTER TABLE dedup.layout ENABLE TRIGGER state_changed",
        ] {
            admin(&testbed, harmless).await;
        }
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        assert_eq!(owner.query_one("SELECT dedup.rotate_begin_v1(1000)", &[]).await.unwrap().get::<_, &str>(0), "not-prepared");
        let (passes, report) = doctor(&testbed).await;
        assert!(
            passes && ["dedup.audit (topic, id)", "dedup.home (epoch)", "dedup.layout"].iter().all(|name| report.contains(name)),
            "{report}"
        );
        check(&url, &t, new_key()).await.is("first");
        follow_advice(&testbed, &t, &report).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_reset_sequences_lost_privileges_and_truncation_have_working_advice() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let t = topic(&url(&testbed), "mishaps").await;
        // The keys that wait for the outage must not bring the restarted counter back to its noted value.
        admin(&testbed, "SELECT setval('dedup.fence_counter', 1000000)").await;
        advance_position(&testbed, &t, "eu", "eu").await;
        admin(&testbed, "ALTER SEQUENCE dedup.fence_counter RESTART; ALTER SEQUENCE dedup.topics_topic_id_seq RESTART").await;
        let report = assert_outage(&testbed, &t, "value of sequence dedup.fence_counter").await;
        follow_advice(&testbed, &t, &report).await;
        topic(&url(&testbed), "second").await;

        for damage in
            ["REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA dedup FROM dedup_service", "REASSIGN OWNED BY dedup_janitor TO dedup_owner"]
        {
            admin(&testbed, damage).await;
            follow_advice(&testbed, &t, &doctor(&testbed).await.1).await;
            assert!(!doctor(&testbed).await.1.contains("--separate-roles"));
        }

        let lost_at = grant(&url(&testbed), &t, "eu:truncated").await;
        admin(&testbed, "TRUNCATE dedup.claims").await;
        let report = assert_loss(&testbed, &[lost_at]).await;
        follow_advice(&testbed, &t, &report).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_nothing_is_decided_before_pg_restore_has_built_the_indexes() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu"])).await.unwrap();
        let (postgres, instance) = (&testbed.region("eu").postgres, &testbed.region("eu").instances[0]);
        let (url, t) = (url(&testbed), topic(&url(&testbed), "dump").await);
        grant(&url, &t, "eu:old").await;
        instance.sigterm_and_wait(TIMEOUT).await;
        let dump = testbed.dir().join("dump");
        stdout_of(postgres.tool("pg_dump").unwrap().args(["-Fc", "-f"]).arg(&dump)).await;
        let restore = async |section: &str| {
            stdout_of(postgres.tool("pg_restore").unwrap().args(["-d", "dedup", "--exit-on-error", "--section", section]).arg(&dump)).await
        };
        let describe = async || {
            let sql = "SELECT indexdef FROM pg_indexes WHERE schemaname = 'dedup' UNION ALL SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal
                       UNION ALL SELECT conrelid::regclass || contype::text || conkey::text FROM pg_constraint WHERE connamespace = 'dedup'::regnamespace
                         AND contype <> 'n'";
            let rows = postgres.connect("postgres").await.query(sql, &[]).await.unwrap();
            rows.iter()
                .filter_map(|row| row.get::<_, Option<&str>>(0))
                .map(|text| text.rsplit(" ON ").next().unwrap().to_owned())
                .collect::<BTreeSet<_>>()
        };
        let complete = describe().await;
        let fast_path = "SELECT FROM dedup.layout_summary l, dedup.unchanged_home(l.version, pg_postmaster_start_time())";
        let allows_fast_path = async || !postgres.connect("postgres").await.query(fast_path, &[]).await.unwrap().is_empty();

        for is_finished in [true, false] {
            postgres.recreate_database().await.unwrap();
            restore("pre-data").await;
            restore("data").await;
            // No instance has connected to the restored home yet.
            assert_suspended_in_sql(&testbed, &t, "eu").await;
            assert!(!allows_fast_path().await, "an instance may still hold the dumped version");
            instance.start().await.unwrap();
            assert_outage(&testbed, &t, "missing or invalid").await;
            if is_finished {
                restore("post-data").await;
                assert_healthy(&testbed, &t).await;
            } else {
                let report = stdout_of(&mut dedup(&testbed, &["recover", "--home", "eu", "--owner", "dedup_owner"])).await;
                assert!(report.contains("the restore is incomplete") && report.contains("between the creation of the home"), "{report}");
            }
            wait_until("the old key is a duplicate", TIMEOUT, || async {
                let reply = check(&url, &t, json!({"key": "eu:old"})).await;
                if reply.status == 200 { Ok(reply.is("duplicate")) } else { Err(format!("{reply:?}")) }
            })
            .await;
            assert_eq!(describe().await, complete);
            assert!(allows_fast_path().await);
            instance.sigterm_and_wait(TIMEOUT).await;
        }
        testbed.stop().await.unwrap();
    });
}
