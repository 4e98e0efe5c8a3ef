//! A private Prometheus that scrapes every instance of a testbed and evaluates rules.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::process::CommandSpec;
use crate::slot::ProcessSlot;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Region, ports, programs};

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A Prometheus server with its data in the testbed's directory.
#[derive(Debug)]
pub struct Prometheus {
    slot: ProcessSlot,
    program: PathBuf,
    port: AtomicU16,
    dir: PathBuf,
}

/// A rule file.
#[derive(Debug, Clone, Copy)]
pub struct Rules<'a> {
    /// The file name, such as `dedup.rules.yml`.
    pub name: &'a str,
    /// The contents, in YAML.
    pub text: &'a str,
}

impl Prometheus {
    /// Whether `prometheus` is in `PATH`.
    #[must_use]
    pub fn is_installed() -> bool {
        programs::prometheus().is_ok()
    }

    pub(crate) async fn start(
        regions: &[Region],
        rules: &[Rules<'_>],
        rules_s: u32,
        dir: &Path,
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let dir = dir.join("prometheus");
        std::fs::create_dir(&dir).map_err(Error::io(format!("create the directory {}", dir.display())))?;
        let new = Self { slot: ProcessSlot::new("Prometheus", watchdog), program: programs::prometheus()?, port: AtomicU16::new(0), dir };
        for rules in rules {
            new.write(rules.name, rules.text)?;
        }
        new.write("prometheus.yml", &config(regions, rules, rules_s))?;
        let start = async |port| {
            new.port.store(port, Ordering::Relaxed);
            new.launch().await
        };
        ports::start_on_free(start).await?;
        Ok(new)
    }

    /// Returns `http://127.0.0.1:PORT`, without a trailing slash.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port.load(Ordering::Relaxed))
    }

    pub(crate) fn slot(&self) -> &ProcessSlot {
        &self.slot
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.dir.join(name);
        std::fs::write(&path, text).map_err(Error::io(format!("write {}", path.display())))
    }

    async fn launch(&self) -> Result<(), Error> {
        let flag = |name: &str, value: String| format!("--{name}={value}").into();
        let spec = CommandSpec {
            name: self.slot.name().into(),
            kind: ProcessKind::Service,
            program: self.program.clone(),
            args: vec![
                flag("config.file", self.dir.join("prometheus.yml").display().to_string()),
                flag("storage.tsdb.path", self.dir.join("data").display().to_string()),
                flag("web.listen-address", format!("127.0.0.1:{}", self.port.load(Ordering::Relaxed))),
                flag("log.level", "warn".into()),
            ],
            env: Vec::new(),
            user: None,
            log: self.dir.join("log"),
        };
        self.slot.launch(&spec).await?;
        self.slot.until_ready(&spec, START_TIMEOUT, || self.ready()).await
    }

    async fn ready(&self) -> Result<(), String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port.load(Ordering::Relaxed))).await.map_err(|e| e.to_string())?;
        stream.write_all(b"GET /-/ready HTTP/1.0\r\n\r\n").await.map_err(|e| e.to_string())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map_err(|e| e.to_string())?;
        match response.split(' ').nth(1) {
            Some("200") => Ok(()),
            _ => Err(format!("/-/ready returned {response}")),
        }
    }
}

/// Returns `prometheus.yml`. It scrapes every second, because a demo lasts only minutes.
fn config(regions: &[Region], rules: &[Rules<'_>], rules_s: u32) -> String {
    let mut text = format!("global:\n  scrape_interval: 1s\n  evaluation_interval: {rules_s}s\nrule_files:\n");
    let mut line = |args: std::fmt::Arguments<'_>| text.write_fmt(args).expect("writing to a String cannot fail");
    for rules in rules {
        line(format_args!("  - {}\n", rules.name));
    }
    line(format_args!("scrape_configs:\n  - job_name: dedup\n    static_configs:\n"));
    for instance in regions.iter().flat_map(|region| &region.instances) {
        // Label each target with the instance's name, which is more readable than its port.
        line(format_args!("      - targets: ['127.0.0.1:{}']\n        labels: {{ instance: {} }}\n", instance.port(), instance.name()));
    }
    text
}

/// Divides every duration in the rules by `factor`, so that in tests and the demo an alert fires after seconds instead of minutes.
#[must_use]
pub fn speed_up_rules(rules: &str, factor: u64) -> String {
    let mut text = String::with_capacity(rules.len());
    let mut before = ' ';
    let mut rest = rules;
    while let Some(first) = rest.chars().next() {
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let unit = rest[digits..].chars().next().and_then(|unit| ms_of(unit).filter(|_| digits > 0));
        let after = rest[digits..].chars().nth(1).unwrap_or(' ');
        // A duration is a separate token (`[5m]`, `for: 15m`). Digits within a name (`rate5m`) are left alone.
        let alone = !before.is_alphanumeric() && before != '_' && before != '.' && !after.is_alphanumeric() && after != '_';
        match unit {
            Some(ms) if alone => {
                let value: u64 = rest[..digits].parse().unwrap_or(0);
                text.push_str(&format!("{}ms", (value * ms / factor).max(u64::from(value > 0))));
                before = rest[digits..].chars().next().unwrap_or(' ');
                rest = &rest[digits + 1..];
            }
            _ => {
                let taken = digits.max(first.len_utf8());
                text.push_str(&rest[..taken]);
                before = rest[..taken].chars().last().unwrap_or(' ');
                rest = &rest[taken..];
            }
        }
    }
    text
}

fn ms_of(unit: char) -> Option<u64> {
    match unit {
        's' => Some(1_000),
        'm' => Some(60_000),
        'h' => Some(3_600_000),
        'd' => Some(86_400_000),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::speed_up_rules;

    #[test]
    fn durations_shrink_and_names_stay() {
        let rules = "- record: a:b:rate5m\n  expr: avg_over_time(a:b:rate5m[1d] offset 1h) > 3 * c[5m] * 300 > 0.05\n  for: 15m\n";
        let expected = "- record: a:b:rate5m\n  expr: avg_over_time(a:b:rate5m[1440000ms] offset 60000ms) > 3 * c[5000ms] * 300 > 0.05\n  for: 15000ms\n";
        assert_eq!(speed_up_rules(rules, 60), expected);
        assert_eq!(speed_up_rules("for: 0s", 60), "for: 0ms");
    }
}
