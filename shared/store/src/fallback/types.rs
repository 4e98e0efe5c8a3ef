//! Answers without the home: who stands in for whom, and the conflicts that come of it.

use std::collections::BTreeSet;

use dedup_core::{Consistency, Digest, Fence, Topic};
use serde::Deserialize;

/// What a home that stands in for others has to tell one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Side {
    /// The home that is stood in for, by its name.
    pub home: String,
    /// That home is away: keys of topics that allow it are decided here. Else only those in the journal.
    pub apart: bool,
    /// Rises with every change of that.
    pub epoch: i64,
    /// That home is in another region: keys of topics that say so are decided here, whether it is away or not.
    pub at_once: bool,
    /// How far the forget log of that home was followed here: incarnation and position.
    pub heard: (i32, i64),
    /// Grants that the home does not know yet, about.
    pub entries: i64,
    /// Age of the oldest of them, ms.
    pub age_ms: i64,
    /// Topics of which the journal has something.
    pub topics: BTreeSet<String>,
}

impl Side {
    /// Whether anything of that home is decided here.
    pub fn is_open(&self) -> bool {
        self.apart || self.entries > 0
    }

    /// Whether a question is to be asked here before that home: something of its topic may be known here alone.
    fn decides_first(&self, topic: &Topic, consistency: Consistency) -> bool {
        self.apart && consistency != Consistency::Strong || self.topics.contains(topic.as_str())
    }
}

/// All sides of one home.
#[derive(Debug, Clone, Default)]
pub struct Sides {
    /// For whom it stands in, or did.
    pub sides: Vec<Side>,
    /// Conflicts over its own keys that nobody has acknowledged.
    pub conflicts: i64,
    /// When all this was so, home time, ms.
    pub as_of_ms: i64,
}

impl Sides {
    /// What it has to do with another home.
    pub fn of(&self, home: &str) -> Option<&Side> {
        self.sides.iter().find(|side| side.home == home)
    }

    /// Whether a question about a key of another home is to be asked here first. Also if its topic was changed since this was read, at `changed_ms`: by what it said before,
    /// something may have been decided here.
    pub fn decides_first(&self, home: &str, topic: &Topic, consistency: Consistency, changed_ms: i64) -> bool {
        self.of(home).is_some_and(|side| side.decides_first(topic, consistency) || changed_ms >= self.as_of_ms)
    }
}

/// A key that its home forgot, by the home's log.
#[derive(Debug, Clone, Copy)]
pub struct ForgottenAt {
    /// Place in the log.
    pub pos: i64,
    /// Which.
    pub digest: Digest,
    /// Home time, ms. `None` if the fallback home has granted the key again since, and must keep that grant.
    pub at_ms: Option<i64>,
}

/// Two grants of one key, none of which had ended when the other was given.
#[derive(Debug, Clone)]
pub struct Conflict {
    /// Rises in its home.
    pub id: i64,
    /// When it was found, home time, ms.
    pub found_ms: i64,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// The key, where the topic keeps it.
    pub key: Option<String>,
    /// Both, the one that counts first.
    pub sides: Vec<Granted>,
    /// Somebody has seen to it: when, ms, and who.
    pub acknowledged: Option<(i64, String)>,
    /// What that one said.
    pub note: Option<String>,
}

/// One side of a conflict, as of when it was found.
#[derive(Debug, Clone, Deserialize)]
pub struct Granted {
    /// The home that granted the key.
    pub decided_in: String,
    /// Its fence.
    #[serde(deserialize_with = "fence")]
    pub fence: Fence,
    /// `done`, `in_progress` or `released`.
    pub state: String,
    /// The work failed for good.
    pub failed: bool,
    /// When it was granted, ms.
    #[serde(rename = "first_seen")]
    pub first_seen_ms: i64,
    /// End of the lease, completion or release, by state, ms.
    #[serde(rename = "ends")]
    pub ends_ms: i64,
    /// Who had it.
    pub owner: Option<String>,
}

fn fence<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Fence, D::Error> {
    i64::deserialize(from).map(Fence)
}

/// Which conflicts to list.
#[derive(Debug, Clone, Default)]
pub struct ConflictQuery {
    /// Of these topics; `None`: of all.
    pub topics: Option<Vec<String>>,
    /// One side was decided there.
    pub decided_in: Option<String>,
    /// Found since, ms.
    pub since_ms: i64,
    /// Only what nobody has acknowledged.
    pub open: bool,
}

/// What a grant of a stand-in is in the home of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// Its fence there; `None`: it does not count there.
    pub fence: Option<Fence>,
    /// What it met.
    pub conflict: Option<i64>,
}

/// Who acknowledges conflicts, and why.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledgement<'a> {
    /// The caller's name.
    pub actor: &'a str,
    /// A note for other operators.
    pub note: Option<&'a str>,
}
