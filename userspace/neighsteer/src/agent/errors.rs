//! Formats error chains for logs and status output.

use std::fmt::Write as _;

/// Joins an error and its sources into one line, skipping any source that is already part of the
/// message.
#[must_use]
pub fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        if !text.contains(&part) {
            // Writing to a String does not fail.
            let _ = write!(text, ": {part}");
        }
        cause = error.source();
    }
    text
}
