//! State shared by all handlers: the store, authentication, limits, metrics and the lifecycle phase.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::{HttpMessage, HttpRequest};
use arc_swap::ArcSwap;
use dedup_core::{Group, HomeId, Limits, Op, Topic, TopicPolicy};
use dedup_runtime::Traces;
use dedup_runtime::drain::Drain;
use dedup_runtime::metrics::Metrics;
use dedup_store::{Rejection, RejectionKind, Store};
use tokio::sync::SetOnce;

use crate::auth::quota::QuotaKind;
use crate::auth::{self, Caller, Identified};
use crate::dispatch::waiting::WaitingClaims;
use crate::http::backpressure::UnsentResponses;
use crate::http::body;
use crate::http::concurrency_limit::ConcurrencyLimit;
use crate::http::connections::Connections;
use crate::http::problem::{Code, Problem};
use crate::http::query::parameter;
use crate::live_config::LiveConfig;
use crate::stats::recorder::Recorder;
use crate::telemetry::metrics::{DecisionMetrics, EdgeMetrics, OTHER_TOPICS};
use crate::telemetry::scrapes::Scrapes;

/// The lifecycle phase of the process, as `/readyz` reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The first connection attempt to some home has not finished yet.
    Starting,
    /// The process accepts requests.
    Serving,
    /// The process is shutting down and finishing its requests in flight.
    Draining,
}

/// The state that all handlers of all workers share.
pub struct Service {
    pub region: String,
    pub instance: String,
    /// The default `pinned_region` (the region that stores all of a topic's keys) for new topics that name no region.
    pub pin_new_topics: Option<String>,
    pub store: Store,
    pub live_config: ArcSwap<LiveConfig>,
    /// The time that a request may take (`request_deadline_ms`).
    pub deadline: Duration,
    /// The metrics of verdicts.
    pub decision_metrics: Arc<DecisionMetrics>,
    /// Stores this instance's statistics in the region's home.
    pub recorder: Recorder,
    /// The metrics of denied requests and configuration reloads.
    pub edge_metrics: EdgeMetrics,
    pub metrics: Metrics,
    /// Whether `/metrics` is enabled.
    pub metrics_on: bool,
    /// Whether `/metrics` needs no authentication: authentication is off, or the admin listener serves it.
    pub metrics_open: bool,
    /// `None` if tracing is disabled.
    pub traces: Option<Traces>,
    /// The claims that wait for a key in progress (`wait_ms`).
    pub waiting: Arc<WaitingClaims>,
    /// Shares one collection of the metrics among concurrent scrapes.
    pub scrapes: Scrapes,
    /// Limits the memory of large responses that clients have not read yet.
    pub unsent: Arc<UnsentResponses>,
    pub connections: Arc<Connections>,
    /// Limits concurrent list requests.
    pub list_limit: ConcurrencyLimit,
    /// Limits concurrent lookups of single records.
    pub lookup_limit: ConcurrencyLimit,
    /// When the process began to serve.
    pub started: Instant,
    /// Set once a connection to every home has been attempted.
    pub has_started: SetOnce<()>,
    pub drain: Drain,
}

/// The arguments of [`Service::new`]. Each becomes the field of [`Service`] with the same name.
pub struct ServiceParts {
    pub region: String,
    pub instance: String,
    pub pin_new_topics: Option<String>,
    pub store: Store,
    pub live_config: ArcSwap<LiveConfig>,
    pub deadline: Duration,
    pub decision_metrics: Arc<DecisionMetrics>,
    pub recorder: Recorder,
    pub edge_metrics: EdgeMetrics,
    pub metrics: Metrics,
    pub metrics_on: bool,
    pub metrics_open: bool,
    pub traces: Option<Traces>,
    pub unsent: Arc<UnsentResponses>,
    pub connections: Arc<Connections>,
    pub waiting: Arc<WaitingClaims>,
}

/// The maximum numbers of running and of queued list requests. Lists share one connection to each home.
const LIST_LIMITS: (usize, usize) = (4, 64);
/// The maximum numbers of running and of queued lookups of single records, which are fast.
const LOOKUP_LIMITS: (usize, usize) = (32, 256);

impl Service {
    pub fn new(parts: ServiceParts) -> Self {
        let ServiceParts {
            region,
            instance,
            pin_new_topics,
            store,
            live_config,
            deadline,
            decision_metrics,
            recorder,
            edge_metrics,
            metrics,
            metrics_on,
            metrics_open,
            traces,
            unsent,
            connections,
            waiting,
        } = parts;
        Self {
            region,
            instance,
            pin_new_topics,
            store,
            live_config,
            deadline,
            decision_metrics,
            recorder,
            edge_metrics,
            metrics,
            metrics_on,
            metrics_open,
            traces,
            waiting,
            scrapes: Scrapes::default(),
            unsent,
            connections,
            list_limit: ConcurrencyLimit::new(LIST_LIMITS.0, LIST_LIMITS.1),
            lookup_limit: ConcurrencyLimit::new(LOOKUP_LIMITS.0, LOOKUP_LIMITS.1),
            started: Instant::now(),
            has_started: SetOnce::new(),
            drain: Drain::default(),
        }
    }

    /// Returns the name of a home in the API.
    pub fn home_name(&self, home: HomeId) -> String {
        self.store.table().get(home).name.clone()
    }

    /// Adds the homes that this instance's configuration lacks to `missing`, the homes that a list or total does not cover.
    pub fn with_unconfigured_homes(&self, mut missing: Vec<String>) -> Vec<String> {
        missing.extend(self.store.homes().unconfigured());
        missing
    }

    pub fn phase(&self) -> Phase {
        match (self.drain.has_begun(), self.has_started.initialized()) {
            (true, _) => Phase::Draining,
            (false, true) => Phase::Serving,
            (false, false) => Phase::Starting,
        }
    }

    /// Returns the current limits on requests.
    pub fn limits(&self) -> Limits {
        self.live_config.load().limits
    }

    /// Authenticates the caller and applies its request quota.
    pub async fn caller(&self, request: &HttpRequest) -> Result<Caller, Problem> {
        let caller = self.authenticate(request).await?;
        let kind = if request.path().starts_with("/v1/claims/") { QuotaKind::Finish } else { QuotaKind::Decide };
        admit(request, caller, kind)
    }

    /// Returns the topics that a list may show: the requested one, or all that the caller may use, sorted. `None` means all topics.
    pub fn visible_topics(&self, caller: &Caller, requested: Option<&str>) -> Result<Option<Vec<String>>, Problem> {
        if let Some(name) = requested {
            let topic = Topic::from_stored(name).map_err(|e| parameter("topic", e))?;
            caller.needs_topic(&topic)?;
            // The statistics sum all topics beyond their limit under `other`, so only a caller that may use all topics can see that sum.
            return Ok(Some(if name == OTHER_TOPICS && !caller.may_use_all() { Vec::new() } else { vec![topic.to_string()] }));
        }
        Ok((!caller.may_use_all()).then(|| self.store.topics().names_including_deleted(|topic| caller.may_use(topic))))
    }

    /// Authenticates the caller, without applying its quota.
    pub async fn authenticate(&self, request: &HttpRequest) -> Result<Caller, Problem> {
        let live_config = self.live_config.load();
        let (token, digest) = match live_config.callers.identify(request)? {
            Identified::Known(caller) => return Ok(caller),
            Identified::UnknownToken { token, digest } => (token, digest),
        };
        let issuer = live_config.issuer.clone().ok_or_else(auth::unauthenticated)?;
        // The `ArcSwap` guard must not be held while waiting for the token issuer.
        drop(live_config);
        issuer.identify(token, digest).await
    }

    /// Returns the deadline of a request that starts now.
    pub fn deadline_of(&self, request: &HttpRequest) -> Result<Instant, Problem> {
        Ok(Instant::now() + self.timeout_of(request)?)
    }

    /// Returns the configured timeout, which the caller may shorten.
    pub fn timeout_of(&self, request: &HttpRequest) -> Result<Duration, Problem> {
        Ok(self.requested_timeout_of(request)?.map_or(self.deadline, |requested| requested.min(self.deadline)))
    }

    /// Parses the `Dedup-Deadline-Ms` header, if present.
    pub fn requested_timeout_of(&self, request: &HttpRequest) -> Result<Option<Duration>, Problem> {
        const HEADER: &str = "dedup-deadline-ms";
        let Some(value) = request.headers().get(HEADER) else { return Ok(None) };
        let ms = value.to_str().ok().and_then(|v| v.trim().parse::<u64>().ok()).filter(|ms| *ms >= 1);
        let ms =
            ms.ok_or_else(|| Problem::new(Code::InvalidField, "the Dedup-Deadline-Ms header must be a positive integer (milliseconds)"))?;
        // No caller needs more than a day, and the cap keeps `Instant` arithmetic from overflowing.
        Ok(Some(Duration::from_millis(ms.min(86_400_000))))
    }

    /// Parses the topic name from a URL path and returns its policy.
    pub async fn topic(&self, caller: &Caller, name: &str) -> Result<Arc<TopicPolicy>, Problem> {
        self.policy(caller, parse_topic(name)?).await
    }

    /// Like [`Service::topic`], and also accepts `machine/<name>`, the topic as which a state machine is stored.
    pub async fn topic_or_machine(&self, caller: &Caller, name: &str) -> Result<Arc<TopicPolicy>, Problem> {
        match name.strip_prefix("machine/") {
            Some(machine) => self.policy(caller, Topic::of_machine(machine).map_err(|e| Problem::field("/topic", e))?).await,
            None => self.topic(caller, name).await,
        }
    }

    /// Checks that the caller may use a topic or machine, and returns its policy.
    pub async fn policy(&self, caller: &Caller, topic: Topic) -> Result<Arc<TopicPolicy>, Problem> {
        caller.needs_topic(&topic)?;
        let found = self.store.topics().find(&topic).await.map_err(Problem::from_rejection)?;
        found.ok_or_else(|| caller.missing_topic(&topic))
    }

    /// Like [`Service::policy`], but ignores unreachable homes, so that topics can be managed during an outage.
    pub async fn definition(&self, caller: &Caller, topic: Topic) -> Result<Arc<TopicPolicy>, Problem> {
        caller.needs_topic(&topic)?;
        let found = self.store.topics().find_definition(&topic).await.map_err(Problem::from_rejection)?;
        found.ok_or_else(|| caller.missing_topic(&topic))
    }

    /// Rejects a batch with too many items.
    pub fn check_batch(&self, items: usize) -> Result<(), Problem> {
        body::check_count(items, &self.limits())
    }

    /// Counts an item that got no verdict. Only checks and claims have a `group`.
    pub fn count_undecided(&self, topic: &Topic, home: HomeId, group: Option<&Group<'_>>, op: Op, code: Code) {
        let known = self.store.topics().known(topic).is_some();
        self.decision_metrics.count_undecided(topic, known, home, group, op, code);
    }

    /// Converts the store's error into the problem that this caller may see.
    pub fn rejection_problem(&self, caller: &Caller, topic: &Topic, rejection: Rejection) -> Problem {
        match rejection.kind {
            RejectionKind::TopicUnknown => caller.missing_topic(topic),
            _ => Problem::from_rejection(rejection),
        }
    }

    /// Names the key's home in a `home-unavailable` problem. If several homes share the key's prefix, the caller cannot tell which.
    pub fn add_home_name(&self, mut problem: Problem, home: HomeId) -> Problem {
        if problem.code != Code::HomeUnavailable {
            return problem;
        }
        let name = self.home_name(home);
        problem.detail = format!("the key's home, {name}, is unreachable or suspended (see GET /v1/regions); retry when it has recovered");
        problem.with("home_region", name)
    }
}

/// Applies an authenticated caller's request quota. Also attaches the caller to the request, so that the log of a denial can name it.
pub fn admit(request: &HttpRequest, caller: Caller, kind: QuotaKind) -> Result<Caller, Problem> {
    request.extensions_mut().insert(caller.clone());
    caller.charge_request(kind)?;
    Ok(caller)
}

/// Parses the topic of a path.
pub fn parse_topic(name: &str) -> Result<Topic, Problem> {
    if name == OTHER_TOPICS {
        return Err(Problem::field(
            "/topic",
            format_args!("must not be {OTHER_TOPICS:?}, which is reserved as the metric label for topics beyond topics_max"),
        ));
    }
    Topic::parse(name).map_err(|e| Problem::field("/topic", e))
}
