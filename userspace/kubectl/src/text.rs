//! Helpers for formatting counts, lists and elapsed times in reports.

use std::fmt;

pub(crate) use neighsteer_contract::Text;

/// Maximum number of names shown in a list, unless `-o wide` is used.
const MAX_NAMES: usize = 5;

/// Formats a count followed by `noun`, adding an `s` for plurals.
pub(crate) fn count(number: usize, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}

/// Joins names with commas. Unless `is_wide` is set, anything past the first five is summarised as
/// "and N more".
pub(crate) fn names<T: fmt::Display>(names: impl IntoIterator<Item = T>, is_wide: bool) -> String {
    let mut names = names.into_iter();
    let first = names
        .by_ref()
        .take(if is_wide { usize::MAX } else { MAX_NAMES })
        .map(|name| name.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Joins the first five names with commas, and summarises the rest as "and N more".
pub(crate) fn short_list<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    names(items, false)
}

/// Joins all names with commas.
pub(crate) fn full_list<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    names(items, true)
}

/// Formats a relative time, such as `12 s ago`.
pub(crate) fn age(now_ms: i64, then_ms: i64) -> String {
    match now_ms.saturating_sub(then_ms).max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7_200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3_600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}
