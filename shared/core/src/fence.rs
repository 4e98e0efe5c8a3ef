//! Fences (fencing tokens), which increase whenever a key is granted to a new worker, and never repeat.

/// One positive 64-bit integer that packs an epoch (8 bits, raised after a restore), the Postgres timeline (11 bits) and a counter (44
/// bits). Its fixed-width text sorts like the number, so any store can reject an older fence by comparing strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Fence(pub i64);

/// The text is not a valid fence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid fence; expected the format EEEEE-TTTTT-CCCCCCCCCCCCCC")]
pub struct FenceError;

const COUNTER_BITS: u32 = 44;
const TIMELINE_BITS: u32 = 11;

impl Fence {
    /// Returns the home's epoch, which rises whenever the rest of a fence could repeat, as after a restore or `pg_upgrade`.
    pub fn epoch(self) -> i64 {
        self.0 >> (COUNTER_BITS + TIMELINE_BITS)
    }

    /// Returns the home's Postgres timeline at the time of the grant. Every promotion increases it.
    pub fn timeline(self) -> i64 {
        (self.0 >> COUNTER_BITS) & ((1 << TIMELINE_BITS) - 1)
    }

    /// Returns the value of the home's sequence `dedup.fence_counter`.
    pub fn counter(self) -> i64 {
        self.0 & ((1 << COUNTER_BITS) - 1)
    }

    /// Parses the text form.
    pub fn parse(text: &str) -> Result<Self, FenceError> {
        let mut parts = text.split('-').map(|p| if p.bytes().all(|b| b.is_ascii_digit()) { p.parse::<i64>().ok() } else { None });
        let (Some(Some(epoch)), Some(Some(timeline)), Some(Some(counter)), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(FenceError);
        };
        let fits = epoch < 1 << 8 && timeline < 1 << TIMELINE_BITS && counter < 1 << COUNTER_BITS;
        let fence = Self((epoch << (COUNTER_BITS + TIMELINE_BITS)) | (timeline << COUNTER_BITS) | counter);
        if fits && text.len() == 26 { Ok(fence) } else { Err(FenceError) }
    }
}

impl std::fmt::Display for Fence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:05}-{:05}-{:014}", self.epoch(), self.timeline(), self.counter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn text_sorts_as_the_number_and_parses_back(a in 0..i64::MAX, b in 0..i64::MAX) {
            let (a, b) = (Fence(a), Fence(b));
            prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
            prop_assert_eq!(Fence::parse(&a.to_string()), Ok(a));
        }
    }

    #[test]
    fn invalid_texts_are_rejected() {
        for text in ["", "1-1-1", "00001-00001", "00256-00001-00000000000001", "00001-00001-0000000000000x", "00001-00001--0000000000001"] {
            assert_eq!(Fence::parse(text), Err(FenceError), "{text}");
        }
    }
}
