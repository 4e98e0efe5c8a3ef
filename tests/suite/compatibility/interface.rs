//! Routes, fields, flags, settings and SQL functions of a release are never removed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tokio::process::Command;

use super::Release;
use crate::harness::{dedup_bin, run, shared, stdout_of};

/// Lists each operation, parameter, status and field of an OpenAPI document, however its schemas are named or composed.
fn names(document: &Value, node: &Value, path: &str, found: &mut BTreeSet<String>) {
    found.insert(path.to_owned());
    for (key, value) in node.as_object().into_iter().flatten() {
        let items = value.as_array().into_iter().flatten();
        match key.as_str() {
            "$ref" => names(document, document.pointer(&value.as_str().unwrap()[1..]).unwrap(), path, found),
            "allOf" | "oneOf" | "anyOf" => items.for_each(|item| names(document, item, path, found)),
            "parameters" => found.extend(items.map(|parameter| format!("{path} parameter {}", parameter["name"]))),
            "example" | "examples" => {}
            _ if value.is_object() => names(document, value, &format!("{path} {key}"), found),
            _ => {}
        }
    }
}

fn api_names(document: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    names(document, &document["paths"], "", &mut found);
    assert!(found.iter().any(|name| name.contains("/checks post responses 200") && name.ends_with(" verdict")));
    found
}

#[test]
fn routes_and_fields_remain() {
    run(async {
        let current = api_names(&serde_json::from_str(&stdout_of(Command::new(dedup_bin()).arg("openapi")).await).unwrap());
        for release in Release::all() {
            let removed = &api_names(&release.json("openapi.json.gz")) - &current;
            assert!(removed.is_empty(), "{release:?}: {removed:#?}");
        }
    });
}

#[test]
fn commands_flags_and_settings_remain() {
    run(async {
        let mut help_texts = BTreeMap::new();
        for release in Release::all() {
            for line in release.text("flags.txt").lines() {
                let (flags, command): (Vec<&str>, Vec<&str>) = line.split(' ').partition(|word| word.starts_with('-'));
                let help = match help_texts.entry(command.join(" ")) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(stdout_of(Command::new(dedup_bin()).args(command).arg("--help")).await),
                };
                let options = help.lines().flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
                let options: Vec<&str> = options.map(|option| option.trim_end_matches(',')).collect();
                assert!(flags.iter().all(|flag| options.contains(flag)), "{release:?}: dedup {line}");
            }
            let files = std::fs::read_dir(&release.0).unwrap().map(|entry| entry.unwrap().path());
            let configs: Vec<_> = files.filter(|path| path.extension().is_some_and(|extension| extension == "toml")).collect();
            assert!(!configs.is_empty());
            for config in configs {
                stdout_of(Command::new(dedup_bin()).args(["check-config", "--config"]).arg(config)).await;
            }
        }
    });
}

#[test]
fn sql_functions_keep_their_arguments() {
    run(async {
        let caller = shared().await.region("eu").postgres.connect("dedup_caller").await;
        // Arguments may be appended.
        let sql = "SELECT FROM pg_proc WHERE pronamespace = 'dedup'::regnamespace AND has_function_privilege(oid, 'EXECUTE')
            AND starts_with(proname || '(' || pg_get_function_arguments(oid), left($1, -1))";
        for release in Release::all() {
            for function in release.text("sql-functions.txt").lines() {
                assert!(!caller.query(sql, &[&function]).await.unwrap().is_empty(), "{release:?}: {function}");
            }
        }
    });
}
