//! Conventions that every source file follows, and lists in different files that must agree.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::repository::documents::{files, root};
use crate::support::harness::dedup_bin;

/// The maximum number of lines in a source file.
const FILE_LINES_MAX: usize = 500;
/// Kinds of code that belong in specific modules (docs/architecture.md): a description, the patterns that reveal it, and the allowed
/// paths.
const RESTRICTED_CODE: [(&str, &[&str], &[&str]); 3] = [
    ("SQL", &["\"SELECT ", "\"INSERT INTO ", "\"UPDATE ", "\"DELETE FROM "], &["shared/store/", "shared/maintenance/", "services/bench/"]),
    (
        "an HTTP status",
        &["StatusCode", "HttpResponse::build"],
        &["services/region/src/http/problem.rs", "services/proxy/src/reply.rs", "shared/client/"],
    ),
    ("an instrument", &["64_counter(", "_down_counter(", "_observable_counter(", "_gauge(", "_histogram("], &["metrics.rs", "/metrics/"]),
];

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the contents of all files with one of these extensions, by their path in the repository.
pub fn files_with_extensions(endings: &[&str]) -> BTreeMap<String, String> {
    let name = |path: &PathBuf| path.strip_prefix(root()).unwrap().display().to_string();
    let wanted = |path: &Path| path.extension().is_some_and(|e| endings.iter().any(|ending| e == *ending));
    files().into_iter().filter(|path| wanted(path)).map(|path| (name(&path), std::fs::read_to_string(&path).unwrap())).collect()
}

/// Returns the leading run of ASCII letters, digits and characters in `also`.
fn word(text: &str, also: &str) -> String {
    text.chars().take_while(|c| c.is_ascii_alphanumeric() || also.contains(*c)).collect()
}

#[track_caller]
fn assert_same_set(what: &str, one: &BTreeSet<String>, other: &BTreeSet<String>) {
    let (more, less): (Vec<_>, Vec<_>) = (one.difference(other).collect(), other.difference(one).collect());
    assert!(more.is_empty() && less.is_empty(), "{what}: only in the first {more:?}, only in the second {less:?}");
}

/// Files are short, Rust files start with a module comment, and SQL, HTTP statuses and metrics stay in their modules.
#[test]
fn files_follow_the_conventions() {
    let mut wrong = Vec::new();
    for (name, text) in files_with_extensions(&["rs", "sql", "py", "java", "sh"]) {
        let lines = text.lines().count();
        if name != "shared/store/schema.sql" && lines > FILE_LINES_MAX {
            wrong.push(format!("{name} has {lines} lines; the limit is {FILE_LINES_MAX}"));
        }
        if !name.ends_with(".rs") {
            continue;
        }
        if !text.starts_with("//!") {
            wrong.push(format!("{name} does not start with a module comment"));
        }
        if name.contains("tests/") || name.starts_with("shared/testbed/") {
            continue;
        }
        for (what, patterns, allowed) in RESTRICTED_CODE {
            if let Some(pattern) =
                patterns.iter().find(|pattern| text.contains(**pattern)).filter(|_| !allowed.iter().any(|path| name.contains(path)))
            {
                wrong.push(format!("{name} has {what} ({pattern}), which belongs in {allowed:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn openapi() -> Value {
    let printed = std::process::Command::new(dedup_bin()).arg("openapi").output().unwrap();
    serde_json::from_slice(&printed.stdout).unwrap()
}

/// The service's routes, the OpenAPI document and the REST reference list the same calls.
#[test]
fn each_call_is_in_openapi_and_on_its_page() {
    const DOCUMENTS: [&str; 7] = ["/", "/console", "/openapi.json", "/docs", "/docs/{part:.*}", "/problems", "/problems/{code}"];
    let (document, server, page) = (openapi(), read("services/region/src/server/routes.rs"), read("docs/reference/rest.md"));
    let described = document["paths"].as_object().unwrap();
    let routes = server.split('"').skip(1).step_by(2).filter(|text| text.starts_with('/') && !DOCUMENTS.contains(text));
    assert_same_set("routes and OpenAPI", &routes.map(str::to_owned).collect(), &described.keys().cloned().collect());

    let mut documented = BTreeSet::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let mut method = "";
        for call in row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2) {
            let (named, path) = call.split_once(' ').unwrap_or((method, call));
            method = named;
            if !method.is_empty() && !DOCUMENTS.contains(&path) {
                documented.insert(format!("{method} {path}"));
            }
        }
    }
    // The reference covers all `/batch` variants in one row.
    let calls = described.iter().flat_map(|(path, item)| item.as_object().unwrap().keys().map(move |m| (m.to_uppercase(), path)));
    let calls = calls.filter(|(_, path)| !path.ends_with("/batch")).map(|(method, path)| format!("{method} {path}")).collect();
    assert_same_set("OpenAPI and docs/reference/rest.md", &calls, &documented);
}

/// Each problem code of the OpenAPI document is on the page of error codes.
#[test]
fn each_problem_is_on_its_page() {
    // "malformed-request, invalid-field, …; a newer service may know more"
    let codes = openapi()["components"]["schemas"]["Problem"]["properties"]["code"]["description"].clone();
    let codes = codes.as_str().unwrap().split(';').next().unwrap().split(", ").map(str::to_owned).collect();
    let page = read("docs/reference/errors.md");
    let documented = page.lines().filter_map(|line| line.strip_prefix("## ")).map(str::to_owned).collect();
    assert_same_set("codes and docs/reference/errors.md", &codes, &documented);
}

/// Every metric that a page, rule, alert or dashboard mentions is in the reference. `telemetry::scrape` compares that with a real scrape.
#[test]
fn each_metric_that_is_named_exists() {
    const UNITS: [&str; 7] = ["_total", "_seconds", "_bytes", "_bucket", "_sum", "_count", "_max"];
    let table = read("docs/reference/metrics.md");
    let known: BTreeSet<String> = table.lines().filter_map(|line| line.strip_prefix("| `")).map(|row| word(row, "_")).collect();
    let mut wrong = BTreeSet::new();
    for (name, text) in files_with_extensions(&["md", "yml", "json", "py"]) {
        for metric in text.match_indices("dedup_").map(|(at, _)| word(&text[at..], "_")) {
            let base = ["_bucket", "_sum", "_count"].iter().find_map(|part| metric.strip_suffix(part)).unwrap_or(&metric);
            if UNITS.iter().any(|unit| metric.ends_with(unit)) && !known.contains(&metric) && !known.contains(base) {
                wrong.insert(format!("{name}: {metric}"));
            }
        }
    }
    assert!(known.len() > 30 && wrong.is_empty(), "{wrong:#?}");
}

/// The console names only alerts that exist, so that operators can find them in the runbook.
#[test]
fn the_console_names_alerts_that_exist() {
    let files = files_with_extensions(&["rs"]).into_iter().filter(|(file, _)| file.starts_with("services/region/src/console/alerts/"));
    let (console, alerts): (String, _) = (files.map(|(_, text)| text).collect(), read("infra/prometheus/dedup.alerts.yml"));
    let named: BTreeSet<String> = console.match_indices("\"Dedup").map(|(at, _)| word(&console[at + 1..], "")).collect();
    let missing: Vec<_> = named.iter().filter(|name| !alerts.contains(&format!("alert: {name}\n"))).collect();
    assert!(named.len() > 5 && missing.is_empty(), "{missing:?}");
}

/// Returns the ids that follow the word "case", in forms such as `A1`, `B1–B4` and `G2 and G3`.
fn cases(comment: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (at, _) in comment.match_indices("ase").filter(|(at, _)| comment[..*at].ends_with(['c', 'C'])) {
        let list = comment[at + 3..].trim_start_matches('s');
        let mut last = None::<(char, u32)>;
        for part in list.split_inclusive([' ', '–', ',']).skip_while(|part| part.trim().is_empty()) {
            let id: Vec<char> = part.trim_end_matches([' ', '–', ',', ':', '.', ')', ';']).chars().collect();
            match id[..] {
                [letter @ 'A'..='U', digit @ '1'..='9'] => {
                    let n = digit.to_digit(10).unwrap();
                    let from = last.filter(|(of, _)| *of == letter).map_or(n, |(_, from)| from + 1);
                    found.extend((from..=n).map(|n| format!("{letter}{n}")));
                    last = part.ends_with('–').then_some((letter, n));
                }
                [] => {}
                ['a', 'n', 'd'] => {}
                _ => break,
            }
        }
    }
    found
}

/// Each case that a test names is in the catalogue, and each case in the catalogue has a test.
#[test]
fn each_case_is_in_the_catalogue() {
    assert_eq!(cases("(P1; cases G1–G3, N2). In any case A"), ["G1", "G2", "G3", "N2"].map(str::to_owned).into());
    let page = read("tests/server/CASES.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| ")).map(|row| word(row, ""));
    let known: BTreeSet<String> = rows.filter(|id| id.len() == 2).collect();
    let mut named = BTreeSet::new();
    for (_, text) in
        files_with_extensions(&["rs"]).into_iter().filter(|(name, _)| name.starts_with("tests/") && !name.ends_with("/conventions.rs"))
    {
        for line in text.lines().map(str::trim_start) {
            if line.starts_with("//") {
                // P1 to P16 are guarantees, not cases.
                named.extend(cases(line).into_iter().filter(|id| !id.starts_with('P')));
            } else if let Some((_, rest)) = line.split_once("case_").filter(|_| line.starts_with("fn ")) {
                let ids = rest.split('_').take_while(|id| id.len() == 2 && id.ends_with(|c: char| c.is_ascii_digit()));
                named.extend(ids.map(str::to_uppercase).filter(|id| !id.starts_with('P')));
            }
        }
    }
    assert_same_set("tests and tests/server/CASES.md", &named, &known);
}

#[test]
fn only_record_sql_decodes_the_record_format() {
    const DECODING: [&str; 8] = ["meta &", "meta >>", "rules &", "rules >>", "flags &", "17592186044", "<< 55", ">> 55"];
    let mut found = Vec::new();
    for (name, text) in files_with_extensions(&["sql"]) {
        if name.starts_with("shared/store/functions/") && !name.ends_with("/record.sql") {
            found.extend(DECODING.iter().filter(|pattern| text.contains(**pattern)).map(|pattern| format!("{name}: {pattern}")));
        }
    }
    assert_eq!(found, [""; 0], "use the functions of record.sql");
}

/// `required_objects.sql` repeats the predicate of an index.
#[test]
fn only_entries_sql_decodes_the_state_of_a_journal_entry() {
    assert_eq!(functions_with(&[".moving", "id < 0", "journal_id_seq"]), ["fallback/entries.sql", "health/required_objects.sql"]);
}

#[test]
fn only_locks_sql_spells_the_class_of_advisory_locks() {
    assert_eq!(functions_with(&["1684366453"]), ["base/locks.sql"]);
}

/// Returns the files of SQL functions that contain one of the patterns.
fn functions_with(patterns: &[&str]) -> Vec<String> {
    let matching = files_with_extensions(&["sql"]).into_iter().filter(|(_, text)| patterns.iter().any(|pattern| text.contains(pattern)));
    matching.filter_map(|(name, _)| Some(name.strip_prefix("shared/store/functions/")?.to_owned())).collect()
}
