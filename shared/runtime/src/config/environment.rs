//! Environment variables, which supply the secrets and can override any setting.
//!
//! A setting's variable is `DEDUP_` followed by its path in upper case, with `__` between the parts: `DEDUP_LISTEN`, `DEDUP_REDIS__URL`,
//! `DEDUP_HOMES__0__POSTGRES`. Values other than strings use TOML syntax.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Table, Value};

use super::errors::{ConfigError, ConfigErrors};
use super::{RawConfig, read_raw};

const PREFIX: &str = "DEDUP_";

/// Environment variables by name. An empty one counts as unset.
#[derive(Clone, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Returns the environment of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
        std::env::vars_os().filter_map(text).collect()
    }

    /// Returns this environment with `variables` set.
    #[must_use]
    pub fn with(mut self, variables: &[(String, String)]) -> Self {
        self.0.extend(variables.iter().cloned());
        self.0.into_iter().collect()
    }

    /// Returns the value of a variable, if it is set.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }

    /// Returns the path, name and value of each variable that may be a setting, sorted so that list indexes ascend.
    fn settings(&self) -> Vec<(Vec<PathPart>, &str, &str)> {
        let all = self.0.iter().filter_map(|(name, value)| Some((path(name.strip_prefix(PREFIX)?), name.as_str(), value.as_str())));
        let mut all: Vec<_> = all.collect();
        all.sort();
        all
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        Self(variables.into_iter().map(|(name, value)| (name.into(), value.into())).filter(|(_, value)| !value.is_empty()).collect())
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PathPart {
    Index(usize),
    Named(String),
}

fn path(name: &str) -> Vec<PathPart> {
    name.split("__").map(|part| part.parse().map_or_else(|_| PathPart::Named(part.to_lowercase()), PathPart::Index)).collect()
}

/// Parses the file and applies the environment's overrides. Also returns the variable that set each path, for error messages.
pub(super) fn read(text: &str, env: &Environment) -> Result<(RawConfig, BTreeMap<String, String>), ConfigErrors> {
    let raw = read_raw(text)?;
    let (mut names, mut errors) = (BTreeMap::new(), Vec::new());
    let mut table: Table = text.parse().map_err(|error| ConfigErrors::syntax(text, "", &error))?;
    for (path, name, value) in env.settings() {
        let set = match value_at(&path, value) {
            Ok(value) => set_at_path(&mut table, &path, value),
            // An unknown top-level name may be a secret or belong to another program. Only a nested path is certainly a setting.
            Err(message) if path.len() == 1 && is_unknown(&message) => continue,
            Err(message) => Err(message),
        };
        match set {
            Ok(()) => _ = names.insert(display_path(&path), name.to_owned()),
            Err(message) => errors.push(ConfigError { field: name.to_owned(), message }),
        }
    }
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    if names.is_empty() {
        return Ok((raw, names));
    }
    let raw = RawConfig::deserialize(table).map_err(|error| ConfigErrors::syntax("", "", &error))?;
    Ok((raw, names))
}

/// Parses a value as TOML if that gives the setting's type, and otherwise takes it as a string.
fn value_at(path: &[PathPart], value: &str) -> Result<Value, String> {
    let fits = |value: &Value| {
        let wrap = |inner: Value, part: &PathPart| match part {
            PathPart::Index(_) => Value::Array(vec![inner]),
            PathPart::Named(name) => Value::Table(Table::from_iter([(name.clone(), inner)])),
        };
        let whole = path.iter().rev().fold(value.clone(), wrap);
        RawConfig::deserialize(whole).map(drop).map_err(|error| super::errors::message_without_value(&error))
    };
    let written = toml::de::ValueDeserializer::parse(value).and_then(Value::deserialize).ok();
    if let Some(written) = written.filter(|written| fits(written).is_ok()) {
        return Ok(written);
    }
    let text = Value::String(value.to_owned());
    fits(&text).map(|()| text)
}

fn is_unknown(message: &str) -> bool {
    message.starts_with("unknown field")
}

/// Sets the value at `path`, creating any missing tables and lists.
fn set_at_path(table: &mut Table, path: &[PathPart], value: Value) -> Result<(), String> {
    let Some((PathPart::Named(first), rest)) = path.split_first() else {
        return Err("must start with a setting name, not a list index".into());
    };
    let mut slot = table.entry(first.clone()).or_insert_with(|| empty_container(rest, &value));
    for (n, part) in rest.iter().enumerate() {
        slot = match (part, slot) {
            (PathPart::Index(at), Value::Array(list)) => {
                if *at > list.len() {
                    return Err(format!("list index {at} leaves a gap; the next free index is {}", list.len()));
                }
                if *at == list.len() {
                    list.push(empty_container(&rest[n + 1..], &value));
                }
                &mut list[*at]
            }
            (PathPart::Named(name), Value::Table(table)) => {
                table.entry(name.clone()).or_insert_with(|| empty_container(&rest[n + 1..], &value))
            }
            _ => return Err("no such setting".into()),
        };
    }
    *slot = value;
    Ok(())
}

/// Returns the empty table or list that the remaining path needs, or the value if the path has ended.
fn empty_container(rest: &[PathPart], value: &Value) -> Value {
    match rest.first() {
        None => value.clone(),
        Some(PathPart::Index(_)) => Value::Array(Vec::new()),
        Some(PathPart::Named(_)) => Value::Table(Table::new()),
    }
}

/// Formats a path for error messages, such as `homes[0].postgres`.
fn display_path(path: &[PathPart]) -> String {
    path.iter().fold(String::new(), |text, part| match part {
        PathPart::Index(at) => format!("{text}[{at}]"),
        PathPart::Named(name) if text.is_empty() => name.clone(),
        PathPart::Named(name) => format!("{text}.{name}"),
    })
}
