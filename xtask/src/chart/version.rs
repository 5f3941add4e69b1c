//! Keeps the version in the Helm chart and the documented commands in sync with the workspace
//! version.

use std::path::Path;

use anyhow::ensure;

use crate::files;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Files that mention the version, relative to the repository root.
const FILES: [&str; 5] = [
    "deploy/helm/neighsteer/Chart.yaml",
    "deploy/helm/neighsteer/charts/agent/Chart.yaml",
    "deploy/helm/neighsteer/README.md",
    "docs/install.md",
    "docs/reference/plugin.md",
];
/// Strings that precede our version in `Chart.yaml` fields, image references and file names.
const PREFIXES: [&str; 6] = [
    " version: ",
    "\nversion: ",
    "appVersion: \"",
    "neighsteer:",
    "neighsteer_",
    "neighsteer-",
];
/// Follows the version in the RPM file name. It needs special handling because it looks like part
/// of the version.
const RPM_SUFFIX: &str = "-1.x86_64.rpm";

/// Writes the workspace's version into the files.
pub(super) fn write(repo_root: &Path) -> anyhow::Result<()> {
    for file in FILES.map(|name| repo_root.join(name)) {
        files::write(&file, with_version(&files::read(&file)?, VERSION))?;
    }
    Ok(())
}

/// Fails if any file is out of sync with the workspace version.
pub(super) fn check(repo_root: &Path) -> anyhow::Result<()> {
    for name in FILES {
        let text = files::read(&repo_root.join(name))?;
        ensure!(
            text == with_version(&text, VERSION),
            "{name} mentions a version other than {VERSION}: run `cargo xtask chart` \
             and commit the result"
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
    let mut text = text.to_owned();
    for prefix in PREFIXES {
        let mut parts: Vec<_> = text.split(prefix).map(str::to_owned).collect();
        // Every part except the first follows the prefix.
        for part in parts.iter_mut().skip(1) {
            if part.starts_with(|first: char| first.is_ascii_digit()) {
                *part = version.to_owned() + part.trim_start_matches(is_in_version);
            }
        }
        text = parts.join(prefix);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_project_versions() {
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
