//! The binary formats of the cold tier. The janitor compacts each old segment (a partition of `dedup.claims`) into an immutable archive.
//! Digest blocks store an archive's keys, and Bloom filters rule out the segments and archives that lack a key.
//!
//! A window of months needs storage that is far smaller than table rows, yet takes few reads per lookup. All archives share one table of
//! blocks, so building one needs no DDL. Each block has its own checksum, so damage fails only the lookups in that block's range.
//!
//! Both use only the first 72 bits of a key's [`Digest`](crate::Digest), and this must never change. Filters hash the first 64 bits, and
//! blocks store all 72.

mod block;
mod details;
mod filter;
mod filter_head;

pub use block::{BLOCK_BYTES_MAX, BlockBuilder, BlockEntry, BlockError, BlockRow, ShortDigest, block_sum, read_block};
pub use details::{InboxDetails, KeyDetails};
pub use filter::{Filter, FilterLoad, FilterPart, filter_blocks, filter_fpr};
pub use filter_head::{FILTER_BLOCK_BYTES, FILTER_HEAD_BYTES, FilterError, FilterHead};
