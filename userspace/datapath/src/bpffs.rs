//! Mounts bpffs if it is missing.

use std::{fs, path::Path};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sys::statfs::{BPF_FS_MAGIC, statfs},
};

use super::error::DatapathError;

/// Makes sure that `path` is in a bpffs. Otherwise mounts a bpffs there, as bpftool does.
///
/// # Errors
/// If the directory cannot be made or the mount is refused.
pub fn ensure(path: &Path) -> Result<(), DatapathError> {
    if is_bpffs(path) {
        return Ok(());
    }
    let mounted = fs::create_dir_all(path).and_then(|()| {
        if is_bpffs(path) {
            Ok(())
        } else {
            Ok(mount_at(path)?)
        }
    });
    // Not `DatapathError::Permission`: its message names CAP_BPF, which does not allow mounting.
    mounted.map_err(|source| DatapathError::Refused {
        action: format!(
            "mount bpffs on {} (mount it on the node, or name another place)",
            path.display()
        ),
        source: source.into(),
    })
}

/// Whether `path` exists and lies in a bpffs.
#[must_use]
pub fn is_bpffs(path: &Path) -> bool {
    statfs(path).is_ok_and(|status| status.filesystem_type() == BPF_FS_MAGIC)
}

fn mount_at(path: &Path) -> nix::Result<()> {
    let none: Option<&Path> = None;
    // Keeps the new mount from spreading to other mount namespaces; a path that is no mount point
    // is made one first.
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
