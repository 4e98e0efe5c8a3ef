//! Counts the events applied to state machines, by home and verdict. A machine is stored as a topic, so it counts towards
//! `telemetry.topics_max`, the limit on topics with their own label.

use std::array;

use dedup_core::{EventVerdict, HomeId, Topic};
use dedup_store::{EventDecision, Rejection};
use opentelemetry::KeyValue;
use opentelemetry::metrics::BoundCounter;

use super::{DecisionMetrics, OTHER_TOPICS, Series, TopicMetrics};
use crate::http::problem::Problem;
use crate::stats::failures::EVENT;

const VERDICTS: usize = EventVerdict::ALL.len();
/// The index for responses that were repeated for a retry with the same request id.
const REPLAYED: usize = VERDICTS;
/// The index for events that got no verdict (503).
const UNDECIDED: usize = VERDICTS + 1;

/// The counters of one machine and home: one for each verdict, then [`REPLAYED`] and [`UNDECIDED`].
pub(super) type EventCounts = [Series; VERDICTS + 2];

fn verdict_label(index: usize) -> &'static str {
    match index {
        REPLAYED => "replayed",
        UNDECIDED => "undecided",
        verdict => EventVerdict::ALL[verdict].as_str(),
    }
}

impl DecisionMetrics {
    /// Counts a machine's events by home and result. Invalid requests are not counted.
    pub fn count_events<'a>(&self, machine: &Topic, results: impl Iterator<Item = (HomeId, &'a Result<EventDecision, Rejection>)>) {
        let cells = self.cells(machine);
        for (home, result) in results {
            let index = match result {
                Err(rejection) if rejection.kind.is_invalid_request() => continue,
                Err(rejection) => {
                    self.failures.add(machine, EVENT, Problem::from_rejection(*rejection).code);
                    UNDECIDED
                }
                Ok(event) if event.replayed => REPLAYED,
                Ok(event) => event.verdict as usize,
            };
            self.event_counts(machine, &cells, home)[index].add(1, || self.event_series(machine, &cells, home, index));
        }
    }

    /// Returns the counts of a machine and home. Their series all start at 0 together, so that a rate misses nothing.
    pub(super) fn event_counts<'a>(&self, machine: &Topic, cells: &'a TopicMetrics, home: HomeId) -> &'a EventCounts {
        cells.events[usize::from(home.0)].get_or_init(|| {
            let counts: EventCounts = array::from_fn(|_| Series::default());
            counts.iter().enumerate().for_each(|(index, count)| count.add(0, || self.event_series(machine, cells, home, index)));
            Box::new(counts)
        })
    }

    fn event_series(&self, machine: &Topic, cells: &TopicMetrics, home: HomeId, index: usize) -> BoundCounter<u64> {
        // A machine beyond `topics_max` shares the counters labelled `other`.
        let name = machine.machine().filter(|_| *cells.label == *machine.as_str()).unwrap_or(OTHER_TOPICS);
        let home = KeyValue::new("home_region", self.homes.get(home).name.clone());
        let [machine, region] = [KeyValue::new("machine", name.to_owned()), KeyValue::new("region", self.region.clone())];
        self.instruments.events.bind(&[home, machine, region, KeyValue::new("verdict", verdict_label(index))])
    }
}
