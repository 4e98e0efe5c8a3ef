//! Reads, writes and verifies archives: the compact, read-only form of old completed keys. `dedup_core::cold` defines their bytes. Nothing
//! here depends on the janitor's tasks.

mod builder;
mod key;
mod reader;
mod rounding;
mod source;
mod verify;
mod writer;

pub use builder::{ArchiveBuilder, ArchivePlan, BuiltArchive};
pub use key::{ArchivedKey, CLASSES_MAX, ExpiryClass};
pub use reader::ArchiveReader;
pub(super) use reader::{merged_keys, read_blocks};
pub use rounding::ExpiryRounding;
pub use source::SortedKeys;
