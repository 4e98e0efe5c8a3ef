//! Computes the state of an entity (one instance of a state machine, such as an order) under event-time order: its events apply in the
//! order in which they happened, regardless of arrival.

use super::Machine;

/// One event of an entity. Events are ordered by time, and then bytewise by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimedEvent {
    /// When it happened according to its producer, in ms.
    pub occurred_ms: i64,
    /// Its id.
    pub id: String,
    /// The event's name.
    pub event: String,
}

/// The result of applying a sequence of events.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fold<'a> {
    /// The state before and after each event. The latter is `None` if the event was not allowed and so was skipped.
    pub steps: Vec<(&'a str, Option<&'a str>)>,
    /// The resulting state, or `None` if no event has ever been applied.
    pub state: Option<&'a str>,
}

/// The effect of inserting a new event into an entity's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Insertion<'a> {
    /// The state before the event.
    pub from: &'a str,
    /// The state after the event, or `None` if it is skipped.
    pub to: Option<&'a str>,
    /// The entity's state after all events.
    pub state: &'a str,
    /// Later events that were applied, and are now skipped.
    pub overturned: Vec<&'a TimedEvent>,
    /// Later events that were skipped before, and are applied now.
    pub now_applied: Vec<&'a TimedEvent>,
    /// Later events that now occur in a different state, and remain applied or skipped as before.
    pub changed: Vec<&'a TimedEvent>,
}

impl Machine {
    /// Applies events in order, starting from `state`. `dedup.fold` does the same in SQL.
    pub fn fold<'a>(&'a self, state: Option<&'a str>, events: impl IntoIterator<Item = &'a str>) -> Fold<'a> {
        let mut fold = Fold { steps: Vec::new(), state };
        for event in events {
            let from = self.effective_state(fold.state, event);
            let to = from.and_then(|from| self.leads_to(from, event));
            fold.steps.push((from.unwrap_or(&self.initial), to));
            fold.state = to.or(fold.state);
        }
        fold
    }

    /// Computes the effect of inserting `new` into `known`, which must be sorted. `dedup.decide_at_time` does the same in SQL.
    pub fn insert_event<'a>(&'a self, state: Option<&'a str>, known: &'a [TimedEvent], new: &'a TimedEvent) -> Insertion<'a> {
        let at = known.partition_point(|event| event < new);
        let names = |events: &'a [TimedEvent]| events.iter().map(|event| event.event.as_str());
        let before = self.fold(state, names(known));
        let after = self.fold(state, names(&known[..at]).chain([new.event.as_str()]).chain(names(&known[at..])));
        let (mut overturned, mut now_applied, mut changed) = (Vec::new(), Vec::new(), Vec::new());
        for (event, (was, is)) in
            known[at..].iter().zip(before.steps[at..].iter().zip(&after.steps[at + 1..])).filter(|(_, (was, is))| was != is)
        {
            match (was.1, is.1) {
                (Some(_), None) => overturned.push(event),
                (None, Some(_)) => now_applied.push(event),
                _ => changed.push(event),
            }
        }
        let (from, to) = after.steps[at];
        Insertion { from, to, state: after.state.unwrap_or(&self.initial), overturned, now_applied, changed }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::super::{Order, tests::order};
    use super::*;

    /// Processes events in the given arrival order. Returns the final state and the ids of the applied events, tracked only from the result
    /// of each insertion.
    fn arrive(machine: &Machine, events: &[TimedEvent]) -> (String, BTreeSet<String>) {
        let (mut known, mut applied, mut state) = (Vec::new(), BTreeSet::new(), machine.initial.clone());
        for event in events {
            let insertion = machine.insert_event(None, &known, event);
            state = insertion.state.to_owned();
            for overturned in insertion.overturned {
                assert!(applied.remove(&overturned.id), "{overturned:?} was applied");
            }
            applied.extend(insertion.now_applied.iter().map(|event| event.id.clone()));
            if insertion.to.is_some() {
                applied.insert(event.id.clone());
            }
            let at = known.partition_point(|one| one < event);
            known.insert(at, event.clone());
        }
        (state, applied)
    }

    proptest! {
        /// Every arrival order of the same events yields the same state and the same applied events.
        #[test]
        fn the_order_of_arrival_does_not_matter(
            events in proptest::collection::vec((0..4i64, prop::sample::select(vec!["pay", "cancel", "ship", "deliver", "complete", "refund"])), 1..=6),
            keys in proptest::collection::vec(any::<u64>(), 6),
            free in any::<bool>(),
        ) {
            let mut machine = order(Order::EventTime);
            if free {
                machine.begins_with = None;
            }
            let mut events: Vec<TimedEvent> = events
                .into_iter()
                .enumerate()
                .map(|(i, (occurred_ms, event))| TimedEvent { occurred_ms, id: format!("e{i}"), event: event.into() })
                .collect();
            events.sort();
            let in_time = arrive(&machine, &events);
            let mut shuffled: Vec<_> = keys.into_iter().zip(events).collect();
            shuffled.sort_by_key(|(key, _)| *key);
            let shuffled: Vec<_> = shuffled.into_iter().map(|(_, event)| event).collect();
            prop_assert_eq!(arrive(&machine, &shuffled), in_time);
        }
    }

    #[test]
    fn a_late_event_names_what_it_changes() {
        let machine = order(Order::EventTime);
        let event = |occurred_ms, event: &str| TimedEvent { occurred_ms, id: event.into(), event: event.into() };
        let known = [event(1, "pay"), event(3, "cancel"), event(4, "deliver")];
        let new = event(2, "ship");
        let insertion = machine.insert_event(None, &known, &new);
        assert_eq!((insertion.from, insertion.to, insertion.state), ("paid", Some("shipped"), "delivered"));
        assert_eq!((insertion.overturned, insertion.now_applied, insertion.changed), (vec![&known[1]], vec![&known[2]], vec![]));
        // The order is still cancelled, but now from the state `paid`.
        let (known, new) = ([event(3, "cancel")], event(1, "pay"));
        let insertion = machine.insert_event(None, &known, &new);
        assert_eq!((insertion.overturned, insertion.now_applied, insertion.changed), (vec![], vec![], vec![&known[0]]));
    }
}
