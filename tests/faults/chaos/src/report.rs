//! The result of a run, and the minimum activity that makes it conclusive.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

use dedup_checker::Outcome;

use crate::faults::Fault;

/// The state machine events that a conclusive run applies.
pub(crate) const APPLIED_EVENTS_MIN: usize = 20;

/// The minimum activity of a conclusive run.
#[derive(Debug, Clone, Copy)]
pub struct Thresholds {
    /// Calls per second before the first injection.
    pub rate: f64,
    /// Keys that more than one request checked or claimed.
    pub contested_keys: usize,
    /// Changes of owner.
    pub takeovers: usize,
    /// Unknown outcomes, if the fault causes them.
    pub unknowns: usize,
    /// The fraction of calls that must succeed after recovery.
    pub recovered: f64,
}

impl Thresholds {
    /// For runs of a few seconds, on a machine that may be busy with other things.
    #[must_use]
    pub fn smoke() -> Self {
        Self { rate: 50.0, contested_keys: 50, takeovers: 5, unknowns: 1, recovered: 0.9 }
    }

    /// For runs of a minute.
    #[must_use]
    pub fn long() -> Self {
        // Only calls in flight during a failover become unknown. That can be as few as 14 in a minute with 31 failovers.
        Self { rate: 100.0, contested_keys: 1000, takeovers: 50, unknowns: 5, recovered: 0.999 }
    }

    pub(crate) fn unmet(&self, report: &Report) -> Vec<String> {
        let mut unmet = Vec::new();
        let mut need = |ok: bool, description: String| {
            if !ok {
                unmet.push(description);
            }
        };
        let outcome = &report.outcome;
        need(report.rate >= self.rate && report.healthy, format!("{:.0} calls per second before the first injection", report.rate));
        // If the home is mostly unreachable, fewer calls finish, and a larger share of them concerns keys that are being forgotten.
        let (keys, recovered) =
            if report.fault.needs_fallback { (self.contested_keys / 4, 0.9) } else { (self.contested_keys, self.recovered) };
        need(outcome.contested_keys >= keys, format!("{} contested keys", outcome.contested_keys));
        need(outcome.takeovers >= self.takeovers, format!("{} takeovers", outcome.takeovers));
        need(!report.fault.expects_unknowns || outcome.unknowns >= self.unknowns, format!("{} unknown outcomes", outcome.unknowns));
        need(report.fault.loses_data || outcome.events >= APPLIED_EVENTS_MIN, format!("{} applied events", outcome.events));
        let fallback_activity = format!("{} fallback responses, {} conflicts", outcome.provisional, outcome.conflicts);
        need(!report.fault.needs_fallback || (outcome.provisional >= 20 && outcome.conflicts > 0), fallback_activity);
        // A cut that lost no frames does not count.
        let quiet = report.evidence.values().all(|n| *n == 0) || report.evidence.get("frames lost") == Some(&0);
        need(report.fault.archived_after_ms.is_none() || outcome.cold > 0, "no response from an archive".into());
        need(!quiet, "no sign that the fault happened".into());
        #[expect(clippy::cast_precision_loss, reason = "only an approximate ratio is needed")]
        let share = report.recovered.0 as f64 / report.recovered.1.max(1) as f64;
        // An overloaded service is expected to keep rejecting calls.
        need(share >= recovered || report.fault.stays_overloaded, format!("{:.2} % of calls succeeded after healing", share * 100.0));
        need(report.unresolved == 0, format!("{} unknown outcomes that retries did not resolve", report.unresolved));
        need(report.idle_in_transaction == 0, format!("{} sessions left inside a transaction", report.idle_in_transaction));
        need(report.anomalies.is_empty(), format!("unexpected responses: {}", report.anomalies.first().map_or("", String::as_str)));
        need(report.read_error.is_none(), format!("final read: {}", report.read_error.as_deref().unwrap_or_default()));
        unmet
    }
}

/// The result of one run.
#[derive(Debug)]
pub struct Report {
    /// The injected fault.
    pub fault: Fault,
    /// The random seed.
    pub seed: u64,
    /// The total duration.
    pub seconds: f64,
    /// The number of injections.
    pub injections: usize,
    /// Calls per second before the first injection.
    pub rate: f64,
    /// Whether any call succeeded before the first injection.
    pub healthy: bool,
    /// The successful and the total number of calls, measured from five seconds after the last injection.
    pub recovered: (usize, usize),
    /// Unknown outcomes that retries did not resolve.
    pub unresolved: usize,
    /// Calls that still had no verdict after one retry.
    pub failed_twice: usize,
    /// Sessions of the service inside a transaction at the end.
    pub idle_in_transaction: i64,
    /// Counters that show that the fault had an effect.
    pub evidence: BTreeMap<&'static str, u64>,
    /// Responses that are wrong regardless of the history.
    pub anomalies: Vec<String>,
    /// The error of the final read, if it failed.
    pub read_error: Option<String>,
    /// The checker's result.
    pub outcome: Outcome,
    /// The thresholds that the run did not meet.
    pub unmet: Vec<String>,
    /// The path of the saved history.
    pub history: Option<PathBuf>,
}

impl Report {
    /// Whether the run met its thresholds and kept the guarantees. A fault that loses data must instead show a violation.
    #[must_use]
    pub fn passes(&self) -> bool {
        let kept = if self.fault.loses_data { self.outcome.bad_keys > 0 } else { self.outcome.passes() };
        kept && self.unmet.is_empty()
    }

    /// Whether the run found a violation or an unexpected response.
    #[must_use]
    pub fn found_defect(&self) -> bool {
        self.outcome.bad_keys > 0 || !self.anomalies.is_empty()
    }

    /// Describes the failure, with the timeline of the smallest failing key.
    #[must_use]
    pub fn failure_report(&self) -> String {
        let mut text = format!("{} with seed {}: ", self.fault.name, self.seed);
        let _ = writeln!(
            text,
            "{} keys with violations {:?}, {} undecided",
            self.outcome.bad_keys, self.outcome.by_invariant, self.outcome.undecided
        );
        for unmet in &self.unmet {
            let _ = writeln!(text, "  threshold not met: {unmet}");
        }
        if let Some(path) = &self.history {
            let _ = writeln!(text, "  history: {}", path.display());
        }
        if let Some(failure_details) = &self.outcome.failure_details {
            text += failure_details;
        }
        text
    }
}

/// Renders a Markdown table with one row per run, followed by the skipped faults and their reasons.
#[must_use]
pub fn table(reports: &[Report], skipped: &[(Fault, String)]) -> String {
    let mut text = String::from(
        "| fault | seed | injections | calls | claims | contested keys | takeovers | unknown (resolved) | after healing | violations | seen |\n|---|---|---|---|---|---|---|---|---|---|---|\n",
    );
    for r in reports {
        let o = &r.outcome;
        #[expect(clippy::cast_precision_loss, reason = "only an approximate ratio is needed")]
        let share = r.recovered.0 as f64 * 100.0 / r.recovered.1.max(1) as f64;
        let found = [
            ("groups forgotten", o.groups_forgotten),
            ("responses from archives", o.cold),
            ("events applied", o.events),
            ("fallback responses", o.provisional),
            ("conflicts listed", o.conflicts),
        ];
        let found = found.iter().filter(|(_, n)| *n > 0).map(|(description, n)| format!("{n} {description}"));
        let seen: Vec<String> = r.evidence.iter().map(|(description, n)| format!("{n} {description}")).chain(found).collect();
        let verdict = match (r.passes(), o.bad_keys) {
            (true, n) if r.fault.loses_data => format!("{n} (as expected)"),
            (true, n) => n.to_string(),
            (false, 0) => format!("0, but {}", r.unmet.first().cloned().unwrap_or_else(|| format!("{} keys undecided", o.undecided))),
            (false, n) => format!("**{n}**"),
        };
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} | {} ({}) | {share:.1} % | {verdict} | {} |",
            r.fault.name,
            r.seed,
            r.injections,
            o.calls,
            o.claims,
            o.contested_keys,
            o.takeovers,
            o.unknowns,
            o.resolved,
            seen.join(", "),
        );
    }
    for (fault, reason) in skipped {
        let _ = writeln!(text, "| {} | | | | | | | | | skipped: {reason} | |", fault.name);
    }
    text
}
