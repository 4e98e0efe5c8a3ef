//! Some benchmarks run to their end at a small size. No test judges their speeds.

#![expect(clippy::unwrap_used, reason = "a test should panic on an unexpected error")]

use std::process::{Command, Output};

use dedup_testbed::{Deadline, LONG_TIMEOUTS, dedup_bin};
use serde_json::Value;

/// Runs one round of a benchmark.
fn run(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dedup-benchmarks"));
    command.args(args).args(["--rounds", "1", "--service"]).arg(dedup_bin()).envs(LONG_TIMEOUTS);
    command.output().unwrap()
}

/// Runs a benchmark that must succeed, and returns the rows of its JSON report.
fn rows_of(args: &[&str]) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("report.json");
    let output = run(&[args, &["--json", file.to_str().unwrap()]].concat());
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice::<Value>(&std::fs::read(file).unwrap()).unwrap()["rows"].as_array().unwrap().clone()
}

/// The suite `benchmarks` selects its tests by this module's name.
mod benchmarks {
    use super::{Deadline, rows_of, run};

    #[test]
    fn slow_the_scale_benchmark_resumes_only_with_its_own_size() {
        let _deadline = Deadline::start();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let scale =
            |keys: &'static str, stop_at: &'static str| ["scale", "--seconds", "1", "--keys", keys, "--stop-at", stop_at, "--dir", path];
        let before = rows_of(&scale("100000", "0"));
        let other_size = run(&scale("200000", "0"));
        let error = String::from_utf8_lossy(&other_size.stderr);
        assert!(!other_size.status.success() && error.contains("belongs to a run with --keys 100000"), "{error}");
        let after = rows_of(&scale("100000", "1000"));
        assert_eq!(after[0]["note"], before[0]["note"], "the empty home is not measured again");
        assert!(after.iter().any(|row| row["name"] == "archived_over_new" && row["value"].as_f64() > Some(0.0)), "{after:?}");
    }

    #[test]
    fn slow_cpu_time_is_measured() {
        let _deadline = Deadline::start();
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, "SELECT 1").unwrap();
        let names = ["pair_result_batch", "event", "event_batch", "is_first", "check_many"];
        let rows = rows_of(&["cpu", "--seconds", "1", "--only", &names.join(","), "--sql", script.path().to_str().unwrap()]);
        assert_eq!(rows.iter().map(|row| &row["name"]).collect::<Vec<_>>(), names);
    }

    #[test]
    fn slow_synchronous_standbys_are_measured() {
        let _deadline = Deadline::start();
        let rows = rows_of(&["standbys", "--seconds", "1"]);
        assert!(rows.len() == 3 && rows.iter().all(|row| row["value"].as_f64() > Some(0.0)), "{rows:?}");
    }

    #[test]
    fn slow_the_erasure_of_results_is_measured() {
        let _deadline = Deadline::start();
        // Longer than the janitor's pause between rounds.
        let rows = rows_of(&["cleanup", "--seconds", "8"]);
        assert!(rows.len() == 4 && rows.iter().all(|row| row["value"].as_f64() > Some(0.0)), "{rows:?}");
    }
}
