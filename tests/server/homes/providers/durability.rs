//! The commit and replication settings of providers and Kubernetes operators.

use dedup_testbed::{Options, Testbed};
use serde_json::json;

use super::fences::wait_until_down;
use super::{archive_new_key, archiving_home, dedup, direct, expect, one_home, reload};
use crate::support::api::{check, topic};
use crate::support::harness::run;

/// Records the `synchronous_commit` of each session that stores a key, changes a segment or raises the epoch.
const RECORD_COMMIT_LEVELS: &str = "
    CREATE TABLE public.levels (level text);
    CREATE FUNCTION public.record_level() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
      INSERT INTO public.levels VALUES (session_user || ' ' || current_setting('synchronous_commit'));
      RETURN NULL;
    END $$;
    CREATE TRIGGER record_level AFTER INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION public.record_level();
    COMMIT;
    CREATE TRIGGER record_level AFTER UPDATE ON dedup.segments EXECUTE FUNCTION public.record_level();
    COMMIT;
    CREATE TRIGGER record_level AFTER UPDATE OF epoch ON dedup.home EXECUTE FUNCTION public.record_level()";

#[test]
fn sessions_raise_synchronous_commit_and_keep_it_when_the_default_drops() {
    run(async {
        for (default, expected) in [("off", "on"), ("on", "on"), ("remote_apply", "remote_apply")] {
            let mut options = archiving_home();
            options.postgres_settings.push(("synchronous_commit".into(), default.into()));
            let testbed = Testbed::start(options).await.unwrap();
            let (postgres, url) = (&testbed.region("eu").postgres, testbed.region("eu").instances[0].url());
            let (admin, name) = (postgres.connect("postgres").await, topic(&url, "commits").await);
            admin.batch_execute(RECORD_COMMIT_LEVELS).await.unwrap();
            archive_new_key(&url, &name).await;
            if default == "on" {
                admin.batch_execute("ALTER ROLE dedup_svc SET synchronous_commit = local").await.unwrap();
                admin.batch_execute("ALTER SYSTEM SET synchronous_commit = off").await.unwrap();
                reload(postgres).await;
                archive_new_key(&url, &name).await;
            }
            let raise_epoch = ["raise-epoch", "--home", "eu", "--owner", "dedup_owner", "--reason", "test"];
            expect(&mut dedup(&testbed, &direct(postgres), "", &raise_epoch), true, "").await;
            let sql = "SELECT array_agg(DISTINCT level ORDER BY level) FROM public.levels";
            let levels: Vec<String> = admin.query_one(sql, &[]).await.unwrap().get(0);
            assert_eq!(levels, ["dedup_jan", "dedup_owner", "dedup_svc"].map(|login| format!("{login} {expected}")));
            testbed.stop().await.unwrap();
        }
    });
}

#[test]
fn a_standby_list_may_include_a_primary_that_cluster_name_does_not_identify() {
    run(async {
        let mut options = Options { standbys: 2, proxies: false, ..one_home(1) };
        options.postgres_settings.push(("synchronous_standby_names".into(), "'ANY 1 (standby_1, standby_2, pod_3)'".into()));
        options.env.push(("DEDUP_HOMES__0__STANDBY_NAMES_INCLUDE_PRIMARY".into(), "true".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let (postgres, url) = (&testbed.region("eu").postgres, testbed.region("eu").instances[0].url());
        check(&url, &topic(&url, "quorum").await, json!({"key": "eu:1"})).await.is("first");
        let setting = "standby_names_include_primary = true";
        let doctor = |settings: &str| dedup(&testbed, &direct(postgres), settings, &["doctor"]);
        expect(&mut doctor(""), false, setting).await;
        expect(&mut doctor(setting), true, "0 errors").await;

        // Four nodes can form two pairs.
        let four_nodes = "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (standby_1, standby_2, pod_3, pod_4)'";
        postgres.connect("postgres").await.batch_execute(four_nodes).await.unwrap();
        reload(postgres).await;
        expect(&mut doctor(setting), false, "use ANY 2").await;
        wait_until_down(&url, "split brain").await;
        testbed.stop().await.unwrap();
    });
}
