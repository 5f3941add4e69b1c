//! `lint links`: every link to a file of the repository leads to that file, and to the heading that the link names.

pub(crate) mod citations;
pub(crate) mod markdown;
mod released;

use std::{path::Path, process::Command};

use anyhow::ensure;

use crate::{exec, workspace::Workspace};

/// Files that may name pages which no longer exist: history, recordings, and the examples of this check.
const HISTORY: [&str; 3] = ["CHANGELOG.md", "tests/tests/released/", "xtask/src/links/"];

/// Checks the links in Markdown files, the pages that any file names, and the pages that released versions name.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let root = &workspace.root;
    let mut git = Command::new("git");
    git.current_dir(root)
        .args(["ls-files", "-z", "--cached", "--others"])
        .arg("--exclude-standard");
    let mut faults = Vec::new();
    for file in exec::stdout(&mut git)?.split_terminator('\0') {
        // Binary files and deleted files have no links.
        if let Ok(text) = std::fs::read_to_string(root.join(file)) {
            faults.extend(broken_links(root, file, &text));
        }
    }
    for link in released::links() {
        if let Err(fault) = resolve(root, &link) {
            faults.push(format!("a released version prints {link}: {fault}"));
        }
    }
    ensure!(faults.is_empty(), "broken links:\n{}", faults.join("\n"));
    Ok(())
}

/// Returns one message for each broken link in `text`, which is the content of `file` below `root`.
fn broken_links(root: &Path, file: &str, text: &str) -> Vec<String> {
    let path = root.join(file);
    let mut faults = Vec::new();
    let mut check = |folder: &Path, link: &str| {
        if let Err(fault) = resolve(folder, link) {
            faults.push(format!("{file}: {link}: {fault}"));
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
    if !HISTORY.iter().any(|prefix| file.starts_with(prefix)) {
        for link in citations::find(text) {
            check(root, &link);
        }
    }
    faults.dedup();
    faults
}

/// Follows a link that is relative to `folder`. The error says what is missing.
fn resolve(folder: &Path, link: &str) -> Result<(), &'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = folder.join(file);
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
    fn a_missing_file_or_heading_is_reported_in_markdown_and_in_code() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let page = "[a](rollout.md#upgrade-and-removal) [b](../deploy) [c](#scan) \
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
