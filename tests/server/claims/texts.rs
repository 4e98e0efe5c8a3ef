//! The key, owner and note of a claim are the same whether its text is in its own row or in `dedup.claim_texts`.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::support::api::{claim, complete, get, post, put, release, topic};
use crate::support::harness::{options, run};

const CLAIMS: usize = 100;

struct Home {
    testbed: Testbed,
    url: String,
    topic: String,
    owner: Client,
    tokens: Vec<String>,
}

impl Home {
    /// Claims `eu:0` to `eu:99` in one batch.
    async fn start() -> Self {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        let topic = topic(&url, "texts").await;
        let items: Vec<Value> = (0..CLAIMS).map(|n| json!({"key": format!("eu:{n}"), "owner": format!("worker-{n}")})).collect();
        let batch = post(&url, &format!("/v1/topics/{topic}/claims/batch"), json!({"items": items, "lease_ms": 600_000})).await;
        let tokens = batch.body["results"].as_array().unwrap().iter().map(|result| result["claim_token"].as_str().unwrap().to_owned());
        Self { tokens: tokens.collect(), testbed, url, topic, owner }
    }

    /// Moves all texts out of the claims' rows, as a forget job does.
    async fn move_texts(&self) {
        self.owner.batch_execute("SELECT dedup.lock_and_index_claims(ARRAY(SELECT digest FROM dedup.claims))").await.unwrap();
    }

    /// Seals the claims' segment, and returns a session of the owner.
    async fn rotate(&self) -> Client {
        let janitor = self.testbed.region("eu").postgres.connect("dedup_owner").await;
        wait_until("the segment is sealed", Duration::from_secs(60), || async {
            let outcome: String = janitor.query_one("CALL dedup.rotate_v1(NULL)", &[]).await.unwrap().get(0);
            if outcome == "rotated" { Ok(()) } else { Err(outcome) }
        })
        .await;
        janitor
    }

    /// Returns the number of texts in the claims' rows, and in `dedup.claim_texts`.
    async fn stored(&self) -> (i64, i64) {
        let sql = "SELECT count(*) FILTER (WHERE num_nonnulls(topic_id, grp, key, owner) > 0), (SELECT count(*) FROM dedup.claim_texts)
                     FROM dedup.claims";
        let row = self.owner.query_one(sql, &[]).await.unwrap();
        (row.get(0), row.get(1))
    }

    /// Lists the claims in pages of seven, as sorted lines of key, owner and note.
    async fn listed(&self, state: &str) -> Vec<String> {
        let (mut lines, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = get(&self.url, &format!("/v1/claims?topic={}&state={state}&limit=7{cursor}", self.topic)).await;
            let line = |claim: &Value| format!("{} {} {}", claim["key"], claim["owner"], claim["note"]).replace('"', "");
            lines.extend(page.body["claims"].as_array().unwrap().iter().map(line));
            let Some(next) = page.body["next_cursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        lines.sort();
        lines
    }
}

fn running(numbers: impl Iterator<Item = usize>) -> Vec<String> {
    let mut lines: Vec<String> = numbers.map(|n| format!("eu:{n} worker-{n} null")).collect();
    lines.sort();
    lines
}

#[test]
fn claims_are_listed_alike_wherever_their_texts_are() {
    run(async {
        let home = Home::start().await;
        assert_eq!(home.stored().await, (100, 0));
        assert_eq!(complete(&home.url, &home.tokens[0]).await.status, 200);
        assert_eq!(release(&home.url, &home.tokens[1]).await.status, 200);
        let noted = post(&home.url, "/v1/claims/release", json!({"claim_token": home.tokens[2], "note": "timed out"})).await;
        assert_eq!(noted.status, 200);
        let forced = json!({"key": "eu:3", "reason": "stuck"});
        assert_eq!(post(&home.url, &format!("/v1/topics/{}/records/force-release", home.topic), forced).await.status, 200);

        for is_moved in [false, true] {
            assert_eq!(home.listed("in_progress").await, running(4..CLAIMS));
            assert_eq!(home.listed("released").await, ["eu:1 worker-1 null", "eu:2 worker-2 timed out", "eu:3 worker-3 null"]);
            assert_eq!(claim(&home.url, &home.topic, json!({"key": "eu:50"})).await.is("in_progress").text("owner"), "worker-50");
            let done = post(&home.url, &format!("/v1/topics/{}/records/lookup", home.topic), json!({"key": "eu:0"})).await;
            assert!(!done.body.to_string().contains("worker-0"), "moved: {is_moved}, {done:?}");
            let exported = home.owner.query_one("SELECT count(*), count(DISTINCT digest) FROM dedup.all_texts", &[]).await.unwrap();
            assert_eq!((exported.get::<_, i64>(0), exported.get::<_, i64>(1)), (99, 99));
            home.move_texts().await;
            assert_eq!(home.stored().await, (0, 99));
        }
        home.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_batch_that_completes_together_leaves_no_text() {
    run(async {
        let home = Home::start().await;
        let items: Vec<Value> = home.tokens.iter().map(|token| json!({"claim_token": token, "outcome": "succeeded"})).collect();
        assert_eq!(post(&home.url, "/v1/claims/complete/batch", json!({"items": items})).await.status, 200);
        assert_eq!(home.stored().await, (0, 0));
        home.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_completion_erases_the_text_wherever_it_is() {
    run(async {
        let home = Home::start().await;
        for (token, note) in home.tokens.iter().zip([None, None, Some("half done"), Some("half done")]) {
            let extension = json!({"claim_token": token, "lease_ms": 600_000, "note": note});
            assert_eq!(post(&home.url, "/v1/claims/extend", extension).await.status, 200);
        }
        assert_eq!(home.stored().await, (98, 2));
        for (n, token) in home.tokens.iter().enumerate().rev() {
            match n % 2 {
                0 => assert_eq!(complete(&home.url, token).await.status, 200),
                _ => assert_eq!(home.owner.execute("SELECT dedup.complete($1)", &[token]).await.unwrap(), 1),
            }
        }
        assert_eq!((home.stored().await, home.listed("in_progress").await), ((0, 0), Vec::new()));
        home.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_forget_job_finds_claims_from_before_the_topic_kept_its_keys() {
    run(async {
        let home = Home::start().await;
        let policy = json!({"window_ms": 86_400_000, "keep_key": "always"});
        assert_eq!(put(&home.url, &format!("/v1/topics/{}", home.topic), policy).await.status, 200);
        let job = json!({"from": "2020-01-01T00:00:00Z", "reason": "replay"});
        assert_eq!(post(&home.url, &format!("/v1/topics/{}/forget-jobs", home.topic), job).await.status, 202);
        home.owner.batch_execute("SELECT dedup.job_step_v1(1000)").await.unwrap();
        assert_eq!(home.owner.query_one("SELECT unfinished FROM dedup.jobs", &[]).await.unwrap().get::<_, i64>(0), 100);
        home.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_snapshot_from_before_a_text_moved_cannot_leave_it_behind() {
    run(async {
        let home = Home::start().await;
        let application = home.testbed.region("eu").postgres.connect("dedup_owner").await;
        application.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
        home.move_texts().await;
        let error = application.execute("SELECT dedup.complete($1)", &[&home.tokens[0]]).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
        application.batch_execute("ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
        application.execute("SELECT dedup.complete($1)", &[&home.tokens[0]]).await.unwrap();
        application.batch_execute("COMMIT").await.unwrap();
        assert_eq!(home.stored().await, (0, 99));
        home.testbed.stop().await.unwrap();
    });
}

const CARRY: &str = "SELECT dedup.carry_v1(1, ARRAY(SELECT digest FROM dedup.claims))";

#[test]
fn a_text_that_is_moved_while_its_claim_is_carried_is_stored_once() {
    run(async {
        let home = Home::start().await;
        let janitor = home.rotate().await;
        janitor.batch_execute(&format!("BEGIN; {CARRY}")).await.unwrap();
        let commit_once_waited_for = async {
            wait_until("the move waits for the carry", Duration::from_secs(60), || async {
                let waits = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
                if janitor.query(waits, &[]).await.unwrap().is_empty() { Err("nothing waits".into()) } else { Ok(()) }
            })
            .await;
            janitor.batch_execute("COMMIT").await.unwrap();
        };
        tokio::join!(home.move_texts(), commit_once_waited_for);
        assert_eq!((home.stored().await, home.listed("in_progress").await), ((100, 0), running(0..CLAIMS)));
        home.testbed.stop().await.unwrap();
    });
}

/// A conflict with another region's claim, which may be reported later, names both owners.
#[test]
fn an_expired_claim_leaves_its_owner_for_conflicts() {
    run(async {
        let home = Home::start().await;
        let expire = "DELETE FROM dedup.reconciled; UPDATE dedup.claims SET expires = first_seen, ends = first_seen";
        home.rotate().await.batch_execute(&format!("{expire}; {CARRY}")).await.unwrap();
        let owners = home.owner.query_one("SELECT count(DISTINCT owner) FROM dedup.past_grants", &[]).await.unwrap();
        assert_eq!((home.stored().await, owners.get::<_, i64>(0)), ((0, 0), 100));
        home.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_recovery_that_replaces_a_claim_deletes_its_text() {
    run(async {
        let home = Home::start().await;
        home.move_texts().await;
        let refill = "
            SELECT dedup.refill_lines_v1('{\"source\": \"eu\"}', ARRAY(
              SELECT dedup.row_line('claims', to_jsonb(decoded) || jsonb_build_object('meta', dedup.completed_meta(claim.meta, false, false)))
                FROM dedup.claims claim, dedup.decode_row(claim) decoded LIMIT 10))";
        home.owner.batch_execute(refill).await.unwrap();
        assert_eq!((home.stored().await, home.listed("in_progress").await.len()), ((0, 90), 90));
        home.testbed.stop().await.unwrap();
    });
}

/// A lookup that used the index on `(topic_id, digest)` would read all of it for each key.
#[test]
fn a_table_that_was_analyzed_while_empty_is_searched_by_its_primary_key() {
    run(async {
        let home = Home::start().await;
        home.owner.batch_execute("VACUUM ANALYZE dedup.claim_texts").await.unwrap();
        let mut application = home.testbed.region("eu").postgres.connect("dedup_owner").await;
        let transaction = application.transaction().await.unwrap();
        transaction.execute("SELECT dedup.release($1)", &[&home.tokens[0]]).await.unwrap();
        transaction.execute("SELECT dedup.claim($1, 'eu:0')", &[&home.topic]).await.unwrap();
        let sql = "SELECT array_agg(indexrelid::regclass::text) FROM pg_index
                    WHERE indrelid = 'dedup.claim_texts'::regclass AND pg_stat_get_xact_numscans(indexrelid) > 0";
        assert_eq!(transaction.query_one(sql, &[]).await.unwrap().get::<_, Vec<String>>(0), ["dedup.claim_texts_pkey"]);
        transaction.rollback().await.unwrap();
        home.testbed.stop().await.unwrap();
    });
}
