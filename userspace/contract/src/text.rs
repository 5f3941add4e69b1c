//! Sanitises strings from nodes and Kubernetes objects so that they are safe to print. Also
//! provides lenient deserialisation for enums.

use std::{fmt, ops::Deref, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{
        DeserializeOwned,
        value::{self, StringDeserializer},
    },
};

/// Length in bytes at which strings are truncated.
const MAX_LEN: usize = 2_000;

/// A single-line, length-limited string with terminal control characters escaped. The plugin uses
/// this for all text that comes from nodes and objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Text(Arc<str>);

impl Text {
    /// Escapes control characters in `text` and truncates it to 2,000 bytes.
    pub fn new(text: impl AsRef<str>) -> Self {
        let mut safe = String::new();
        for character in text.as_ref().chars() {
            if safe.len() >= MAX_LEN {
                safe.push('…');
                break;
            }
            // Unicode formatting characters can reorder or hide text, or insert line breaks.
            let is_format = matches!(character, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
            if character.is_control() || is_format {
                safe.extend(character.escape_default());
            } else {
                safe.push(character);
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

/// Deserialises an enum variant by name. Returns `None` for null or for an unknown name, which a
/// newer agent may send.
pub(crate) fn known_variant<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned,
{
    let name = Option::<String>::deserialize(deserializer)?;
    Ok(name.and_then(|name| T::deserialize(StringDeserializer::<value::Error>::new(name)).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_and_truncated() {
        let text = Text::new("a\u{1b}[2J\r\nb\u{9b}\u{202e}é");
        assert_eq!(&*text, r"a\u{1b}[2J\r\nb\u{9b}\u{202e}é");
        assert_eq!(Text::new(&*text), text);
        assert!(Text::new("\0".repeat(1 << 20)).len() < MAX_LEN + 16);
    }
}
