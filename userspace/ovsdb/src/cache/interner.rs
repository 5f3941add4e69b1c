//! A string interner that saves memory by deduplicating strings across cached rows.

use std::{collections::HashSet, sync::Arc};

use crate::value::{Atom, Datum};

/// Strings longer than this are rarely repeated, so they aren't interned.
const MAX_INTERNED_BYTES: usize = 128;
/// Unused strings are only swept once the interner holds at least this many.
const MIN_STRINGS_TO_SWEEP: usize = 1024;

/// Stores a single shared copy of each string, since rows often repeat names, addresses and keys.
#[derive(Debug, Default)]
pub(crate) struct Interner {
    strings: HashSet<Arc<str>>,
    /// The size of `strings` that triggers the next sweep for unused entries.
    sweep_threshold: usize,
}

impl Interner {
    /// Replaces each string in `value` with its shared copy.
    pub(super) fn intern(&mut self, value: &mut Datum) {
        match value {
            Datum::Scalar(atom) => self.intern_atom(atom),
            Datum::Set(atoms) => {
                for atom in atoms {
                    self.intern_atom(atom);
                }
            }
            Datum::Map(pairs) => {
                for (key, value) in pairs {
                    self.intern_atom(key);
                    self.intern_atom(value);
                }
            }
        }
    }

    fn intern_atom(&mut self, atom: &mut Atom) {
        let Atom::String(text) = atom else {
            return;
        };
        if text.len() > MAX_INTERNED_BYTES {
            return;
        }
        if let Some(interned) = self.strings.get(text) {
            *text = Arc::clone(interned);
            return;
        }
        if self.strings.len() >= self.sweep_threshold.max(MIN_STRINGS_TO_SWEEP) {
            self.strings.retain(|text| Arc::strong_count(text) > 1);
            self.sweep_threshold = 2 * self.strings.len();
        }
        self.strings.insert(Arc::clone(text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interned(interner: &mut Interner, text: &str) -> Arc<str> {
        let mut value = Datum::from(text);
        interner.intern(&mut value);
        match value {
            Datum::Scalar(Atom::String(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn equal_strings_share_one_allocation() {
        let mut interner = Interner::default();
        let first = interned(&mut interner, "a");
        assert!(Arc::ptr_eq(&first, &interned(&mut interner, "a")));
        let mut map = Datum::map([("a", "b")]);
        interner.intern(&mut map);
        assert!(matches!(map, Datum::Map(pairs)
            if matches!(&pairs[..], [(Atom::String(key), _)] if Arc::ptr_eq(key, &first))));
    }

    #[test]
    fn unused_strings_are_dropped() {
        let mut interner = Interner::default();
        let in_use = interned(&mut interner, "kept");
        for number in 0..100_000 {
            interned(&mut interner, &number.to_string());
        }
        let count = interner.strings.len();
        assert!(count <= MIN_STRINGS_TO_SWEEP + 1, "{count}");
        assert!(Arc::ptr_eq(&in_use, &interned(&mut interner, "kept")));
    }
}
