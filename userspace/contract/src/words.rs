//! Formats the counts and lists in messages, so that the agent and the plugin word them alike.

use std::fmt::Display;

/// The maximum number of names that [`names`] lists.
const MAX_NAMES: usize = 5;

/// Formats a number with its noun: `1 flow`, `2 flows`, `0 entries`.
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    match noun.strip_suffix("ry") {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ries"),
        None => format!("{number} {noun}s"),
    }
}

/// Joins the first five names with commas, and appends `and N more` for the rest.
pub fn names<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    first_names(MAX_NAMES, names)
}

/// Joins the first `max` names with commas, and appends `and N more` for the rest.
pub fn first_names<T: Display>(max: usize, names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names
        .by_ref()
        .take(max)
        .map(|name| name.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    // Avoid iterating if the length is known, since producing each name may require a search.
    let more = match names.size_hint() {
        (lower, Some(upper)) if lower == upper => upper,
        _ => names.count(),
    };
    match more {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!(count(0, "flow"), "0 flows");
        assert_eq!(count(1, "static FDB entry"), "1 static FDB entry");
        assert_eq!(count(2, "static FDB entry"), "2 static FDB entries");
    }

    #[test]
    fn long_list_ends_with_number_of_further_names() {
        assert_eq!(names(1..=5), "1, 2, 3, 4, 5");
        assert_eq!(names(1..=6), "1, 2, 3, 4, 5 and 1 more");
        let unknown_length = (1..=9).filter(|number| number % 2 == 1);
        assert_eq!(first_names(3, unknown_length), "1, 3, 5 and 2 more");
    }
}
