//! Lists as text, for messages.

use std::fmt::Display;

/// How many names a sentence has.
const NAMES: usize = 5;

/// Names in a sentence: the first ones, and how many there are besides.
pub(crate) fn names<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES).map(|name| name.to_string());
    let first = first.collect::<Vec<_>>().join(", ");
    // To make a name may take a search.
    let more = match names.size_hint() {
        (least, Some(most)) if least == most => most,
        _ => names.count(),
    };
    match more {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
