//! Applies the column diffs that the server sends in the `modify` entries of `<table-updates2>`.

use crate::value::{Atom, Datum};

/// Applies a `modify` diff to a column value. Both arguments must be sorted.
///
/// For sets, the result is the symmetric difference. For maps, each pair in the diff is removed if
/// it is already present, and inserted or updated otherwise. Scalars are simply replaced.
pub(super) fn apply(old: &Datum, difference: Datum) -> Datum {
    match (old, difference) {
        (Datum::Set(old), Datum::Set(difference)) => {
            Datum::Set(merge(old, difference, |atom| atom))
        }
        (Datum::Map(old), Datum::Map(difference)) => {
            Datum::Map(merge(old, difference, |(key, _)| key))
        }
        (_, difference) => difference,
    }
}

fn merge<T: Clone + Eq>(old: &[T], difference: Vec<T>, key: impl Fn(&T) -> &Atom) -> Vec<T> {
    let mut merged = Vec::with_capacity(old.len() + difference.len());
    let mut old = old.iter().peekable();
    for element in difference {
        while let Some(kept) = old.next_if(|kept| key(kept) < key(&element)) {
            merged.push(kept.clone());
        }
        // An identical element cancels out. Anything else is inserted or replaces the old value.
        let existing = old.next_if(|existing| key(existing) == key(&element));
        if existing != Some(&element) {
            merged.push(element);
        }
    }
    merged.extend(old.cloned());
    merged
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn applying_set_diff_yields_new_set(
            old in proptest::collection::btree_set(0i64..40, 0..20),
            new in proptest::collection::btree_set(0i64..40, 0..20),
        ) {
            let difference: BTreeSet<i64> = old.symmetric_difference(&new).copied().collect();
            prop_assert_eq!(apply(&Datum::set(old), Datum::set(difference)), Datum::set(new));
        }

        #[test]
        fn applying_map_diff_yields_new_map(
            old in proptest::collection::btree_map(0i64..20, 0i64..3, 0..15),
            new in proptest::collection::btree_map(0i64..20, 0i64..3, 0..15),
        ) {
            let mut difference = BTreeMap::new();
            for (key, value) in &old {
                if !new.contains_key(key) {
                    difference.insert(*key, *value);
                }
            }
            for (key, value) in &new {
                if old.get(key) != Some(value) {
                    difference.insert(*key, *value);
                }
            }
            prop_assert_eq!(apply(&Datum::map(old), Datum::map(difference)), Datum::map(new));
        }
    }

    #[test]
    fn scalar_is_replaced() {
        assert_eq!(apply(&Datum::from(1), Datum::from(2)), Datum::from(2));
    }
}
