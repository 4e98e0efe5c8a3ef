//! Sends HTTP requests and records them in the checker's format.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dedup_checker::{Call, CallResult, Kind, Response, Verdict};
use serde_json::{Value, json};

use crate::clock::parse_unix_ms;
use crate::recorder::Recorder;
use crate::topics::{TopicKey, recorded_group};

/// An HTTP client for all instances that records its calls in the history.
#[derive(Debug, Clone)]
pub struct HttpCaller {
    client: reqwest::Client,
    pub nodes: Arc<Vec<(String, String)>>,
    pub recorder: Arc<Recorder>,
    pub deadline_ms: u64,
    batches: Arc<AtomicU64>,
}

/// A check or claim.
#[derive(Debug, Clone)]
pub struct KeyRequest {
    pub claim: bool,
    pub topic_key: TopicKey,
    pub request_id: String,
    pub fp: String,
    pub lease_ms: i64,
    /// How long the claim waits for another owner to finish.
    pub wait_ms: u64,
}

impl KeyRequest {
    pub fn call(&self, worker_id: u32, node: &str) -> Call {
        let kind = if self.claim { Kind::Claim } else { Kind::Check };
        Call {
            request: self.request_id.clone(),
            fp: self.fp.clone(),
            lease_ms: if self.claim { self.lease_ms } else { 0 },
            ..Call::new(kind, worker_id, node, self.topic_key.recorded())
        }
    }

    fn body(&self) -> Value {
        let mut body = json!({"key": self.topic_key.key, "request_id": self.request_id});
        if let Some(group) = &self.topic_key.group {
            body["group"] = json!(group);
        }
        if !self.fp.is_empty() {
            body["fingerprint"] = json!(self.fp);
        }
        if self.claim {
            body["lease_ms"] = json!(self.lease_ms);
            if self.wait_ms > 0 {
                body["wait_ms"] = json!(self.wait_ms);
            }
        }
        body
    }

    fn path(&self) -> String {
        format!("/v1/topics/{}/{}", self.topic_key.topic, if self.claim { "claims" } else { "checks" })
    }
}

/// A granted claim.
#[derive(Debug, Clone)]
pub struct OwnedClaim {
    pub topic_key: TopicKey,
    pub fence: String,
    pub token: String,
    /// The fallback home that granted the claim. Empty for the key's own home.
    pub decided_in: String,
}

impl OwnedClaim {
    /// Returns the claim if the verdict is `first` and the reply has a token.
    pub fn new(topic_key: &TopicKey, reply: &Reply) -> Option<Self> {
        let (CallResult::Ok(response), Some(token)) = (&reply.out, &reply.token) else { return None };
        let (fence, decided_in) = (response.fence.clone(), response.decided_in.clone());
        (response.verdict == Verdict::First).then(|| Self { topic_key: topic_key.clone(), fence, token: token.clone(), decided_in })
    }
}

/// The result of a call, with the claim token if there is one.
#[derive(Debug, Clone)]
pub struct Reply {
    pub out: CallResult,
    pub token: Option<String>,
}

impl Reply {
    pub fn verdict(&self) -> Option<Verdict> {
        if let CallResult::Ok(response) = &self.out { Some(response.verdict) } else { None }
    }
}

enum HttpResult {
    Status(u16, Value),
    NotSent(String),
    Lost(String),
}

impl HttpCaller {
    pub fn new(nodes: Vec<(String, String)>, recorder: Arc<Recorder>, deadline_ms: u64) -> anyhow::Result<Self> {
        // Creating a `dedup` client installs the TLS provider, which `reqwest` needs even for plain HTTP.
        dedup_client::Client::new("http://127.0.0.1:1")?;
        let client = reqwest::Client::builder()
            .timeout(Duration::from_millis(deadline_ms + 1500))
            .connect_timeout(Duration::from_secs(1))
            .pool_max_idle_per_host(512)
            .no_proxy()
            .build()?;
        Ok(Self { client, nodes: Arc::new(nodes), recorder, deadline_ms, batches: Arc::default() })
    }

    async fn post(&self, node: usize, path: &str, body: &Value) -> HttpResult {
        self.post_within(node, path, body, self.deadline_ms).await
    }

    async fn post_within(&self, node: usize, path: &str, body: &Value, deadline_ms: u64) -> HttpResult {
        let url = format!("{}{path}", self.nodes[node % self.nodes.len()].1);
        let request = self
            .client
            .post(url)
            .header("content-type", "application/json")
            .header("dedup-deadline-ms", deadline_ms.to_string())
            .body(body.to_string());
        let response = match request.send().await {
            Ok(response) => response,
            Err(e) if e.is_connect() => return HttpResult::NotSent("not connected".into()),
            Err(e) => return HttpResult::Lost(if e.is_timeout() { "timeout".into() } else { "connection lost".into() }),
        };
        let status = response.status().as_u16();
        match response.bytes().await.map(|b| serde_json::from_slice(&b)) {
            Ok(Ok(body)) => HttpResult::Status(status, body),
            _ => HttpResult::Lost("incomplete response".into()),
        }
    }

    /// Sends a POST without recording it. Returns the status and body, or `None` if no response arrived.
    pub async fn post_unrecorded(&self, node: usize, path: &str, body: &Value) -> Option<(u16, Value)> {
        if let HttpResult::Status(status, body) = self.post(node, path, body).await { Some((status, body)) } else { None }
    }

    /// Sends a GET without recording it.
    pub async fn get(&self, node: usize, path: &str) -> anyhow::Result<Value> {
        let response = self.client.get(format!("{}{path}", self.nodes[node % self.nodes.len()].1)).send().await?;
        let (status, body) = (response.status(), response.text().await?);
        anyhow::ensure!(status == 200, "{path}: {status} {body}");
        Ok(serde_json::from_str(&body)?)
    }

    /// Calls a route under `/v1/topics` without recording it. Returns the status, body and `ETag`, or `None` if no response arrived.
    pub async fn topic(
        &self,
        node: usize,
        method: reqwest::Method,
        path: &str,
        body: Option<Value>,
        if_match: Option<&str>,
    ) -> Option<(u16, Value, Option<String>)> {
        let url = format!("{}/v1/topics/{path}", self.nodes[node % self.nodes.len()].1);
        let mut request = self.client.request(method, url).header("dedup-deadline-ms", self.deadline_ms.to_string());
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        if let Some(tag) = if_match {
            request = request.header("if-match", tag);
        }
        let response = request.send().await.ok()?;
        let (status, tag) = (response.status().as_u16(), response.headers().get("etag").and_then(|v| v.to_str().ok()).map(str::to_owned));
        Some((status, serde_json::from_slice(&response.bytes().await.ok()?).ok()?, tag))
    }

    fn name(&self, node: usize) -> &str {
        &self.nodes[node % self.nodes.len()].0
    }

    /// Sends one check or claim.
    pub async fn send(&self, worker_id: u32, node: usize, request: &KeyRequest) -> Reply {
        let op = self.recorder.call(request.call(worker_id, self.name(node)));
        // A waiting claim gets a long deadline, which must not delay other requests.
        let deadline_ms = if request.wait_ms > 0 { 60_000 } else { self.deadline_ms };
        let reply = self.classify(self.post_within(node, &request.path(), &request.body(), deadline_ms).await, Kind::Claim);
        self.record_reply(op, request, &reply);
        reply
    }

    /// Sends a request, and disconnects if no response has arrived within `after`.
    pub async fn send_and_hang_up(&self, worker_id: u32, node: usize, request: &KeyRequest, after: Duration) {
        let op = self.recorder.call(request.call(worker_id, self.name(node)));
        let (path, body) = (request.path(), request.body());
        let out = match tokio::time::timeout(after, self.post(node, &path, &body)).await {
            Ok(result) => self.classify(result, Kind::Claim).out,
            Err(_) => CallResult::Unknown("hung up".into()),
        };
        self.recorder.record_return(op, out);
    }

    /// Sends requests for one topic as a batch.
    pub async fn send_batch(&self, worker_id: u32, node: usize, requests: &[KeyRequest]) -> Vec<Reply> {
        let Some(first) = requests.first() else { return Vec::new() };
        let batch = self.batches.fetch_add(1, Ordering::Relaxed);
        let call = |(i, r): (usize, &KeyRequest)| {
            let mut call = r.call(worker_id, self.name(node));
            call.batch = Some((batch, u32::try_from(i).unwrap_or(u32::MAX)));
            self.recorder.call(call)
        };
        let ops: Vec<u64> = requests.iter().enumerate().map(call).collect();
        let path = format!("{}/batch", first.path());
        let items: Vec<Value> = requests.iter().map(KeyRequest::body).collect();
        let replies: Vec<Reply> = match self.post(node, &path, &json!({"items": items})).await {
            HttpResult::Status(200, body) if body["results"].as_array().is_some_and(|r| r.len() == requests.len()) => {
                let results = body["results"].as_array().cloned().unwrap_or_default();
                let item = |result: Value| match result.get("problem") {
                    Some(problem) => self.classify(HttpResult::Status(503, problem.clone()), Kind::Claim),
                    None => self.classify(HttpResult::Status(200, result), Kind::Claim),
                };
                results.into_iter().map(item).collect()
            }
            HttpResult::Status(200, body) => {
                self.recorder.anomaly(format!("a batch response of the wrong length: {body}"));
                vec![Reply { out: CallResult::Unknown("unreadable".into()), token: None }; requests.len()]
            }
            other => vec![self.classify(other, Kind::Claim); requests.len()],
        };
        for ((op, request), reply) in ops.iter().zip(requests).zip(&replies) {
            self.record_reply(*op, request, reply);
        }
        replies
    }

    fn record_reply(&self, op: u64, request: &KeyRequest, reply: &Reply) {
        if let CallResult::Ok(response) = &reply.out
            && !response.decided_in.is_empty()
            && !request.topic_key.allows_fallback()
        {
            self.recorder.anomaly(format!("{} was decided in {}", request.topic_key.recorded(), response.decided_in));
        }
        self.recorder.record_return(op, reply.out.clone());
    }

    /// Completes, releases or extends.
    pub async fn finish(&self, worker_id: u32, node: usize, kind: Kind, owned: &OwnedClaim, result: &str, lease_ms: i64) -> Reply {
        let op = self.recorder.call(Call {
            token: owned.fence.clone(),
            token_of: owned.decided_in.clone(),
            lease_ms: if kind == Kind::Extend { lease_ms } else { 0 },
            result: if kind == Kind::Complete { result.into() } else { String::new() },
            keep_ms: owned.topic_key.keep_ms().filter(|_| kind == Kind::Complete),
            ..Call::new(kind, worker_id, self.name(node), owned.topic_key.recorded())
        });
        let (path, body) = match kind {
            Kind::Complete => (
                "/v1/claims/complete",
                json!({"claim_token": owned.token, "outcome": "succeeded", "result": {"media_type": "text/plain", "body": result}}),
            ),
            Kind::Release => ("/v1/claims/release", json!({"claim_token": owned.token})),
            _ => ("/v1/claims/extend", json!({"claim_token": owned.token, "lease_ms": lease_ms})),
        };
        let reply = self.classify(self.post(node, path, &body).await, kind);
        self.recorder.record_return(op, reply.out.clone());
        reply
    }

    /// Forgets a key. The call succeeds only if every region confirms it.
    pub async fn forget(&self, worker_id: u32, node: usize, topic_key: &TopicKey) {
        let op = self.recorder.call(Call::new(Kind::Forget, worker_id, self.name(node), topic_key.recorded()));
        let path = format!("/v1/topics/{}/records/forget", topic_key.topic);
        let mut body = json!({"key": topic_key.key, "group": topic_key.group()});
        // Only a fence lets a forget remove a running claim.
        if let HttpResult::Status(200, found) = self.post(node, &format!("/v1/topics/{}/records/lookup", topic_key.topic), &body).await
            && found["home"]["state"] != "done"
        {
            body["fence"] = found["home"]["record"]["fence"].clone();
        }
        (body["reason"], body["force"]) = (json!("chaos"), json!(true));
        let out = match self.post(node, &path, &body).await {
            // The key has changed. One of several homes may have forgotten it before another noticed that.
            HttpResult::Status(409, _) => CallResult::Unknown("changed".into()),
            HttpResult::Status(200, body) if body["replayed"] == true => CallResult::Unknown("replayed".into()),
            HttpResult::Status(200, body) => forgotten(&body),
            other => self.classify(other, Kind::Forget).out,
        };
        self.recorder.record_return(op, out);
    }

    /// Forgets a group. The call succeeds only if every home and region confirms it.
    pub async fn forget_all(&self, worker_id: u32, node: usize, topic: &str, group: &str) {
        let op = self.recorder.call(Call::new(Kind::ForgetAll, worker_id, self.name(node), recorded_group(topic, group)));
        let path = format!("/v1/topics/{topic}/records/forget-all");
        let out = match self.post(node, &path, &json!({"group": group, "reason": "chaos", "free_unfinished": u32::MAX})).await {
            HttpResult::Status(200, body) => forgotten(&body),
            // A home that missed the forget applies it later.
            HttpResult::Status(202, _) => CallResult::Unknown("pending".into()),
            other => self.classify(other, Kind::ForgetAll).out,
        };
        self.recorder.record_return(op, out);
    }

    fn classify(&self, result: HttpResult, kind: Kind) -> Reply {
        let (status, body) = match result {
            HttpResult::Status(status, body) => (status, body),
            HttpResult::NotSent(reason) => return Reply { out: CallResult::Failed(reason), token: None },
            HttpResult::Lost(reason) => return Reply { out: CallResult::Unknown(reason), token: None },
        };
        if status == 200 {
            return match parse_response(&body, kind) {
                Some(response) => Reply { out: CallResult::Ok(response), token: body["claim_token"].as_str().map(String::from) },
                None => {
                    self.recorder.anomaly(format!("a response without a valid verdict: {body}"));
                    Reply { out: CallResult::Unknown("unreadable".into()), token: None }
                }
            };
        }
        let code = body["code"].as_str().unwrap_or("no code").to_owned();
        let out = match (code.as_str(), body["applied"].as_str()) {
            ("lease-lost", _) => {
                let conflict = body["conflict_id"].as_str().unwrap_or_default().to_owned();
                CallResult::Ok(Response { conflict, ..Response::new(Verdict::LeaseLost) })
            }
            ("already-completed", _) => CallResult::Ok(Response::new(Verdict::AlreadyCompleted)),
            ("group-not-found", _) | (_, Some("no")) => CallResult::Failed(code),
            (_, Some("unknown")) => CallResult::Unknown(code),
            _ => {
                self.recorder.anomaly(format!("{status}: {body}"));
                CallResult::Unknown(code)
            }
        };
        Reply { out, token: None }
    }
}

/// Returns success if every region has forgotten the key, and otherwise an unknown outcome.
fn forgotten(body: &Value) -> CallResult {
    let done = body["regions"].as_object().is_some_and(|regions| regions.values().all(|v| v == "done"));
    if done { CallResult::Ok(Response::new(Verdict::Forgotten)) } else { CallResult::Unknown("pending".into()) }
}

fn parse_response(body: &Value, kind: Kind) -> Option<Response> {
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    let at = |name: &str| body[name].as_str().and_then(parse_unix_ms);
    if kind == Kind::Claim && (body["certainty"] == "provisional") == body["decided_in"].is_null() {
        return None;
    }
    let verdict = match kind {
        Kind::Complete => (body["state"] == "done").then_some(Verdict::Completed)?,
        Kind::Release => (body["state"] == "released").then_some(Verdict::Released)?,
        Kind::Extend => (body["state"] == "in_progress").then_some(Verdict::Extended)?,
        _ => match body["verdict"].as_str()? {
            "first" => Verdict::First,
            "duplicate" => Verdict::Duplicate,
            "in_progress" => Verdict::InProgress,
            "mismatch" => Verdict::Mismatch,
            _ => return None,
        },
    };
    Some(Response {
        verdict,
        replayed: body["replayed"] == true,
        fence: text("fence"),
        seen: if verdict == Verdict::Mismatch { None } else { at("first_seen_at") },
        expires: at("expires_at"),
        lease_end: at("lease_expires_at"),
        result: body["result"]["body"].as_str().unwrap_or_default().to_owned(),
        of_index: body["of_index"].as_u64().and_then(|n| u32::try_from(n).ok()),
        cold: body["tier"] == "cold",
        decided_in: text("decided_in"),
        conflict: String::new(),
    })
}
