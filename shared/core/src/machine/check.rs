//! Validates the definition of a state machine. An entity, such as one order, is one instance of the machine.

use super::{Machine, Table};
use crate::{TextError, Window, check_text};

/// An error in a definition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct MachineError {
    /// A JSON Pointer to the invalid field.
    pub pointer: String,
    /// The error message.
    pub why: String,
}

/// The maximum number of transitions per machine.
const TRANSITIONS_MAX: usize = 1000;

impl Machine {
    /// Validates the definition. `window` is how long its events are retained.
    ///
    /// # Errors
    /// The first error found.
    pub fn check(&self, window: Window) -> Result<(), MachineError> {
        check_name(&self.initial, "/initial")?;
        self.finals.iter().enumerate().try_for_each(|(i, state)| check_name(state, format!("/final/{i}")))?;
        if self.transitions.values().map(|events| events.len()).sum::<usize>() > TRANSITIONS_MAX {
            return Err(invalid("/transitions", format!("must define at most {TRANSITIONS_MAX} transitions")));
        }
        check_names("/transitions", &self.transitions)?;
        check_names("/compensate", &self.compensate)?;
        if !self.transitions.contains_key(&self.initial) {
            return Err(invalid("/initial", "must be a state with at least one outgoing transition"));
        }
        for (state, events) in &self.transitions {
            let at = json_pointer(&["transitions", state]);
            if events.is_empty() {
                return Err(invalid(at, "is empty; add a transition, or move the state to `final`"));
            }
            if self.is_final(state) {
                return Err(invalid(at, "is a final state and must not have outgoing transitions"));
            }
            if let Some((event, to)) = events.iter().find(|(_, to)| !self.transitions.contains_key(*to) && !self.is_final(to)) {
                return Err(invalid(
                    json_pointer(&["transitions", state, event]),
                    format!("leads to {to:?}, which has no transitions and is not final"),
                ));
            }
        }
        for (i, event) in self.begins_with.iter().flatten().enumerate() {
            if self.leads_to(&self.initial, event).is_none() {
                return Err(invalid(format!("/begins_with/{i}"), format!("is {event:?}, which has no transition from the initial state")));
            }
        }
        if self.begins_with.as_ref().is_some_and(|events| events.is_empty()) {
            return Err(invalid("/begins_with", "must list at least one event, or no entity can be created"));
        }
        let known_events = self.events();
        for (state, events) in &self.compensate {
            if !self.has(state) {
                return Err(invalid(json_pointer(&["compensate", state]), "is not a state of this machine"));
            }
            if let Some(event) = events.keys().find(|event| !known_events.contains(event.as_str())) {
                return Err(invalid(json_pointer(&["compensate", state, event]), "is not an event of this machine"));
            }
        }
        for (old, new) in &self.migrate {
            check_name(old, json_pointer(&["migrate", old]))?;
            if old != new && self.has(old) {
                return Err(invalid(json_pointer(&["migrate", old]), "cannot be migrated because it is still a state of this machine"));
            }
            if !self.has(new) {
                return Err(invalid(json_pointer(&["migrate", old]), format!("maps to {new:?}, which is not a state of this machine")));
            }
        }
        if !(1..=Self::HISTORY_MAX).contains(&self.history) {
            return Err(invalid("/history", format!("must be between 1 and {}", Self::HISTORY_MAX)));
        }
        if self.keep_final_ms < window.to_stored() {
            let why = "must be at least window_ms, so that an entity is kept as long as its events and is not created a second time";
            return Err(invalid("/keep_final_ms", why));
        }
        Ok(())
    }

    /// Whether the text is a valid name for a state or event.
    pub fn is_valid_name(text: &str) -> bool {
        check_name(text, "").is_ok()
    }

    /// Whether the machine has this state.
    pub fn has(&self, state: &str) -> bool {
        self.transitions.contains_key(state) || self.is_final(state)
    }
}

pub(super) fn invalid(pointer: impl Into<String>, why: impl Into<String>) -> MachineError {
    MachineError { pointer: pointer.into(), why: why.into() }
}

/// Builds a JSON Pointer (RFC 6901).
fn json_pointer(parts: &[&str]) -> String {
    parts.iter().map(|part| format!("/{}", part.replace('~', "~0").replace('/', "~1"))).collect()
}

/// Validates the name of a state, event or action. Names are restricted because they appear in diagrams, tables and logs.
fn check_name(text: &str, pointer: impl Into<String>) -> Result<(), MachineError> {
    const BYTES_MAX: usize = 64;
    let allowed = "ASCII letters, digits, '.', '_' or '-'";
    let checked = check_text(text, BYTES_MAX, allowed, |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
    checked.map_err(|error: TextError| invalid(pointer, format!("{text:?} {error}")))
}

fn check_names(table: &str, rows: &Table) -> Result<(), MachineError> {
    for (state, events) in rows {
        let at = json_pointer(&[table.trim_start_matches('/'), state]);
        check_name(state, at.as_str())?;
        for (event, to) in events {
            let at = json_pointer(&[table.trim_start_matches('/'), state, event]);
            check_name(event, at.as_str())?;
            check_name(to, at)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Order, tests::order};
    use super::*;
    use crate::FOREVER_MS;

    #[test]
    fn errors_point_to_the_invalid_field() {
        const DAY: Window = Window::Ms(86_400_000);
        let check = |change: &dyn Fn(&mut Machine)| {
            let mut machine = order(Order::Arrival);
            change(&mut machine);
            machine.check(DAY).map_err(|error| error.pointer)
        };
        assert_eq!(check(&|_| {}), Ok(()));
        let to = |machine: &mut Machine, state: &str, event: &str, to: &str| {
            machine.transitions.entry(state.into()).or_default().insert(event.into(), to.into());
        };
        type Change<'a> = &'a dyn Fn(&mut Machine);
        let cases: [(Change<'_>, &str); 18] = [
            (&|m| m.initial = "new".into(), "/initial"),
            (&|m| m.initial = String::new(), "/initial"),
            (&|m| to(m, "paid", "ship", "shiped"), "/transitions/paid/ship"),
            (&|m| to(m, "paid", "sh/ip", "shipped"), "/transitions/paid/sh~1ip"),
            (&|m| to(m, "cancelled", "reopen", "created"), "/transitions/cancelled"),
            (&|m| m.transitions.insert("odd".into(), Table::new().remove("").unwrap_or_default()).map_or((), drop), "/transitions/odd"),
            (&|m| m.finals.retain(|state| state != "refunded"), "/transitions/delivered/refund"),
            (&|m| m.finals.extend(["a b".to_owned()]), "/final/0"),
            (&|m| m.begins_with = Some(["ship".to_owned()].into()), "/begins_with/0"),
            (&|m| m.begins_with = Some([].into()), "/begins_with"),
            (&|m| m.compensate.entry("pade".into()).or_default().extend([("pay".to_owned(), "refund".to_owned())]), "/compensate/pade"),
            (
                &|m| m.compensate.entry("paid".into()).or_default().extend([("pray".to_owned(), "refund".to_owned())]),
                "/compensate/paid/pray",
            ),
            (&|m| m.migrate.extend([("old".to_owned(), "new".to_owned())]), "/migrate/old"),
            (&|m| m.migrate.extend([("paid".to_owned(), "shipped".to_owned())]), "/migrate/paid"),
            (&|m| m.history = 0, "/history"),
            (&|m| m.history = Machine::HISTORY_MAX + 1, "/history"),
            (&|m| m.keep_final_ms = 86_399_999, "/keep_final_ms"),
            (
                &|m| m.transitions.extend((0..TRANSITIONS_MAX).map(|i| (format!("s{i}"), [("go".to_owned(), "paid".to_owned())].into()))),
                "/transitions",
            ),
        ];
        for (change, pointer) in cases {
            assert_eq!(check(change), Err(pointer.to_owned()));
        }
        let machine = order(Order::Arrival);
        assert_eq!(machine.check(Window::Forever).map_err(|error| error.pointer), Err("/keep_final_ms".to_owned()));
        assert_eq!(Machine { keep_final_ms: FOREVER_MS, ..machine }.check(Window::Forever), Ok(()));
    }
}
