//! `lint cycles`: in no folder of any crate do the files and subfolders use each other's items in a circle.
//!
//! An item belongs to the file that defines it, whichever re-export a path goes through. `mod` lines,
//! re-exports, test code and doc links are no use. Types are not inferred, so a method call is no use either.

mod circles;
mod modules;
mod resolve;
mod scope;
#[cfg(test)]
mod tests;

use std::path::Path;

use anyhow::ensure;

use crate::workspace::{self, Workspace};

/// Checks every crate of the clone, except the integration tests.
///
/// # Errors
/// If a source file cannot be read or parsed, or a crate has a circle.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let mut targets = workspace.targets.clone();
    for folder in ["ebpf", "fuzz"] {
        let metadata = workspace::metadata(&workspace.manifest(folder), &["--no-deps"])?;
        let packages = metadata.packages.into_iter();
        targets.extend(packages.flat_map(|package| package.targets));
    }
    let mut circles = Vec::new();
    for target in targets.iter().filter(|target| !target.is("test")) {
        circles.extend(describe_circles(&target.src_path, &workspace.root)?);
    }
    ensure!(
        circles.is_empty(),
        "move what these files share into a file of its own\n{}",
        circles.join("\n")
    );
    Ok(())
}

/// One paragraph for each circle in the crate that starts at `root_file`, with paths relative to `top`.
fn describe_circles(root_file: &Path, top: &Path) -> anyhow::Result<Vec<String>> {
    let modules = modules::read(root_file)?;
    Ok(circles::describe(&modules, top))
}
