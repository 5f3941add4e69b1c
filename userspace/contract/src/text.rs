//! Text from nodes and objects, made safe to print; and the words of enums.

use std::{fmt, ops::Deref, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{
        DeserializeOwned,
        value::{self, StringDeserializer},
    },
};

/// The length in bytes at which a text is cut.
const MAX_TEXT: usize = 2_000;

/// One line of limited length that cannot control a terminal. The plugin reads all text of nodes and objects as this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Text(Arc<str>);

impl Text {
    /// Escapes the control characters in `text`, and cuts it at 2,000 bytes.
    pub fn new(text: impl AsRef<str>) -> Self {
        let mut safe = String::new();
        for character in text.as_ref().chars() {
            if safe.len() >= MAX_TEXT {
                safe.push('…');
                break;
            }
            // These characters reorder, hide or break a line.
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

/// Deserializes an enum variant from its name; `None` for null and for an unknown name, as from a newer agent.
pub(crate) fn known_word<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned,
{
    let word = Option::<String>::deserialize(deserializer)?;
    Ok(word.and_then(|word| T::deserialize(StringDeserializer::<value::Error>::new(word)).ok()))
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
