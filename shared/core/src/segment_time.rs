//! Encodes the times in the rows of a segment (a partition of `dedup.claims`) in 4 bytes each, relative to the segment's base time
//! (`dedup.segments.origin_ms`). `dedup.t_in` and `dedup.t_out` do this in SQL.
//!
//! A row has three such times. With the usual 8 bytes each, its columns would not fit in 56 bytes.

/// "Forever", as a time in milliseconds.
pub const FOREVER_MS: i64 = i64::MAX;

/// The distance from the base time up to which times keep their milliseconds.
const EXACT_RANGE_MS: i64 = 1 << 30;

/// Encodes a time as milliseconds from `base_ms` within ±2³⁰ (12.4 days), and as whole seconds beyond that. It rounds away from `base_ms`,
/// so that an end time is never early and a start time is never late. It saturates after 34 years.
pub fn encode_time(base_ms: i64, t_ms: i64) -> i32 {
    if t_ms == FOREVER_MS {
        return i32::MAX;
    }
    let delta = t_ms - base_ms;
    let encoded = if delta >= EXACT_RANGE_MS {
        (EXACT_RANGE_MS + (delta - EXACT_RANGE_MS + 999) / 1000).min(i64::from(i32::MAX) - 1)
    } else if delta < -EXACT_RANGE_MS {
        (-EXACT_RANGE_MS - (-delta - EXACT_RANGE_MS + 999) / 1000).max(i64::from(i32::MIN))
    } else {
        delta
    };
    i32::try_from(encoded).expect("limited to i32 above")
}

/// Inverse of [`encode_time`], up to its rounding.
pub fn decode_time(base_ms: i64, encoded: i32) -> i64 {
    let offset = i64::from(encoded);
    if encoded == i32::MAX {
        FOREVER_MS
    } else if offset >= EXACT_RANGE_MS {
        base_ms + EXACT_RANGE_MS + (offset - EXACT_RANGE_MS) * 1000
    } else if offset < -EXACT_RANGE_MS {
        base_ms - EXACT_RANGE_MS + (offset + EXACT_RANGE_MS) * 1000
    } else {
        base_ms + offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ends_are_never_early_and_at_most_a_second_late(delta in 0..400i64 * 86_400_000) {
            let t = 1_700_000_000_000 + delta;
            let back = decode_time(1_700_000_000_000, encode_time(1_700_000_000_000, t));
            prop_assert!(back >= t && back < t + 1000);
            if delta < EXACT_RANGE_MS { prop_assert_eq!(back, t); }
        }

        #[test]
        fn beginnings_are_never_late(delta in 0..400i64 * 86_400_000) {
            let t = 1_700_000_000_000 - delta;
            let back = decode_time(1_700_000_000_000, encode_time(1_700_000_000_000, t));
            prop_assert!(back <= t && back > t - 1000);
        }
    }

    #[test]
    fn forever_round_trips() {
        assert_eq!(decode_time(5, encode_time(5, FOREVER_MS)), FOREVER_MS);
    }
}
