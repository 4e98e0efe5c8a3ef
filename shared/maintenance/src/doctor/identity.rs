//! The checks of `dedup doctor` that an instance also makes when it connects to a home: identity, prefixes, secret, schema and durability.

use dedup_core::Ownership;
use dedup_store::postgres::{Durability, HomeDescription, HomeProblem, check_home};
use dedup_store::{CLIENT_VERSION, SCHEMA_VERSION};

use super::{Finding, HomeProbe};

/// Adds findings for each aspect of `hello`, the identity and settings that the home reports.
pub fn check(probe: &HomeProbe<'_>, hello: &HomeDescription, findings: &mut Vec<Finding>) {
    let mut problems = check_home(hello, probe.table, probe.home, probe.secret_id, Durability { allow_weak: false, ..probe.durability });
    if !problems.contains(&HomeProblem::OtherSecret) && probe.deployment.is_some_and(|first| first != hello.deployment) {
        problems.push(HomeProblem::OtherDeployment);
    }
    let copy = if hello.is_copy() { format!(", in the copy {}", hello.deployment) } else { String::new() };
    let id = dedup_core::hex(&hello.secret_id);
    let compared = if probe.secret_id.is_some() { "matches the deployment secret" } else { "the reference for the other homes" };
    let storage =
        if probe.durability.durable_storage { "provided by the storage (durable_storage)" } else { "fsync on, full_page_writes on" };
    let descriptions = [
        ("identity", format!("home {} in region {}, id {}{copy}", hello.name, hello.region, hello.home_id)),
        ("prefixes", describe_prefixes(&hello.shards.ownership)),
        ("secret", format!("id {id}, {compared}")),
        (
            "schema",
            format!(
                "version {} (this binary needs {SCHEMA_VERSION}), minimum client version {} (this binary is {CLIENT_VERSION})",
                hello.schema, hello.min_client
            ),
        ),
        // `incarnation` packs the two leading parts of the home's fences as epoch * 2048 + Postgres timeline. The epoch is a counter that
        // rises after a restore.
        ("primary", format!("accepts writes, timeline {}, epoch {}", hello.incarnation % 2048, hello.epoch)),
        (
            "quorum",
            if hello.standbys.is_empty() { "no standbys are required".into() } else { "the standby quorum prevents split brain".into() },
        ),
        ("durability", format!("{storage}, synchronous_commit {}", hello.synchronous_commit)),
        ("encoding", hello.encoding.clone()),
    ];
    for (aspect, description) in descriptions.into_iter().filter(|(aspect, _)| *aspect != "prefixes" || !probe.is_suspended) {
        let wrong: Vec<&HomeProblem> = problems.iter().filter(|problem| aspect_and_advice(problem).0 == aspect).collect();
        if wrong.is_empty() {
            findings.push(Finding::ok(format!("{aspect}: {description}")));
        }
        for problem in wrong {
            let (what, advice) = (format!("{aspect}: {problem}"), aspect_and_advice(problem).1);
            let allowed = matches!(aspect, "durability" | "quorum") && probe.durability.allow_weak;
            findings.push(if allowed { Finding::warn(what, advice) } else { Finding::fail(what, advice) });
        }
    }
}

fn describe_prefixes(ownership: &Ownership) -> String {
    let describe = |prefix: &String| match ownership.shards.get(prefix) {
        Some(homes) => format!("{prefix} (sharded over {})", homes.join(", ")),
        None => prefix.clone(),
    };
    if ownership.prefixes.is_empty() { "none".into() } else { ownership.prefixes.iter().map(describe).collect::<Vec<_>>().join(", ") }
}

/// Returns the checklist line to which a problem belongs, and its remedy.
fn aspect_and_advice(problem: &HomeProblem) -> (&'static str, &'static str) {
    match problem {
        HomeProblem::WrongHome { .. } => {
            ("identity", "correct this home's host, port and dbname, or its name and region, in the configuration")
        }
        HomeProblem::OtherDeployment => (
            "identity",
            "name only one deployment's homes in a configuration; run `dedup recover --as-copy` for each restored home of a copy",
        ),
        HomeProblem::Prefixes { .. } => {
            ("prefixes", "list each prefix where the ownership lines below place it; run `dedup migrate` only for a new prefix")
        }
        HomeProblem::Shards(_) => ("prefixes", "use the same [shards], in the same order, in every configuration"),
        HomeProblem::OtherSecret => (
            "secret",
            "set DEDUP_SECRET to the deployment secret; if this home is new and empty, drop it and migrate again with that secret",
        ),
        HomeProblem::NotMigrated | HomeProblem::SchemaTooOld { .. } | HomeProblem::OtherFunctions => {
            ("schema", "run `dedup migrate` with this version of dedup")
        }
        HomeProblem::ProgramTooOld { .. } => ("schema", "upgrade dedup"),
        HomeProblem::Standby => ("primary", "point the home at its primary, or list all hosts: host=a,b port=5432,5432"),
        HomeProblem::UnsyncedStorage(_) => ("durability", "on your own server, enable the setting in postgresql.conf and reload Postgres"),
        HomeProblem::WeakDurability(_) => {
            ("durability", "enable the setting in postgresql.conf (or remove the ALTER ROLE/DATABASE override) and reload Postgres")
        }
        HomeProblem::NoStandby => ("durability", "run two standbys, and set synchronous_standby_names = 'ANY 1 (a, b)' on every server"),
        HomeProblem::SplitBrain(_) => (
            "quorum",
            "list each standby by a unique application_name and require at least half of them: ANY 1 (a, b) or ANY 2 (a, b, c); \
             if the list includes the primary, set cluster_name or see docs/operate/durability.md",
        ),
        HomeProblem::Encoding(_) => ("encoding", "recreate the database with ENCODING 'UTF8'"),
    }
}
