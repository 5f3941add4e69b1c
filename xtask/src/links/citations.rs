//! Finds plain-text references to `docs/` pages in comments, messages and manifests.

use super::markdown::anchor;

/// URL prefix for files in this repository.
pub(crate) const REPOSITORY: &str = "https://github.com/neighsteer/neighsteer/blob/main/";
/// File extensions used in `docs/`.
const EXTENSIONS: [&str; 5] = [".md", ".json", ".png", ".svg", ".yaml"];

/// Returns the pages referenced in `text`, relative to the repository root. Sections can be cited
/// as `PAGE#anchor` or `PAGE, "Heading"`.
pub(super) fn find(text: &str) -> impl Iterator<Item = String> {
    text.match_indices("docs/")
        .filter_map(|(start, _)| citation_at(text, start))
}

/// Parses the citation that begins at byte `start`. Returns `None` unless it names one of our pages.
fn citation_at(text: &str, start: usize) -> Option<String> {
    let (before, from_link) = text.split_at_checked(start)?;
    // Accept our URL or a relative path such as `../../`, but not another project's `docs/`.
    let prefix = before.rsplit(|c| !is_url_char(c)).next()?;
    let is_ours = prefix == REPOSITORY || prefix.trim_matches(['.', '/']).is_empty();
    let link = from_link.split(|c| !is_url_char(c)).next()?;
    // Drop the punctuation of the surrounding sentence.
    let link = link.trim_end_matches(['.', ':']);
    let file = link.split('#').next()?;
    if !is_ours || !EXTENSIONS.iter().any(|ending| file.ends_with(ending)) {
        return None;
    }
    match from_link.strip_prefix(link).and_then(quoted_heading) {
        Some(heading) => Some(format!("{link}#{}", anchor(heading))),
        None => Some(link.to_owned()),
    }
}

fn is_url_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "/.:#-_".contains(c)
}

/// Extracts the heading if `text` starts with `, "Heading"`. The quotes may be escaped, as in a
/// Rust string.
fn quoted_heading(text: &str) -> Option<&str> {
    let quoted = text.strip_prefix(", ")?.trim_start_matches('\\');
    quoted.strip_prefix('"')?.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_paths_urls_and_quoted_headings() {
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
                // A templated anchor cannot be checked, so it comes out empty.
                "docs/h.md#",
            ]
        );
    }
}
