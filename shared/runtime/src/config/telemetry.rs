//! `[telemetry]`: the export of metrics and traces.

use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use super::Environment;
use super::check::Checker;
use super::effective::without_user;
use super::otel::Variables;

/// `[telemetry]`: the export of metrics and traces.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TelemetryConfig {
    /// `prometheus`: serve `/metrics`. Default true.
    pub prometheus: bool,
    /// `topics_max`: topics that get a metric label of their own, 1..=100,000; later ones share one. Default 300.
    pub topics_max: usize,
    /// `otlp_endpoint`: a collector to push to; `None` (default) = nothing is pushed.
    #[serde(flatten)]
    pub otlp: Option<OtlpConfig>,
    /// Resource attributes from the environment. Later ones replace earlier ones and the defaults.
    #[serde(skip)]
    pub resource: Vec<(String, String)>,
    /// Problems with `OTEL_*` variables, to be logged at startup.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl TelemetryConfig {
    /// Returns the settings of a program without a configuration file.
    #[must_use]
    pub fn from_environment(env: &Environment) -> Self {
        RawTelemetry::default().check(&|name| env.get(name), &mut Checker::default())
    }
}

/// Where metrics or traces are exported to.
#[derive(Clone, Debug, PartialEq)]
pub struct Destination {
    /// The full URL.
    pub url: String,
    /// Limit for one export.
    pub timeout: Duration,
    /// The URL is from an `OTEL_*` variable, which may be meant for other programs.
    pub is_inherited: bool,
}

impl Destination {
    /// Passes on an exporter's error, unless the URL is from an `OTEL_*` variable and so must not prevent startup.
    pub(crate) fn accept<T, E: std::fmt::Display>(&self, exporter: Result<T, E>) -> Result<Option<T>, E> {
        match exporter {
            Err(error) if self.is_inherited => {
                tracing::warn!(%error, "cannot export to the endpoint in the OTEL_* variables; check the CA certificates");
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

/// The export to a collector, with OTLP over HTTP.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OtlpConfig {
    /// `otlp_endpoint`: base URL; `/v1/metrics` and `/v1/traces` are added.
    #[serde(rename = "otlp_endpoint", serialize_with = "without_user")]
    pub endpoint: String,
    /// `otlp_metrics`: push metrics. Default true.
    #[serde(rename = "otlp_metrics", serialize_with = "is_set")]
    pub metrics: Option<Destination>,
    /// `otlp_interval_ms`: how often metrics are pushed, 1,000..=600,000. Default 15,000.
    #[serde(rename = "otlp_interval_ms", serialize_with = "millis")]
    pub interval: Duration,
    /// `otlp_traces`: push traces. Default true.
    #[serde(rename = "otlp_traces", serialize_with = "is_set")]
    pub traces: Option<Destination>,
    /// `trace_ratio`: share of the requests without a caller's `traceparent` that are traced, 0..=1. Default 0.
    pub trace_ratio: f64,
    /// `traces_per_second_max`: traced requests per second, including those that callers have sampled, 1..=10,000. Default 50.
    pub traces_per_second_max: u32,
}

fn is_set<S: Serializer>(destination: &Option<Destination>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(destination.is_some())
}

fn millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).serialize(serializer)
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawTelemetry {
    prometheus: Option<bool>,
    topics_max: Option<i64>,
    otlp_endpoint: Option<String>,
    otlp_metrics: Option<bool>,
    otlp_interval_ms: Option<i64>,
    otlp_traces: Option<bool>,
    trace_ratio: Option<f64>,
    traces_per_second_max: Option<i64>,
}

impl RawTelemetry {
    pub fn check(self, env: &impl Fn(&str) -> Option<String>, check: &mut Checker) -> TelemetryConfig {
        let mut otel = Variables::new(env);
        let trace_ratio = self.trace_ratio.or_else(|| otel.trace_ratio()).unwrap_or(0.0);
        if !(0.0..=1.0).contains(&trace_ratio) {
            check.error("telemetry.trace_ratio", format!("{trace_ratio} is out of range; must be between 0.0 and 1.0"));
        }
        let interval_ms = self.otlp_interval_ms.or_else(|| otel.number("OTEL_METRIC_EXPORT_INTERVAL", 1_000..=600_000));
        let interval_ms: u64 = check.number("telemetry.otlp_interval_ms", interval_ms, 15_000, 1_000..=600_000);
        let traces_per_second_max = check.number("telemetry.traces_per_second_max", self.traces_per_second_max, 50, 1..=10_000);
        let endpoint = self.otlp_endpoint.as_deref();
        if endpoint.is_some_and(|endpoint| !["http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme))) {
            // The value is not quoted, because it may contain a password.
            check.error("telemetry.otlp_endpoint", "must be an HTTP or HTTPS URL, such as http://127.0.0.1:4318");
        }
        let metrics = otel.destination("metrics", endpoint, self.otlp_metrics);
        let traces = otel.destination("traces", endpoint, self.otlp_traces);
        let exported = metrics.as_ref().or(traces.as_ref()).map(|to| to.url.trim_end_matches("/v1/metrics").trim_end_matches("/v1/traces"));
        let endpoint = endpoint.or(exported).map(|endpoint| endpoint.trim_end_matches('/').to_owned());
        let interval = Duration::from_millis(interval_ms);
        TelemetryConfig {
            prometheus: self.prometheus.unwrap_or(true),
            topics_max: check.number("telemetry.topics_max", self.topics_max, 300, 1..=100_000),
            otlp: endpoint.map(|endpoint| OtlpConfig { endpoint, metrics, interval, traces, trace_ratio, traces_per_second_max }),
            resource: otel.resource(),
            warnings: otel.warnings,
        }
    }
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self { prometheus: true, topics_max: 300, otlp: None, resource: Vec::new(), warnings: Vec::new() }
    }
}
