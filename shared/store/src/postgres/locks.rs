//! The Postgres advisory locks that Rust code takes directly, some before the SQL functions are installed. `functions/base/locks.sql` has
//! the others.

use std::fmt;

/// An advisory lock. It is displayed as the two arguments of Postgres's lock functions.
#[derive(Debug, Clone, Copy)]
pub enum AdvisoryLock {
    /// Shared by every transaction that reads the layout: the set of segments (table partitions) and archives that hold keys.
    Layout = 1,
    /// Lets one migration run at a time.
    Migration = 2,
    /// Held while a segment is created.
    SegmentCreation = 3,
    /// Held by the leading janitor.
    JanitorLeader = 4,
    /// Exclusive during `dedup reshard` or `dedup recover`, and shared by imports and migrations.
    Move = 31,
}

impl fmt::Display for AdvisoryLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", i32::from_be_bytes(*b"dedu"), *self as i32)
    }
}
