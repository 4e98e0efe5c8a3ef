//! Starts a test only when the machine has CPU time for it.
//!
//! Every running server polls its peers, so more tests at once on a busy machine use more CPU time in total. A fixed number
//! would not do: some tests keep a core busy, and others wait most of the time.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

const SAMPLE_TIME: Duration = Duration::from_millis(200);
/// A further test starts if the machine was idle for this share of a sample.
const IDLE_PERCENT_MIN: u64 = 25;

static RUNNING: Mutex<usize> = Mutex::new(0);
static TEST_ENDED: Condvar = Condvar::new();

/// Counts a test as running until it is dropped.
pub struct Admission(());

impl Admission {
    /// Blocks until few tests are running, or the machine is partly idle.
    pub fn wait() -> Self {
        // One test at a time, so that each idle sample admits only one.
        static QUEUE: Mutex<()> = Mutex::new(());
        let _turn = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        let always_admitted = std::thread::available_parallelism().unwrap().get() + 1;
        loop {
            let before = CpuTicks::read();
            let (mut running, sample) =
                TEST_ENDED.wait_timeout_while(RUNNING.lock().unwrap(), SAMPLE_TIME, |running| *running >= always_admitted).unwrap();
            let after = CpuTicks::read();
            if !sample.timed_out() || after.idle.saturating_sub(before.idle) * 100 >= (after.all - before.all) * IDLE_PERCENT_MIN {
                *running += 1;
                return Self(());
            }
        }
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        TEST_ENDED.notify_one();
    }
}

/// The time of all cores since the machine started.
struct CpuTicks {
    all: u64,
    /// Includes processes with a low priority, such as CI's Clippy, because they yield to a test.
    idle: u64,
}

impl CpuTicks {
    fn read() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap();
        let mut ticks = stat.split_whitespace().skip(1).map(|ticks| ticks.parse::<u64>().unwrap());
        let [user, nice, system, idle] = std::array::from_fn(|_| ticks.next().unwrap());
        Self { all: user + nice + system + idle, idle: nice + idle }
    }
}
