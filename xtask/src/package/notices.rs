//! Collects the third-party licence notices that must ship with our binaries.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::{files, workspace::Package};

/// The file name used in packages, the image and plugin archives.
pub(super) const NAME: &str = "THIRD-PARTY-NOTICES";
const INTRODUCTION: &str = "\
This program contains Rust's standard library with its own dependencies, by The Rust Project Developers and others.
Their licence is MIT OR Apache-2.0, with the exceptions in the file COPYRIGHT-library.html of a Rust toolchain.

This program also contains the following crates.

";
/// File name prefixes that identify licence files.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Lists each crate's licence and authors, followed by the licence texts. Identical texts appear
/// once, headed by the crates that use them.
pub(super) fn for_crates(crates: &[Package]) -> anyhow::Result<String> {
    let mut notices = INTRODUCTION.to_owned();
    let mut owners = BTreeMap::<String, Vec<String>>::new();
    for package in crates {
        let name = format!("{} {}", package.name, package.version);
        let licence = package.spdx_licence();
        notices += &format!("{name}: {}", licence.as_deref().unwrap_or("see below"));
        // Some crates ship without a licence file, so this may be the only attribution.
        if !package.authors.is_empty() {
            notices += &format!(", by {}", package.authors.join(", "));
        }
        notices.push('\n');
        for file in licence_files(&package.manifest_path.with_file_name("")) {
            let text = String::from_utf8_lossy(&files::read_bytes(&file)?).into_owned();
            owners.entry(text).or_default().push(name.clone());
        }
    }
    for (text, names) in owners {
        notices += &section(&names.join(", "), &text);
    }
    Ok(notices)
}

/// Combines our licences and the dependency licences into one SPDX expression.
pub(super) fn spdx_expression(crates: &[Package]) -> String {
    let terms: BTreeSet<_> = ["Apache-2.0", "MIT OR GPL-2.0-only"]
        .map(String::from)
        .into_iter()
        .chain(crates.iter().filter_map(Package::spdx_licence))
        .map(|term| {
            if term.contains(" OR ") {
                format!("({term})")
            } else {
                term
            }
        })
        .collect();
    terms.into_iter().collect::<Vec<_>>().join(" AND ")
}

/// Formats a licence text with `subject` as its heading.
pub(super) fn section(subject: &str, text: &str) -> String {
    format!("\n{:=<80}\n{subject}\n\n{}\n", "", text.trim_end())
}

/// Finds a crate's licence files, searching subdirectories to cover vendored code.
fn licence_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in files::list(dir) {
        let name = files::name(&entry).to_uppercase();
        if entry.is_dir() {
            found.extend(licence_files(&entry));
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            found.push(entry);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn deduplicates_licences_and_credits_authors() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/LICENSE-MIT", "shared text"),
            ("b/licence.md", "shared text"),
            ("b/vendor/COPYING", "vendored text"),
            ("c/README.md", "no licence"),
        ] {
            files::write(&dir.path().join(file), text).unwrap();
        }
        let crates = ["a", "b", "c"].map(|name| {
            let package = json!({
                "name": name, "version": "1.0.0", "license": "MIT/Apache-2.0", "targets": [],
                "authors": [format!("the authors of {name}")],
                "manifest_path": dir.path().join(name).join("Cargo.toml"),
            });
            serde_json::from_value(package).unwrap()
        });
        let notices = for_crates(&crates).unwrap();
        assert!(notices.contains("c 1.0.0: MIT OR Apache-2.0, by the authors of c\n"));
        assert!(notices.contains("\na 1.0.0, b 1.0.0\n\nshared text\n"));
        assert!(notices.contains("\nb 1.0.0\n\nvendored text\n"));
        assert_eq!(notices.matches("shared text").count(), 1);
        assert!(!notices.contains("no licence"));
        assert_eq!(
            spdx_expression(&crates),
            "(MIT OR Apache-2.0) AND (MIT OR GPL-2.0-only) AND Apache-2.0"
        );
    }
}
