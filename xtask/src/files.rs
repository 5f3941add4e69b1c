//! Files: each error names the one that it is about.

use std::{
    fs::{self, File, Permissions},
    io::ErrorKind,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use crate::exec;

/// Reads a text.
pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Reads a file that is no text.
pub(crate) fn read_bytes(file: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Writes a file, and makes the folder that it is in.
pub(crate) fn write(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(file, content))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Writes a file that can be started.
pub(crate) fn write_program(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    write(file, content)?;
    fs::set_permissions(file, Permissions::from_mode(0o755))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Makes a folder, and those above it.
pub(crate) fn make_folder(folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))
}

/// Copies a file.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let copied = fs::copy(from, to).map(drop);
    copied.with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// Copies a folder as it is, with its links, owners and times.
pub(crate) fn copy_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    exec::stdout(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

/// Copies a program or library by `strip`, without what only debuggers read, and makes the folder that it goes to.
pub(crate) fn copy_stripped(strip: &str, from: &Path, to: &Path) -> anyhow::Result<()> {
    to.parent().map_or(Ok(()), make_folder)?;
    exec::stdout(Command::new(strip).arg("-o").args([to, from])).map(drop)
}

/// Moves a file or a folder, and makes the folder that it goes to.
pub(crate) fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    to.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::rename(from, to))
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

/// Removes a folder that may be there.
pub(crate) fn remove(folder: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", folder.display()))
        }
        _ => Ok(()),
    }
}

/// What is in a folder; a folder that is not there holds nothing.
pub(crate) fn list(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path()))
}

/// A path's last part.
pub(crate) fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Waits until no other process has locked a file; closing it unlocks.
pub(crate) fn lock(file: &Path) -> anyhow::Result<File> {
    File::create(file)
        .and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("cannot lock {}", file.display()))
}

/// The SHA-256 of a file, in hex.
pub(crate) fn sha256(file: &Path) -> anyhow::Result<String> {
    let printed = exec::stdout(Command::new("sha256sum").arg(file))?;
    Ok(printed.split(' ').next().unwrap_or_default().to_owned())
}
