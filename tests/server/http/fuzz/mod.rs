//! Fuzzes every route. `DEDUP_FUZZ_REQUESTS` sets the number of requests (2,000), and `DEDUP_FUZZ_SEED` their seed (1).

#![expect(clippy::print_stdout, reason = "prints measurements with --nocapture")]

mod credentials;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use dedup_testbed::Testbed;
use reqwest::Method;
use reqwest::header::{HeaderName, HeaderValue};
use serde_json::{Value, json};

use crate::support::api::{check, get, http, metrics, put};
use crate::support::harness::{options, run};
use requests::{Generator, MARK, Request, TOPICS};

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

/// The parts of a response that are validated.
struct Reply {
    status: u16,
    content_type: String,
    retry_after: bool,
    body: Vec<u8>,
}

async fn send(url: &str, request: &Request) -> Reply {
    let method = Method::from_bytes(request.method.as_bytes()).unwrap();
    let mut built = http().request(method, format!("{url}{}", request.target));
    for (name, value) in &request.headers {
        built = built.header(HeaderName::from_bytes(name.as_bytes()).unwrap(), HeaderValue::from_bytes(value).unwrap());
    }
    if let Some(body) = &request.body {
        built = built.body(body.clone());
    }
    let response = built.send().await.unwrap_or_else(|error| panic!("no reply ({error:?}) to {request:?}"));
    let text = |name: &str| response.headers().get(name).map(|v| v.to_str().unwrap().to_owned());
    let (status, content_type, retry_after) =
        (response.status().as_u16(), text("content-type").unwrap_or_default(), text("retry-after").is_some());
    Reply { status, content_type, retry_after, body: response.bytes().await.unwrap().to_vec() }
}

/// Validates a response, and returns its JSON body or the rule that it breaks.
fn validate(request: &Request, reply: &Reply, known: &BTreeMap<String, u64>) -> Result<Value, String> {
    let json = serde_json::from_slice::<Value>(&reply.body).ok();
    // A response to HEAD has no body.
    if request.method == "HEAD" {
        return if reply.status < 500 { Ok(Value::Null) } else { Err("a 5xx".into()) };
    }
    if reply.status < 400 {
        let json_expected = reply.content_type.starts_with("application/json");
        return match json {
            Some(body) => validate_items(&body, known).map(|()| body),
            None if json_expected => Err("the content type is JSON, but the body is not".into()),
            None => Ok(Value::Null),
        };
    }
    if reply.content_type != "application/problem+json" {
        return Err(format!("an error with the content type {:?}", reply.content_type));
    }
    let body = json.ok_or("a problem that is not JSON")?;
    validate_problem(&body, known)?;
    if body["status"] != json!(reply.status) {
        return Err("the body has a different status".into());
    }
    if reply.status >= 500 && reply.status != 503 {
        return Err("a 5xx other than 503".into());
    }
    if reply.status == 503 && !(reply.retry_after && ["no", "unknown"].iter().any(|word| body["applied"] == *word)) {
        return Err("a 503 without Retry-After or applied".into());
    }
    Ok(body)
}

fn validate_problem(body: &Value, known: &BTreeMap<String, u64>) -> Result<(), String> {
    let code = body["code"].as_str().ok_or("a problem without a code")?;
    match known.get(code) {
        Some(status) if body["status"] == json!(status) && body["type"] == json!(format!("/problems/{code}")) => Ok(()),
        other => Err(format!("code {code}, documented with {other:?}")),
    }
}

/// Checks that each item of a batch response has a verdict, a state or a known problem.
fn validate_items(body: &Value, known: &BTreeMap<String, u64>) -> Result<(), String> {
    for item in body["results"].as_array().into_iter().flatten() {
        match &item["problem"] {
            Value::Null if item["verdict"].is_string() || item["state"].is_string() => {}
            Value::Null => return Err(format!("an item without a verdict, state or problem: {item}")),
            problem => validate_problem(problem, known)?,
        }
    }
    Ok(())
}

/// Every valid, mutated or random request gets a success, a problem with a known code, or a documented 503. Nothing panics, and no key,
/// group, owner or id from a request appears in a log line or metric, except that a group is the label of its own counts.
#[test]
fn generated_requests_get_valid_responses_and_leak_no_keys() {
    run(async {
        let mut options = options(&["eu", "us"], 1);
        options.extra_tables = "[log]\nlevel = \"info\"\n".into();
        let testbed = Testbed::start(options).await.unwrap();
        let urls: Vec<String> = testbed.regions().iter().map(|r| r.instances[0].url()).collect();
        for t in TOPICS {
            assert_eq!(put(&urls[0], &format!("/v1/topics/{t}"), json!({"window_ms": 600_000})).await.status, 200);
        }
        let problems = get(&urls[0], "/problems").await;
        let known: BTreeMap<String, u64> = problems.body["problems"]
            .as_array()
            .unwrap()
            .iter()
            .map(|p| (p["code"].as_str().unwrap().to_owned(), p["status"].as_u64().unwrap()))
            .collect();
        let (requests, seed) = (number("DEDUP_FUZZ_REQUESTS", 2000), number("DEDUP_FUZZ_SEED", 1));
        const CALLERS: u64 = 8;
        let tasks = (0..CALLERS).map(|caller| {
            let (url, known) = (urls[caller as usize % urls.len()].clone(), known.clone());
            tokio::spawn(async move {
                let mut generator = Generator::new(seed.wrapping_mul(CALLERS) + caller);
                let mut statuses: BTreeMap<u16, u64> = BTreeMap::new();
                for n in 0..requests.div_ceil(CALLERS) {
                    let request = generator.next();
                    let reply = send(&url, &request).await;
                    *statuses.entry(reply.status).or_default() += 1;
                    match validate(&request, &reply, &known) {
                        Ok(body) => generator.learn(&body),
                        Err(violation) => panic!(
                            "DEDUP_FUZZ_SEED={seed}, caller {caller}, request {n}: {violation}\n{} {}\n{:?}\n{}\n→ {} {}",
                            request.method,
                            request.target,
                            request.headers,
                            String::from_utf8_lossy(request.body.as_deref().unwrap_or_default()),
                            reply.status,
                            String::from_utf8_lossy(&reply.body)
                        ),
                    }
                }
                statuses
            })
        });
        let mut statuses: BTreeMap<u16, u64> = BTreeMap::new();
        for result in futures_util::future::join_all(tasks).await {
            for (status, n) in result.unwrap() {
                *statuses.entry(status).or_default() += n;
            }
        }
        // The generator must cover successes and each kind of rejection.
        let seen: BTreeSet<u16> = statuses.keys().copied().collect();
        assert!([200, 400, 404, 405, 409, 415, 422].iter().all(|s| seen.contains(s)), "{statuses:?}");
        assert!(statuses[&200] * 4 > requests, "too few valid requests: {statuses:?}");
        let group_label = regex::Regex::new(r#"\{group="(\\.|[^"\\])*""#).unwrap();
        for (url, region) in urls.iter().zip(testbed.regions()) {
            check(url, "fz-a", json!({"key": format!("eu:after-{}", region.name)})).await.is("first");
            assert!(!group_label.replace_all(&metrics(url).await, "{").contains(MARK), "a key is in the metrics");
            let log = std::fs::read_to_string(region.instances[0].log_path()).unwrap();
            let bad_lines: Vec<&str> =
                log.lines().filter(|l| l.contains("panicked") || l.contains(MARK) || l.contains("ERROR")).take(5).collect();
            assert!(bad_lines.is_empty(), "DEDUP_FUZZ_SEED={seed}: {bad_lines:#?}");
        }
        println!("{requests} requests, seed {seed}: {statuses:?}");
        testbed.stop().await.unwrap();
    });
}
