//! The memory and Redis caches. They hold only completed records, so losing one never changes a verdict.

pub mod cached;
pub mod digests;
pub mod hot;
pub mod local;
