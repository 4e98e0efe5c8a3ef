//! The ages of a topic's duplicates in all regions: how long after its key's first request each arrived.

use std::time::Instant;

use dedup_store::{AGE_BOUNDS_SECONDS, Store};
use futures_util::future::join_all;

use super::DAY_MINUTES;

/// The duplicates of the past day.
#[derive(Default)]
pub struct Ages {
    /// All duplicates, including those without a recorded age.
    pub duplicates: u64,
    by_age: [u64; AGE_BOUNDS_SECONDS.len() + 1],
    /// The homes that did not respond.
    pub incomplete: Vec<String>,
}

impl Ages {
    pub async fn read(store: &Store, topic: &str, deadline: Instant) -> Self {
        let homes = join_all(store.table().iter().map(|(id, _)| store.homes().duplicate_ages(id, topic, DAY_MINUTES, deadline))).await;
        let mut sum = Self::default();
        for ((_, home), stored) in store.table().iter().zip(homes) {
            let Ok(stored) = stored else {
                sum.incomplete.push(home.name.clone());
                continue;
            };
            sum.duplicates += stored.duplicates;
            sum.by_age.iter_mut().zip(stored.by_age).for_each(|(sum, count)| *sum += count);
        }
        sum
    }

    /// Returns how many duplicates have no recorded age, such as those of SQL callers.
    pub fn unmeasured(&self) -> u64 {
        self.duplicates.saturating_sub(self.by_age.iter().sum())
    }

    /// Returns each common window in ms, shortest first, with the number of duplicates that arrived after it.
    pub fn missed_by_window(&self) -> impl Iterator<Item = (i64, u64)> {
        AGE_BOUNDS_SECONDS.iter().enumerate().map(|(index, seconds)| (i64::from(*seconds) * 1000, self.by_age[index + 1..].iter().sum()))
    }
}
