//! An upper bound of a home's clock, kept from its replies.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// home time ≤ (home time in a reply) + (time since that request was *sent*). No wall clock of this machine takes part, and time that the machine
/// was suspended for, in which monotonic clocks stand still, counts.
pub struct HomeClock {
    base: Instant,
    /// Milliseconds since the machine started, with those suspended.
    up_ms: fn() -> i64,
    /// Home milliseconds minus `up_ms`; `i64::MIN` until the first reply.
    offset: AtomicI64,
    /// `up_ms` when `offset` was set.
    set_at: AtomicI64,
    /// Latest home time that any reply showed.
    highest: AtomicI64,
    /// `up_ms` minus milliseconds since `base`, which changes by suspensions only: when last looked at; before that; and when the change was seen, ms
    /// since `base`.
    ahead: [AtomicI64; 3],
}

/// After this long even a looser bound replaces the old one, so that a step of the home's clock is followed.
const FRESH_MS: i64 = 1000;
/// Without a reply for so long there is no bound: the home strikes a process off the list of those whose caches count when it has not been heard of
/// for twice that (`dedup.feeds_v1`).
const UNHEARD_MS: i64 = 12 * 3_600_000;

/// Readings of the two clocks, one after another, may differ by so much, ms.
const JITTER_MS: i64 = 10;

fn up_ms() -> i64 {
    let t = clock_gettime(ClockId::Boottime);
    t.tv_sec * 1000 + t.tv_nsec / 1_000_000
}

impl HomeClock {
    pub fn new() -> Self {
        Self::beside(up_ms)
    }

    fn beside(up_ms: fn() -> i64) -> Self {
        let ahead = up_ms();
        Self {
            base: Instant::now(),
            up_ms,
            offset: AtomicI64::new(i64::MIN),
            set_at: AtomicI64::new(0),
            highest: AtomicI64::new(i64::MIN),
            ahead: [AtomicI64::new(ahead), AtomicI64::new(ahead), AtomicI64::new(0)],
        }
    }

    fn since_base(&self, at: Instant) -> i64 {
        i64::try_from(at.saturating_duration_since(self.base).as_millis()).unwrap_or(i64::MAX / 4)
    }

    /// When a request was sent, by `up_ms`, or earlier: one of before a suspension was seen may be of before it.
    fn when_sent(&self, sent: Instant) -> i64 {
        let (up, [last, before, seen]) = ((self.up_ms)(), &self.ahead);
        let now = self.since_base(Instant::now());
        if up - now > last.load(Ordering::Relaxed) + JITTER_MS {
            before.store(last.load(Ordering::Relaxed), Ordering::Relaxed);
            last.store(up - now, Ordering::Relaxed);
            seen.store(now, Ordering::Relaxed);
        }
        let sent = self.since_base(sent);
        sent + if sent > seen.load(Ordering::Relaxed) { last } else { before }.load(Ordering::Relaxed)
    }

    /// Takes the home time of a reply to a request sent at `sent`.
    pub fn observe(&self, home_ms: i64, sent: Instant) {
        self.highest.fetch_max(home_ms, Ordering::Relaxed);
        let offset = home_ms - self.when_sent(sent);
        let now = (self.up_ms)();
        let old = self.offset.load(Ordering::Relaxed);
        // A bound below a time the home has already shown is wrong: its clock stepped forward.
        let contradicted = old != i64::MIN && old + now + 3 < home_ms;
        if offset <= old || old == i64::MIN || contradicted || now - self.set_at.load(Ordering::Relaxed) > FRESH_MS {
            self.offset.store(offset, Ordering::Relaxed);
            self.set_at.store(now, Ordering::Relaxed);
        }
    }

    /// Home time is at most this; `None` before the first reply.
    pub fn bound_ms(&self) -> Option<i64> {
        let offset = self.offset.load(Ordering::Relaxed);
        // Three times something was cut to whole milliseconds: so much may be missing.
        (offset != i64::MIN).then(|| offset + (self.up_ms)() + 3)
    }

    /// The same for what caches hold, but never lower than it was: what was once past its window has been given to others since, perhaps, and
    /// does not count again when the home's clock is set back. `None` also where the home has not been heard of for long.
    pub fn cache_bound_ms(&self) -> Option<i64> {
        let heard = (self.up_ms)() - self.set_at.load(Ordering::Relaxed) < UNHEARD_MS;
        self.bound_ms().filter(|_| heard).map(|bound| bound.max(self.highest.load(Ordering::Relaxed)))
    }

    /// Home time after which a call that may take `left` must do nothing.
    pub fn not_after_ms(&self, left: Duration) -> i64 {
        let left = i64::try_from(left.as_millis()).unwrap_or(i64::MAX / 4);
        self.bound_ms().map_or(i64::MAX, |now| now + left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_never_below_home_time() {
        let began = Instant::now();
        let clock = HomeClock::new();
        assert_eq!(clock.bound_ms(), None);
        assert_eq!(clock.not_after_ms(Duration::from_secs(1)), i64::MAX);
        let sent = Instant::now();
        clock.observe(1_000_000, sent);
        let bound = clock.bound_ms().expect("learnt");
        let margin_ms = || i64::try_from(began.elapsed().as_millis()).expect("short") + 5;
        assert!((1_000_000..1_000_000 + margin_ms()).contains(&bound), "{bound}");
        // A reply that took long bounds more loosely and does not replace a fresh one; a home clock that stepped does.
        std::thread::sleep(Duration::from_millis(30));
        clock.observe(1_000_010, sent);
        assert!(clock.bound_ms().expect("learnt") < 1_000_000 + margin_ms());
        clock.observe(1_005_000, sent);
        assert!(clock.bound_ms().expect("learnt") >= 1_005_000, "a step forward is followed at once");
        clock.observe(900_000, sent);
        assert!(clock.bound_ms().expect("learnt") < 900_000 + margin_ms());
        assert!(clock.cache_bound_ms().expect("learnt") >= 1_005_000, "what was past stays past");
    }
    /// As if the machine had been suspended: what is past by then is not believed, and neither is anything after half a day without a word.
    #[test]
    fn time_in_which_the_machine_was_suspended_counts() {
        static SUSPENDED: AtomicI64 = AtomicI64::new(7_000);
        let clock = HomeClock::beside(|| up_ms() + SUSPENDED.load(Ordering::Relaxed));
        let before = Instant::now();
        clock.observe(1_000_000, before);
        assert!(clock.cache_bound_ms().expect("learnt") < 1_001_000);
        SUSPENDED.store(67_000, Ordering::Relaxed);
        assert!(clock.cache_bound_ms().expect("learnt") >= 1_060_000);
        // A reply to what was sent before may be as old as that; one to what is sent now is not.
        clock.observe(1_000_100, before);
        assert!(clock.cache_bound_ms().expect("learnt") >= 1_060_000);
        std::thread::sleep(Duration::from_millis(30));
        clock.observe(1_060_100, Instant::now());
        assert!((1_060_100..1_061_000).contains(&clock.cache_bound_ms().expect("learnt")));
        SUSPENDED.store(67_000 + UNHEARD_MS, Ordering::Relaxed);
        assert_eq!(clock.cache_bound_ms(), None);
        clock.observe(1_060_100 + UNHEARD_MS, Instant::now());
        assert!(clock.cache_bound_ms().is_some());
    }
}
