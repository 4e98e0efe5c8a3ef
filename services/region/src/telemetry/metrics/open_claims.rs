//! Gauges of the open claims in the region's homes, by topic, so that an alert can reach the team that owns the topic.

use std::cmp::Reverse;

use dedup_store::ClaimCounts;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;

use super::gauges::{non_negative, seconds};
use super::{GaugeSources, OTHER_TOPICS};

/// Registers `dedup_open_claims` and `dedup_open_claim_age_seconds`.
pub fn watch(meter: &Meter, sources: &GaugeSources) {
    let of_counts = sources.clone();
    meter
        .u64_observable_gauge("dedup_open_claims")
        .with_description(
            "Open claims in a home database of this region, by topic and state: in_progress (lease active), lapsed (lease expired), \
             in_doubt (held after a failure or an expired lease) or exhausted (no attempts left). It counts about 10,000 per topic at \
             most, and omits topics without any. The topic other is always present, and sums those beyond telemetry.topics_max; \
             aggregate instances with max",
        )
        .with_callback(move |observer| {
            each_topic(&of_counts, |ClaimCounts { in_progress, lapsed, in_doubt, exhausted, .. }, labels| {
                for (state, count) in [("in_progress", in_progress), ("lapsed", lapsed), ("in_doubt", in_doubt), ("exhausted", exhausted)] {
                    observer.observe(non_negative(count), &[labels, &[KeyValue::new("state", state)]].concat());
                }
            });
        })
        .build();
    let of_ages = sources.clone();
    meter
        .f64_observable_gauge("dedup_open_claim_age_seconds")
        .with_unit("s")
        .with_description("Age of each topic's oldest open claim in a home database of this region; aggregate with max")
        .with_callback(move |observer| each_topic(&of_ages, |counts, labels| observer.observe(seconds(counts.oldest_ms), labels)))
        .build();
}

/// Calls `observe` with the counts and labels of each home and topic.
fn each_topic(sources: &GaugeSources, mut observe: impl FnMut(ClaimCounts, &[KeyValue])) {
    for (home, figures) in sources.figures.claims() {
        let mut topics = figures.claims_by_topic;
        // Topics with keys in doubt or exhausted get their own label first, because those keys may need an operator.
        topics.sort_by_cached_key(|(topic, counts)| (Reverse(counts.in_doubt + counts.exhausted > 0), topic.clone()));
        let mut others = ClaimCounts::default();
        for (_, counts) in topics.drain(sources.topics_max.min(topics.len())..) {
            others.in_progress += counts.in_progress;
            others.lapsed += counts.lapsed;
            others.in_doubt += counts.in_doubt;
            others.exhausted += counts.exhausted;
            others.oldest_ms = others.oldest_ms.max(counts.oldest_ms);
        }
        for (topic, counts) in topics.into_iter().chain([(OTHER_TOPICS.to_owned(), others)]) {
            let labels = [("region", sources.region.clone()), ("home_region", home.clone()), ("topic", topic)];
            observe(counts, &labels.map(|(name, value)| KeyValue::new(name, value)));
        }
    }
}
