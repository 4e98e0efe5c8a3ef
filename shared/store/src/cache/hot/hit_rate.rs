//! Skips Redis lookups while they rarely hit.

use std::sync::atomic::{AtomicU32, Ordering};

/// The recent hit rate. When nearly all keys are new, a lookup only adds a round trip before the call to the home.
/// Reads are then sampled, to detect when the rate recovers.
#[derive(Default)]
pub struct HitRate {
    lookups: AtomicU32,
    hits: AtomicU32,
    skipped: AtomicU32,
}

/// Lookups needed before the estimate is used.
const SAMPLES_MIN: u32 = 1024;
/// Both counts are halved at this many lookups.
const DECAY_AT: u32 = 8192;
/// The break-even point. A call to the home takes as long as several lookups, and costs Postgres far more than they cost Redis.
const LOOKUPS_PER_HIT_MAX: u32 = 64;
/// Below the break-even point, one in this many calls still reads.
const SAMPLE_EVERY: u32 = 16;

impl HitRate {
    /// Whether the next call should read from Redis.
    pub fn should_read(&self) -> bool {
        let lookups = self.lookups.load(Ordering::Relaxed);
        lookups < SAMPLES_MIN
            || self.hits.load(Ordering::Relaxed).saturating_mul(LOOKUPS_PER_HIT_MAX) >= lookups
            || self.skipped.fetch_add(1, Ordering::Relaxed) % SAMPLE_EVERY == SAMPLE_EVERY - 1
    }

    /// Counts the digests looked up and found. Concurrent updates may be lost, which is acceptable for an estimate.
    pub fn record(&self, lookups: usize, hits: usize) {
        let add = |to: &AtomicU32, n: usize| to.fetch_add(u32::try_from(n).unwrap_or(DECAY_AT), Ordering::Relaxed);
        add(&self.hits, hits);
        if add(&self.lookups, lookups) >= DECAY_AT {
            self.lookups.store(self.lookups.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
            self.hits.store(self.hits.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_reads(hit_rate: &HitRate, calls: usize) -> usize {
        (0..calls).filter(|_| hit_rate.should_read()).count()
    }

    #[test]
    fn reads_are_sampled_until_hits_resume() {
        let hit_rate = HitRate::default();
        hit_rate.record(1000, 0);
        assert_eq!(count_reads(&hit_rate, 100), 100, "too few samples");
        hit_rate.record(7000, 0);
        assert_eq!(count_reads(&hit_rate, 160), 10);
        // Duplicates start to arrive, and the sampled reads hit.
        for _ in 0..16 * 150 {
            if hit_rate.should_read() {
                hit_rate.record(1, 1);
            }
        }
        assert_eq!(count_reads(&hit_rate, 100), 100);
    }

    #[test]
    fn a_low_hit_rate_suffices_and_old_hits_decay() {
        let hit_rate = HitRate::default();
        (0..100).for_each(|_| hit_rate.record(100, 2));
        assert_eq!(count_reads(&hit_rate, 100), 100);
        (0..400).for_each(|_| hit_rate.record(100, 0));
        assert!(count_reads(&hit_rate, 160) < 20, "the hits have decayed");
    }
}
