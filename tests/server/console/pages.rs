//! The console's pages, as a browser without JavaScript sees them. `tests/deploy/console/run.sh` tests them in a real browser.

use std::sync::OnceLock;
use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use reqwest::header::HeaderMap;
use reqwest::{Client, Method, Url};
use serde_json::json;

use crate::fallback::TwoRegions;
use crate::http::authentication::callers;
use crate::support::api::{call, check, claim, post, topic, topic_with};
use crate::support::harness::{options, run, url};

/// A response from the console.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    headers: HeaderMap,
    pub html: String,
}

impl Page {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map(|value| value.to_str().unwrap()).unwrap_or_default()
    }

    #[track_caller]
    pub fn has(&self, text: &str) -> &Self {
        assert!(self.html.contains(text), "{text:?} is missing in {self:?}");
        self
    }

    #[track_caller]
    pub fn lacks(&self, text: &str) -> &Self {
        assert!(!self.html.contains(text), "{text:?} is in {self:?}");
        self
    }

    /// Returns the CSRF token of the page's forms.
    fn csrf_token(&self) -> String {
        self.field("proof")
    }

    pub fn field(&self, name: &str) -> String {
        self.html.split(&format!("name=\"{name}\" value=\"")).nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default().to_owned()
    }
}

/// A simulated browser, which keeps its session cookie.
pub struct Visitor {
    pub url: String,
    pub cookie: String,
}

impl Visitor {
    pub fn new(url: &str) -> Self {
        Self { url: url.to_owned(), cookie: String::new() }
    }

    pub async fn signed_in(url: &str, token: &str) -> Self {
        let mut visitor = Self::new(url);
        let page = visitor.send("/console/sign-in", &[("token", token)], &[]).await;
        assert_eq!(page.status, 303, "{page:?}");
        visitor.cookie = page.header("set-cookie").split(';').next().unwrap().to_owned();
        visitor
    }

    async fn request_page(&self, method: Method, path: &str, body: Option<String>, headers: &[(&str, &str)]) -> Page {
        static CLIENT: OnceLock<Client> = OnceLock::new();
        crate::support::api::http();
        let client = CLIENT.get_or_init(|| Client::builder().redirect(reqwest::redirect::Policy::none()).no_proxy().build().unwrap());
        let mut request = client.request(method, format!("{}{path}", self.url)).header("cookie", &self.cookie);
        if let Some(body) = body {
            request = request.header("content-type", "application/x-www-form-urlencoded").body(body);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.send().await.unwrap();
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Page { status, headers, html: response.text().await.unwrap() }
    }

    pub async fn open(&self, path: &str) -> Page {
        self.request_page(Method::GET, path, None, &[]).await
    }

    /// Reloads the overview until it contains all these texts.
    pub async fn wait_for_overview(&self, texts: &[&str]) -> Page {
        self.wait_for("/console", texts).await
    }

    /// Reloads a page until it contains all these texts.
    pub async fn wait_for(&self, path: &str, texts: &[&str]) -> Page {
        wait_until(&format!("{path} shows {texts:?}"), Duration::from_secs(40), || async {
            let page = self.open(path).await;
            if texts.iter().all(|text| page.html.contains(text)) { Ok(page) } else { Err(page.html) }
        })
        .await
    }

    pub async fn send(&self, path: &str, fields: &[(&str, &str)], headers: &[(&str, &str)]) -> Page {
        let mut form = Url::parse("http://form/").unwrap();
        form.query_pairs_mut().extend_pairs(fields);
        self.request_page(Method::POST, path, Some(form.query().unwrap_or_default().to_owned()), headers).await
    }

    /// Submits a form with the session's CSRF token.
    pub async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Page {
        let csrf_token = self.open("/console/key").await.csrf_token();
        self.send(path, &[&[("proof", csrf_token.as_str())], fields].concat(), &[]).await
    }

    pub async fn find(&self, topic: &str, key: &str) -> Page {
        self.post("/console/key", &[("topic", topic), ("key", key)]).await
    }
}

async fn with_callers() -> Testbed {
    let mut options = options(&["eu"], 1);
    options.extra_tables = callers();
    Testbed::start(options).await.unwrap()
}

/// Signing in with a token starts a session for that caller, which ends on sign-out or if the cookie is altered.
/// The caller's role limits both the pages and the actions, even if a form is posted directly. Cross-site forms are rejected.
#[test]
fn a_session_has_its_callers_role_and_rejects_forged_requests() {
    run(async {
        let testbed = with_callers().await;
        let url = testbed.region("eu").instances[0].url();
        let anonymous = Visitor::new(&url);
        for path in ["/console", "/console/live", "/console/hour", "/console/key"] {
            let page = anonymous.open(path).await;
            assert_eq!(page.status, 401, "{page:?}");
            page.has("API token").has("action=\"/console/sign-in\"");
        }
        assert_eq!(anonymous.send("/console/sign-in", &[("token", "wrong")], &[]).await.status, 401);
        let cross = [("sec-fetch-site", "cross-site")];
        assert_eq!(anonymous.send("/console/sign-in", &[("token", "admin-token")], &cross).await.status, 403);
        let page = anonymous.send("/console/sign-in", &[("token", "operate-token"), ("next", "//evil.example")], &[]).await;
        assert_eq!((page.status, page.header("location")), (303, "/console?signed-in"));
        let cookie = page.header("set-cookie");
        assert!(cookie.ends_with("Path=/console; Max-Age=43200; HttpOnly; SameSite=Strict"), "{cookie}");
        let page = anonymous.send("/console/sign-in", &[("token", "operate-token")], &[("host", "dedup.example")]).await;
        assert!(page.header("set-cookie").ends_with("; Secure"), "{page:?}");

        let [user, operator, admin] = ["use", "operate", "admin"].map(|role| format!("{role}-token"));
        let admin = Visitor::signed_in(&url, &admin).await;
        let bearer = [("authorization", "Bearer admin-token")];
        let body = json!({"window_ms": 600_000}).to_string().into_bytes();
        for path in ["/v1/topics/payments", "/v1/topics/orders"] {
            assert_eq!(call(Method::PUT, &url, path, Some(body.clone()), &bearer).await.unwrap().status, 200);
        }
        let body = json!({"key": "eu:stuck", "owner": "worker-7"}).to_string().into_bytes();
        call(Method::POST, &url, "/v1/topics/payments/claims", Some(body.clone()), &bearer).await.unwrap().is("first");

        let user = Visitor::signed_in(&url, &user).await;
        assert_eq!(user.open("/console").await.header("location"), "/console/key");
        for path in ["/console/live", "/console/conflicts"] {
            assert_eq!(user.open(path).await.status, 403);
        }
        let page = user.find("payments", "eu:stuck").await;
        assert_eq!(page.status, 200);
        page.has("worker-7").has("in_progress").lacks("Force-release").lacks(">Overview<");
        assert_eq!(user.find("orders", "eu:stuck").await.status, 403, "a topic that is not granted");
        let fence = Visitor::signed_in(&url, &operator).await.find("payments", "eu:stuck").await.field("fence");
        let release = [("topic", "payments"), ("key", "eu:stuck"), ("kind", "force-release"), ("reason", "test"), ("fence", &fence)];
        for path in ["/console/key/confirm", "/console/key/do"] {
            assert_eq!(user.post(path, &release).await.status, 403);
        }

        let operator = Visitor::signed_in(&url, &operator).await;
        operator.find("payments", "eu:stuck").await.has("Force-release…");
        // A form is rejected if the browser marks it as cross-origin, or if its CSRF token is missing or from another session.
        let csrf_token = operator.open("/console/key").await.csrf_token();
        let admins_token = admin.open("/console/key").await.csrf_token();
        let own = [&[("proof", csrf_token.as_str())][..], &release].concat();
        for headers in [&cross[..], &[("sec-fetch-site", "same-site")], &[("origin", "http://evil.example")], &[("origin", "null")]] {
            let page = operator.send("/console/key/do", &own, headers).await;
            assert_eq!(page.status, 403, "{headers:?} {page:?}");
        }
        for csrf_token in [admins_token.as_str(), ""] {
            let page = operator.send("/console/key/do", &[&[("proof", csrf_token)][..], &release].concat(), &[]).await;
            assert_eq!(page.status, 403, "{page:?}");
        }
        call(Method::POST, &url, "/v1/topics/payments/claims", Some(body.clone()), &bearer).await.unwrap().is("in_progress");
        operator.post("/console/key/confirm", &release).await.has("Force-release <bdi>eu:stuck</bdi>?").has("name=\"reason\"");
        let page = operator.send("/console/key/do", &own, &[("sec-fetch-site", "same-origin")]).await;
        assert_eq!(page.status, 200);
        page.has("The next request gets the verdict first").has(">Released<");
        call(Method::POST, &url, "/v1/topics/payments/claims", Some(body), &bearer).await.unwrap().is("first");
        let audit = call(Method::GET, &url, "/v1/audit", None, &bearer).await.unwrap();
        assert_eq!(audit.body["entries"][0]["actor"], json!("operate"), "{audit:?}");

        // An altered or expired cookie is not a session.
        let (expiry, rest) = operator.cookie.strip_prefix("dedup_console=").unwrap().split_once('.').unwrap();
        for changed in
            [format!("{expiry}.{}", rest.replacen("operate", "admin", 1)), format!("9{expiry}.{rest}"), format!("1.{rest}"), "x".into()]
        {
            let forger = Visitor { url: url.clone(), cookie: format!("dedup_console={changed}") };
            forger.open("/console").await.has("Your session has ended.");
        }
        let csrf_token = operator.open("/console").await.csrf_token();
        let out = operator.send("/console/sign-out", &[("proof", &csrf_token)], &[]).await;
        assert!(out.header("set-cookie").starts_with("dedup_console=; Path=/console; Max-Age=0"), "{out:?}");
        let log = std::fs::read_to_string(testbed.region("eu").instances[0].log_path()).unwrap();
        for secret in ["operate-token", "eu:stuck", expiry] {
            assert!(!log.contains(secret), "{secret} is in the log");
        }
        testbed.stop().await.unwrap();
    });
}

/// Every page forbids external and inline scripts and styles, framing and caching.
#[test]
fn pages_have_strict_security_headers() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let t = topic(&visitor.url, "console-headers").await;
        check(&visitor.url, &t, json!({"key": "eu:k"})).await.is("first");
        let fields = [("topic", t.as_str()), ("key", "eu:k"), ("kind", "forget")];
        let pages = [
            visitor.open("/console").await,
            visitor.open("/console/live").await,
            visitor.open("/console/claims").await,
            visitor.open("/console/conflicts").await,
            visitor.open("/console/topics").await,
            visitor.open("/console/machines").await,
            visitor.open("/console/storage").await,
            visitor.open("/console/audit").await,
            visitor.find(&t, "eu:k").await,
            visitor.find(&t, "nowhere:k").await,
            visitor.post("/console/key/confirm", &fields).await,
            visitor.request_page(Method::DELETE, "/console", None, &[]).await,
        ];
        assert_eq!(pages.each_ref().map(|page| page.status), [200, 200, 200, 200, 200, 200, 200, 200, 200, 422, 200, 405]);
        for page in &pages {
            let policy = page.header("content-security-policy");
            for part in ["default-src 'none'", "script-src 'self'", "style-src 'self'", "frame-ancestors 'none'", "form-action 'self'"] {
                assert!(policy.contains(part), "{page:?}");
            }
            assert_eq!([page.header("cache-control"), page.header("x-content-type-options")], ["no-store", "nosniff"], "{page:?}");
            page.lacks(" style=").lacks("javascript:").lacks(" onclick").lacks("http://").lacks("https://");
        }
        let asset = pages[0].html.split("src=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
        let script = visitor.open(asset).await;
        assert_eq!((script.status, script.header("content-type")), (200, "text/javascript; charset=utf-8"));
        assert_eq!(visitor.open("/console/assets/../server.rs").await.status, 404);
    });
}

/// Callers' data is shown as text: markup, bidirectional and invisible characters, 64 KiB bodies and invalid UTF-8.
#[test]
fn callers_data_is_escaped() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let t = topic(&visitor.url, "console-hostile").await;
        let markup = "\"'><img src=x onerror=alert(1)></pre><script>alert(1)</script>&lt;";
        let key = format!("eu:{markup}\u{202e}\u{200b}顧客");
        let group = format!("g{markup}");
        let claimed = claim(&visitor.url, &t, json!({"key": key, "group": group, "owner": markup})).await.is("first");
        let find = async |key: &str| visitor.post("/console/key", &[("topic", &t), ("group", &group), ("key", key)]).await;
        let page = find(&key).await;
        assert_eq!(page.status, 200);
        page.lacks("<img")
            .lacks("<script>alert")
            .lacks("\u{202e}顧客")
            .has("⟨U+202E⟩⟨U+200B⟩顧客")
            .has("&lt;img src=x onerror=alert(1)&gt;");
        let body = "<script>alert(1)</script>\u{0}\u{202e}".repeat(2_200);
        let result = json!({"status": 200, "media_type": "text/html", "headers": {"x-evil": markup}, "body": body});
        let done = json!({"claim_token": claimed.text("claim_token"), "outcome": "succeeded", "result": result});
        assert_eq!(post(&visitor.url, "/v1/claims/complete", done).await.body["result_stored"], json!(true));
        let page = visitor.post("/console/key", &[("topic", t.as_str()), ("group", &group), ("key", &key), ("show", "result")]).await;
        page.lacks("<img").lacks("<script>alert").lacks("\u{0}").has("⟨U+0000⟩⟨U+202E⟩").has("text/html").has("Done");
        assert!(page.html.len() < 400_000, "{} bytes", page.html.len());
        // An action applies to the original key, not to its escaped form.
        let fence = page.field("fence");
        let fields = [("topic", t.as_str()), ("group", &group), ("key", &key), ("kind", "forget"), ("reason", markup), ("fence", &fence)];
        visitor.post("/console/key/confirm", &fields).await.lacks("<img").has("Forget <bdi>");
        visitor.post("/console/key/do", &fields).await.has("Forgotten").has("No record");

        let claimed = claim(&visitor.url, &t, json!({"key": "eu:bytes"})).await.is("first");
        let result = json!({"body_base64": "/zxzY3JpcHQ+"});
        post(
            &visitor.url,
            "/v1/claims/complete",
            json!({"claim_token": claimed.text("claim_token"), "outcome": "failed", "result": result}),
        )
        .await;
        let page = visitor.post("/console/key", &[("topic", t.as_str()), ("key", "eu:bytes"), ("show", "result")]).await;
        page.has("ff 3c 73 63 72 69 70 74 3e").has(".&lt;script&gt;").has("Failed permanently");
        for (key, status) in [("", 400), ("eu:\u{7}", 400), ("mars:1", 422), (&*format!("eu:{}", "x".repeat(600)), 400)] {
            let page = visitor.find(&t, key).await;
            assert_eq!(page.status, status, "{page:?}");
            page.has("role=\"alert\"");
        }
        let large = visitor.find(&t, &"x".repeat(20_000)).await;
        assert_eq!(large.status, 413, "{large:?}");
    });
}

/// A key's page shows its state and predicts the next verdict, and the next request gets that verdict.
#[test]
fn a_keys_page_predicts_the_next_verdict() {
    run(async {
        let (visitor, other) = (Visitor::new(&url("eu", 0).await), Visitor::new(&url("eu", 1).await));
        let t = topic_with(&visitor.url, "console-key", json!({"window_ms": 86_400_000, "max_attempts": 2, "on_failure": "hold"})).await;
        let expect = async |visitor: &Visitor, key: &str, verdict: &str, tier: &str| {
            let page = visitor.find(&t, key).await;
            page.has(&format!("would get <strong>{verdict}</strong> from {tier}"));
            page
        };
        expect(&visitor, "eu:a", "first", "Postgres in home eu").await.has("No record");
        let claimed = claim(&visitor.url, &t, json!({"key": "eu:a", "owner": "charge-7f9c", "lease_ms": 600_000})).await.is("first");
        expect(&visitor, "eu:a", "in_progress", "Postgres in home eu").await.has("charge-7f9c claimed it on").has("lease expires in");
        crate::support::api::release_as(&visitor.url, &claimed, "no_effect").await;
        expect(&visitor, "eu:a", "first", "Postgres in home eu").await.has(">Released<").has("this would be attempt 2");
        let claimed = claim(&visitor.url, &t, json!({"key": "eu:a", "lease_ms": 1_000})).await.is("first");
        wait_until("the lease has ended", Duration::from_secs(20), || async {
            let page = visitor.find(&t, "eu:a").await;
            if page.html.contains("<strong>in_doubt</strong>") { Ok(()) } else { Err(page.html) }
        })
        .await;
        claim(&visitor.url, &t, json!({"key": "eu:a"})).await.is("in_doubt");
        let fence = visitor.find(&t, "eu:a").await.lacks("Force-release…").lacks("Forget…").field("fence");
        let resolve =
            [("topic", t.as_str()), ("key", "eu:a"), ("kind", "resolve"), ("as", "succeeded"), ("reason", "charged"), ("fence", &fence)];
        visitor.post("/console/key/do", &resolve).await.has("Resolved. The work succeeded.").has("<strong>duplicate</strong>");
        assert_eq!(crate::support::api::complete(&visitor.url, &claimed.text("claim_token")).await.code(), "lease-lost");
        claim(&visitor.url, &t, json!({"key": "eu:a"})).await.is("duplicate");
        expect(&visitor, "eu:a", "duplicate", "memory on eu-1").await;
        wait_until("Redis has it", Duration::from_secs(30), || async {
            let page = other.find(&t, "eu:a").await;
            if page.html.contains("<strong>duplicate</strong> from Redis in eu") { Ok(()) } else { Err(page.html) }
        })
        .await;
        assert_eq!(claim(&other.url, &t, json!({"key": "eu:a"})).await.is("duplicate").body["tier"], json!("hot"));
    });
}

/// The lists match the REST API: open claims (oldest first), topics with their duplicates' delays, an entity's history, segments and the
/// audit log.
#[test]
fn lists_match_the_rest_api() {
    run(async {
        let visitor = Visitor::new(&url("eu", 0).await);
        let t = topic(&visitor.url, "console-lists").await;
        for n in 0..6 {
            claim(&visitor.url, &t, json!({"key": format!("eu:open-{n}"), "owner": format!("worker-{}", n % 2)})).await.is("first");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let page = visitor.open(&format!("/console/claims?topic={t}&owner=worker-1")).await;
        let at: Vec<usize> =
            [1, 3, 5].map(|n| page.html.find(&format!("<bdi>eu:open-{n}</bdi>")).unwrap_or_else(|| panic!("{page:?}"))).into();
        assert!(at.is_sorted(), "{page:?}");
        page.lacks("<bdi>eu:open-2</bdi>");
        visitor.open(&format!("/console/claims?topic={t}&state=released")).await.has("No claims found.");
        assert_eq!(visitor.open("/console/claims?state=x").await.status, 400);

        let twice = json!({"items": [{"key": "eu:twice"}, {"key": "eu:twice"}]});
        let batch = post(&visitor.url, &format!("/v1/topics/{t}/checks/batch"), twice).await;
        assert_eq!(batch.body["counts"], json!({"first": 1, "duplicate": 1}));
        visitor.open("/console/topics").await.has(&t);
        visitor.wait_for(&format!("/console/topics?topic={t}"), &["all within <b>1 s</b> of the first"]).await;

        let machine = format!("console-{:08x}", rand::random::<u32>());
        let table = json!({"created": {"pay": "paid"}, "paid": {"ship": "shipped"}});
        let put = json!({"initial": "created", "final": ["shipped"], "transitions": table, "window_ms": 600_000});
        assert_eq!(crate::support::api::put(&visitor.url, &format!("/v1/machines/{machine}"), put).await.status, 200);
        let event = json!({"entity": "eu:order-1", "event": "pay", "event_id": "1"});
        assert_eq!(post(&visitor.url, &format!("/v1/machines/{machine}/events"), event).await.verdict(), "applied");
        visitor.open("/console/machines").await.has(&machine);
        let page = visitor.post("/console/machines", &[("machine", &machine), ("entity", "eu:order-1")]).await;
        page.has("<b>pay</b>").has("Allowed next events: ship.");
        assert_eq!(visitor.post("/console/machines", &[("machine", "none"), ("entity", "eu:order-1")]).await.status, 404);

        visitor.open("/console/storage").await.has("Home eu").has("Home us").has("segment 1");
        let fence = visitor.find(&t, "eu:twice").await.field("fence");
        let forget =
            [("topic", t.as_str()), ("key", "eu:twice"), ("kind", "forget"), ("reason", "asked by <b>customer</b>"), ("fence", &fence)];
        visitor.post("/console/key/do", &forget).await.has("Forgotten");
        visitor.open("/console/audit").await.has("“<bdi>asked by &lt;b&gt;customer&lt;/b&gt;</bdi>”");
    });
}

/// The overview counts the keys that two homes granted until they are acknowledged, and links to their list.
/// Acknowledging needs a CSRF token.
#[test]
fn conflicts_are_counted_until_they_are_acknowledged() {
    run(async {
        let cut = TwoRegions::start().await;
        let us = Visitor::new(&cut.us().instances[0].url());
        cut.disconnect_us().await;
        let owner = "<b>w1</b>";
        claim(&cut.url(0), &cut.topic, json!({"key": "us:both", "owner": owner})).await.is("first");
        assert_eq!(cut.decide_in_us("us:both", false).await, "first");
        cut.reconnect_us().await;
        cut.wait_until_reconciled().await;
        let overview = async |what: &str, counted: bool| {
            wait_until(what, Duration::from_secs(20), || async {
                let page = us.open("/console").await;
                if page.html.contains("1 key of home us accepted in two regions") == counted { Ok(page) } else { Err(page.html) }
            })
            .await
        };
        overview("the conflict is counted", true).await.has("href=\"/console/conflicts?open=true\"");

        let visitor = Visitor::new(&cut.url(1));
        let list = format!("/console/conflicts?topic={}&open=true", cut.topic);
        let page = visitor.open(&list).await;
        page.has("<bdi>us:both</bdi>").has("&lt;b&gt;w1&lt;/b&gt;").has("in <b>eu</b>").has("in <b>us</b>").lacks(owner);
        let another = topic(&visitor.url, "another").await;
        visitor.open(&format!("/console/conflicts?topic={another}")).await.has("No conflicts found.");
        let key_page = visitor.find(&cut.topic, "us:both").await;
        let link = key_page.html.split("run twice. <a href=\"").nth(1).unwrap().split('"').next().unwrap().replace("&amp;", "&");
        visitor.open(&link).await.has("<bdi>us:both</bdi>");
        visitor.open(&format!("/console/conflicts?record={}", uuid::Uuid::new_v4())).await.has("No conflicts found.");
        let id = cut.conflicts("").await[0]["id"].as_str().unwrap().to_owned();
        let fields = [("id", id.as_str()), ("note", "apologised to <i>them</i>")];
        assert_eq!(visitor.send(&list, &fields, &[]).await.status, 403, "a form without a CSRF token");
        assert_eq!(cut.conflicts("&open=true").await.len(), 1);
        assert_eq!(visitor.post(&list, &[("id", "us-999")]).await.status, 404);
        visitor.post(&list, &fields).await.has(&format!("Acknowledged: {id}.")).has("No conflicts found.");
        visitor.open("/console/conflicts").await.has("apologised to &lt;i&gt;them&lt;/i&gt;").has(">Acknowledged<").lacks("name=\"note\"");
        assert_eq!(cut.conflicts("").await[0]["note"], json!(fields[1].1));
        visitor.post(&list, &[("id", &id), ("note", "refunded")]).await.has("Acknowledged");
        visitor.open("/console/conflicts").await.has("apologised to").has("refunded");
        overview("the conflict is no longer counted", false).await;
        visitor.find(&cut.topic, "us:both").await.lacks("Open the conflict");
        cut.testbed.stop().await.unwrap();
    });
}

/// An action applies only to the record that its page showed. Resubmitting the form after the key has changed has no effect.
#[test]
fn a_resubmitted_form_does_not_affect_a_later_claim() {
    run(async {
        let url = url("eu", 0).await;
        let visitor = Visitor::new(&url);
        let t = topic(&url, "again").await;
        let claimed = async || claim(&url, &t, json!({"key": "eu:k"})).await;
        claimed().await.is("first");
        let key = [("topic", t.as_str()), ("key", "eu:k")];
        let page = visitor.post("/console/key", &key).await;
        let fence = page.field("fence");
        let action = |name| [&key[..], &[("kind", name), ("reason", "test"), ("fence", fence.as_str())]].concat();
        visitor.post("/console/key/confirm", &action("force-release")).await.has(&fence);
        visitor.post("/console/key/do", &action("force-release")).await.has("Released attempt 1");
        claimed().await.is("first");
        visitor.post("/console/key/do", &action("force-release")).await.has("Released attempt 1");
        let late = visitor.post("/console/key/do", &action("forget")).await;
        assert_eq!(late.has("No action was taken").status, 409);
        claimed().await.is("in_progress");
    });
}

#[test]
fn the_state_of_a_key_is_unknown_while_its_home_is_down() {
    run(async {
        let testbed = Testbed::start(crate::maintenance::shards::operator::uncached(&["eu", "us"])).await.unwrap();
        let visitor = Visitor::new(&testbed.region("eu").instances[0].url());
        let t = topic(&visitor.url, "down").await;
        check(&visitor.url, &t, json!({"key": "us:k"})).await.is("first");
        let fence = visitor.find(&t, "us:k").await.field("fence");
        testbed.region("us").postgres.stop_fast().await;
        visitor.wait_for_overview(&["unreachable"]).await;

        let forget = [("topic", t.as_str()), ("key", "us:k"), ("kind", "forget"), ("reason", "replay"), ("fence", &fence)];
        visitor.post("/console/key/do", &forget).await.has("state is unknown").has("unreachable").lacks("key changed");
        for topic in ["", t.as_str()] {
            visitor.find(topic, "us:k").await.has("state is unknown").lacks("never seen");
        }
    });
}
