//! Escapes control characters in text from databases and from the wire, so that a terminal prints
//! it as one line.

use std::{borrow::Cow, fmt::Write as _};

/// Whether `c` can control a terminal or reorder its text. This covers control characters and
/// Unicode `Bidi_Control` characters.
pub(crate) fn is_terminal_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes line breaks and all other terminal controls as `\uXXXX`.
pub(crate) fn on_one_line(text: &str) -> Cow<'_, str> {
    escape(text, is_terminal_control)
}

/// Replaces every character matching `should_escape` with a JSON-style `\uXXXX` escape.
pub(crate) fn escape(text: &str, should_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(&should_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if should_escape(c) {
            // Four digits are enough, since all control characters are in the basic multilingual
            // plane. Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newlines_are_escaped() {
        assert_eq!(on_one_line("a\nb"), "a\\u000ab");
        assert_eq!(on_one_line("patch-br-ex"), "patch-br-ex");
    }
}
