//! The SQL functions that only earlier releases call agree with today's instances.
//!
//! `away/model.rs` covers the array forms of decisions and completions.

use std::time::Duration;

use dedup_testbed::Testbed;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::api::{check, claim, get, post, topic_with};
use crate::cold::Cold;
use crate::documents::root;
use crate::harness::{options, run};
use crate::machines::{entity, machine, order};

/// A home without caches, so that each request of the instance reads what an adapter wrote.
struct Home {
    testbed: Testbed,
    url: String,
    owner: Client,
    service: Client,
    /// The first two arguments of most functions.
    identity: String,
}

impl Home {
    async fn start() -> Self {
        let mut options = options(&["eu"], 1);
        options.redis = false;
        options.extra_tables = "[local]\nbytes = 0\n".into();
        let testbed = Testbed::start(options).await.unwrap();
        let eu = testbed.region("eu");
        let (url, owner, service) =
            (eu.instances[0].url(), eu.postgres.connect("dedup_owner").await, eu.postgres.connect("dedup_svc").await);
        let identity = text(&owner, "SELECT format('%L, %L', home_id, secret_id) FROM dedup.home").await;
        Self { testbed, url, owner, service, identity }
    }

    async fn topic(&self) -> String {
        topic_with(&self.url, "old", json!({"window_ms": 86_400_000})).await
    }

    /// Returns the first three arguments of the fast path's functions.
    async fn verified_state(&self) -> String {
        text(&self.owner, &format!("SELECT format('%L, %L, {NO_DEADLINE}', version, pg_postmaster_start_time()) FROM dedup.layout_summary"))
            .await
    }
}

const NO_DEADLINE: i64 = i64::MAX;

async fn text(client: &Client, sql: &str) -> String {
    client.query_one(sql, &[]).await.unwrap().get(0)
}

/// Returns a call's one row, or its scalar result.
async fn call(client: &Client, function: &str) -> Value {
    serde_json::from_str(&text(client, &format!("SELECT coalesce(to_jsonb(f), 'null')::text FROM {function} f")).await).unwrap()
}

/// Returns the digests of keys as the literal of an array.
async fn digests(owner: &Client, topic: &str, keys: &[&str]) -> String {
    let sql = "SELECT quote_literal(array_agg(dedup.digest_v1($1, 0, 'default', 0, key))) FROM unnest($2::text[]) key";
    owner.query_one(sql, &[&topic, &keys]).await.unwrap().get(0)
}

#[test]
fn the_fast_path_of_0_2_0_claims_and_completes() {
    run(async {
        let home = Home::start().await;
        let (url, topic) = (&home.url, home.topic().await);
        check(url, &topic, json!({"key": "eu:first-use"})).await.is("first");
        let terms =
            format!("SELECT format('%s, %s, 86400000, 600000', dedup.fence_base(), topic_id) FROM dedup.topics WHERE name = '{topic}'");
        let (state, terms, digest) =
            (home.verified_state().await, text(&home.owner, &terms).await, digests(&home.owner, &topic, &["eu:k"]).await);

        let decide = format!(
            "dedup.decide_new_v1({state}, {terms}, '{{}}', NULL, NULL, {digest}, '{{7}}', NULL, '{{default}}', '{{eu:k}}', '{{old-worker}}')"
        );
        let fence = call(&home.service, &decide).await[3].as_i64().unwrap();
        assert_eq!(call(&home.service, &decide).await, Value::Null, "a key that is not new is left to the general call");
        assert_eq!(claim(url, &topic, json!({"key": "eu:k"})).await.is("in_progress").text("owner"), "old-worker");

        let finish = |fence: i64| format!("dedup.finish_open_v1({state}, {digest}, '{{{fence}}}', false)");
        assert_eq!(call(&home.service, &finish(fence + 1)).await, Value::Null);
        let completed = call(&home.service, &finish(fence)).await;
        assert_eq!((completed.as_array().map(Vec::len), &completed[3], &completed[4]), (Some(9), &json!(1), &json!(7)), "{completed}");
        claim(url, &topic, json!({"key": "eu:k"})).await.is("duplicate");
    });
}

#[test]
fn an_instance_of_0_3_0_sends_receipts_and_leases_in_one_field() {
    run(async {
        let home = Home::start().await;
        let (url, topic) = (&home.url, home.topic().await);
        claim(url, &topic, json!({"key": "eu:k"})).await.is("first");
        let finish = async |function: &str, operation: &str, number: i64| {
            let request = format!(
                "SELECT format('(%L, %s, false, %L, NULL, {number}{})', digest, fence, '{topic}') FROM dedup.claims",
                ", NULL".repeat(7)
            );
            let requests = format!("ARRAY[{}::dedup.finish_request]", text(&home.owner, &request).await);
            call(&home.service, &format!("dedup.{function}({}, {NO_DEADLINE}, '{operation}', {requests})", home.identity)).await[0].clone()
        };
        let extended = finish("fallback_finish_v1", "extend", 70_000).await;
        assert_eq!(extended["ends"].as_i64().unwrap() - extended["at_ms"].as_i64().unwrap(), 70_000, "{extended}");
        assert_eq!(finish("finish_v2", "complete", 255).await["status"], "done");
        assert_eq!(claim(url, &topic, json!({"key": "eu:k"})).await.is("duplicate").text("inbox_receipt"), "00000000000000ff");
    });
}

#[test]
fn a_janitor_of_0_3_0_imports_and_trims() {
    run(async {
        let home = Home::start().await;
        let (topic, janitor) = (home.topic().await, home.testbed.region("eu").postgres.connect("dedup_jan").await);
        let digest = digests(&home.owner, &topic, &["eu:k"]).await;
        let import =
            format!("dedup.import_warm_v1(0, NULL, {digest}, ARRAY[dedup.now_ms()], ARRAY[dedup.forever()], '{{f}}', '{{}}', '{{}}')");
        assert_eq!(call(&janitor, &import).await["loaded"], 1);
        check(&home.url, &topic, json!({"key": "eu:k", "fingerprint": "a"})).await.is("duplicate");

        let expired = "INSERT INTO dedup.moved_open VALUES (gen_random_uuid(), 1);
                       INSERT INTO dedup.forgotten_keys (digest, at_ms) VALUES (gen_random_uuid(), 1);
                       INSERT INTO dedup.event_decisions (record, version, at_ms, check_ms, event, from_state)
                         VALUES (gen_random_uuid(), 1, 1, 1, 'on', 'off')";
        home.owner.batch_execute(expired).await.unwrap();
        assert_eq!(call(&janitor, "dedup.trim_v1(60000, 600000, 60000, 10)").await, 2);
        assert_eq!(call(&janitor, "dedup.sweep_decisions_v1(10)").await, 1);
    });
}

#[test]
fn events_in_arrays_are_applied_in_their_order() {
    run(async {
        let home = Home::start().await;
        let name = machine(&home.url, "old", order()).await;
        let topic = format!("machine/{name}");
        let entities = digests(&home.owner, &topic, &["eu:2", "eu:1", "eu:1", "eu:1"]).await;
        let records = digests(&home.owner, &topic, &["a", "b", "c", "d"]).await;
        let apply = async |requests: &str| {
            let none = "'{NULL,NULL,NULL,NULL}'";
            let sql = format!(
                "dedup.apply_events_v1({}, {NO_DEADLINE}, '{{}}', '{{{topic}}}', '{{1}}', 1, '{{1,1,1,1}}', {entities},
                   '{{eu:2,eu:1,eu:1,eu:1}}', {records}, '{{pay,pay,cancel,ship}}', '{{a,b,c,d}}', '{{{requests}}}', '{{1,1,2,3}}',
                   {none}, {none}, {none}, {none}, '{{}}', '{{}}')",
                home.identity
            );
            let row = call(&home.service, &sql).await;
            assert_eq!(row["status"], "ok");
            let mut events: Vec<Value> = (0..4).map(|i| json!([row["n"][i], row["verdict"][i], row["to_state"][i]])).collect();
            events.sort_by_key(|event| event[0].as_i64());
            (json!(events), serde_json::from_str::<Value>(row["extras"].as_str().unwrap()).unwrap())
        };

        let (events, extras) = apply("1,3,5,7").await;
        assert_eq!(events, json!([[1, "applied", "paid"], [2, "applied", "paid"], [3, "applied", "cancelled"], [4, "rejected", null]]));
        assert_eq!(extras["3"]["compensate"], "refund", "{extras}");
        assert_eq!(apply("9,11,13,15").await.0[2], json!([3, "duplicate", "cancelled"]));
        assert_eq!(entity(&home.url, &name, "eu:1").await["state"], "cancelled");
        assert_eq!(entity(&home.url, &name, "eu:2").await["state"], "paid");
    });
}

#[test]
fn an_old_janitor_can_verify_an_archive() {
    run(async {
        let mut cold = Cold::start("warm_ms = 0\n").await;
        let topic = topic_with(&cold.url(), "archived", json!({"window_ms": "forever"})).await;
        check(&cold.url(), &topic, json!({"key": "eu:stored"})).await.is("first");
        cold.next_day().await;
        let (owner, janitor) = (cold.owner().await, cold.region().postgres.connect("dedup_jan").await);
        let archives = text(&owner, "SELECT quote_literal(array_agg(archive_id)) FROM dedup.archives WHERE state = 'live'").await;
        let hit = async |key: &str| {
            let digest = digests(&owner, &topic, &[key]).await;
            call(&janitor, &format!("dedup.look_cold(({digest}::uuid[])[1], {archives}, dedup.now_ms())")).await["hit"].clone()
        };
        assert_eq!([hit("eu:stored").await, hit("eu:absent").await], [1, 0]);
        owner.batch_execute("DELETE FROM dedup.blocks").await.unwrap();
        assert_eq!(hit("eu:stored").await, 2);
    });
}

#[test]
fn an_old_instance_stores_the_ownership_map_only_over_the_revision_that_it_read() {
    run(async {
        let home = Home::start().await;
        home.testbed.region("eu").instances[0].sigterm_and_wait(Duration::from_secs(60)).await;
        let read = "SELECT format('%L, %L', dedup.ownership_revision(h, o), o.map) FROM dedup.home h, dedup.ownership o";
        let store = format!("dedup.store_map_v1({}, 'replaced', true, NULL, NULL)", text(&home.owner, read).await);
        assert_eq!(call(&home.service, &store).await, true);
        let stored = call(&home.owner, "(SELECT suspended, loss_until_ms IS NOT NULL AS has_loss FROM dedup.home, dedup.ownership)").await;
        assert_eq!(stored, json!({"suspended": "replaced", "has_loss": true}));
        assert_eq!(call(&home.service, &store).await, false, "the suspension changed the revision");
    });
}

#[test]
fn the_calls_of_the_first_releases_see_todays_data() {
    run(async {
        let home = Home::start().await;
        let (url, identity, topic) = (&home.url, &home.identity, home.topic().await);
        claim(url, &topic, json!({"key": "eu:running"})).await.is("first");
        assert_eq!(
            call(&home.service, &format!("(SELECT * FROM dedup.topics_v1() WHERE name = '{topic}')")).await["window_ms"],
            86_400_000
        );
        for function in ["gauges_v1", "gauges_v2"] {
            assert_eq!(call(&home.service, &format!("dedup.{function}({identity}, 100)")).await["in_progress"], 1, "{function}");
        }

        let digest = digests(&home.owner, &topic, &["eu:k"]).await;
        let decide = format!(
            "dedup.decide_v1({identity}, {NO_DEADLINE}, '{{}}', '{{{topic}}}', '{{1}}', '{{1}}', '{{f}}', '{{t}}', '{{-1}}', '{{-1}}',
               {digest}, '{{1}}', '{{7}}', '{{0}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}')"
        );
        assert_eq!(call(&home.service, &decide).await["kind"], json!([1]));
        check(url, &topic, json!({"key": "eu:k"})).await.is("duplicate");

        post(url, &format!("/v1/topics/{topic}/records/forget"), json!({"key": "eu:k", "reason": "test"})).await;
        let forgotten = call(&home.service, "dedup.forgets_v1(0, 0)").await;
        assert!(digest.contains(forgotten["digest"].as_str().unwrap()), "{forgotten}");

        let conflict = format!("INSERT INTO dedup.conflicts VALUES (DEFAULT, 1, gen_random_uuid(), '{topic}', 'default', 'eu:k', '[]')");
        home.owner.batch_execute(&conflict).await.unwrap();
        assert_eq!(call(&home.service, "dedup.sides_v1()").await["conflicts"], 1);
        assert_eq!(call(&home.service, &format!("dedup.acknowledge_v1({identity}, 1, 'operator', 'refunded')")).await, topic);
        assert_eq!(get(url, "/v1/conflicts?open=true").await.body["conflicts"], json!([]));
    });
}

#[test]
fn an_old_instance_lists_held_keys_but_cannot_remove_their_policy() {
    run(async {
        let home = Home::start().await;
        let (url, identity) = (&home.url, &home.identity);
        let topic = topic_with(url, "old", json!({"window_ms": 86_400_000, "on_failure": "hold"})).await;
        crate::held::hold(url, &topic, "eu:k").await;
        let list = format!("dedup.open_claims_v1({identity}, '{{{topic}}}', '{{in_doubt}}', 0, NULL, 10, 100)");
        assert_eq!(call(&home.service, &list).await["key"], json!(["eu:k"]));
        assert_eq!(
            call(&home.service, &format!("dedup.audit_v1({identity}, '{topic}', {NO_DEADLINE}, 1)")).await["action"],
            "create-topic"
        );

        let update = async |policies: &str| {
            let sql = "SELECT FROM dedup.topics t, dedup.put_topic_v2(t.name, t.version + 1, gen_random_uuid(), t.generation, '{}', false,
                         t.window_ms * 2, t.lease_ms, t.lease_max_ms, t.keep_key, NULL, t.keep_results_ms, $2, true, false, NULL) WHERE t.name = $1";
            home.owner.execute(sql, &[&topic, &policies]).await
        };
        assert!(update("{}").await.unwrap_err().as_db_error().unwrap().message().contains("removes the hold policy"));
        update(r#"{"on_failure": "hold", "on_lapse": "hold"}"#).await.unwrap();
        claim(url, &topic, json!({"key": "eu:k"})).await.is("in_doubt");
    });
}

#[test]
fn an_old_import_loads_entities() {
    run(async {
        let home = Home::start().await;
        let name = machine(&home.url, "old", order()).await;
        crate::machines::event(&home.url, &name, json!({"entity": "eu:1", "event": "pay"})).await.is("applied");
        let janitor = home.testbed.region("eu").postgres.connect("dedup_jan").await;
        let export = "SELECT format('ARRAY[%s], ARRAY[%L]', topic_id, line)
                        FROM dedup.export_entities_v1('00000000-0000-0000-0000-000000000000', 1) JOIN dedup.entities USING (digest)";
        let exported = text(&home.owner, export).await;
        home.owner.batch_execute("DELETE FROM dedup.entity_events; DELETE FROM dedup.entities").await.unwrap();
        assert_eq!(call(&janitor, &format!("dedup.import_entities_v1({exported})")).await, 1);
        assert_eq!(entity(&home.url, &name, "eu:1").await["state"], "paid");
    });
}

#[test]
fn every_adapter_has_a_test() {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).unwrap();
    let tests = ["compatibility/adapters.rs", "away/model.rs", "topics.rs"].map(|file| read(&format!("tests/suite/{file}"))).concat();
    let adapters = ["array_calls", "released"].map(|file| read(&format!("shared/store/functions/compat/{file}.sql"))).concat();
    let granted = adapters.split("GRANT EXECUTE").skip(1).map(|grant| grant.split_once(" TO ").unwrap().0);
    let names = granted.flat_map(|list| list.split("dedup.").skip(1)).map(|rest| rest.split(['(', ',', ' ']).next().unwrap());
    let untested: Vec<&str> = names.filter(|name| !tests.contains(name)).collect();
    assert!(adapters.contains("GRANT EXECUTE") && untested.is_empty(), "{untested:?}");
}
