//! `dedup doctor`: checks the configuration and every server that it names.

use std::collections::BTreeMap;
use std::process::ExitCode;

use dedup_maintenance::doctor::{Finding, HomeProbe, Severity, probe_home, probe_hosts, probe_ownership, probe_redis};
use dedup_runtime::Config;
use dedup_runtime::config::TlsConfig;
use dedup_runtime::tls::Certificates;
use dedup_store::{Survey, positions_in_redis};
use futures_util::future::join_all;

use super::config::{self, ConfigArgs};
use super::{advice, ownership};
use dedup_runtime::output::print_line;

/// A certificate that expires in fewer days causes a warning.
const CERTIFICATE_DAYS: u64 = 14;

/// Prints the checklist. Returns exit code 1 if any check fails.
pub async fn run(args: ConfigArgs) -> anyhow::Result<ExitCode> {
    let mut list = Checklist { config_option: advice::option("--config", &args.config), ..Checklist::default() };
    let config = match args.read() {
        Ok(config) => config,
        Err(errors) => {
            for error in &errors.0 {
                let found = Finding::fail(error.to_string(), "correct the configuration");
                list.add("config", &found);
            }
            return Ok(list.finish());
        }
    };
    list.add("config", &Finding::ok(config.redacted_summary()));
    if let Some(tls) = &config.tls {
        list.add("tls", &certificate(tls));
    }
    if let Some(jwt) = &config.jwt {
        list.add(
            "jwt",
            &match dedup_region::issuer_keys(&jwt.jwks).await {
                Ok(keys) => Finding::ok(format!("loaded {keys} signing keys for issuer {}", jwt.issuer)),
                Err(why) => Finding::fail(
                    format!("cannot load the issuer's signing keys: {why}"),
                    "point jwt.jwks at a JSON Web Key Set that contains a public key",
                ),
            },
        );
    }
    homes(&config, &mut list).await?;
    match &config.redis {
        Some(redis) => {
            for found in probe_redis(&dedup_region::redis_settings(redis)).await {
                list.add("redis", &found);
            }
        }
        None => list.add("redis", &Finding::ok("not configured; the hot tier is disabled")),
    }
    Ok(list.finish())
}

/// Checks all homes, starting with those of the configured region. All must have the same secret: `DEDUP_SECRET`, or else the first one
/// that a home reports, as in `dedup serve`.
async fn homes(config: &Config, list: &mut Checklist) -> anyhow::Result<()> {
    let mut secret_id = config::secret(config).map(|secret| secret.id());
    let mut deployment = None;
    // If several of a home's hosts are primaries, check the most advanced one. An operator who followed the advice for an outdated
    // one would make it the current primary.
    let (logins, hosts): (Vec<_>, Vec<_>) =
        join_all(ownership::logins(config, "", None)?.into_iter().map(probe_hosts)).await.into_iter().unzip();
    // Redis and the other homes record how far each home's history has advanced (its position). A database that is behind that, as after
    // a restore, is suspended: it rejects all requests. `Survey` holds the state of all homes, and its `map` has these positions.
    let redis_positions = positions_in_redis(&logins, config.redis.as_ref().map(dedup_region::redis_settings).as_ref()).await;
    let (mut survey, table) = (Survey::read(&logins).await, config.home_table());
    survey.map.merge(&redis_positions);
    for (login, hosts) in logins.iter().zip(hosts) {
        let home = config.homes.iter().find(|home| home.name == login.name).expect("each login is of a configured home");
        let probe = HomeProbe {
            target: &login.service,
            table: &table,
            home: config::home_id(config, home),
            password_env: &home.password_env(),
            secret_id,
            deployment,
            connections: home.connections,
            is_suspended: survey.suspension(&home.name).is_some(),
            durability: dedup_region::durability(config, home),
        };
        let report = probe_home(&probe).await;
        secret_id = secret_id.or(report.secret_id);
        deployment = deployment.or(report.deployment.filter(|_| report.secret_id == secret_id));
        list.owners.extend(report.owner.map(|owner| (home.name.clone(), owner)));
        for found in hosts.iter().chain(&report.findings) {
            list.add(&format!("home {}", home.name), found);
        }
    }
    for found in probe_ownership(&survey, &config.home_table()).await {
        list.add("ownership", &found);
    }
    Ok(())
}

/// Checks that the files of `[tls]` can be loaded, and how long the certificate remains valid.
fn certificate(tls: &TlsConfig) -> Finding {
    let certificates = match Certificates::read(tls) {
        Ok(certificates) => certificates,
        Err(error) => {
            return Finding::fail(
                error.to_string(),
                "check that the certificate, key and CA files in [tls] are PEM files that this user can read",
            );
        }
    };
    match certificates.time_left().as_secs() / 86_400 {
        0 => Finding::fail(
            "the certificate has expired or expires within a day",
            "replace the certificate file; it is reloaded automatically",
        ),
        days if days < CERTIFICATE_DAYS => {
            Finding::warn(format!("the certificate expires in {days} days"), "replace the certificate file; it is reloaded automatically")
        }
        days => Finding::ok(format!("the certificate is valid for {days} more days")),
    }
}

#[derive(Default)]
struct Checklist {
    failures: usize,
    warnings: usize,
    config_option: String,
    /// The schema owner of each home whose service login is not the owner.
    owners: BTreeMap<String, String>,
}

impl Checklist {
    fn add(&mut self, subject: &str, found: &Finding) {
        let severity = match found.severity {
            Severity::Ok => "ok",
            Severity::Warn => {
                self.warnings += 1;
                "warn"
            }
            Severity::Fail => {
                self.failures += 1;
                "FAIL"
            }
        };
        let remedy = found.advice.as_ref().map_or_else(String::new, |remedy| format!("  -> {remedy}"));
        let line = format!("{severity:<4}  {subject}: {}{remedy}", found.what);
        print_line(advice::complete(&line, |command| self.missing_options(command, subject.strip_prefix("home "))));
    }

    /// Returns the options that an advised command needs in this deployment. `home` is the subject of the finding.
    fn missing_options(&self, command: &str, home: Option<&str>) -> String {
        let named = command.split_once("--home ").map(|(_, name)| name);
        let owner = named.or(home).map_or(self.owners.values().next(), |home| self.owners.get(home));
        let home = home.filter(|_| named.is_none()).map(|home| advice::option("--home", home));
        [home, Some(self.config_option.clone()), owner.map(|owner| advice::option("--owner", owner))].into_iter().flatten().collect()
    }

    fn finish(&self) -> ExitCode {
        let plural = |count: usize| if count == 1 { "" } else { "s" };
        print_line(format!("{} error{}, {} warning{}", self.failures, plural(self.failures), self.warnings, plural(self.warnings)));
        if self.failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}
