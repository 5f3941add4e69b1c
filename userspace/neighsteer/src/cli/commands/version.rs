//! Implements `neighsteer version` and builds the string for `--version`.

use crate::cli::output::{Finding, print::Output};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What `--version` prints after the program's name.
pub(crate) fn short(commit: Option<&str>) -> String {
    format!("{VERSION}{}", suffix(commit))
}

pub(crate) fn run(commit: Option<&str>, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let abi = neighsteer_common::abi::VERSION;
    let report = serde_json::json!({ "version": VERSION, "map_abi": abi, "commit": commit });
    output.report(&report, |output| {
        let commit = suffix(commit);
        writeln!(output, "neighsteer {VERSION} (map ABI {abi}){commit}")
    })?;
    Ok(Finding::Clean)
}

/// Formats ` (commit …)`, or an empty string for `None`. This is printed last so that it doesn't
/// shift the fields that scripts parse.
fn suffix(commit: Option<&str>) -> String {
    commit.map_or_else(String::new, |commit| format!(" (commit {commit})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_precedes_optional_commit() {
        assert_eq!(short(None), VERSION);
        assert_eq!(
            short(Some("5ecc4e67")),
            format!("{VERSION} (commit 5ecc4e67)")
        );
    }
}
