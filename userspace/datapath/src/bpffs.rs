//! Mounts bpffs if it is missing.

use std::{fs, path::Path};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sys::statfs::{BPF_FS_MAGIC, statfs},
};

use super::error::DatapathError;

/// Ensures that `path` is on a bpffs, mounting one there if necessary, as bpftool does.
///
/// # Errors
/// If creating the directory or mounting fails.
pub fn ensure(path: &Path) -> Result<(), DatapathError> {
    if is_bpffs(path) {
        return Ok(());
    }
    let mount_result = fs::create_dir_all(path).and_then(|()| {
        if is_bpffs(path) {
            Ok(())
        } else {
            Ok(mount_at(path)?)
        }
    });
    // Avoid `DatapathError::Permission` here. Its message suggests CAP_BPF, which does not allow
    // mounting.
    mount_result.map_err(|source| DatapathError::Refused {
        action: format!(
            "mount bpffs on {} (mount it on the node, or specify another path)",
            path.display()
        ),
        source: source.into(),
    })
}

/// Returns `true` if `path` exists and is on a bpffs.
#[must_use]
pub fn is_bpffs(path: &Path) -> bool {
    statfs(path).is_ok_and(|status| status.filesystem_type() == BPF_FS_MAGIC)
}

fn mount_at(path: &Path) -> nix::Result<()> {
    let none: Option<&Path> = None;
    // Stop the new mount from propagating to other mount namespaces. If `path` is not yet a mount
    // point, bind-mount it onto itself first.
    let flags = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
    let make_private = || mount(Some("none"), path, none, flags, none);
    match make_private() {
        Err(Errno::EINVAL) => {
            mount(Some(path), path, Some("none"), MsFlags::MS_BIND, none)?;
            make_private()?;
        }
        result => result?,
    }
    let bpf = Some("bpf");
    mount(bpf, path, bpf, MsFlags::empty(), Some("mode=0700"))
}
