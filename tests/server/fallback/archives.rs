//! Journals and forgets that arrive after the janitor has archived the records that they concern.

use std::time::Duration;

use dedup_testbed::{Mode, Testbed, wait_until};
use serde_json::json;

use super::TwoRegions;
use crate::support::api::{check, claim, complete, put, release, topic_with};
use crate::support::harness::{dedup_command, options, run, stdout_of};

/// No caches, and a janitor that archives and drops as early as it may.
const EAGER: &str = "[local]\nbytes = 0\n[janitor]\npause_ms = 400\nlayout_pause_ms = 20\nclock_hold_ms = 0\n\
                     warm_ms = 0\ndrop_margin_ms = 0\n";
const WINDOW_SECONDS: u32 = 600;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Two regions with an `eventual` topic, whose janitors run only in [`TwoRegions::run_janitor`].
async fn start() -> TwoRegions {
    start_with("segment_ms = 1000\n").await
}

async fn start_with(janitor: &str) -> TwoRegions {
    let mut options = options(&["eu", "us"], 1);
    (options.proxies, options.janitor, options.redis, options.extra_tables) = (true, true, false, format!("{EAGER}{janitor}"));
    let testbed = Testbed::start(options).await.unwrap();
    for region in ["eu", "us"] {
        testbed.region(region).janitor.as_ref().unwrap().sigterm_and_wait(TIMEOUT).await;
    }
    let policy = json!({"window_ms": WINDOW_SECONDS * 1000, "consistency": "eventual", "lease_ms": 3_600_000});
    let topic = topic_with(&testbed.region("eu").instances[0].url(), "archived", policy).await;
    TwoRegions { testbed, topic }
}

impl TwoRegions {
    fn janitor_command(&self, region: &str, args: &[&str]) -> tokio::process::Command {
        let region = self.testbed.region(region);
        let mut command = dedup_command();
        command.args(args).arg("--config").arg(region.janitor.as_ref().unwrap().config_path());
        command.env("DEDUP_SECRET", self.testbed.secret_hex()).env("DEDUP_JANITOR_PASSWORD", region.postgres.password());
        command
    }

    /// Sets the clocks, and runs the region's janitor until nothing is due.
    async fn run_janitor(&self, region: &str, clock_seconds: u32) {
        self.set_clocks(clock_seconds).await;
        let janitor = self.testbed.region(region).janitor.as_ref().unwrap();
        janitor.start().await.unwrap();
        wait_until("nothing is due", TIMEOUT, || async {
            janitor.wait_until_quiet().await;
            let plan = stdout_of(&mut self.janitor_command(region, &["janitor", "--dry-run"])).await;
            if plan.contains("no maintenance is due") { Ok(()) } else { Err(plan) }
        })
        .await;
        janitor.sigterm_and_wait(TIMEOUT).await;
    }

    /// Claims a key in `eu`. The home `us` does not learn of it while the claim is open.
    async fn claim_in_eu(&self, key: &str) -> String {
        claim(&self.url(0), &self.topic, json!({"key": key, "window_ms": 3_600_000})).await.is("first").text("claim_token")
    }

    async fn check_in_us(&self, key: &str) {
        check(&self.us().instances[0].url(), &self.topic, json!({"key": key})).await.is("first");
    }

    async fn deliver(&self, token: &str) {
        assert_eq!(complete(&self.url(0), token).await.status, 200);
        self.wait_until_delivered().await;
    }
}

#[test]
fn an_expired_archive_is_dropped_only_after_the_journal_has_arrived() {
    run(async {
        let fixture = start().await;
        fixture.check_in_us("us:k").await;
        let token = fixture.claim_in_eu("us:k").await;
        fixture.run_janitor("us", 2).await;
        fixture.run_janitor("us", WINDOW_SECONDS + 100).await;
        fixture.deliver(&token).await;
        assert_eq!(fixture.deciders("us:k").await, ["eu us"]);

        fixture.us().janitor.as_ref().unwrap().start().await.unwrap();
        wait_until("the archive is dropped", TIMEOUT, || async {
            let sql = "SELECT count(*)::text FROM dedup.archives WHERE state = 'live' AND expires_ms < dedup.now_ms() AND $1 <> ''";
            let live = fixture.in_us(sql).await;
            if live == "0" { Ok(()) } else { Err(live) }
        })
        .await;
    });
}

#[test]
fn expired_grants_are_compared_after_archiving_and_merging() {
    run(async {
        let fixture = start().await;
        let (us, t) = (fixture.us().instances[0].url(), &fixture.topic);
        fixture.check_in_us("us:done").await;
        fixture.check_in_us("us:again").await;
        claim(&us, t, json!({"key": "us:lapsed", "lease_ms": 600_000})).await.is("first");
        let mut tokens = Vec::new();
        for key in ["us:done", "us:again", "us:lapsed"] {
            tokens.push(fixture.claim_in_eu(key).await);
        }
        fixture.run_janitor("us", WINDOW_SECONDS + 100).await;
        for (n, key) in (1..).zip(["us:again", "us:a", "us:b", "us:c", "us:d"]) {
            fixture.check_in_us(key).await;
            fixture.run_janitor("us", WINDOW_SECONDS + 100 + 2 * n).await;
        }
        for token in &tokens {
            assert_eq!(complete(&fixture.url(0), token).await.status, 200);
        }
        fixture.wait_until_delivered().await;
        assert_eq!(fixture.deciders("us:done").await, ["eu us"]);
        assert_eq!(fixture.deciders("us:lapsed").await, ["eu us"]);
        assert_eq!(fixture.deciders("us:again").await, ["us eu", "eu us"]);
    });
}

#[test]
fn each_of_several_late_grants_is_compared_with_the_archived_one() {
    run(async {
        let fixture = start().await;
        // Entries wait while this lock is held.
        let blocker = fixture.us().postgres.connect("dedup_owner").await;
        blocker.batch_execute("SELECT pg_advisory_lock(1684366453, 21)").await.unwrap();
        fixture.check_in_us("us:k").await;
        release(&fixture.url(0), &fixture.claim_in_eu("us:k").await).await;
        let token = fixture.claim_in_eu("us:k").await;
        fixture.check_in_us("us:later").await;
        fixture.run_janitor("us", WINDOW_SECONDS + 100).await;
        drop(blocker);
        fixture.deliver(&token).await;
        assert_eq!(fixture.deciders("us:k").await, ["eu us", "eu us"]);
    });
}

#[test]
fn delivering_an_expired_claim_keeps_the_later_grant_in_its_region() {
    run(async {
        let fixture = start().await;
        let (eu, t) = (fixture.url(0), &fixture.topic);
        check(&eu, t, json!({"key": "us:archived", "window_ms": 86_400_000})).await.is("first");
        fixture.run_janitor("eu", 2).await;
        fixture.change_topic("available", json!({})).await;
        fixture.disconnect_us().await;
        claim(&eu, t, json!({"key": "us:k", "window_ms": 60_000})).await.is("first");
        fixture.set_clocks(100).await;
        assert_eq!(put(&eu, &format!("/v1/topics/{t}"), super::policy("eventual")).await.status, 202);
        check(&eu, t, json!({"key": "us:k"})).await.is("first");
        fixture.reconnect_us().await;
        fixture.wait_until_delivered().await;
        check(&eu, t, json!({"key": "us:k"})).await.is("duplicate");
    });
}

#[test]
fn an_expired_row_beside_a_live_archive_does_not_block_the_journal() {
    run(async {
        let fixture = start().await;
        check(&fixture.us().instances[0].url(), &fixture.topic, json!({"key": "us:k", "window_ms": 60_000})).await.is("first");
        let token = fixture.claim_in_eu("us:k").await;
        fixture.set_clocks(100).await;
        let file = fixture.testbed.dir().join("keys");
        std::fs::write(&file, "us:k\n").unwrap();
        stdout_of(fixture.janitor_command("us", &["import", "--topic", &fixture.topic]).arg(&file)).await;
        fixture.deliver(&token).await;
        assert_eq!(fixture.deciders("us:k").await, ["eu us", "us eu"]);
    });
}

#[test]
fn an_archived_grant_is_compared_as_well_as_the_one_that_it_replaced() {
    run(async {
        let fixture = start().await;
        fixture.check_in_us("us:earlier").await;
        fixture.check_in_us("us:k").await;
        let token = fixture.claim_in_eu("us:k").await;
        fixture.set_clocks(WINDOW_SECONDS + 100).await;
        fixture.check_in_us("us:k").await;
        fixture.run_janitor("us", 2 * WINDOW_SECONDS + 200).await;
        fixture.deliver(&token).await;
        assert_eq!(fixture.deciders("us:k").await, ["eu us", "eu us"]);
    });
}

#[test]
fn an_archived_grant_whose_window_was_extended_is_compared_once() {
    run(async {
        let fixture = start().await;
        let owner = fixture.us().postgres.connect("dedup_owner").await;
        fixture.check_in_us("us:k").await;
        fixture.run_janitor("us", 2).await;
        let token = fixture.claim_in_eu("us:k").await;
        let eu = fixture.testbed.region("eu").postgres.connect("dedup_owner").await;
        let entry: String = eu.query_one("SELECT to_jsonb(j)::text FROM dedup.journal j", &[]).await.unwrap().get(0);
        // A third home completes the key at the same time, which extends the archived record.
        let third = "SELECT t.status FROM dedup.home h, dedup.take_in_v1(h.home_id, h.secret_id, 'ap', ARRAY[($1::text::jsonb \
                     || jsonb_build_object('meta', dedup.check_meta(), 'request_hash', 7))::text]) t";
        assert_eq!(owner.query_one(third, &[&entry]).await.unwrap().get::<_, String>(0), "ok");
        fixture.set_clocks(WINDOW_SECONDS + 100).await;
        fixture.deliver(&token).await;
        let mut deciders = fixture.deciders("us:k").await;
        deciders.sort();
        assert_eq!(deciders, ["eu ap", "us ap", "us eu"]);
    });
}

#[test]
fn archiving_does_not_revive_an_expired_key() {
    run(async {
        const DAY_SECONDS: u32 = 86_400;
        let fixture = start_with("").await;
        fixture.set_clocks(DAY_SECONDS).await;
        fixture.check_in_us("us:k").await;
        fixture.claim_in_eu("us:other").await;
        fixture.run_janitor("us", DAY_SECONDS + WINDOW_SECONDS + 100).await;
        assert_eq!(fixture.in_us("SELECT sum(keys)::text FROM dedup.archives WHERE $1 <> ''").await, "1");
        fixture.check_in_us("us:k").await;
    });
}

#[test]
fn an_export_carries_expired_archives_that_a_journal_may_overlap() {
    run(async {
        let fixture = start().await;
        fixture.check_in_us("us:k").await;
        let token = fixture.claim_in_eu("us:k").await;
        fixture.run_janitor("us", 2).await;
        fixture.set_clocks(WINDOW_SECONDS + 100).await;
        fixture.check_in_us("us:k").await;
        let file = fixture.testbed.dir().join("us.ndjson");
        stdout_of(fixture.janitor_command("us", &["export"]).arg("--output").arg(&file)).await;
        // The target of a move has no archive of its own.
        let reset = "UPDATE dedup.archives SET state = 'dead'; UPDATE dedup.layout SET generation = generation + 1";
        fixture.us().postgres.connect("dedup_owner").await.batch_execute(reset).await.unwrap();
        stdout_of(fixture.janitor_command("us", &["import"]).arg(&file)).await;
        fixture.deliver(&token).await;
        assert_eq!(fixture.deciders("us:k").await, ["us eu", "eu us"]);
    });
}

#[test]
fn a_late_or_repeated_forget_keeps_a_newer_archived_grant() {
    run(async {
        let fixture = start().await;
        let (eu, t) = (fixture.url(0), &fixture.topic);
        let owner = fixture.testbed.region("eu").postgres.connect("dedup_owner").await;
        let followed = async || {
            wait_until("both forgets are followed", TIMEOUT, || async {
                let position: i64 = owner.query_one("SELECT heard_pos FROM dedup.sides", &[]).await.unwrap().get(0);
                if position == 2 { Ok(()) } else { Err(position.to_string()) }
            })
            .await;
        };
        fixture.check_in_us("us:newer").await;
        check(&eu, t, json!({"key": "us:older"})).await.is("first");
        fixture.wait_until_delivered().await;
        fixture.link().set_mode(Mode::Refuse);
        fixture.link().cut();
        fixture
            .in_us("SELECT $1 || count(dedup.forget_one(d, dedup.now_ms(), NULL)) FROM unnest(ARRAY(SELECT digest FROM dedup.claims)) d")
            .await;
        fixture.set_clocks(1).await;
        check(&eu, t, json!({"key": "us:newer"})).await.is("first");
        fixture.run_janitor("eu", 3).await;

        fixture.reconnect_us().await;
        followed().await;
        fixture.wait_until_delivered().await;
        assert_eq!(check(&eu, t, json!({"key": "us:newer"})).await.is("duplicate").body["tier"], "cold");
        // After a failover of `us`, its log is read again from the start.
        owner.execute("UPDATE dedup.sides SET heard_incarnation = 0, heard_pos = 0", &[]).await.unwrap();
        followed().await;
        check(&eu, t, json!({"key": "us:newer"})).await.is("duplicate");
        // A page of the log is ignored if another task has applied its start meanwhile.
        let digest = fixture.in_us("SELECT digest::text FROM dedup.claims WHERE $1 <> ''").await;
        let stale = "SELECT dedup.follow_forgets_v2(h.home_id, h.secret_id, 'us', s.heard_incarnation, 3, ARRAY[$1::text::uuid], \
                     ARRAY[dedup.now_ms()], s.heard_incarnation, 0) FROM dedup.home h, dedup.sides s";
        assert_eq!(owner.query_one(stale, &[&digest]).await.unwrap().get::<_, String>(0), "ok");
        check(&eu, t, json!({"key": "us:newer"})).await.is("duplicate");
        check(&eu, t, json!({"key": "us:older"})).await.is("first");
    });
}
