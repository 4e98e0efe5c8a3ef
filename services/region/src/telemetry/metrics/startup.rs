//! Creates the metric series of existing topics at 0 during startup, because Prometheus's `rate()` misses whatever a series has counted
//! before its first scrape.

use std::sync::Arc;

use dedup_core::{HomeId, TopicPolicy};

use super::DecisionMetrics;

impl DecisionMetrics {
    /// Creates the series of each topic in each home that can have its keys. Does nothing if these pairs exceed half of
    /// `telemetry.topics_max`, so that idle topics do not use up the labels that active ones need.
    pub fn start_at_zero(&self, topics: &[Arc<TopicPolicy>]) {
        let pairs: Vec<(&TopicPolicy, HomeId)> =
            topics.iter().flat_map(|policy| self.possible_homes(policy).into_iter().map(|home| (&**policy, home))).collect();
        if pairs.len() > self.topics_max / 2 {
            return;
        }
        for (policy, home) in pairs {
            let cells = self.cells(&policy.topic);
            if policy.topic.machine().is_some() {
                self.event_counts(&policy.topic, &cells, home);
            } else {
                self.home(&cells, home);
            }
        }
    }

    fn possible_homes(&self, policy: &TopicPolicy) -> Vec<HomeId> {
        match &policy.policies.pinned_region {
            Some(prefix) => self.homes.homes_of(prefix).unwrap_or_default().to_vec(),
            None => self.homes.iter().map(|(home, _)| home).collect(),
        }
    }
}
