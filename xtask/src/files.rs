//! File operations whose errors include the path.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use crate::exec;

/// Reads a text file.
pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Reads a binary file.
pub(crate) fn read_bytes(file: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Writes a file, and creates its parent directories.
pub(crate) fn write(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    create_parent(file)
        .and_then(|()| fs::write(file, content))
        .with_context(|| format!("cannot write {}", file.display()))
}

fn create_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) => fs::create_dir_all(parent),
        None => Ok(()),
    }
}

/// Writes an executable file.
pub(crate) fn write_executable(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    write(file, content)?;
    fs::set_permissions(file, Permissions::from_mode(0o755))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Creates a directory and its parents.
pub(crate) fn create_dir(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))
}

/// Copies a file.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::copy(from, to)
        .map(drop)
        .with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// Copies a directory recursively, preserving links, ownership and timestamps.
pub(crate) fn copy_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    exec::capture(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

/// Writes a stripped copy of a binary or library, creating parent directories as needed.
pub(crate) fn copy_stripped(strip: &str, from: &Path, to: &Path) -> anyhow::Result<()> {
    if let Some(parent) = to.parent() {
        create_dir(parent)?;
    }
    exec::capture(Command::new(strip).arg("-o").args([to, from])).map(drop)
}

/// Moves a file or a directory, and creates the parent directories.
pub(crate) fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    create_parent(to)
        .and_then(|()| fs::rename(from, to))
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

/// Removes a directory if it exists.
pub(crate) fn remove_dir(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}

/// Lists a directory's entries. A missing directory is treated as empty.
pub(crate) fn list(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
}

/// Returns the final path component.
pub(crate) fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Takes an exclusive lock on a file, waiting if needed. Closing the file unlocks it.
pub(crate) fn lock(file: &Path) -> anyhow::Result<File> {
    File::create(file)
        .and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("cannot lock {}", file.display()))
}

/// Returns the SHA-256 of a file, in hex.
pub(crate) fn sha256(file: &Path) -> anyhow::Result<String> {
    let output = exec::capture(Command::new("sha256sum").arg(file))?;
    Ok(output.split(' ').next().unwrap_or_default().to_owned())
}
