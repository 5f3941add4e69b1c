//! Words for numbers, lists and ages.

use std::fmt;

pub(crate) use neighsteer_contract::Text;

/// The most names that a list shows without `-o wide`.
const MAX_NAMES: usize = 5;

/// A number with its noun, which takes an `s` in the plural.
pub(crate) fn count(number: usize, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}

/// Joins the first five names with commas, and counts the rest. With `is_wide`, all names are joined.
pub(crate) fn names<T: fmt::Display>(names: impl IntoIterator<Item = T>, is_wide: bool) -> String {
    let mut names = names.into_iter();
    let first = names
        .by_ref()
        .take(if is_wide { usize::MAX } else { MAX_NAMES });
    let first = first
        .map(|name| name.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// How long ago something was, such as `12 s ago`.
pub(crate) fn age(now_ms: i64, then_ms: i64) -> String {
    match now_ms.saturating_sub(then_ms).max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7_200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3_600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}
