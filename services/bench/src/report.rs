//! Prints the results of `dedup bench`, and writes them as JSON. There, `ours` is the service and `peer` the baseline: plain Redis or
//! Postgres.

use std::path::Path;

use dedup_runtime::output::print_line;
use dedup_runtime::whole_file;
use serde_json::json;

use crate::cpu::Time;

/// A measured row of the result table. Rates are keys per second.
#[derive(Debug)]
pub(crate) struct Row {
    pub name: String,
    pub baseline_description: &'static str,
    pub service_rate: f64,
    pub baseline_rate: f64,
    pub batch: usize,
    pub connections: usize,
    /// The baseline's number of connections.
    pub baseline_connections: usize,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub service_us_per_key: Time,
    pub postgres_us_per_key: Time,
    pub generator_us_per_key: f64,
}

/// A single measured value, outside the result table.
#[derive(Debug)]
pub struct Measurement {
    /// The name in the output and in the JSON report.
    pub name: &'static str,
    /// The measured value.
    pub value: f64,
    /// The unit of the value, which may be empty.
    pub unit: &'static str,
    /// The conditions of the measurement, and the figures behind the value.
    pub note: String,
}

impl Row {
    fn ratio(&self) -> f64 {
        self.service_rate / self.baseline_rate
    }

    pub fn print(&self) {
        print_line(format!(
            "\n{}: {:.0} keys/s, baseline {:.0} keys/s, ratio {:.2}",
            self.name,
            self.service_rate,
            self.baseline_rate,
            self.ratio()
        ));
        print_line(format!(
            "  dedup: {} key(s) per request, {} connections, latency p50 {:.2} ms, p99 {:.2} ms",
            self.batch, self.connections, self.p50_ms, self.p99_ms
        ));
        print_line(format!("  baseline: {}, {} connections", self.baseline_description, self.baseline_connections));
        let split = |time: Time| format!("{:.1} µs ({:.1} µs kernel)", time.total(), time.kernel);
        print_line(format!(
            "  CPU time per key: service {}, Postgres {}, load generator {:.1} µs",
            split(self.service_us_per_key),
            split(self.postgres_us_per_key),
            self.generator_us_per_key
        ));
    }
}

/// Prints a measurement on one line.
pub fn print_measurement(extra: &Measurement) {
    print_line(format!("{}: {:.2} {} ({})", extra.name, extra.value, extra.unit, extra.note));
}

/// Writes measurements as JSON, if a file is given.
pub fn write_measurements(extras: &[Measurement], file: Option<&Path>) -> anyhow::Result<()> {
    if let Some(file) = file {
        let rows: Vec<serde_json::Value> =
            extras.iter().map(|e| json!({"name": e.name, "value": e.value, "unit": e.unit, "note": e.note})).collect();
        whole_file::write(file, &format!("{:#}\n", json!({"rows": rows})))?;
    }
    Ok(())
}

/// The results of one run of `dedup bench`.
#[derive(Debug)]
pub(crate) struct Report {
    conditions: String,
    rows: Vec<Row>,
    extras: Vec<Measurement>,
}

impl Report {
    pub fn new(seconds: &u64, rounds: &u64, versions: String) -> Self {
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        let build = if cfg!(debug_assertions) { "DEBUG build: results are not representative" } else { "release build" };
        let conditions = format!(
            "{cores} shared cores; medians of {rounds} interleaved rounds of {seconds} s, latencies of the last; {versions}; {build}"
        );
        print_line(&conditions);
        Self { conditions, rows: Vec::new(), extras: Vec::new() }
    }

    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    pub fn add_row(&mut self, row: Row) {
        self.rows.push(row);
    }

    pub fn add_extra(&mut self, extra: Measurement) {
        print_measurement(&extra);
        self.extras.push(extra);
    }

    /// Prints the table of ratios.
    pub fn print_summary(&self) {
        print_line("");
        let mut table = vec![["row", "connections", "dedup/s", "baseline/s", "ratio"].map(str::to_owned)];
        for r in &self.rows {
            table.push([
                r.name.clone(),
                r.connections.to_string(),
                format!("{:.0}", r.service_rate),
                format!("{:.0}", r.baseline_rate),
                format!("{:.2}", r.ratio()),
            ]);
        }
        dedup_runtime::output::table(&table);
    }

    /// Writes the report as JSON.
    pub fn write(&self, file: &Path) -> anyhow::Result<()> {
        let rows = self.rows.iter().map(|r| {
            json!({"name": r.name, "ours": r.service_rate, "peer": r.baseline_rate, "ratio": r.ratio(), "peer_is": r.baseline_description,
                   "p50_ms": r.p50_ms, "p99_ms": r.p99_ms, "connections": r.connections, "peer_connections": r.baseline_connections,
                   "service_us_per_key": r.service_us_per_key.total(), "service_kernel_us_per_key": r.service_us_per_key.kernel,
                   "postgres_us_per_key": r.postgres_us_per_key.total(), "postgres_kernel_us_per_key": r.postgres_us_per_key.kernel,
                   "generator_us_per_key": r.generator_us_per_key})
        });
        let extras = self.extras.iter().map(|e| json!({"name": e.name, "value": e.value, "unit": e.unit, "note": e.note}));
        let all = json!({"conditions": self.conditions, "rows": rows.collect::<Vec<_>>(), "extras": extras.collect::<Vec<_>>()});
        whole_file::write(file, &format!("{all:#}\n"))?;
        Ok(())
    }
}

/// Returns the median, or the lower of the two middle values. Panics if there are no values.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2]
}
