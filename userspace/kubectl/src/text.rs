//! Text from nodes and objects, made safe to print; and words for numbers and lists.

use std::{fmt, ops::Deref, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize};

/// The length in bytes at which a text is cut.
const MAX_TEXT: usize = 2_000;
/// The most names that a list shows without `-o wide`.
const NAMES: usize = 5;

/// One line of limited length that cannot control a terminal. All foreign text is read as this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub(crate) struct Text(Arc<str>);

impl Text {
    pub(crate) fn new(text: impl AsRef<str>) -> Self {
        let mut safe = String::new();
        for letter in text.as_ref().chars() {
            if safe.len() >= MAX_TEXT {
                safe.push('…');
                break;
            }
            // These characters reorder, hide or break a line.
            let is_format = matches!(letter, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
            if letter.is_control() || is_format {
                safe.extend(letter.escape_default());
            } else {
                safe.push(letter);
            }
        }
        Self(safe.into())
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::new)
    }
}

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
        .take(if is_wide { usize::MAX } else { NAMES });
    let first = Vec::from_iter(first.map(|name| name.to_string())).join(", ");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_one_line_without_control_characters() {
        let text = Text::new("a\u{1b}[2J\r\nb\u{9b}\u{202e}é");
        assert_eq!(&*text, r"a\u{1b}[2J\r\nb\u{9b}\u{202e}é");
        assert_eq!(Text::new(&*text), text);
        assert!(Text::new("\0".repeat(1 << 20)).len() < MAX_TEXT + 16);
    }
}
