//! The example of the demo: orders whose producers repeat themselves, overtake each other, and cancel while the customer pays.

use crate::harness::{dedup_command, run};

/// A short demo ends with books that balance, by arrival and by event time: whatever was paid and cancelled, or sent back, was refunded once.
/// Seen to fail with homes that let a cancelled order be paid.
#[test]
fn slow_the_books_of_the_demos_orders_balance() {
    run(async {
        let demo = dedup_command().args(["demo", "--seconds", "5", "--rate", "1500", "--instances", "1"]).kill_on_drop(true).output();
        let output = tokio::time::timeout(std::time::Duration::from_secs(120), demo).await.expect("the demo ends").unwrap();
        let (told, complaint) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(
            output.status.success() && told.contains(" orders, all in the expected state and none refunded twice."),
            "{told}\n{complaint}"
        );
        for by in ["arrival", "event_time"] {
            let line = told.lines().find(|line| line.contains(&format!("orders by {by} "))).unwrap_or_else(|| panic!("{told}"));
            let counts: Vec<u32> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            assert!(counts.len() == 2 && counts.iter().all(|count| *count > 0), "{line}");
        }
    });
}
