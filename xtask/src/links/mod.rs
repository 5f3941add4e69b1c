//! `lint links`: checks that links within the repository point to existing files and headings.

pub(crate) mod citations;
pub(crate) mod markdown;

use std::{path::Path, process::Command};

use anyhow::ensure;

use crate::{exec, workspace::Workspace};

/// Files allowed to mention nonexistent pages: the changelog, recordings and this module's
/// examples.
const EXEMPT_PATHS: [&str; 3] = [
    "CHANGELOG.md",
    "tests/tests/lab_compatibility/",
    "xtask/src/links/",
];

/// Checks Markdown links, and the pages that code, messages, the chart and alerts cite.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let root = &workspace.root;
    let mut git = Command::new("git");
    git.current_dir(root)
        .args(["ls-files", "-z", "--cached", "--others"])
        .arg("--exclude-standard");
    let mut errors = Vec::new();
    for file in exec::capture(&mut git)?.split_terminator('\0') {
        // Skip binary and deleted files.
        if let Ok(text) = std::fs::read_to_string(root.join(file)) {
            errors.extend(broken_links(root, file, &text));
        }
    }
    ensure!(errors.is_empty(), "broken links:\n{}", errors.join("\n"));
    Ok(())
}

/// Returns a message for each broken link in `text`. `file` is its path relative to `root`.
fn broken_links(root: &Path, file: &str, text: &str) -> Vec<String> {
    let path = root.join(file);
    let mut errors = Vec::new();
    let mut check = |dir: &Path, link: &str| {
        if let Err(error) = resolve(dir, link) {
            errors.push(format!("{file}: {link}: {error}"));
        }
    };
    if is_markdown(&path) {
        for link in markdown::relative_links(text) {
            if link.starts_with('#') {
                check(root, &format!("{file}{link}"));
            } else {
                check(path.parent().unwrap_or(root), &link);
            }
        }
    }
    if !EXEMPT_PATHS.iter().any(|prefix| file.starts_with(prefix)) {
        for link in citations::find(text) {
            check(root, &link);
        }
    }
    errors.dedup();
    errors
}

/// Checks that `link` resolves relative to `dir`. The error describes what is missing.
fn resolve(dir: &Path, link: &str) -> Result<(), &'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = dir.join(file);
    if !target.exists() {
        return Err("no such file");
    }
    if anchor.is_empty() || !is_markdown(&target) {
        return Ok(());
    }
    let text = std::fs::read_to_string(target).map_err(|_| "cannot read the file")?;
    let has_anchor = markdown::anchors(&text).contains(anchor);
    if has_anchor {
        Ok(())
    } else {
        Err("no such heading")
    }
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_broken_links_in_markdown_and_code() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let page = "[a](rollout.md#upgrade) [b](../deploy) [c](#scan) \
                    [d](rollout.md#gone) ![e](gone.png) [f](#gone)";
        assert_eq!(
            broken_links(&root, "docs/troubleshooting.md", page),
            [
                "docs/troubleshooting.md: rollout.md#gone: no such heading",
                "docs/troubleshooting.md: gone.png: no such file",
                "docs/troubleshooting.md: docs/troubleshooting.md#gone: no such heading",
            ]
        );
        assert_eq!(
            broken_links(&root, "a.rs", "// See docs/rollout.md, or docs/gone.md."),
            ["a.rs: docs/gone.md: no such file"]
        );
    }
}
