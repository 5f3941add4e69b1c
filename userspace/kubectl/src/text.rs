//! Helpers for formatting counts, lists and elapsed times in reports.

use std::fmt;

use neighsteer_contract::words::{first_names, names as short_list};

/// Joins all names if `is_wide` is set, as with `-o wide`, and otherwise only the first few.
pub(crate) fn names<T: fmt::Display>(names: impl IntoIterator<Item = T>, is_wide: bool) -> String {
    if is_wide {
        full_list(names)
    } else {
        short_list(names)
    }
}

/// Joins all names with commas.
pub(crate) fn full_list<T: fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    first_names(usize::MAX, names)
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
