//! The progress and the summary that an import prints.

use std::time::Instant;

use anyhow::{bail, ensure};
use dedup_maintenance::import::{Event, Skipped, Summary};
use dedup_runtime::output::{Progress, note, print_line};

/// The number of staged keys between two progress lines. Staged keys are collected for an archive, and take effect only at the end.
const KEYS_PER_LINE: u64 = 1_000_000;

/// Prints the events of one import.
pub struct Report {
    /// `--into warm` was given, so keys take effect as they are loaded.
    warm: bool,
    input_bytes: u64,
    began: Instant,
    progress: Progress,
    keys: u64,
}

impl Report {
    pub fn new(warm: bool, input_bytes: u64) -> Self {
        Self {
            warm,
            input_bytes,
            began: Instant::now(),
            progress: Progress::new(if warm { "keys loaded" } else { "keys staged" }),
            keys: 0,
        }
    }

    pub fn event(&mut self, event: Event) {
        match event {
            Event::Note(text) => note(&text),
            Event::StartingOver => {
                print_line("starting over: the interrupted run is too old, or the topics, prefixes or stored keys have changed since")
            }
            Event::Started(from) => {
                *self = Self::new(self.warm, self.input_bytes);
                if from > 0 {
                    print_line(format!("resuming at byte {from} of {}", self.input_bytes));
                }
            }
            Event::Keys(0) => {}
            Event::Keys(more) => {
                self.keys += more;
                self.progress.add(more);
                if !self.warm && self.keys % KEYS_PER_LINE < more {
                    print_line(format!("{} keys staged, {:.0} keys/s", self.keys, self.keys as f64 / self.began.elapsed().as_secs_f64()));
                }
            }
            Event::InputEnded => self.progress.end(),
        }
    }

    /// Prints the summary. Fails if journal entries (keys that the exported home decided for other homes) were left out, or if the home
    /// still rejects requests.
    pub fn summary(&self, home: &str, summary: &Summary) -> anyhow::Result<()> {
        let Summary { keys: taken, new_keys: kept, removed, .. } = *summary;
        let Skipped { foreign, expired, other, ref needs_same_home } = summary.skipped;
        let took = self.began.elapsed().as_secs_f64();
        let rate = taken as f64 / took;
        let (read, new) = summary.entities;
        let entities = if read > 0 { format!("{read} entities ({new} imported), ") } else { String::new() };
        let (rows, restored) = summary.rows;
        let state = if removed.is_some() { format!("{rows} rows, ") } else { String::new() };
        let foreign = foreign + needs_same_home.values().sum::<u64>();
        let lines = format!(
            "{} lines read: {taken} keys, {entities}{state}{} skipped \
         ({foreign} for other homes, {expired} expired, {other} blank or metadata)",
            taken + read + rows + foreign + expired + other,
            foreign + expired + other,
        );
        if let Some(removed) = removed {
            let own = rows.saturating_sub(restored);
            print_line(format!(
                "{home}: restored {restored} records and other rows, kept the existing version of {own}, \
             and removed {removed} left by an earlier import"
            ));
        }
        print_line(if removed.is_some() && taken == 0 {
            format!("{home}: finished in {took:.1} s; {lines}")
        } else if self.warm {
            format!(
                "{home}: imported {kept} of {taken} keys ({} already stored or claimed, left unchanged) in {took:.1} s \
             ({rate:.0} keys/s); {lines}",
                taken - kept
            )
        } else {
            format!("{home}: imported {kept} distinct keys ({taken} staged in this run) in {took:.1} s ({rate:.0} keys/s); {lines}")
        });
        // `needs_same_home` counts, by table, the rows that were skipped because only a home of the same name may import them.
        let left_out = |table: &str| needs_same_home.get(table).copied().unwrap_or_default();
        if left_out("conflicts") > 0 {
            note(&format!("{} conflicts were not imported, because the source home has a different name", left_out("conflicts")));
        }
        ensure!(
            left_out("journal") == 0,
            "{} journal entries were not imported, because the source home has a different name; keep it running until its journal is \
             empty, or their keys are accepted again",
            left_out("journal")
        );
        summary.suspended.as_ref().map_or(Ok(()), |why| bail!("{why}"))
    }
}
