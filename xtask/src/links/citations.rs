//! Pages of `docs/` that a comment, a message or a manifest names in plain text.

use super::markdown::anchor;

/// The start of a URL that leads into this repository.
pub(crate) const REPOSITORY: &str = "https://github.com/neighsteer/neighsteer/blob/main/";
/// The kinds of files in `docs/`.
const EXTENSIONS: [&str; 5] = [".md", ".json", ".png", ".svg", ".yaml"];

/// Returns the named pages, as links from the repository's root. A heading is `PAGE#anchor` or `PAGE, "Heading"`.
pub(super) fn find(text: &str) -> impl Iterator<Item = String> {
    text.match_indices("docs/").filter_map(|(start, _)| {
        let (before, rest) = text.split_at_checked(start)?;
        let prefix = before.rsplit(|letter| !is_in_url(letter)).next()?;
        let is_ours = prefix == REPOSITORY || prefix.trim_matches(['.', '/']).is_empty();
        let link = rest.split(|letter| !is_in_url(letter)).next()?;
        let link = link.trim_end_matches(['.', ':']);
        let file = link.split('#').next()?;
        if !is_ours || !EXTENSIONS.iter().any(|ending| file.ends_with(ending)) {
            return None;
        }
        match rest.strip_prefix(link).and_then(quoted_heading) {
            Some(heading) => Some(format!("{link}#{}", anchor(heading))),
            None => Some(link.to_owned()),
        }
    })
}

fn is_in_url(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "/.:#-_".contains(letter)
}

/// Returns the heading in a text that starts with `, "Heading"`. The quotes may be escaped, as in a Rust string.
fn quoted_heading(text: &str) -> Option<&str> {
    let quoted = text.strip_prefix(", ")?.trim_start_matches('\\');
    quoted.strip_prefix('"')?.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_found_as_a_path_a_url_or_with_a_quoted_heading() {
        let text = format!(
            r#"See docs/a.md. include_str!("../../docs/b/c.yaml") {REPOSITORY}docs/d.md#e
            docs/f.md, "Upgrade and removal". "docs/g.md, \"A b\"" docs/h.md#{{{{ cause }}}}
            https://other.example/docs/i.md their-docs/j.md docs/ docs/folder"#
        );
        assert_eq!(
            find(&text).collect::<Vec<_>>(),
            [
                "docs/a.md",
                "docs/b/c.yaml",
                "docs/d.md#e",
                "docs/f.md#upgrade-and-removal",
                "docs/g.md#a-b",
                "docs/h.md#",
            ]
        );
    }
}
