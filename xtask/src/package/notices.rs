//! The licence texts that must accompany a program: those of the other authors' code in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::{files, workspace::Package};

/// The file's name in the packages, the image and the plugin's archives.
pub(super) const NAME: &str = "THIRD-PARTY-NOTICES";
const INTRODUCTION: &str = "\
This program contains Rust's standard library with its own dependencies, by The Rust Project Developers and others.
Their licence is MIT OR Apache-2.0, with the exceptions in the file COPYRIGHT-library.html of a Rust toolchain.

This program also contains the following crates.

";
/// The beginnings of the names of licence files.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Lists each crate with its licence and authors, and then each licence text once, under the crates that have it.
pub(super) fn for_crates(crates: &[Package]) -> anyhow::Result<String> {
    let mut notices = INTRODUCTION.to_owned();
    let mut owners = BTreeMap::<String, Vec<String>>::new();
    for package in crates {
        let name = format!("{} {}", package.name, package.version);
        let licence = package.spdx_licence();
        notices += &format!("{name}: {}", licence.as_deref().unwrap_or("see below"));
        // Some crates are published without a licence file, so only this line names their authors.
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

/// Returns one SPDX expression for our own licences and those of the crates.
pub(super) fn expression(crates: &[Package]) -> String {
    let own = ["Apache-2.0", "MIT OR GPL-2.0-only"].map(String::from);
    let all = own
        .into_iter()
        .chain(crates.iter().filter_map(Package::spdx_licence));
    let terms: BTreeSet<_> = all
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

/// Returns a licence text under the name of what it covers.
pub(super) fn section(subject: &str, text: &str) -> String {
    format!("\n{:=<80}\n{subject}\n\n{}\n", "", text.trim_end())
}

/// Returns the licence files of a crate, also those of the code that it has copied into its subfolders.
fn licence_files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in files::list(folder) {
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
    fn each_licence_text_appears_once_and_a_crate_without_one_lists_its_authors() {
        let folder = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/LICENSE-MIT", "shared text"),
            ("b/licence.md", "shared text"),
            ("b/vendor/COPYING", "vendored text"),
            ("c/README.md", "no licence"),
        ] {
            files::write(&folder.path().join(file), text).unwrap();
        }
        let crates = ["a", "b", "c"].map(|name| {
            let package = json!({
                "name": name, "version": "1.0.0", "license": "MIT/Apache-2.0", "targets": [],
                "authors": [format!("the authors of {name}")],
                "manifest_path": folder.path().join(name).join("Cargo.toml"),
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
            expression(&crates),
            "(MIT OR Apache-2.0) AND (MIT OR GPL-2.0-only) AND Apache-2.0"
        );
    }
}
