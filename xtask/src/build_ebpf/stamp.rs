//! The stamp file, which records the sources and compilers of the committed objects. Checking it
//! needs no eBPF compiler.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{exec, files};

/// The stamp's header.
const HEADER: &str = "# Written by `cargo xtask build-ebpf`: the compilers and flags for these objects, and the\n\
                    # SHA-256 of all sources and of the objects.\n";
const COMPILERS_PREFIX: &str = "compilers: ";
const FLAGS_PREFIX: &str = "flags: ";

/// Reads the versions of the compiler and the linker from a stamp.
pub(super) fn read_compiler_versions(stamp: &Path) -> anyhow::Result<String> {
    let text = files::read(stamp)?;
    let compilers = text
        .lines()
        .find_map(|line| line.strip_prefix(COMPILERS_PREFIX));
    Ok(compilers.unwrap_or_default().to_owned())
}

/// Writes the stamp after a build. Paths under `root` are stored relative to it.
pub(super) fn write(
    root: &Path,
    stamp: &Path,
    compilers: &str,
    flags: &str,
    sources_and_objects: &BTreeSet<PathBuf>,
) -> anyhow::Result<()> {
    let names = sources_and_objects
        .iter()
        .map(|path| path.strip_prefix(root).unwrap_or(path));
    let mut sums = Command::new("sha256sum");
    let sums = exec::capture(sums.current_dir(root).arg("--").args(names))?;
    let text = format!("{HEADER}{COMPILERS_PREFIX}{compilers}\n{FLAGS_PREFIX}{flags}\n{sums}");
    files::write(stamp, text)
}

/// Compares the files and flags with the stamp. Returns one line for each difference.
pub(super) fn differences(root: &Path, stamp: &Path, flags: &str) -> anyhow::Result<Vec<String>> {
    let mut changed = Vec::new();
    let mut check = Command::new("sha256sum");
    check.current_dir(root).env("LC_ALL", "C");
    // sha256sum skips the header lines, which are not checksums.
    let status = exec::for_each_line(check.args(["--check", "--quiet"]).arg(stamp), |line| {
        if let Some((name, _)) = line.split_once(": FAILED") {
            changed.push(format!(
                "{name} has changed since the eBPF objects were built"
            ));
        }
    })?;
    if !status.success() && changed.is_empty() {
        changed.push("the eBPF objects have no stamp".to_owned());
    } else if !files::read(stamp)?.contains(&format!("\n{FLAGS_PREFIX}{flags}\n")) {
        changed.push("compiler flags have changed since the eBPF objects were built".to_owned());
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_stale_or_missing_stamp() {
        let root = std::env::temp_dir().join(format!("xtask-stamp-{}", std::process::id()));
        let stamp = root.join("STAMP");
        let sources = ["a.rs", "b.rs", "c.rs"].map(|name| root.join(name));
        for source in &sources {
            files::write(source, "original").unwrap();
        }
        let differences = |flags| super::differences(&root, &stamp, flags).unwrap();
        assert_eq!(differences("-Ca").len(), 1, "there is no stamp");

        write(&root, &stamp, "rustc 1", "-Ca", &sources.clone().into()).unwrap();
        assert_eq!(read_compiler_versions(&stamp).unwrap(), "rustc 1");
        assert!(differences("-Ca").is_empty());

        files::write(&sources[0], "modified").unwrap();
        std::fs::remove_file(&sources[1]).unwrap();
        let reasons = differences("-Cb");
        assert_eq!(reasons.len(), 3, "{reasons:?}");
        assert!(reasons[0].starts_with("a.rs has changed"), "{reasons:?}");
        assert!(reasons[1].starts_with("b.rs has changed"), "{reasons:?}");

        files::write(&stamp, "").unwrap();
        assert_eq!(differences("-Ca").len(), 1, "the stamp is empty");
        files::remove_dir(&root).unwrap();
    }
}
