//! The ages of a topic's duplicates in all regions: how long after its key's first request each arrived. They show which window would have
//! been long enough.

use std::time::Instant;

use dedup_store::AGE_BOUNDS_SECONDS;
use futures_util::future::{join_all, try_join};

use super::DAY_MINUTES;
use super::regions::{Region, by_region};
use crate::service::Service;

/// The duplicates of the past day.
#[derive(Default)]
pub struct DuplicateAges {
    /// All duplicates, including those without a recorded age.
    pub duplicates: u64,
    /// A histogram with the bounds `AGE_BOUNDS_SECONDS`, and a last bucket for greater ages.
    by_age: [u64; AGE_BOUNDS_SECONDS.len() + 1],
    /// Why the duplicates of some regions are unknown.
    pub unknown: Vec<String>,
    /// Whether an instance has crashed or lost its connection before it reported its last duplicates.
    pub has_gap: bool,
}

impl DuplicateAges {
    pub async fn read(service: &Service, topic: &str, deadline: Instant) -> Self {
        let (table, homes) = (service.store.table(), service.store.homes());
        let read = async |(id, _)| {
            try_join(homes.stats(id, &[DAY_MINUTES], deadline), homes.duplicate_ages(id, topic, DAY_MINUTES, deadline)).await.ok()
        };
        let stored = join_all(table.iter().map(read)).await;
        let regions: Vec<Region<'_, 1>> = by_region(service, stored.iter().map(|home| home.as_ref().map(|(stats, _)| stats)), Some(&[]));
        let mut sum = Self {
            unknown: regions.iter().filter_map(|region| Some(format!("{}: {}", region.name, region.unknown?))).collect(),
            has_gap: regions.iter().any(|region| region.has_gap(0)),
            ..Self::default()
        };
        for (_, ages) in stored.iter().flatten() {
            sum.duplicates += ages.duplicates;
            sum.by_age.iter_mut().zip(&ages.by_age).for_each(|(sum, count)| *sum += count);
        }
        sum
    }

    /// Returns how many duplicates have no recorded age, such as those of applications that call a home's SQL functions directly.
    pub fn unmeasured(&self) -> u64 {
        self.duplicates.saturating_sub(self.by_age.iter().sum())
    }

    /// Returns each common window in ms, shortest first, with the number of duplicates that arrived after it.
    pub fn missed_by_window(&self) -> impl Iterator<Item = (i64, u64)> {
        AGE_BOUNDS_SECONDS.iter().enumerate().map(|(index, seconds)| (i64::from(*seconds) * 1000, self.by_age[index + 1..].iter().sum()))
    }
}
