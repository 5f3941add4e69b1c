//! Lists as text, for messages.

use std::fmt::Display;

/// The most names that [`names`] lists.
const NAMES: usize = 5;

/// Joins the first few names with commas, and appends `and N more` for the rest.
pub(crate) fn names<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES).map(|name| name.to_string());
    let first = first.collect::<Vec<_>>().join(", ");
    // Avoid iterating if the length is known: producing a name may take a search.
    let more = match names.size_hint() {
        (least, Some(most)) if least == most => most,
        _ => names.count(),
    };
    match more {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
