//! Counts of checks and claims by result.

use std::array;
use std::iter::Sum;
use std::ops::{AddAssign, Index, Sub};

use dedup_core::{Tier, Verdict};
use serde::{Deserialize, Serialize};

const HOUR: u32 = 3_600;
const DAY: u32 = 24 * HOUR;

/// The upper bounds of the histogram of duplicates by age: the windows that users commonly choose. A last bucket has the older ones. The
/// counts are stored by position, so the bounds never change.
pub const AGE_BOUNDS_SECONDS: [u32; 16] =
    [1, 10, 60, 300, 900, HOUR, 6 * HOUR, 12 * HOUR, DAY, 2 * DAY, 3 * DAY, 7 * DAY, 14 * DAY, 30 * DAY, 90 * DAY, 365 * DAY];

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statistic {
    /// Requests that got this verdict.
    Verdict(Verdict),
    /// Retries that got their original verdict again.
    Replayed,
    /// Requests that got no verdict.
    Undecided,
    /// The duplicates that this tier found, not counting requests through the SQL functions.
    DuplicateIn(Tier),
}

impl Statistic {
    /// The number of statistics.
    pub const COUNT: usize = 13;
    /// The number of statistics that count a request's result. They come first, and each request adds to exactly one.
    pub const RESULTS: usize = 9;

    /// Returns the position in [`Counts`]. Positions are stored, so they never change.
    pub const fn position(self) -> usize {
        match self {
            Self::Verdict(Verdict::First) => 0,
            Self::Verdict(Verdict::Duplicate) => 1,
            Self::Verdict(Verdict::InProgress) => 2,
            Self::Verdict(Verdict::Mismatch) => 3,
            Self::Verdict(Verdict::OutsideWindow) => 4,
            Self::Verdict(Verdict::Exhausted) => 5,
            Self::Verdict(Verdict::InDoubt) => 6,
            Self::Replayed => 7,
            Self::Undecided => 8,
            Self::DuplicateIn(Tier::Local) => 9,
            Self::DuplicateIn(Tier::Hot) => 10,
            Self::DuplicateIn(Tier::Warm) => 11,
            Self::DuplicateIn(Tier::Cold) => 12,
        }
    }
}

/// A value for each [`Statistic`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts(pub [u64; Statistic::COUNT]);

impl Counts {
    /// Returns the number of checks and claims.
    pub fn requests(&self) -> u64 {
        self.0[..Statistic::RESULTS].iter().sum()
    }

    /// Returns how many of them got this verdict.
    pub fn of(&self, verdict: Verdict) -> u64 {
        self[Statistic::Verdict(verdict)]
    }

    /// Returns `duplicate / (first + duplicate)`, unless both are 0.
    pub fn duplicate_rate(&self) -> Option<f64> {
        let (first, duplicate) = (self.of(Verdict::First), self.of(Verdict::Duplicate));
        (first + duplicate > 0).then(|| duplicate as f64 / (first + duplicate) as f64)
    }
}

impl Index<Statistic> for Counts {
    type Output = u64;

    fn index(&self, statistic: Statistic) -> &u64 {
        &self.0[statistic.position()]
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(array::from_fn(|at| self.0[at].saturating_sub(other.0[at])))
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        let mut sum = Self::default();
        all.for_each(|counts| sum += counts);
        sum
    }
}
