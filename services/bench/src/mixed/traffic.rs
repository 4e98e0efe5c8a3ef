//! Generates the requests of one caller in the `mixed_*` benchmarks.
//! The service and the baseline, a plain Postgres table, get the same topics, keys and duplicates.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::Mix;
use crate::workload::scattered_key;

/// One request.
pub struct Request {
    pub topic: usize,
    /// Counts the caller's requests to this topic. Consecutive ones go to different instances.
    pub turn: usize,
    pub keys: Vec<String>,
    /// How many of the keys were not sent before.
    pub new_keys: usize,
}

/// Sends requests to each topic in turn. A duplicate repeats a key of the topic's previous request.
pub struct Traffic {
    caller: usize,
    batch: usize,
    duplicate_share: f64,
    random: SmallRng,
    sent: usize,
    /// By topic, the numbers of the keys in its previous request.
    previous: Vec<Vec<u64>>,
}

impl Traffic {
    pub fn new(mix: Mix, batch: usize, caller: usize, seed: u64) -> Self {
        Self {
            caller,
            batch,
            duplicate_share: mix.duplicate_percent / 100.0,
            random: SmallRng::seed_from_u64(seed.wrapping_add(caller as u64)),
            sent: 0,
            previous: vec![Vec::new(); mix.topics.into()],
        }
    }

    pub fn next_request(&mut self) -> Request {
        let (topic, turn) = ((self.caller + self.sent) % self.previous.len(), self.sent / self.previous.len());
        self.sent += 1;
        let numbers = &mut self.previous[topic];
        numbers.resize(self.batch, 0);
        let mut new_keys = 0;
        for number in numbers.iter_mut() {
            if turn == 0 || !self.random.random_bool(self.duplicate_share) {
                *number = self.random.random();
                new_keys += 1;
            }
        }
        Request { topic, turn, keys: numbers.iter().map(|number| scattered_key(*number)).collect(), new_keys }
    }
}
