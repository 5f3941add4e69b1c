//! Writes the workspace's version into the chart and the manual's commands, and checks it there.

use std::path::Path;

use anyhow::ensure;

use crate::files;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The files of the clone that name the version.
const FILES: [&str; 5] = [
    "deploy/helm/neighsteer/Chart.yaml",
    "deploy/helm/neighsteer/charts/agent/Chart.yaml",
    "deploy/helm/neighsteer/README.md",
    "docs/install.md",
    "docs/reference/plugin.md",
];
/// The texts after which a number is our version: fields of `Chart.yaml`, the image's name, and the names of files.
const PREFIXES: [&str; 6] = [
    " version: ",
    "\nversion: ",
    "appVersion: \"",
    "neighsteer:",
    "neighsteer_",
    "neighsteer-",
];
/// The text after the version in the RPM's name, which has only characters that a version may have too.
const RPM_SUFFIX: &str = "-1.x86_64.rpm";

/// Writes the workspace's version into the files.
pub(super) fn write(clone: &Path) -> anyhow::Result<()> {
    for file in FILES.map(|name| clone.join(name)) {
        files::write(&file, with_version(&files::read(&file)?, VERSION))?;
    }
    Ok(())
}

/// Fails if a file names another version than the workspace's.
pub(super) fn check(clone: &Path) -> anyhow::Result<()> {
    for name in FILES {
        let text = files::read(&clone.join(name))?;
        ensure!(
            text == with_version(&text, VERSION),
            "{name} names another version than {VERSION}: run `cargo xtask chart`, and commit what it writes"
        );
    }
    Ok(())
}

fn with_version(text: &str, version: &str) -> String {
    let parts: Vec<_> = text
        .split(RPM_SUFFIX)
        .map(|part| replace_after_prefixes(part, version))
        .collect();
    parts.join(RPM_SUFFIX)
}

fn replace_after_prefixes(text: &str, version: &str) -> String {
    let is_in_version = |letter: char| letter.is_ascii_alphanumeric() || ".-+".contains(letter);
    PREFIXES.iter().fold(text.to_owned(), |text, prefix| {
        let parts = text.split(prefix).enumerate().map(|(nth, part)| {
            if nth > 0 && part.starts_with(|first: char| first.is_ascii_digit()) {
                version.to_owned() + part.trim_start_matches(is_in_version)
            } else {
                part.to_owned()
            }
        });
        parts.collect::<Vec<_>>().join(prefix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_versions_are_replaced_and_other_numbers_stay() {
        let text = |version| {
            format!(
                "apiVersion: v2\nversion: {version}\nappVersion: \"{version}\"\n    version: {version}\n\
                 neighsteer_{version}_amd64.oci.tar neighsteer:{version} neighsteer:TAG since 0.1.0\n\
                 neighsteer-{version}-1.x86_64.rpm neighsteer-node"
            )
        };
        assert_eq!(with_version(&text("0.1.0-rc.1"), "1.2.3"), text("1.2.3"));
    }
}
