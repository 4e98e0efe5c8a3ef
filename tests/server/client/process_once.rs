//! `process_once` of the Rust client, on a real service.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use dedup_client::{Advice, ClaimRequest, Client, End, Grant, Processed, RecordRef, Refusal, StoredResult};
use dedup_testbed::{Mode, Proxy, wait_until};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing_subscriber::util::SubscriberInitExt;

use crate::support::api::{claim, post, topic, topic_with};
use crate::support::harness::{run, timed, url};

fn short_lease_claim(key: &str) -> ClaimRequest {
    ClaimRequest { lease_ms: Some(1_000), ..ClaimRequest::new(key) }
}

/// Failed work is retried. Successful work runs once, even if it outlasts its lease, and a duplicate gets its result.
#[test]
fn successful_work_runs_once_and_failed_work_is_retried() {
    timed(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "once").await;
        let client = Client::new(&url).unwrap().store_error_text();
        let failed = client.process_once(&t, "default", &short_lease_claim("eu:k"), async |_| Err::<(), _>("no paper")).await.unwrap();
        assert!(matches!(failed, Processed::Released("no paper")), "{failed:?}");
        let work = async |grant: &Grant| {
            assert_eq!(grant.answer.previous.as_ref().unwrap().note.as_deref(), Some("&str: no paper"));
            sleep(Duration::from_millis(1_500)).await;
            claim(&url, &t, json!({"key": "eu:k"})).await.is("in_progress");
            sleep(Duration::from_millis(1_000)).await;
            Ok::<_, Infallible>(StoredResult::from_bytes("text/plain", b"printed"))
        };
        let done = client.process_once(&t, "default", &short_lease_claim("eu:k"), work).await.unwrap();
        assert!(matches!(done, Processed::Done(End::Succeeded(Some(_)))), "{done:?}");
        let again = client
            .process_once(&t, "default", &short_lease_claim("eu:k"), async |_| -> Result<(), Infallible> {
                panic!("the work was already done")
            })
            .await;
        assert_eq!(Advice::from(&again), Advice::Ack);
        let Ok(Processed::Refused(Refusal::Duplicate(duplicate))) = again else { panic!("{again:?}") };
        assert!(duplicate.result.is_some());
        let given_up =
            client.process_once(&t, "default", &short_lease_claim("eu:g"), async |_| Ok::<_, Infallible>(End::Failed(None))).await;
        assert_eq!(Advice::from(&given_up), Advice::DeadLetter);
        let again = client
            .process_once(&t, "default", &short_lease_claim("eu:g"), async |_| -> Result<(), Infallible> {
                panic!("the work already failed permanently")
            })
            .await;
        assert_eq!(Advice::from(&again), Advice::DeadLetter);
    });
}

/// A lost lease stops the handler. A panic releases the key at once. A cancellation leaves it to the topic.
#[test]
fn a_lost_lease_stops_the_handler_and_only_a_failure_releases() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic_with(&url, "once-lost", json!({"window_ms": 86_400_000, "on_failure": "hold"})).await;
        let client = Client::new(&url).unwrap();
        let work = async |_: &Grant| {
            let body = json!({"key": "eu:k", "reason": "a test"});
            assert_eq!(post(&url, &format!("/v1/topics/{t}/records/force-release"), body).await.status, 200);
            pending::<Result<(), Infallible>>().await
        };
        let lost = timeout(Duration::from_secs(30), client.process_once(&t, "default", &short_lease_claim("eu:k"), work))
            .await
            .expect("the handler is stopped")
            .unwrap();
        assert!(matches!(lost, Processed::Lost), "{lost:?}");
        let (cancelled, started) = (short_lease_claim("eu:l"), Notify::new());
        let work = async |_: &Grant| {
            started.notify_one();
            pending::<Result<(), Infallible>>().await
        };
        tokio::select! {
            processed = client.process_once(&t, "default", &cancelled, work) => panic!("{processed:?}"),
            () = started.notified() => {}
        }
        assert_eq!(next_verdict(&url, &t, "eu:l").await, "in_doubt");
        let panicking = tokio::spawn({
            let (client, t) = (client.clone(), t.clone());
            let long = ClaimRequest { lease_ms: Some(60_000), ..ClaimRequest::new("eu:p") };
            async move { client.process_once(&t, "default", &long, async |_| -> Result<(), Infallible> { panic!("a test") }).await }
        });
        assert!(panicking.await.unwrap_err().is_panic());
        claim(&url, &t, json!({"key": "eu:p"})).await.is("in_doubt");
    });
}

#[test]
fn a_claim_that_waited_longer_than_its_lease_still_runs() {
    timed(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "once-waited").await;
        claim(&url, &t, json!({"key": "eu:k", "lease_ms": 3_000})).await.is("first");
        let waiting = ClaimRequest { wait_ms: Some(20_000), lease_ms: Some(2_000), ..ClaimRequest::new("eu:k") };
        let work = async |_: &Grant| {
            sleep(Duration::from_millis(100)).await;
            Ok::<_, Infallible>(())
        };
        let processed = Client::new(&url).unwrap().process_once(&t, "default", &waiting, work).await;
        assert!(matches!(processed, Ok(Processed::Done(_))), "{processed:?}");
    });
}

/// If the process then exits, this line is all that tells an operator that the key's work was done.
#[test]
fn a_delayed_completion_is_logged_with_its_group_and_key() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "once-log").await;
        let link = Proxy::start(url.rsplit(':').next().unwrap().parse().unwrap()).await.unwrap();
        let client = Client::new(&format!("http://127.0.0.1:{}", link.port())).unwrap().with_deadline(Duration::from_secs(5));
        let log = tempfile::NamedTempFile::new().unwrap();
        // With only one subscriber, `tracing` disables a log statement for all threads if a thread without it gets there first.
        let _second = tracing_subscriber::registry().set_default();
        let _capture = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap()).set_default();
        let request = ClaimRequest::new("eu:paid");
        let work = async |_: &Grant| {
            link.set_mode(Mode::Refuse);
            link.cut();
            Ok::<_, Infallible>(())
        };
        assert_eq!(Advice::from(&client.process_once(&t, "billing", &request, work).await), Advice::Ack);
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert!(text.contains(r#"group="billing" key="eu:paid" outcome=Succeeded"#), "{text}");
    });
}

#[test]
fn an_oversized_result_does_not_prevent_the_completion() {
    run(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "once-large").await;
        // JSON escapes make each of these bytes six bytes long.
        for bytes in [100_000, 2 << 20, 30 << 20] {
            let key = format!("eu:{bytes}");
            let work = async |_: &Grant| Ok::<_, Infallible>(StoredResult::from_bytes("text/plain", &vec![1; bytes]));
            let processed = Client::new(&url).unwrap().process_once(&t, "default", &ClaimRequest::new(&key), work).await;
            assert_eq!(Advice::from(&processed), Advice::Ack, "{bytes}");
            claim(&url, &t, json!({"key": key})).await.is("duplicate");
        }
    });
}

#[test]
fn a_handler_that_blocks_its_runtime_keeps_its_lease() {
    timed(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "once-blocked").await;
        let (started, unblock) = (tokio::sync::oneshot::channel(), std::sync::mpsc::channel::<()>());
        let (client, topic) = (Client::new(&url).unwrap(), t.clone());
        let worker = tokio::task::spawn_blocking(move || {
            let work = async |_: &Grant| {
                started.0.send(()).unwrap();
                unblock.1.recv()
            };
            let claim = ClaimRequest { lease_ms: Some(3_000), ..ClaimRequest::new("eu:k") };
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(client.process_once(&topic, "default", &claim, work))
        });
        started.1.await.unwrap();
        claim(&url, &t, json!({"key": "eu:k", "wait_ms": 4_500})).await.is("in_progress");
        unblock.0.send(()).unwrap();
        assert_eq!(Advice::from(&worker.await.unwrap()), Advice::Ack);
    });
}

async fn next_verdict(url: &str, topic: &str, key: &str) -> String {
    wait_until("the claim to finish", Duration::from_secs(20), || async {
        let reply = claim(url, topic, json!({"key": key})).await;
        if reply.text("verdict") == "in_progress" { Err(format!("{reply:?}")) } else { Ok(reply.text("verdict").to_owned()) }
    })
    .await
}

#[test]
fn a_lookup_reports_the_state_of_a_processed_key() {
    run(async {
        let url = url("eu", 0).await;
        let (t, client) = (topic(&url, "looked-up").await, Client::new(&url).unwrap());
        let done = client.process_once(&t, "default", &ClaimRequest::new("eu:k"), async |_| Ok::<_, Infallible>(())).await.unwrap();
        assert!(matches!(done, Processed::Done(_)), "{done:?}");
        assert_eq!(client.lookup(&t, &RecordRef::new("eu:k")).await.unwrap().state.as_deref(), Some("done"));
    });
}

/// An outage outlasts the lease, while the handler runs or its completion is pending. A duplicate must not win the race against the renewal.
#[test]
fn a_client_does_not_take_over_its_own_work_after_an_outage() {
    timed(async {
        let url = url("eu", 0).await;
        let t = topic(&url, "own-work").await;
        let link = Proxy::start(url.rsplit(':').next().unwrap().parse().unwrap()).await.unwrap();
        let client = Client::new(&format!("http://127.0.0.1:{}", link.port())).unwrap().with_deadline(Duration::from_millis(500));
        let begin_outage = || {
            link.set_mode(Mode::Refuse);
            link.cut();
        };
        let redeliver_as_outage_ends = async |key: &str| {
            sleep(Duration::from_millis(1_500)).await;
            link.set_mode(Mode::Pass);
            let rerun = async |_: &Grant| -> Result<(), Infallible> { panic!("{key} ran twice") };
            let duplicate = client.process_once(&t, "default", &short_lease_claim(key), rerun).await;
            assert!(matches!(duplicate, Err(_) | Ok(Processed::Refused(_))), "{duplicate:?}");
        };
        let running = async |_: &Grant| {
            begin_outage();
            redeliver_as_outage_ends("eu:running").await;
            Ok::<_, Infallible>(())
        };
        assert_eq!(Advice::from(&client.process_once(&t, "default", &short_lease_claim("eu:running"), running).await), Advice::Ack);
        let finished = async |_: &Grant| {
            begin_outage();
            Ok::<_, Infallible>(())
        };
        assert_eq!(Advice::from(&client.process_once(&t, "default", &short_lease_claim("eu:finished"), finished).await), Advice::Ack);
        redeliver_as_outage_ends("eu:finished").await;
        for key in ["eu:running", "eu:finished"] {
            wait_until("the duplicate is acknowledged", Duration::from_secs(20), || async {
                let rerun = async |_: &Grant| -> Result<(), Infallible> { panic!("{key} ran twice") };
                let duplicate = client.process_once(&t, "default", &short_lease_claim(key), rerun).await;
                if Advice::from(&duplicate) == Advice::Ack { Ok(()) } else { Err(format!("{duplicate:?}")) }
            })
            .await;
        }
    });
}
