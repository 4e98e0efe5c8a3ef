//! The domain types and rules of deduplication, without I/O, async code or clocks.
//!
//! Each concept of the API has one type, whose values are validated once, when they are parsed. The rule that decides a verdict, [`judge`],
//! is a pure function of a record and a request.

mod claim_token;
mod cold;
mod connection_string;
mod deployment;
mod digest;
mod fence;
mod fingerprint;
mod group;
mod inbox_receipt;
mod issued_key;
mod judge;
mod key;
mod limits;
mod machine;
mod policy;
mod record;
mod request;
mod result;
mod routing;
mod secret;
mod segment_time;
mod shard;
mod string_enum;
pub mod timestamp;
mod topic;
mod verdict;
mod window;

pub use claim_token::{ClaimToken, ClaimTokenError};
pub use cold::{
    BLOCK_BYTES_MAX, BlockBuilder, BlockEntry, BlockError, BlockRow, FILTER_BLOCK_BYTES, FILTER_HEAD_BYTES, Filter, FilterError,
    FilterHead, FilterLoad, FilterPart, InboxDetails, KeyDetails, ShortDigest, block_sum, filter_blocks, filter_fpr, read_block,
};
pub use connection_string::{ConnectionString, ConnectionStringError, TlsMode};
pub use deployment::DeploymentId;
pub use digest::{Digest, DigestScope};
pub use fence::{Fence, FenceError};
pub use fingerprint::Fingerprint;
pub use group::Group;
pub use inbox_receipt::InboxReceipt;
pub use issued_key::IssuedKeys;
pub use judge::{Judgement, RequestTerms, Rules, judge};
pub use key::{Key, KeyError, KeyRouting};
pub use limits::Limits;
pub use machine::{Fold, Insertion, Machine, MachineError, Order, Table, TimedEvent};
pub use policy::{Consistency, KeepKey, Keys, Mode, OnFailure, Policies, TOKEN_LIFETIME_MS, TopicPolicy};
pub use record::{Outcome, Record, ReleaseKind, State};
pub use request::{RequestHash, RequestId};
pub use result::StoredResult;
pub use routing::{
    HomeId, HomeSpec, HomeState, HomeTable, Loss, Ownership, OwnershipMap, Position, PrefixMove, RecordedMove, RouteError, Run, ShardMap,
    ShardMismatch, Suspension,
};
pub use secret::{Secret, hex, parse_hex_32};
pub use segment_time::{FOREVER_MS, decode_time, encode_time};
pub use shard::{SHARDS_MAX, shard_index};
pub use topic::Topic;
pub use verdict::{EventVerdict, Op, Tier, Verdict, VerificationResult};
pub use window::{Window, WindowError};

/// Why a short text field (topic, group, request id, fingerprint or owner) is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The text is empty.
    #[error("must not be empty")]
    Empty,
    /// Longer than the stated number of bytes.
    #[error("must be at most {max} bytes, has {len}")]
    TooLong {
        /// The maximum length in bytes.
        max: usize,
        /// The actual length in bytes.
        len: usize,
    },
    /// The text contains a character that is not allowed.
    #[error("must contain only {allowed}; invalid character at byte {at}")]
    Character {
        /// The byte offset of the first invalid character.
        at: usize,
        /// A description of the allowed characters.
        allowed: &'static str,
    },
    /// The name is reserved.
    #[error("must not be {0:?}")]
    Reserved(&'static str),
}

/// Validates the length and characters of a short text field.
pub(crate) fn check_text(text: &str, max: usize, allowed: &'static str, ok: impl Fn(char) -> bool) -> Result<(), TextError> {
    if text.is_empty() {
        return Err(TextError::Empty);
    }
    if text.len() > max {
        return Err(TextError::TooLong { max, len: text.len() });
    }
    match text.char_indices().find(|(_, c)| !ok(*c)) {
        Some((at, _)) => Err(TextError::Character { at, allowed }),
        None => Ok(()),
    }
}

/// Checks a free text (owner, note): not longer than `max` bytes, no control characters (`char::is_control`: C0, DEL, C1).
pub fn check_free_text(text: &str, max: usize) -> Result<(), TextError> {
    if text.is_empty() {
        return Ok(());
    }
    check_text(text, max, "non-control characters", |c| !c.is_control())
}
