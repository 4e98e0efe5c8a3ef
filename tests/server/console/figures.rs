//! The console's figures and alerts are those of the whole deployment, compared with traffic whose totals are known.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::json;

use crate::cold::check_all;
use crate::console::pages::{Page, Visitor};
use crate::support::api::{check, claim, complete, get, post, post_within, put, topic, topic_with};
use crate::support::harness::{Clocked, options, run};

const MINUTE: Duration = Duration::from_secs(60);

/// Sends `first` new keys, and then `duplicates` of them.
async fn send(url: &str, topic: &str, prefix: &str, first: usize, duplicates: usize) {
    check_all(url, topic, (0..first + duplicates).map(|n| format!("{prefix}-{}", n % first))).await;
}

/// Returns the names in the grid's rows.
fn grid_rows(page: &Page) -> Vec<String> {
    let grid = page.html.split("id=\"grid\"").nth(1).unwrap().split("</section>").next().unwrap();
    grid.split("scope=\"row\">").skip(1).map(|row| row.split('>').nth(1).unwrap().split('<').next().unwrap().to_owned()).collect()
}

#[test]
fn a_shorter_window_is_judged_by_the_duplicates_of_all_regions_across_restarts() {
    run(async {
        let mut clock = Clocked::start(options(&["eu", "us"], 2)).await;
        let (url, orders) = (clock.url(0), topic(&clock.url(0), "orders").await);
        send(&url, &orders, "eu:late", 20, 0).await;
        clock.forward_and_sync(MINUTE * 90, &orders).await;
        send(&url, &orders, "eu:prompt", 1, 1).await;
        for instance in &clock.testbed.region("us").instances {
            send(&instance.url(), &orders, "eu:late", 10, 0).await;
            instance.sigterm_and_wait(MINUTE).await;
            instance.start().await.unwrap();
        }
        let (visitor, path) = (Visitor::new(&url), format!("/console/topics?topic={orders}"));
        let page = visitor.wait_for(&path, &["had 21 duplicates in the past 24 hours, all within <b>6 h</b>"]).await;
        for (window, missed) in [("1 s", "20 of 21 (95.2%)"), ("1 h", "20 of 21 (95.2%)"), ("6 h", "0 of 21 (0.0%)")] {
            page.has(&format!("{window}</th><td class=\"n\">{missed}"));
        }

        let sql = "SELECT dedup.is_first($1, 'eu:late-1')";
        clock.testbed.region("eu").postgres.connect("dedup_owner").await.query(sql, &[&orders]).await.unwrap();
        visitor.wait_for(&path, &["had 22 duplicates", "The age of 1 of them is unknown", "at least 20 of 22"]).await.lacks("all within");
        clock.testbed.region("us").postgres.kill9().await;
        visitor.wait_for(&path, &["for us: no response from home us"]).await.lacks("would have missed");
    });
}

#[test]
fn the_worst_topic_comes_first_and_every_topic_can_be_reached() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 2)).await.unwrap();
        let (eu, us) = (testbed.region("eu").instances[0].url(), &testbed.region("us").instances);
        let busy: Vec<String> = (0..60).map(|n| format!("busy-{n:02}")).collect();
        for name in busy.iter().map(String::as_str).chain(["quiet", "rare"]) {
            assert_eq!(put(&eu, &format!("/v1/topics/{name}"), json!({"window_ms": 86_400_000})).await.status, 200);
        }
        for name in &busy {
            send(&eu, name, "eu:k", 40, 10).await;
        }
        send(&eu, "rare", "eu:k", 1, 1).await;
        for instance in us {
            send(&instance.url(), "quiet", "us:k", 1, 9).await;
        }
        let visitor = Visitor::new(&eu);
        let page = visitor.wait_for("/console?period=1h", &["<b>95.0%</b> <small>19 of 20", "1 to 50 of 62", "601 of 3,002"]).await;
        page.has("href=\"/console?topic=quiet&amp;region=us&amp;period=1h\"").has("href=\"/console?period=1h&amp;page=2\"");
        let last = visitor.open("/console?period=1h&page=2").await;
        last.has("<b>50.0%</b> <small>1 of 2<");
        assert_eq!([grid_rows(&page), grid_rows(&last)].concat(), [&["quiet".to_owned()], &busy[..], &["rare".to_owned()]].concat());
        assert_eq!(grid_rows(&visitor.open("/console?name=Y-59").await), ["busy-59"]);
    });
}

#[test]
fn a_storm_names_its_topic_region_start_and_group() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 2)).await.unwrap();
        let (eu, us) = (testbed.region("eu").instances[0].url(), &testbed.region("us").instances);
        let orders = topic(&eu, "orders").await;
        send(&eu, &orders, "eu:k", 100, 0).await;
        for instance in us {
            let item = |n: usize| json!({"key": "us:k", "group": if n < 45 { "<b>billing" } else { "mail" }});
            post(&instance.url(), &format!("/v1/topics/{orders}/checks/batch"), json!({"items": (0..50).map(item).collect::<Vec<_>>()}))
                .await;
        }
        let visitor = Visitor::new(&eu);
        let line = format!("{orders} in us: 98.0%, against 0.0% in other regions, since 20");
        visitor.wait_for_overview(&[&line, "UTC; 89 of 98 duplicates are from group &lt;b&gt;billing", "rose sharply</span>"]).await;
        let groups = visitor.open(&format!("/console?topic={orders}&period=1h")).await;
        assert_eq!(grid_rows(groups.has("89 of 90").has("9 of 10")), ["&lt;b&gt;billing", "mail", "default"]);
    });
}

#[test]
fn failing_requests_raise_an_alert_that_names_the_topic_region_and_cause() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let (eu, us) = (testbed.region("eu").instances[0].url(), testbed.region("us").instances[0].url());
        let orders = topic(&eu, "orders").await;
        let open = claim(&us, &orders, json!({"key": "us:open"})).await.is("first");
        let locker = testbed.region("us").postgres.connect("dedup_owner").await;
        locker.batch_execute(&format!("BEGIN; SELECT dedup.is_first('{orders}', 'us:locked')")).await.unwrap();
        let path = format!("/v1/topics/{orders}/checks");
        let replies = join_all((0..9).map(|_| post_within(2_000, &us, &path, json!({"key": "us:locked"})))).await;
        assert!(replies.iter().all(|reply| reply.status == 503) && replies.iter().any(|reply| reply.code() == "key-busy"), "{replies:?}");
        let visitor = Visitor::new(&eu);
        let texts = ["Checks and claims have failed with 503", &format!("{orders} in us: 81.8% (9 of 11) with "), "key-busy", "9 failed"];
        visitor.wait_for_overview(&texts).await.lacks("No active alerts").has("/console/runbook#dedupundecidedfast");

        testbed.region("us").postgres.kill9().await;
        for _ in 0..5 {
            assert_eq!(complete(&eu, &open.text("claim_token")).await.status, 503);
        }
        visitor
            .wait_for_overview(&["Completions, releases, extensions or events have recently failed", &format!("{orders} in eu: 5 failed")])
            .await;
    });
}

#[test]
fn counts_that_an_outage_has_delayed_keep_their_own_minute() {
    run(async {
        let mut clock = Clocked::start(options(&["eu"], 1)).await;
        let (url, orders) = (clock.url(0), topic(&clock.url(0), "orders").await);
        // The frozen clock is one second into a minute, so older counts belong to the previous one.
        clock.forward(Duration::from_millis(61_000 - clock.now_ms().unsigned_abs() % 60_000)).await;
        let postgres = &clock.testbed.region("eu").postgres;
        let owner = postgres.connect("dedup_owner").await;
        let history = async |expected: serde_json::Value| {
            wait_until("the history is complete", MINUTE, || async {
                let body = get(&url, "/v1/stats?period=1h").await.body;
                let points = body["regions"][0]["history"].as_array().unwrap().iter();
                if points.map(|point| point["first"].clone()).collect::<serde_json::Value>() == expected {
                    Ok(())
                } else {
                    Err(body.to_string())
                }
            })
            .await;
        };
        owner.query("SELECT dedup.is_first($1, 'eu:now')", &[&orders]).await.unwrap();
        history(json!([1])).await;

        // A sequence counts the failed reports, because it is not rolled back.
        let fail = "CREATE SEQUENCE dedup.reports;
            CREATE FUNCTION dedup.fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''%'', nextval(''dedup.reports''); END';
            CREATE TRIGGER fail BEFORE INSERT ON dedup.stats_reports EXECUTE FUNCTION dedup.fail()";
        owner.batch_execute(fail).await.unwrap();
        send(&url, &orders, "eu:delayed", 20, 0).await;
        owner.batch_execute("ALTER SEQUENCE dedup.reports RESTART").await.unwrap();
        wait_until("the reports have failed for some seconds", MINUTE, || async {
            let failed: i64 = owner.query_one("SELECT last_value FROM dedup.reports", &[]).await.unwrap().get(0);
            if failed >= 5 { Ok(()) } else { Err(failed.to_string()) }
        })
        .await;
        owner.batch_execute("DROP FUNCTION dedup.fail CASCADE").await.unwrap();
        history(json!([20, 1])).await;
    });
}

#[test]
fn each_period_has_its_own_counts() {
    run(async {
        let mut clock = Clocked::start(options(&["eu"], 1)).await;
        let orders = topic_with(&clock.url(0), "orders", json!({"window_ms": 604_800_000})).await;
        let (visitor, owner) = (Visitor::new(&clock.url(0)), clock.testbed.region("eu").postgres.connect("dedup_owner").await);
        for (requests, then_minutes, so_far) in [(2, 180, "1 of 2"), (8, 30, "9 of 10"), (90, 0, "99 of 100")] {
            owner.query("SELECT dedup.is_first($1, 'eu:k') FROM generate_series(1, $2::int)", &[&orders, &requests]).await.unwrap();
            visitor.wait_for_overview(&[so_far]).await;
            clock.forward(MINUTE * then_minutes).await;
        }
        for (period, counts) in [("", "90 of 90"), ("1h", "98 of 98"), ("24h", "99 of 100")] {
            visitor.open(&format!("/console?period={period}")).await.has(&format!("<small>{counts}</small></a>"));
        }
    });
}

#[test]
fn a_stopped_janitor_is_shown_and_a_restart_raises_no_alarm() {
    run(async {
        let mut options = options(&["eu", "us"], 1);
        options.janitor = true;
        let testbed = Testbed::start(options).await.unwrap();
        let (visitor, us) = (Visitor::new(&testbed.region("eu").instances[0].url()), testbed.region("us"));
        let page = visitor.wait_for_overview(&["No active alerts"]).await;
        page.has("Janitor of us</th><td><span class=\"mark good\">Running").lacks("daily");
        page.has("There were no checks or claims").has("dedup topics create").has("href=\"/docs\"");

        us.instances[0].sigterm_and_wait(MINUTE).await;
        visitor.wait_for_overview(&["Waiting for the first reports from us"]).await.lacks("Urgent");
        us.instances[0].start().await.unwrap();

        let janitor = us.janitor.as_ref().unwrap();
        janitor.kill9().await;
        visitor
            .wait_for_overview(&["No janitor is running for home us", "Janitor of us</th><td><span class=\"mark bad\">Not running"])
            .await;
        janitor.start().await.unwrap();
        visitor.wait_for_overview(&["No active alerts"]).await;
    });
}

#[test]
fn settings_are_exact_and_an_unreachable_home_makes_no_policy_outdated() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let policy = json!({"window_ms": 216_000_000, "lease_ms": 90_000, "lease_max_ms": 3_601_000, "max_attempts": 1,
            "default_region": "us", "keep_results_ms": 61_000});
        let orders = topic_with(&instance.url(), "orders", policy).await;
        check(&instance.url(), &orders, json!({"key": "eu:k"})).await.is("first");
        testbed.region("us").postgres.kill9().await;
        instance.sigterm_and_wait(MINUTE).await;
        instance.start().await.unwrap();

        let visitor = Visitor::new(&instance.url());
        visitor.open("/console/topics").await.has("2 days 12 h").has("The settings in us are unknown").lacks("out of date");
        let page = visitor.open(&format!("/console/topics?topic={orders}")).await;
        for value in ["1 min 30 s", "1 h 1 s", "1 attempt", "us", "1 min 1 s"] {
            page.has(&format!("<b>{value}</b>"));
        }
        let stored = get(&instance.url(), &format!("/v1/topics/{orders}")).await.body;
        for setting in stored
            .as_object()
            .unwrap()
            .keys()
            .filter(|name| !["topic", "version", "homes", "generation", "groups"].contains(&name.as_str()))
        {
            page.has(&format!("<code>{setting}</code>"));
        }
        visitor.open("/console/storage").await.has("about 88<small>estimated");
    });
}

#[test]
fn a_crash_marks_the_counts_that_lack_its_last_requests() {
    run(async {
        let mut clock = Clocked::start(options(&["eu"], 1)).await;
        let (url, orders) = (clock.url(0), topic(&clock.url(0), "orders").await);
        let visitor = Visitor::new(&url);
        send(&url, &orders, "eu:k", 1, 1).await;
        visitor.wait_for_overview(&["1 of 2"]).await.lacks("crashed");
        let instance = &clock.testbed.region("eu").instances[0];
        instance.kill9().await;
        instance.start().await.unwrap();
        clock.forward(MINUTE * 20).await;

        visitor.wait_for("/console?period=1h", &["An instance in eu crashed", "<small>incomplete"]).await.lacks("stopped reporting");
        visitor.open(&format!("/console/topics?topic={orders}")).await.has("its last duplicates are missing").lacks("all within");
        for (period, is_complete) in [("1h", false), ("5m", true)] {
            assert_eq!(get(&url, &format!("/v1/stats?period={period}")).await.body["regions"][0]["complete"], is_complete);
        }
    });
}
