//! Deduplicates the strings of cached rows.

use std::{collections::HashSet, sync::Arc};

use crate::value::{Atom, Datum};

/// Longer strings are not interned: they are rarely equal.
const MAX_INTERNED_BYTES: usize = 128;
/// With fewer interned strings than this, unused ones are not swept out.
const MIN_TEXTS_TO_SWEEP: usize = 1024;

/// Keeps one shared copy of equal strings: rows repeat names, addresses and keys.
#[derive(Debug, Default)]
pub(crate) struct Interner {
    texts: HashSet<Arc<str>>,
    /// When `texts` reaches this size, the strings that no row uses any more are dropped.
    sweep_at: usize,
}

impl Interner {
    /// Replaces each string in `value` with its shared copy.
    pub(super) fn share(&mut self, value: &mut Datum) {
        match value {
            Datum::Scalar(atom) => self.share_atom(atom),
            Datum::Set(atoms) => {
                for atom in atoms {
                    self.share_atom(atom);
                }
            }
            Datum::Map(pairs) => {
                for (key, value) in pairs {
                    self.share_atom(key);
                    self.share_atom(value);
                }
            }
        }
    }

    fn share_atom(&mut self, atom: &mut Atom) {
        let Atom::String(text) = atom else {
            return;
        };
        if text.len() > MAX_INTERNED_BYTES {
            return;
        }
        if let Some(shared) = self.texts.get(text) {
            *text = Arc::clone(shared);
            return;
        }
        if self.texts.len() >= self.sweep_at.max(MIN_TEXTS_TO_SWEEP) {
            self.texts.retain(|text| Arc::strong_count(text) > 1);
            self.sweep_at = 2 * self.texts.len();
        }
        self.texts.insert(Arc::clone(text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared(interner: &mut Interner, text: &str) -> Arc<str> {
        let mut value = Datum::from(text);
        interner.share(&mut value);
        match value {
            Datum::Scalar(Atom::String(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn equal_texts_share_one_copy() {
        let mut interner = Interner::default();
        let first = shared(&mut interner, "a");
        assert!(Arc::ptr_eq(&first, &shared(&mut interner, "a")));
        let mut map = Datum::map([("a", "b")]);
        interner.share(&mut map);
        assert!(matches!(map, Datum::Map(pairs)
            if matches!(&pairs[..], [(Atom::String(key), _)] if Arc::ptr_eq(key, &first))));
    }

    #[test]
    fn unused_strings_are_dropped() {
        let mut interner = Interner::default();
        let kept = shared(&mut interner, "kept");
        for number in 0..100_000 {
            shared(&mut interner, &number.to_string());
        }
        let held = interner.texts.len();
        assert!(held <= MIN_TEXTS_TO_SWEEP + 1, "{held}");
        assert!(Arc::ptr_eq(&kept, &shared(&mut interner, "kept")));
    }
}
