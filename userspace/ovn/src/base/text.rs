//! Formats lists for use in messages, truncating long ones.

use std::fmt::Display;

/// The maximum number of names that [`names`] lists.
const MAX_NAMES: usize = 5;

/// Joins the first few names with commas, and appends `and N more` for the rest.
pub(crate) fn names<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names
        .by_ref()
        .take(MAX_NAMES)
        .map(|name| name.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    // Avoid iterating if the length is known, since producing each name may require a search.
    let more = match names.size_hint() {
        (min, Some(max)) if min == max => max,
        _ => names.count(),
    };
    match more {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
