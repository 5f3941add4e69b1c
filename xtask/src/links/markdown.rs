//! Extracts links and heading anchors from Markdown.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// Returns all link and image targets, skipping URLs with a scheme such as `https:`.
pub(crate) fn relative_links(text: &str) -> impl Iterator<Item = String> {
    Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
            if !dest_url.contains(':') =>
        {
            Some(dest_url.into_string())
        }
        _ => None,
    })
}

/// Returns the heading anchors GitHub would generate, including numeric suffixes for duplicates.
pub(super) fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading_text = String::new();
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading_text.clear(),
            Event::Text(part) | Event::Code(part) => heading_text.push_str(&part),
            Event::End(TagEnd::Heading(_)) => {
                let base_anchor = anchor(&heading_text);
                let mut candidate = base_anchor.clone();
                let mut repeats = 0;
                while !anchors.insert(candidate) {
                    repeats += 1;
                    candidate = format!("{base_anchor}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}

/// Converts a heading to an anchor by lowercasing it, dropping punctuation and replacing spaces
/// with hyphens.
pub(super) fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    anchor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_match_github() {
        let page = "# OVN's `own` gate, 0.1\n```\n# code\n```\n## Limits\ntext\n## Limits\n";
        assert_eq!(
            anchors(page).into_iter().collect::<Vec<_>>(),
            ["limits", "limits-1", "ovns-own-gate-01"]
        );
    }

    #[test]
    fn finds_table_links_but_skips_code_and_external_urls() {
        let page = "| a |\n| - |\n| [b](c.md#d) |\n\n`[e](f.md)` [g](https://h.example/i.md)";
        assert_eq!(relative_links(page).collect::<Vec<_>>(), ["c.md#d"]);
    }
}
