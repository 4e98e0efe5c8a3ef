//! Trace sampling and span export.
//!
//! Sampling is decided before any span exists, so an untraced request costs one header lookup and a random number. The sampling flag of a
//! caller's `traceparent` is respected. All traces share a limit per second, so that no caller can overload the service or the collector.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{SpanKind, TraceContextExt, Tracer, TracerProvider};
use opentelemetry::{Context, KeyValue, global};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider};

use crate::config::TelemetryConfig;
use crate::metrics::Identity;

/// The size of the export queue. Further spans are dropped.
const QUEUED_SPANS_MAX: usize = 4096;
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The process's tracer. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Traces {
    inner: Arc<Inner>,
}

struct Inner {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    ratio: f64,
    per_second_max: u32,
    base: Instant,
    /// The rate limiter: the current second since `base` in the upper 32 bits, and the number of traces begun in it in the lower.
    second: AtomicU64,
}

impl Traces {
    /// Starts exporting spans, including those of other crates that use the global tracer. Returns `None` if tracing is not configured.
    ///
    /// # Errors
    /// The exporter cannot be built.
    pub fn start(identity: Identity<'_>, config: &TelemetryConfig) -> Result<Option<Self>, opentelemetry_otlp::ExporterBuildError> {
        let Some((otlp, to)) = config.otlp.as_ref().and_then(|otlp| Some((otlp, otlp.traces.as_ref()?))) else { return Ok(None) };
        let exporter = SpanExporter::builder().with_http().with_endpoint(&to.url).with_timeout(to.timeout).build();
        let Some(exporter) = to.accept(exporter)? else { return Ok(None) };
        let batches = BatchConfigBuilder::default().with_max_queue_size(QUEUED_SPANS_MAX).with_scheduled_delay(EXPORT_INTERVAL).build();
        let provider = SdkTracerProvider::builder()
            .with_span_processor(BatchSpanProcessor::builder(exporter).with_batch_config(batches).build())
            // Sampling is decided before a span is created.
            .with_sampler(Sampler::AlwaysOn)
            .with_resource(identity.resource(config))
            .build();
        global::set_tracer_provider(provider.clone());
        let tracer = provider.tracer("dedup");
        let inner = Inner {
            provider,
            tracer,
            ratio: otlp.trace_ratio,
            per_second_max: otlp.traces_per_second_max,
            base: Instant::now(),
            second: AtomicU64::new(0),
        };
        Ok(Some(Self { inner: Arc::new(inner) }))
    }

    /// Starts a request's span if it is sampled, and returns the context for its work.
    pub fn begin(&self, headers: &dyn Extractor, name: &'static str) -> Option<Context> {
        let parent = headers.get("traceparent").map(|_| TraceContextPropagator::new().extract_with_context(&Context::new(), headers));
        let parent = parent.filter(|cx| cx.span().span_context().is_valid());
        let wanted = match &parent {
            Some(cx) => cx.span().span_context().is_sampled(),
            None => self.inner.ratio > 0.0 && rand::random::<f64>() < self.inner.ratio,
        };
        if !wanted || !self.inner.is_within_rate_limit() {
            return None;
        }
        let parent = parent.unwrap_or_default();
        let span = self.inner.tracer.span_builder(name).with_kind(SpanKind::Server).start_with_context(&self.inner.tracer, &parent);
        Some(parent.with_span(span))
    }

    /// Exports the queued spans and stops, taking at most `within`. Later spans are dropped.
    pub fn shutdown(&self, within: Duration) {
        // An unreachable collector must not change the exit code.
        if let Err(error) = self.inner.provider.shutdown_with_timeout(within) {
            tracing::warn!(error = %error, "failed to export the remaining spans");
        }
    }
}

impl Inner {
    fn is_within_rate_limit(&self) -> bool {
        let now = self.base.elapsed().as_secs() << 32;
        let begun = |old: u64| if old & !0xffff_ffff == now { old + 1 } else { now + 1 };
        let counted = self.second.try_update(Ordering::Relaxed, Ordering::Relaxed, |old| Some(begun(old)));
        let in_this_second = counted.map_or(0, |old| begun(old) & 0xffff_ffff);
        in_this_second <= u64::from(self.per_second_max)
    }
}

/// Returns the `traceparent` header that continues this context's trace.
pub fn traceparent(cx: &Context) -> Option<String> {
    struct TraceparentHeader(Option<String>);
    impl Injector for TraceparentHeader {
        fn set(&mut self, key: &str, value: String) {
            if key == "traceparent" {
                self.0 = Some(value);
            }
        }
    }
    let mut header = TraceparentHeader(None);
    TraceContextPropagator::new().inject_context(cx, &mut header);
    header.0
}

/// Sets attributes on the current context's span.
pub fn set_attributes(attributes: impl IntoIterator<Item = KeyValue>) {
    Context::map_current(|cx| attributes.into_iter().for_each(|attribute| cx.span().set_attribute(attribute)));
}

/// Whether the current context belongs to a traced request.
pub fn is_traced() -> bool {
    Context::map_current(|cx| cx.has_active_span() && cx.span().span_context().is_sampled())
}
