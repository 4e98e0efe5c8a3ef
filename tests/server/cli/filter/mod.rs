//! `dedup filter` prints the lines that it has not seen before, in input order, even across crashes.

mod ambiguous_files;
mod faults;
mod inputs;
mod runs;

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::seq::SliceRandom;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use self::runs::{command, filter, first_occurrences, id, run_id, topic};
use crate::support::api::{claim, get, http, release, topic_with};
use crate::support::harness::{dedup_command, run, url};

/// Filters real text: this machine's package names, doubled and shuffled. Each name is printed once, in the order of first occurrence, and
/// a second run prints nothing.
#[test]
fn package_names_come_out_once_and_in_order() {
    run(async {
        let listed = Command::new("dpkg-query").args(["-f", "${Package}\\n", "-W"]).output().await.unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let mut names: Vec<&str> = listed.lines().chain(listed.lines()).collect();
        assert!(names.len() > 100, "{}", names.len());
        names.shuffle(&mut rand::rng());
        let input: String = names.iter().flat_map(|name| [*name, "\n"]).collect();
        let (url, topic) = (url("eu", 0).await, topic("packages"));
        let args = ["--region", "eu", "--batch", "20"];
        let first = filter(&url, &topic, &args, &input).await;
        assert_eq!(first.code, Some(0), "{}", first.err);
        assert_eq!(first.out, first_occurrences(names.iter().copied(), |name| name));
        let (mut printed, mut unique): (Vec<&str>, Vec<&str>) = (first.out.lines().collect(), names.clone());
        printed.sort_unstable();
        unique.sort_unstable();
        unique.dedup();
        assert_eq!(printed, unique);
        let summary = format!("{} lines: {} first, {} duplicates, 0 bad", names.len(), unique.len(), names.len() - unique.len());
        assert!(first.err.contains(&summary), "{}", first.err);
        let second = filter(&url, &topic, &args, &input).await;
        assert_eq!((second.code, second.out.as_str()), (Some(0), ""), "{}", second.err);
    });
}

#[test]
fn a_line_whose_key_has_an_unfinished_claim_is_reported_instead_of_dropped() {
    run(async {
        let url = url("eu", 0).await;
        for (policy, verdict) in [
            (json!({"window_ms": 86_400_000}), "in_progress"),
            (json!({"window_ms": 86_400_000, "on_failure": "hold"}), "in_doubt"),
            (json!({"window_ms": 86_400_000, "max_attempts": 1}), "exhausted"),
        ] {
            let topic = topic_with(&url, "claimed", policy).await;
            let grant = claim(&url, &topic, json!({"key": "eu:b"})).await.is("first");
            if verdict != "in_progress" {
                release(&url, &grant.text("claim_token")).await;
            }
            claim(&url, &topic, json!({"key": "eu:b"})).await.is(verdict);
            let output = filter(&url, &topic, &[], "eu:b\neu:c\n").await;
            assert_eq!((output.code, output.out.as_str()), (Some(3), "eu:c\n"), "{verdict}: {}", output.err);
            assert!(output.err.contains("line 1: a consumer in this group has claimed the key"), "{verdict}: {}", output.err);
        }
    });
}

/// A key is in at most one request in flight, so requests cannot overtake each other, and the line printed for a key is its first.
#[test]
fn the_printed_line_is_the_first_of_its_key() {
    run(async {
        let input: String = (0..4_000).map(|n| format!("{{\"n\":{n},\"id\":\"{}\"}}\n", n / 8)).collect();
        let args = ["--region", "eu", "--key", "/id", "--batch", "1", "--in-flight", "64"];
        let output = filter(&url("eu", 1).await, &topic("racing"), &args, &input).await;
        assert_eq!(output.code, Some(0), "{}", output.err);
        assert_eq!(output.out, first_occurrences(input.lines(), id));
        // With a default region, `7` and `eu:7` are the same key, but only the service knows that.
        let topic = topic_with(&url("eu", 1).await, "default", json!({"window_ms": 86_400_000, "default_region": "eu"})).await;
        let bare = |event: &str| event.replace("\"id\":\"eu:", "\"id\":\"");
        let mixed: Vec<String> =
            input.lines().map(|event| event.replace("\"id\":\"", if rand::random() { "\"id\":\"eu:" } else { "\"id\":\"" })).collect();
        let output = filter(&url("eu", 1).await, &topic, &["--key", "/id", "--batch", "3", "--in-flight", "64"], mixed.join("\n")).await;
        assert_eq!(output.code, Some(0), "{}", output.err);
        assert_eq!(bare(&output.out), first_occurrences(input.lines(), id));
    });
}

/// The output preserves line endings, spaces and a missing final newline. LF and CR LF give the same key.
#[test]
fn lines_come_out_byte_for_byte() {
    run(async {
        let (url, topic) = (url("eu", 0).await, topic("bytes"));
        let input = " a \r\na\n\"q\\\\\" é\na\r\neu:x\nlast";
        let output = filter(&url, &topic, &["--region", "us", "-"], input).await;
        assert_eq!((output.code, output.out.as_str()), (Some(0), " a \r\na\n\"q\\\\\" é\neu:x\nlast"), "{}", output.err);
        let again = filter(&url, &topic, &[], "us:last\neu:last\nus:a\nus:eu:x\n").await;
        assert_eq!(again.out, "eu:last\n", "the stored keys have the region prefix: {}", again.err);
    });
}

/// A bad line is either reported with its number or passed through in position. It never affects other lines.
#[test]
fn bad_lines_are_reported_or_passed() {
    run(async {
        let url = url("eu", 0).await;
        let input = "eu:a\neu:b\nxx:c\nno region\n\neu:a\n";
        let topic_name = topic("bad");
        let report = filter(&url, &topic_name, &["--batch", "2"], input).await;
        assert_eq!((report.code, report.out.as_str()), (Some(3), "eu:a\neu:b\n"), "{}", report.err);
        for expected in ["line 3: the service", "line 4: the service", "line 5: the service"] {
            assert!(report.err.contains(expected), "{expected}: {}", report.err);
        }
        assert!(report.err.contains("6 lines: 2 first, 1 duplicates, 3 bad"), "{}", report.err);
        let pass = filter(&url, &topic("bad"), &["--batch", "2", "--on-bad-line", "pass"], input).await;
        assert_eq!((pass.code, pass.out.as_str()), (Some(0), "eu:a\neu:b\nxx:c\nno region\n\n"), "{}", pass.err);
    });
}

/// Handles tabs, lines of a megabyte, Latin-1, blank lines, and a line that resembles the digest key of such lines.
/// Each is printed once, whether the region comes from `--region` or from the line.
#[test]
fn any_line_is_filtered() {
    run(async {
        let url = url("eu", 0).await;
        let long = vec![b'x'; 1 << 20];
        let empty = "line-sha256-e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let lines: [&[u8]; 8] = [b"a\tb\tc", b"a\tb\td", b"", b"  ", b"caf\xe9", &long, &[&long[..], b"y"].concat(), empty.as_bytes()];
        let file = |prefix: &[u8]| lines.iter().chain(&lines).flat_map(|line| [prefix, line, b"\n"].concat()).collect::<Vec<u8>>();
        let once: Vec<u8> = lines.iter().flat_map(|line| [line, &b"\n"[..]].concat()).collect();
        let topic = topic("any");
        let filter_bytes = async |args: &[&str], input: Vec<u8>| {
            let mut child = command(&url, &topic, args).spawn().unwrap();
            let mut stdin = child.stdin.take().unwrap();
            let write = tokio::spawn(async move { stdin.write_all(&input).await });
            let output = child.wait_with_output().await.unwrap();
            write.await.unwrap().unwrap();
            let err = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(0), "{err}");
            (output.stdout, err)
        };
        let (out, err) = filter_bytes(&["--region", "eu", "--batch", "3"], file(b"")).await;
        assert!(out == once, "{err}");
        assert!(err.contains("16 lines: 8 first, 8 duplicates, 0 bad"), "{err}");
        let (out, err) = filter_bytes(&["--batch", "3"], file(b"eu:")).await;
        assert!(out.is_empty(), "the same keys with the region in the line: {err}");
    });
}

/// In NDJSON, the key is the value at the JSON pointer, regardless of nesting and formatting. Numbers keep all their digits.
#[test]
fn ndjson_is_keyed_by_a_pointer() {
    run(async {
        let good = [
            r#"{"msg":{"ids":["x","k1"]},"n":1}"#,
            r#"{ "msg" : {"ids":["y", "k\u0031"]} }"#,
            r#"{"msg":{"ids":[0,12345678901234567890123]}}"#,
            r#"{"msg":{"ids":[0,12345678901234567890124]}}"#,
            r#"{"msg":{"ids":[0,"12345678901234567890123"]}}"#,
        ];
        let bad = [r#"{"msg":{}}"#, r#"{"msg":{"ids":["x",null]}}"#, "{", "[]"];
        let input: String = good.iter().chain(&bad).flat_map(|line| [*line, "\n"]).collect();
        let output = filter(&url("eu", 0).await, &topic("ndjson"), &["--region", "eu", "--key", "/msg/ids/1"], &input).await;
        let expected = format!("{}\n{}\n{}\n", good[0], good[2], good[3]);
        assert_eq!((output.code, output.out), (Some(3), expected), "{}", output.err);
        assert!(output.err.contains("line 8: invalid JSON"), "{}", output.err);
    });
}

/// A line is printed without waiting for more input. SIGINT exits with code 130, and prints the counts so far and how to resume.
#[test]
fn trickling_input_is_printed_immediately_and_ctrl_c_stops_the_run() {
    run(async {
        let mut child = command(&url("eu", 0).await, &topic("slow"), &["--region", "eu"]).spawn().unwrap();
        let (mut stdin, mut stdout) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let mut printed_line = [0; 4];
        for line in [b"one\n", b"two\n"] {
            stdin.write_all(line).await.unwrap();
            tokio::time::timeout(Duration::from_secs(20), stdout.read_exact(&mut printed_line))
                .await
                .expect("the line is printed immediately")
                .unwrap();
            assert_eq!(&printed_line, line);
        }
        let pid = child.id().unwrap().to_string();
        assert!(Command::new("kill").args(["-INT", &pid]).status().await.unwrap().success());
        let output = tokio::time::timeout(Duration::from_secs(30), child.wait_with_output()).await.expect("the filter exits").unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(130), "{err}");
        assert!(err.contains(&format!("--resume {}", run_id(&err))) && err.contains("2 lines: 2 first"), "{err}");
    });
}

/// Each usage error exits with code 1 and a reason, before any line is printed.
#[test]
fn usage_errors_exit_immediately_with_a_reason() {
    run(async {
        let url = url("eu", 0).await;
        let existing = topic("mistakes");
        filter(&url, &existing, &["--region", "eu"], "seen\n").await;
        let cases: [(&[&str], &str); 4] = [
            (&["--region", "xx"], "unknown-region"),
            (&["--region", "eu", "--group", ""], "group"),
            (&["--region", "eu", "/nowhere/at/all"], "cannot read /nowhere/at/all"),
            (&["--region", "eu", "/"], "is a directory"),
        ];
        for (args, reason) in cases {
            let output = filter(&url, &existing, args, "a\n").await;
            assert_eq!((output.code, output.out.as_str()), (Some(1), ""), "{args:?}: {}", output.err);
            assert!(output.err.contains(reason), "{args:?}: {}", output.err);
            assert!(!output.err.contains("to resume"), "{args:?}: resuming would fail in the same way: {}", output.err);
        }
        let missing = dedup_command()
            .args(["filter", "--url", &url, "--topic", &topic("missing"), "--region", "eu"])
            .stdin(Stdio::null())
            .output()
            .await
            .unwrap();
        let err = String::from_utf8(missing.stderr).unwrap();
        assert_eq!(missing.status.code(), Some(1), "{err}");
        assert!(err.contains("--window"), "{err}");
    });
}

/// An operator creates the topic just after the filter has found it missing. The filter's shorter window must not replace the operator's.
#[test]
fn a_topic_that_is_created_meanwhile_keeps_its_window() {
    run(async {
        let service = url("eu", 0).await;
        let topic = topic_with(&service, "raced", json!({"window_ms": 604_800_000})).await;
        let (target, is_first) = (service.clone(), Arc::new(AtomicBool::new(true)));
        let gateway = axum::Router::new().fallback(move |request: axum::http::request::Parts, body: String| async move {
            let json = [("content-type", "application/json")];
            if is_first.swap(false, Ordering::Relaxed) {
                return (reqwest::StatusCode::NOT_FOUND, json, json!({"status": 404, "code": "topic-not-found"}).to_string());
            }
            let forwarded = http().request(request.method, format!("{target}{}", request.uri)).headers(request.headers).body(body);
            let response = forwarded.send().await.unwrap();
            (response.status(), json, response.text().await.unwrap())
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway_url = format!("http://{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(axum::serve(listener, gateway).into_future());
        let output = filter(&gateway_url, &topic, &["--region", "eu"], "a\n").await;
        serving.abort();
        assert_eq!((output.code, output.out.as_str()), (Some(0), "a\n"), "{}", output.err);
        assert_eq!(get(&service, &format!("/v1/topics/{topic}")).await.body["window_ms"], 604_800_000);
    });
}
