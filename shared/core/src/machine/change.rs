//! Rules for replacing the definition of a machine that may have entities (instances, such as one order). A migration is an entry of
//! `migrate`, which maps a removed state to a current one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Machine, MachineError, Order, check::invalid};

impl Machine {
    /// Prepares this definition to replace `old`. Returns it with the migrations of `old` added, and the states that must have no entities.
    /// These are the states that it removes or that lose a transition, unless `migrate` lists them. To let a state lose a transition while
    /// it has entities, `migrate` maps it to itself.
    ///
    /// # Errors
    /// The definition reuses a migrated state, whose entities would be indistinguishable from new ones, or removes the target of an earlier
    /// migration without migrating it.
    pub fn after(&self, old: &Self) -> Result<(Self, BTreeSet<String>), MachineError> {
        let is_removed_or_narrowed = |state: &String| {
            let was = old.transitions.get(state);
            let is = self.transitions.get(state);
            !self.has(state) || was.is_some_and(|was| was.keys().any(|event| is.is_none_or(|is| !is.contains_key(event))))
        };
        let states = old.transitions.keys().chain(&old.finals);
        let mut must_be_empty: BTreeSet<String> =
            states.filter(|state| !self.migrate.contains_key(*state) && is_removed_or_narrowed(state)).cloned().collect();
        // A migration does not rewrite stored entities, so those in a state may still be stored under its earlier names.
        let migrated_into_empty: Vec<String> =
            old.migrate.iter().filter(|(_, now)| must_be_empty.contains(*now)).map(|(older, _)| older.clone()).collect();
        must_be_empty.extend(migrated_into_empty);
        // These changes affect every entity, so the machine must have none.
        if self.order != old.order || self.order == Order::EventTime && self.rewrites_history(old) {
            let states = old.transitions.keys().chain(&old.finals).chain(old.migrate.keys());
            must_be_empty = states.cloned().collect();
        }
        // An entry that maps a state to itself only permits this change, and is not kept.
        let removed = |(old, new): (&String, &String)| (old != new).then(|| (old.clone(), new.clone()));
        let mut migrate: BTreeMap<String, String> = self.migrate.iter().filter_map(removed).collect();
        for (older, now) in &old.migrate {
            if self.has(older) {
                return Err(invalid(
                    "/transitions",
                    format!("cannot reuse the state {older:?}, which was migrated to {now:?}; use a different name"),
                ));
            }
            // The target of the earlier migration may itself be migrated now.
            let now = migrate.get(now).unwrap_or(now).clone();
            if !self.has(&now) {
                let why = format!("must map the removed state {now:?} to a new state, because entities in {older:?} were migrated to it");
                return Err(invalid("/migrate", why));
            }
            migrate.entry(older.clone()).or_insert(now);
        }
        Ok((Self { migrate, ..self.clone() }, must_be_empty))
    }

    /// Whether an event that `old` accepted has a different effect here. With event-time order, states are recomputed from the history, so
    /// that would retroactively change existing entities.
    fn rewrites_history(&self, old: &Self) -> bool {
        let states = || old.transitions.keys().chain(&old.finals);
        self.initial != old.initial
            || self.begins_with != old.begins_with
            || old.events().into_iter().any(|event| states().any(|state| self.leads_to(state, event) != old.leads_to(state, event)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::order;
    use super::*;

    #[test]
    fn only_removals_require_empty_states() {
        let old = order(Order::Arrival);
        let changed = |change: &dyn Fn(&mut Machine)| {
            let mut new = old.clone();
            change(&mut new);
            new.after(&old).map(|(machine, empty)| (machine.migrate, empty.into_iter().collect::<Vec<_>>()))
        };
        let names = |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect::<BTreeMap<_, _>>();
        let added = |m: &mut Machine| {
            m.transitions.get_mut("paid").map(|events| events.insert("refund".into(), "refunded".into()));
        };
        assert_eq!(changed(&added), Ok((names(&[]), vec![])));
        let without = |m: &mut Machine| {
            m.transitions.get_mut("paid").map(|events| events.remove("cancel"));
        };
        assert_eq!(changed(&without), Ok((names(&[]), vec!["paid".to_owned()])));
        let agreed = |m: &mut Machine| {
            without(m);
            m.migrate = names(&[("paid", "paid")]);
        };
        assert_eq!(changed(&agreed), Ok((names(&[]), vec![])));
        let removed = |m: &mut Machine| {
            m.transitions.remove("shipped");
            m.transitions.get_mut("paid").map(|events| events.insert("ship".into(), "delivered".into()));
        };
        assert_eq!(changed(&removed), Ok((names(&[]), vec!["shipped".to_owned()])));
        let migrated = |m: &mut Machine| {
            removed(m);
            m.migrate = names(&[("shipped", "delivered")]);
        };
        assert_eq!(changed(&migrated), Ok((names(&[("shipped", "delivered")]), vec![])));
    }

    #[test]
    fn a_change_that_rewrites_history_needs_a_machine_without_entities() {
        let old = order(Order::EventTime);
        let all: BTreeSet<String> = old.transitions.keys().chain(&old.finals).cloned().collect();
        let must_be_empty = |change: &dyn Fn(&mut Machine)| {
            let mut new = old.clone();
            change(&mut new);
            new.after(&old).expect("the change is valid").1
        };
        assert_eq!(must_be_empty(&|m| m.order = Order::Arrival), all);
        let renamed = |m: &mut Machine| {
            m.transitions.get_mut("created").map(|events| events.remove("pay").map(|to| events.insert("settle".into(), to)));
        };
        assert_eq!(must_be_empty(&renamed), all);
        let allowed = |m: &mut Machine| {
            m.transitions.get_mut("paid").map(|events| events.insert("pay".into(), "paid".into()));
        };
        assert_eq!(must_be_empty(&allowed), all, "skipped events would be applied");
        let new_event = |m: &mut Machine| {
            m.transitions.get_mut("paid").map(|events| events.insert("hold".into(), "paid".into()));
        };
        assert!(must_be_empty(&new_event).is_empty(), "no history can contain a new event");
    }

    #[test]
    fn earlier_migrations_are_preserved() {
        let mut old = order(Order::Arrival);
        old.migrate = [("packed".to_owned(), "paid".to_owned())].into();
        let new = order(Order::Arrival);
        assert_eq!(new.after(&old).expect("kept").0.migrate, old.migrate);
        let mut again = new.clone();
        again.finals.insert("packed".into());
        assert_eq!(again.after(&old).map_err(|error| error.pointer), Err("/transitions".into()));
        let mut next = new.clone();
        let events = next.transitions.remove("paid").expect("a state");
        next.transitions.insert("settled".into(), events);
        next.transitions.get_mut("created").map(|events| events.insert("pay".into(), "settled".into()));
        assert_eq!(next.after(&old).map_err(|error| error.pointer), Err("/migrate".into()));
        next.migrate = [("paid".to_owned(), "settled".to_owned())].into();
        let (next, empty) = next.after(&old).expect("migrated");
        assert_eq!((next.migrate.get("packed").map(String::as_str), empty.len()), (Some("settled"), 0));
    }
}
