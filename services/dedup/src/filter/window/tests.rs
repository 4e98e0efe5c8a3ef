//! Tests that the reorder buffer of `dedup filter` sends one check per key, accepts verdicts in any order, and prints in input order.

use super::*;
use crate::filter::block::Line;

/// A block whose lines are `key\n`; an empty key makes a bad line.
fn block(first_line: u64, keys: &[&str]) -> Block {
    let mut block = Block::default();
    for (number, key) in (first_line..).zip(keys) {
        block.text.extend_from_slice(format!("{key}\n").as_bytes());
        block.keys.push_str(key);
        let digest = key.bytes().fold(0, |sum, byte| (sum << 8) | u128::from(byte));
        let outcome = if key.is_empty() { Outcome::Bad(LineError::Absent) } else { Outcome::Undecided };
        block.lines.push(Line { number, text_bytes: key.len() + 1, key_bytes: key.len(), digest, outcome });
    }
    block
}

fn printed(window: &mut ReorderWindow, pass_bad: bool) -> String {
    let mut all = Vec::new();
    while let Some(block) = window.pop() {
        all.extend(output(&block, pass_bad).0);
    }
    String::from_utf8(all).expect("text")
}

#[test]
fn equal_keys_wait_for_the_earliest_and_are_its_duplicates() {
    let mut window = ReorderWindow::new(100);
    assert_eq!(window.admit(block(1, &["a", "b", "a"])), (0, vec![0, 1]));
    assert_eq!(window.admit(block(4, &["b", "c", "a"])), (1, vec![1]));
    assert_eq!(window.admit(block(7, &["a"])), (2, vec![]), "a block with nothing to check still enters the window");
    window.decide((1, 1), Outcome::First);
    window.decide((0, 0), Outcome::First);
    assert_eq!(printed(&mut window, false), "", "b is undecided in the front block");
    window.decide((0, 1), Outcome::Duplicate);
    assert_eq!(printed(&mut window, false), "a\nc\n");
    assert!(window.is_empty());
    assert_eq!(window.admit(block(8, &["a"])), (3, vec![0]), "a key is checked again once its earlier line is decided");
}

#[test]
fn decided_blocks_wait_for_an_earlier_undecided_block() {
    let mut window = ReorderWindow::new(100);
    window.admit(block(1, &["x"]));
    window.admit(block(2, &["a"]));
    window.admit(block(3, &["a", "d"]));
    window.decide((2, 1), Outcome::First);
    window.decide((1, 0), Outcome::First);
    assert_eq!(printed(&mut window, false), "", "x is undecided");
    window.decide((0, 0), Outcome::First);
    assert_eq!(printed(&mut window, false), "x\na\nd\n");
}

#[test]
fn bad_lines_are_reported_in_order_including_equal_keys() {
    let mut window = ReorderWindow::new(100);
    let rejected = LineError::Rejected("unknown-region".into());
    window.admit(block(1, &["q", "", "k", "q"]));
    window.decide((0, 2), Outcome::First);
    window.decide((0, 0), Outcome::Bad(rejected.clone()));
    let block = window.pop().expect("all decided");
    let (text, bad_lines) = output(&block, false);
    assert_eq!(text, b"k\n");
    assert_eq!(bad_lines, [(1, &rejected), (2, &LineError::Absent), (4, &rejected)]);
    assert_eq!(output(&block, true).0, b"q\n\nk\nq\n");
}

#[test]
fn the_window_is_bounded_by_lines_and_bytes() {
    let mut window = ReorderWindow::new(3);
    window.admit(block(1, &["a", "b"]));
    assert!(window.has_room());
    window.admit(block(3, &["a"]));
    assert!(!window.has_room());
    window.decide((0, 0), Outcome::First);
    window.decide((0, 1), Outcome::First);
    assert_eq!(printed(&mut window, false), "a\nb\n");
    assert!(window.has_room() && window.is_empty());
    let mut large = block(4, &["l"]);
    large.text = vec![b'l'; TEXT_BYTES_MAX];
    window.admit(large);
    assert!(!window.has_room());
}

#[test]
fn any_order_of_verdicts_prints_the_first_occurrences() {
    // Tries 400 random orders of the verdicts for the same three blocks.
    for _ in 0..400 {
        let mut window = ReorderWindow::new(100);
        let mut pending = Vec::new();
        for (first_line, keys) in [(1, ["a", "b", "c"]), (4, ["b", "d", "a"]), (7, ["e", "e", "c"])] {
            let (number, to_check) = window.admit(block(first_line, &keys));
            pending.extend(to_check.into_iter().map(|index| (number, index)));
        }
        let mut text = String::new();
        while !pending.is_empty() {
            window.decide(pending.swap_remove(rand::random_range(0..pending.len())), Outcome::First);
            text += &printed(&mut window, false);
        }
        assert_eq!(text, "a\nb\nc\nd\ne\n");
    }
}
