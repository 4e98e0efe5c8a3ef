//! What gauges show of a home.

/// What a home says of itself.
#[derive(Debug, Clone, Default)]
pub struct HomeFigures {
    /// Bytes of the home's database.
    pub database_bytes: i64,
    /// Segments by state.
    pub segments: Vec<SegmentFigures>,
    /// How long the open segment has been open, ms.
    pub open_segment_ms: i64,
    /// How long changes of layout have been waiting for somebody's transaction, ms; 0: for nobody.
    pub layout_wait_ms: i64,
    /// Claims in progress whose lease is alive.
    pub in_progress: i64,
    /// Claims in progress whose lease has lapsed and which nobody has taken over.
    pub lapsed: i64,
    /// The same, where the topic lets nobody take over.
    pub in_doubt: i64,
    /// Claims that lapsed or were given back, of which no further attempt is allowed.
    pub exhausted: i64,
    /// Age of the oldest of all these since its grant, ms; 0 if there is none.
    pub oldest_claim_ms: i64,
    /// The same counts for each topic that has open claims.
    pub claims_by_topic: Vec<(String, ClaimCounts)>,
    /// The verdicts that SQL callers received, in a stable order.
    pub sql_verdicts: Vec<SqlVerdicts>,
}

/// The verdicts of one topic's SQL callers. The counts go back if the database loses commits.
#[derive(Debug, Clone)]
pub struct SqlVerdicts {
    /// `None` for the topics that share a counter.
    pub topic: Option<String>,
    /// The topic no longer exists.
    pub deleted: bool,
    /// Verdicts `first`.
    pub first: i64,
    /// Verdicts `duplicate`.
    pub duplicate: i64,
}

/// The segments of one state.
#[derive(Debug, Clone)]
pub struct SegmentFigures {
    /// `prepared`, `open`, `sealed`, `frozen` or `cold`.
    pub state: String,
    /// How many.
    pub segments: i64,
    /// Rows, as Postgres estimates.
    pub rows: i64,
    /// Bytes of records, results and their indexes.
    pub bytes: i64,
}

/// The open claims of one topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
pub struct ClaimCounts {
    /// With a live lease.
    pub in_progress: i64,
    /// With an expired lease.
    pub lapsed: i64,
    /// With an expired lease under `on_lapse: hold`.
    pub in_doubt: i64,
    /// Without attempts left.
    pub exhausted: i64,
    /// Age of the oldest one, in ms.
    pub oldest_ms: i64,
}

impl HomeFigures {
    /// Returns these figures with only the claims of topics that `visible` accepts.
    #[must_use]
    pub fn of_topics(mut self, visible: impl Fn(&str) -> bool) -> Self {
        self.claims_by_topic.retain(|(topic, _)| visible(topic));
        let counts = || self.claims_by_topic.iter().map(|(_, counts)| counts);
        Self {
            in_progress: counts().map(|counts| counts.in_progress).sum(),
            lapsed: counts().map(|counts| counts.lapsed).sum(),
            in_doubt: counts().map(|counts| counts.in_doubt).sum(),
            exhausted: counts().map(|counts| counts.exhausted).sum(),
            oldest_claim_ms: counts().map(|counts| counts.oldest_ms).max().unwrap_or_default(),
            ..self
        }
    }
}
