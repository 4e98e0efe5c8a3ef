//! The summary that an import prints.

use std::time::Duration;

use super::load::Counts;
use dedup_stdio::output::{note, say};

/// Prints the summary. `removed` counts the rows of earlier imports that a format 2 export no longer had.
pub fn print(home: &str, counts: &Counts, warm: bool, removed: Option<u64>, took: Duration) {
    let Counts { taken, kept, foreign, past, other, .. } = *counts;
    let took = took.as_secs_f64();
    let rate = taken as f64 / took;
    let (read, new) = counts.entities;
    let entities = if read > 0 { format!("{read} entities ({new} imported), ") } else { String::new() };
    let (rows, restored) = counts.state;
    let state = if removed.is_some() { format!("{rows} rows, ") } else { String::new() };
    let foreign = foreign + counts.home_bound.values().sum::<u64>();
    let lines = format!(
        "{} lines read: {taken} keys, {entities}{state}{} skipped \
         ({foreign} for other homes, {past} expired, {other} blank or metadata)",
        counts.lines(),
        foreign + past + other,
    );
    if let Some(removed) = removed {
        let own = rows.saturating_sub(restored);
        say(format!(
            "{home}: restored {restored} records and other rows, kept the existing version of {own}, \
             and removed {removed} left by an earlier import"
        ));
    }
    say(if removed.is_some() && taken == 0 {
        format!("{home}: finished in {took:.1} s; {lines}")
    } else if warm {
        format!(
            "{home}: imported {kept} of {taken} keys ({} already stored or claimed, left unchanged) in {took:.1} s \
             ({rate:.0} keys/s); {lines}",
            taken - kept
        )
    } else {
        format!("{home}: imported {kept} distinct keys ({taken} staged in this run) in {took:.1} s ({rate:.0} keys/s); {lines}")
    });
    let left = |table: &str| counts.home_bound.get(table).copied().unwrap_or_default();
    if left("journal") + left("conflicts") > 0 {
        note(&format!(
            "{} journal entries and {} conflicts were not imported, because the source home has a different name; \
             keep the source home running until its journal is empty",
            left("journal"),
            left("conflicts")
        ));
    }
}
