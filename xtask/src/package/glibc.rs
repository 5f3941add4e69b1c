//! Reads from a binary's symbol versions which glibc it needs.

use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::files;

/// The minor version of glibc in RHEL 9, and so on OpenShift's nodes.
const RHEL_9_MINOR: u8 = 34;

/// Returns the minimum glibc version, such as `2.34`.
pub(super) fn min_version(binary: &Path) -> anyhow::Result<String> {
    let minor = newest_minor(binary)?.context("no glibc symbol versions found in the agent")?;
    Ok(format!("2.{minor}"))
}

/// Fails if a binary would not start on RHEL 9. A binary that does not use glibc passes.
pub(crate) fn check_for_release(binary: &Path) -> anyhow::Result<()> {
    let minor = newest_minor(binary)?.unwrap_or(0);
    ensure!(
        minor <= RHEL_9_MINOR,
        "{} needs glibc 2.{minor}, but RHEL 9 has 2.{RHEL_9_MINOR}: build on Debian 12, and look \
         for newer symbols with `objdump -T`",
        binary.display()
    );
    Ok(())
}

fn newest_minor(binary: &Path) -> anyhow::Result<Option<u8>> {
    const PREFIX: &[u8] = b"GLIBC_2.";
    let bytes = files::read_bytes(binary)?;
    // Each window has room for a minor version of two digits, or of one digit and a NUL.
    let minor_versions = bytes.windows(PREFIX.len() + 2).filter_map(|window| {
        let digits = window.strip_prefix(PREFIX)?;
        let digits = std::str::from_utf8(digits).ok()?;
        digits.trim_end_matches('\0').parse().ok()
    });
    Ok(minor_versions.max())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_refuses_a_glibc_newer_than_2_34() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let check = |symbols: &str| {
            files::write(file.path(), symbols).unwrap();
            check_for_release(file.path())
        };
        check("static").unwrap();
        check("GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0").unwrap();
        let error = check("GLIBC_2.35\0GLIBC_2.4\0").unwrap_err();
        assert!(error.to_string().contains("needs glibc 2.35"), "{error}");
    }
}
