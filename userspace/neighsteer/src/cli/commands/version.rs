//! `neighsteer version`, and the text of `--version`.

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

/// Formats ` (commit …)`, or nothing for `None`. It is printed last, so that the words that scripts parse do not move.
fn suffix(commit: Option<&str>) -> String {
    commit.map_or_else(String::new, |commit| format!(" (commit {commit})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_the_first_word_with_and_without_a_commit() {
        assert_eq!(short(None), VERSION);
        assert_eq!(
            short(Some("5ecc4e67")),
            format!("{VERSION} (commit 5ecc4e67)")
        );
    }
}
