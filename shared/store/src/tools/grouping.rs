//! Splits the items of a batch by a label, such as their home, and puts the results back in order.

/// Groups the positions of items by a label, such as their home, in the order of first appearance.
pub fn group_positions<L: PartialEq>(labels: impl Iterator<Item = L>) -> Vec<(L, Vec<usize>)> {
    let mut groups: Vec<(L, Vec<usize>)> = Vec::new();
    for (position, label) in labels.enumerate() {
        match groups.iter_mut().find(|(other, _)| *other == label) {
            Some((_, positions)) => positions.push(position),
            None => groups.push((label, vec![position])),
        }
    }
    groups
}

/// Puts the results for the groups of [`group_positions`] back in the order of the items.
pub fn in_item_order<L, T>(groups: &[(L, Vec<usize>)], mut results: Vec<Vec<T>>) -> Vec<T> {
    if results.len() == 1 {
        return results.swap_remove(0);
    }
    let mut all: Vec<(&usize, T)> = groups.iter().flat_map(|(_, items)| items).zip(results.into_iter().flatten()).collect();
    all.sort_by_cached_key(|(item, _)| **item);
    all.into_iter().map(|(_, result)| result).collect()
}
