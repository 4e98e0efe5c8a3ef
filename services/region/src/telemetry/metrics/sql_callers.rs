//! Reports the verdicts of SQL callers. These call the functions in a home database directly, so only that database can count them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, PoisonError};

use dedup_store::SqlVerdicts;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;

use super::GaugeSources;

/// Registers `dedup_sql_decisions_total`.
pub fn watch(meter: &Meter, sources: &GaugeSources) {
    let GaugeSources { region, figures, topics_max, .. } = sources.clone();
    let totals = Mutex::new(HashMap::<_, Total>::new());
    meter
        .u64_observable_counter("dedup_sql_decisions")
        .with_description(
            "Verdicts returned to SQL callers of a home database in this region, even if they roll back, for its first 300 topics. \
             A Postgres crash can lose up to 32 per topic and verdict. Every instance of the region reports the same calls, so take \
             the rate, then aggregate with max",
        )
        .with_callback(move |observer| {
            let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
            for (home, statistics) in figures.homes() {
                for ((topic, verdict), count) in by_label(&statistics.sql_verdicts, topics_max) {
                    let labels = [("region", region.as_str()), ("home_region", &home), ("topic", topic), ("verdict", verdict)];
                    let total = totals.entry((home.clone(), topic.to_owned(), verdict)).or_default().update(count);
                    observer.observe(total, &labels.map(|(name, value)| KeyValue::new(name, value.to_owned())));
                }
            }
        })
        .build();
}

/// A count that never decreases. The database's count can drop after a failover, which Prometheus would read as a reset and a huge rate.
#[derive(Default)]
struct Total {
    last: i64,
    sum: u64,
}

impl Total {
    fn update(&mut self, count: i64) -> u64 {
        self.sum += u64::try_from(count - std::mem::replace(&mut self.last, count)).unwrap_or(0);
        self.sum
    }
}

/// Sums the counts by topic label and verdict. A topic never moves in or out of `other`, which would look like a counter reset.
fn by_label(all: &[SqlVerdicts], topics_max: usize) -> BTreeMap<(&str, &'static str), i64> {
    let mut sums = BTreeMap::new();
    for (index, counts) in all.iter().enumerate() {
        let label = match counts.topic.as_deref().filter(|_| index < topics_max) {
            Some(_) if counts.deleted => continue,
            // Reported even at 0, because otherwise rate() would miss a topic's first calls.
            Some(topic) => topic,
            // The database counts all topics after its 300th together, without a name. Those and the topics beyond this instance's
            // `topics_max` share the label `other`.
            None if counts.first + counts.duplicate == 0 => continue,
            None => "other",
        };
        *sums.entry((label, "first")).or_default() += counts.first;
        *sums.entry((label, "duplicate")).or_default() += counts.duplicate;
    }
    sums
}
