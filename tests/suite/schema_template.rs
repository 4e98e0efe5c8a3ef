//! The homes that tests copy from a template equal those that `dedup migrate` creates.

use dedup_testbed::{Options, Testbed};

use crate::harness::{options, run};

const DESCRIBE: &str = "
    SELECT concat_ws(' ', relname, relkind, relowner::regrole, relacl, relreplident, CASE relkind
             WHEN 'r' THEN query_to_xml(format('SELECT count(*) FROM %s', oid::regclass), false, true, '')::text END)
      FROM pg_class WHERE relnamespace = 'dedup'::regnamespace
    UNION ALL SELECT (to_jsonb(h) - 'home_id')::text FROM dedup.home h
    UNION ALL SELECT regexp_replace((to_jsonb(o) - 'opened_as' - 'written_at')::text, '[0-9]{13}', 'TIME', 'g') FROM dedup.ownership o
    UNION ALL SELECT (to_timestamp(created_ms / 1000.0) > pg_postmaster_start_time())::text FROM dedup.ownership
    ORDER BY 1";

#[test]
fn a_copied_home_equals_a_migrated_one() {
    run(async {
        let describe = async |copies_schema| -> Vec<String> {
            let options = Options { copies_schema, secret_hex: Some("ab".repeat(32)), ..options(&["eu"], 0) };
            let testbed = Testbed::start(options).await.unwrap();
            let rows = testbed.region("eu").postgres.connect("postgres").await.query(DESCRIBE, &[]).await.unwrap();
            rows.iter().map(|row| row.get(0)).collect()
        };
        assert_eq!(describe(true).await, describe(false).await);
    });
}
