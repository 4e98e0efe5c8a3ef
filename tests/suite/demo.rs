//! The summary of `dedup demo`.

use crate::harness::{alone, dedup_command, stdout_of};

/// Runs alone and at a low rate, because an overloaded instance bypasses Redis.
#[test]
fn slow_every_tier_catches_duplicates() {
    alone(async {
        let output = stdout_of(dedup_command().args(["demo", "--seconds", "15", "--rate", "200"])).await;
        let summary = output.lines().skip_while(|line| !line.contains("Postgres   archive")).nth(1).unwrap();
        let shares: Vec<&str> = summary.split_whitespace().skip(3).take(4).collect();
        assert!(shares.len() == 4 && shares.iter().all(|share| share.ends_with('%') && *share != "0%"), "{output}");
    });
}
