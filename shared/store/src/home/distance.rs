//! Adapts timeouts and connections to a home's measured round-trip time.

use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::PoolError;
use futures_util::future::{join_all, try_join3};

use super::{Home, Homes};
use crate::batch::operation::Operation;
use crate::claims::decide_call::Decide;
use crate::claims::finish_call::Finish;
use crate::longer_in_tests;
use crate::machines::operation::Apply;
use crate::postgres::Connection;

/// Beyond this round-trip time, a request should not have to wait for a handshake.
pub(crate) const DISTANT: Duration = Duration::from_millis(20);
/// The round-trip time that timeouts assume until it is measured.
const UNMEASURED: Duration = Duration::from_millis(400);
/// Time for a handshake, apart from the network.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Round trips of a handshake with TLS and SCRAM, with some to spare.
const CONNECT_ROUND_TRIPS: u32 = 10;
/// Round trips of a transfer of about a megabyte, during TCP slow start.
pub(crate) const BULK_ROUND_TRIPS: u32 = 8;

impl Home {
    /// Returns `local`, a timeout for a nearby home, plus the time of `round_trips` to this one.
    pub(crate) fn timeout(&self, local: Duration, round_trips: u32) -> Duration {
        longer_in_tests(local) + self.network_time(round_trips)
    }

    /// Returns the time of `round_trips` to this home.
    pub(crate) fn network_time(&self, round_trips: u32) -> Duration {
        self.round_trip().unwrap_or(UNMEASURED) * round_trips
    }

    /// Returns how long a handshake with a healthy server takes at most.
    pub(crate) fn handshake_time(&self) -> Duration {
        self.timeout(CONNECT_TIME, CONNECT_ROUND_TRIPS)
    }

    pub(crate) fn is_distant(&self) -> bool {
        self.round_trip().is_some_and(|time| time > DISTANT)
    }

    /// Returns the connection of a slot, and opens it if necessary.
    pub(crate) async fn connection_at(&self, slot: usize) -> Result<Arc<Connection>, PoolError> {
        self.connections.connection(slot, self.settings.target.connect_time_or(self.handshake_time())).await
    }

    /// Opens the missing connections to a distant home and prepares their statements. At 400 ms, both
    /// together would use up a request's deadline.
    pub(crate) async fn open_lines(&self) {
        let open = async |slot: usize| {
            let Ok(line) = self.connection_at(slot).await else { return };
            let client = line.client();
            let prepared = try_join3(Decide::prepare(client), Finish::prepare(client), Apply::prepare(client)).await;
            self.connections.done(&line, prepared.is_ok());
        };
        if self.is_distant() {
            // The last two slots are for operators, and for the journal and statistics.
            join_all((0..self.settings.connections + 2).filter(|slot| !self.connections.is_open(*slot)).map(open)).await;
        }
    }
}

impl Homes {
    /// Returns the longest round-trip time to a reachable home.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.iter().filter(|home| home.rejection().is_none()).filter_map(|home| home.round_trip()).max().unwrap_or_default()
    }
}
