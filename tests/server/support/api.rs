//! Helpers for the REST API. They use plain JSON over HTTP, so that a test shows what a caller sees.

use std::sync::OnceLock;
use std::time::Duration;

use dedup_testbed::wait_until;
use reqwest::{Client, Method};
use serde_json::{Value, json};

/// An HTTP response. A body that is not JSON is stored as a JSON string.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    pub body: Value,
    pub retry_after: Option<String>,
    pub content_type: String,
    pub etag: Option<String>,
    pub headers: reqwest::header::HeaderMap,
}

impl Reply {
    pub fn verdict(&self) -> &str {
        self.body["verdict"].as_str().unwrap_or_else(|| panic!("no verdict in {self:?}"))
    }

    pub fn text(&self, field: &str) -> String {
        self.body[field].as_str().unwrap_or_else(|| panic!("no text {field} in {self:?}")).to_owned()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub fn code(&self) -> &str {
        self.body["code"].as_str().unwrap_or_else(|| panic!("no code in {self:?}"))
    }

    /// Asserts status 200 and this verdict, and returns the reply.
    #[track_caller]
    pub fn is(self, verdict: &str) -> Self {
        assert_eq!((self.status, self.body["verdict"].as_str()), (200, Some(verdict)), "{self:?}");
        self
    }

    /// Asserts a problem response with this status and code, and returns the reply.
    #[track_caller]
    pub fn fails(self, status: u16, code: &str) -> Self {
        assert_eq!((self.status, self.body["code"].as_str()), (status, Some(code)), "{self:?}");
        assert_eq!(self.content_type, "application/problem+json", "{self:?}");
        assert_eq!(self.body["type"], json!(format!("/problems/{code}")), "{self:?}");
        assert_eq!(self.body["status"], json!(status), "{self:?}");
        self
    }
}

/// Returns the HTTP client that all tests share.
pub fn http() -> &'static Client {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    CLIENT.get_or_init(|| {
        init_tls();
        // The default of 90 s would reuse a connection just as the server closes it, after 75 s.
        let builder = Client::builder().pool_idle_timeout(Duration::from_secs(20)).pool_max_idle_per_host(300);
        builder.timeout(Duration::from_secs(40)).no_proxy().build().unwrap()
    })
}

/// Sets up TLS for the process, as a side effect of creating a `dedup_client::Client`. It sends no request.
fn init_tls() {
    let _ = dedup_client::Client::new("http://127.0.0.1:1").unwrap();
}

pub async fn call(method: Method, url: &str, path: &str, body: Option<Vec<u8>>, headers: &[(&str, &str)]) -> Result<Reply, reqwest::Error> {
    let mut request = http().request(method, format!("{url}{path}"));
    if let Some(body) = body {
        request = request.header("content-type", "application/json").body(body);
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    reply(request.send().await?).await
}

/// Reads a whole response into a [`Reply`].
pub async fn reply(response: reqwest::Response) -> Result<Reply, reqwest::Error> {
    let status = response.status().as_u16();
    let header = |name: &str| response.headers().get(name).map(|v| v.to_str().unwrap().to_owned());
    let (retry_after, content_type, etag) = (header("retry-after"), header("content-type").unwrap_or_default(), header("etag"));
    let headers = response.headers().clone();
    let bytes = response.bytes().await?;
    let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()));
    Ok(Reply { status, body, retry_after, content_type, etag, headers })
}

pub async fn post(url: &str, path: &str, body: Value) -> Reply {
    call(Method::POST, url, path, Some(body.to_string().into_bytes()), &[]).await.unwrap()
}

pub async fn get(url: &str, path: &str) -> Reply {
    call(Method::GET, url, path, None, &[]).await.unwrap()
}

pub async fn put(url: &str, path: &str, body: Value) -> Reply {
    call(Method::PUT, url, path, Some(body.to_string().into_bytes()), &[]).await.unwrap()
}

pub async fn claim(url: &str, topic: &str, body: Value) -> Reply {
    post(url, &format!("/v1/topics/{topic}/claims"), body).await
}

pub async fn check(url: &str, topic: &str, body: Value) -> Reply {
    post(url, &format!("/v1/topics/{topic}/checks"), body).await
}

/// Posts with the caller's own deadline.
pub async fn post_within(deadline_ms: u64, url: &str, path: &str, body: Value) -> Reply {
    call(Method::POST, url, path, Some(body.to_string().into_bytes()), &[("dedup-deadline-ms", &deadline_ms.to_string())]).await.unwrap()
}

/// Returns the round-trip time that the instance at `url` has measured to the home `eu`.
pub async fn round_trip_ms(url: &str) -> f64 {
    let regions = get(url, "/v1/regions").await;
    let home = regions.body["homes"].as_array().unwrap().iter().find(|home| home["name"] == "eu");
    home.and_then(|home| home["round_trip_ms"].as_f64()).unwrap_or_else(|| panic!("{regions:?}"))
}

/// Waits until the instance at `url` treats the home `eu` as local. On a busy machine, its first pings are too slow for that.
pub async fn wait_until_local(url: &str) {
    wait_until("the home counts as local", Duration::from_secs(120), || async {
        let measured = round_trip_ms(url).await;
        if measured <= 2.0 { Ok(()) } else { Err(format!("{measured} ms")) }
    })
    .await;
}

/// Waits until the instance at `url` reaches every home. After a network fault, each instance reconnects on its own schedule.
pub async fn wait_for_homes(url: &str) {
    wait_until("all homes are up", Duration::from_secs(30), || async {
        let regions = get(url, "/v1/regions").await;
        let all_up = regions.body["homes"].as_array().unwrap().iter().all(|home| home["state"] == "up");
        if all_up { Ok(()) } else { Err(format!("{regions:?}")) }
    })
    .await;
}

pub async fn complete(url: &str, token: &str) -> Reply {
    post(url, "/v1/claims/complete", json!({"claim_token": token, "outcome": "succeeded"})).await
}

pub async fn release_as(url: &str, grant: &Reply, kind: &str) -> Reply {
    post(url, "/v1/claims/release", json!({"claim_token": grant.text("claim_token"), "kind": kind})).await
}

pub async fn release(url: &str, token: &str) -> Reply {
    post(url, "/v1/claims/release", json!({"claim_token": token})).await
}

/// Sends an operator's action with the fence that its key has now.
pub async fn act_on_current(url: &str, topic: &str, action: &str, mut body: Value) -> Reply {
    let found = post(url, &format!("/v1/topics/{topic}/records/lookup"), json!({"key": body["key"], "group": body["group"]})).await;
    body["fence"] = found.body["home"]["record"]["fence"].clone();
    post(url, &format!("/v1/topics/{topic}/records/{action}"), body).await
}

/// Creates a topic with a window of one day in every home, and returns its unique name.
pub async fn topic(url: &str, name: &str) -> String {
    topic_with(url, name, json!({"window_ms": 86_400_000})).await
}

/// This lease lasts until a test's own deadline.
/// The product's default of 30 s can expire on a busy machine, and the key is then `first` again.
const LEASE_MS: u64 = 600_000;

/// Creates a topic with this policy, and returns its unique name. Unless the policy sets the lease, no lease expires during the test.
pub async fn topic_with(url: &str, name: &str, mut policy: Value) -> String {
    if policy.get("lease_ms").is_none() && policy.get("lease_max_ms").is_none() {
        policy["lease_ms"] = json!(LEASE_MS);
    }
    let name = format!("{name}-{:08x}", rand::random::<u32>());
    let put = put(url, &format!("/v1/topics/{name}"), policy).await;
    assert_eq!(put.status, 200, "{put:?}");
    name
}

/// Returns the sum of the samples of the metric `name` that have all of `labels`, from Prometheus text.
pub fn series(text: &str, name: &str, labels: &[&str]) -> f64 {
    text.lines()
        .filter(|line| line.split(['{', ' ']).next() == Some(name) && labels.iter().all(|l| line.contains(l)))
        .filter_map(|line| line.rsplit(' ').next().and_then(|v| v.parse::<f64>().ok()))
        .sum()
}

/// Returns an instance's metrics as Prometheus text.
pub async fn metrics(url: &str) -> String {
    let reply = get(url, "/metrics").await;
    assert_eq!(reply.status, 200);
    reply.body.as_str().unwrap().to_owned()
}
