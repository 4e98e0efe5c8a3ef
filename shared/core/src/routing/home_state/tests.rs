//! Tests of the rules that suspend a home, which then returns no verdicts. A home is suspended if it has missed the move of a prefix to
//! other homes, or if its database is behind the home's last known progress (its `Position`).

use uuid::Uuid;

use super::*;

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn moved(source: &str, homes: &[&str], run: u128) -> PrefixMove {
    let (run, position) = (Uuid::from_u128(run), Some(Uuid::from_u128(run + 100)));
    PrefixMove { prefix: "pay".into(), source: source.into(), homes: names(homes), run, position, epoch: None, touched_ms: 0 }
}

fn home(name: &str, prefixes: &[&str], moves: &[(&str, &PrefixMove)]) -> HomeState {
    let moves = moves.iter().map(|(state, details)| RecordedMove { state: (*state).into(), details: (*details).clone() }).collect();
    HomeState {
        name: name.into(),
        ownership: Ownership { prefixes: names(prefixes), ..Ownership::default() },
        moves,
        ..HomeState::default()
    }
}

fn merged(states: &[&HomeState]) -> OwnershipMap {
    let mut map = OwnershipMap::default();
    states.iter().for_each(|state| map.merge(&state.merged_map()));
    map
}

#[test]
fn the_last_move_wins_in_any_order() {
    let (first, second) = (moved("b", &["a"], 1), moved("a", &["c"], 2));
    let (restored, behind) = (home("b", &["pay"], &[]), home("a", &["pay"], &[("received", &first)]));
    let current = home("c", &["pay"], &[("received", &second)]);
    let map = merged(&[&restored, &behind, &current]);
    assert_eq!(map, merged(&[&current, &behind, &restored, &behind]));

    let outdated = Some(Suspension::Outdated { prefix: "pay".into(), version: 3, homes: names(&["c"]) });
    for state in [&restored, &behind, &home("c", &[], &[]), &home("c", &["pay"], &[])] {
        assert_eq!(state.suspension(&map), outdated, "{state:?}");
    }
    let upgraded = HomeState { inherited: names(&["pay"]), ..home("c", &["pay"], &[]) };
    for state in [&current, &upgraded, &home("b", &[], &[("done", &first)])] {
        assert_eq!(state.suspension(&map), None, "{state:?}");
    }
    assert_eq!(restored.ownership_in(&map), Ownership { prefixes: Vec::new(), shards: [("pay".into(), names(&["c"]))].into() });
}

#[test]
fn the_earlier_of_two_owners_keeps_a_prefix() {
    let (early, late) = (HomeState { now_ms: 1, ..home("a", &["pay"], &[]) }, HomeState { now_ms: 2, ..home("b", &["pay"], &[]) });
    for map in [merged(&[&early, &late]), merged(&[&late, &early])] {
        assert_eq!((early.suspension(&map).is_some(), late.suspension(&map).is_some()), (false, true));
    }
}

#[test]
fn only_a_target_with_the_last_changes_starts_serving() {
    let switched = moved("a", &["b"], 1);
    let map = merged(&[&home("a", &[], &[("switched", &switched)])]);
    assert_eq!(home("b", &[], &[("receiving", &switched)]).completed_copy(&map), Some(&switched));
    for position in [None, Some(Uuid::nil())] {
        assert_eq!(home("b", &[], &[("receiving", &PrefixMove { position, ..switched.clone() })]).completed_copy(&map), None);
    }
}

#[test]
fn a_home_behind_its_known_position_is_suspended() {
    let known = Position { epoch: 2, created_ms: 5, timeline: 3, checkpoint: 100 };
    let new_database = Position { epoch: 3, created_ms: 9, timeline: 1, checkpoint: 0 };
    let mut map = OwnershipMap::default();
    map.add_position("a", known);
    let cases = [
        (known, None, None),
        (Position { checkpoint: 99, ..known }, None, Some(Suspension::Restored)),
        (Position { timeline: 2, checkpoint: 101, ..known }, None, Some(Suspension::Restored)),
        (Position { epoch: 1, timeline: 4, ..known }, None, Some(Suspension::Restored)),
        (Position { timeline: 4, checkpoint: 40, ..known }, None, None),
        (Position { timeline: 4, checkpoint: 39, ..known }, None, Some(Suspension::Restored)),
        (Position { epoch: 3, checkpoint: 0, ..known }, None, None),
        (Position { created_ms: 9, timeline: 4, ..known }, None, Some(Suspension::Replaced)),
        (Position { created_ms: 1, ..known }, None, Some(Suspension::Replaced)),
        (new_database, Some(known), None),
        (new_database, Some(Position { checkpoint: 99, ..known }), Some(Suspension::StaleExport)),
        (new_database, Some(Position::default()), Some(Suspension::UnfinishedImport)),
    ];
    for (position, imported, expected) in cases {
        assert_eq!(HomeState { position, imported, ..home("a", &[], &[]) }.suspension(&map), expected, "{position:?} {imported:?}");
    }
    for (checkpoint, expected) in [(100, None), (99, Some(Suspension::Restored))] {
        let position = Position { timeline: 4, checkpoint, ..known };
        assert_eq!(HomeState { position, is_restarted: true, ..home("a", &[], &[]) }.suspension(&map), expected);
    }
}
