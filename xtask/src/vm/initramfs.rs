//! Builds the VM's initramfs: busybox, the modules that mount the host's files, two scripts, and
//! frequently used programs.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{exec, files, setup::kernels::UnpackedKernel};

/// The VM's init script.
const INIT_SCRIPT: &str = include_str!("init.sh");
/// The script that [`INIT_SCRIPT`] runs once the host file system is mounted.
const GUEST_SCRIPT: &str = include_str!("guest.sh");
/// Kernel modules needed to mount the root file system.
const MODULES: [&str; 4] = ["virtio_pci", "9pnet_virtio", "9p", "overlay"];
/// Mount points and other directories that init expects.
const FOLDERS: [&str; 9] = [
    "bin", "copies", "proc", "sys", "dev", "lower", "upper", "new", "modules",
];

/// Writes the initramfs to `archive`. `settings` configures the scripts, and `copies` lists
/// directories to include as (guest name, host path) pairs.
pub(super) fn write(
    archive: &Path,
    staging_dir: &Path,
    kernel: &UnpackedKernel,
    settings: &str,
    copies: &[(&str, PathBuf)],
) -> anyhow::Result<()> {
    files::remove_dir(staging_dir)?;
    for subfolder in FOLDERS {
        files::create_dir(&staging_dir.join(subfolder))?;
    }
    let busybox = kernel.folder.join("busybox");
    let guest_busybox = match &kernel.root {
        Some(root) => &root.join("usr/bin/busybox"),
        None => &busybox,
    };
    files::copy(guest_busybox, &staging_dir.join("bin/busybox"))?;
    for (name, source) in copies {
        files::copy_dir(source, &staging_dir.join("copies").join(name))?;
    }
    let mut load_order = String::new();
    for module in module_paths(kernel)? {
        let name = files::name(Path::new(&module));
        files::copy(Path::new(&module), &staging_dir.join("modules").join(&name))?;
        load_order.push_str(&format!("{name}\n"));
    }
    files::write(&staging_dir.join("order"), load_order)?;
    files::write(&staging_dir.join("settings"), settings)?;
    files::write(&staging_dir.join("guest.sh"), GUEST_SCRIPT)?;
    files::write_executable(&staging_dir.join("init"), INIT_SCRIPT)?;
    pack(archive, staging_dir, &busybox)?;
    files::remove_dir(staging_dir)
}

/// Returns paths to the required modules and their dependencies, in load order.
fn module_paths(kernel: &UnpackedKernel) -> anyhow::Result<Vec<String>> {
    let mut paths = Vec::new();
    for module in MODULES {
        let mut modprobe = Command::new("modprobe");
        modprobe.arg("-d").arg(&kernel.folder);
        let output =
            exec::capture(modprobe.args(["-S", &kernel.release, "--show-depends", module]))?;
        for file in insmod_files(&output) {
            if !paths.iter().any(|known| known == file) {
                paths.push(file.to_owned());
            }
        }
    }
    Ok(paths)
}

/// Extracts paths from modprobe's `insmod FILE OPTIONS` lines, skipping built-in modules.
fn insmod_files(output: &str) -> impl Iterator<Item = &str> {
    output
        .lines()
        .filter_map(|line| line.strip_prefix("insmod ")?.split_whitespace().next())
}

fn pack(archive: &Path, staging_dir: &Path, busybox: &Path) -> anyhow::Result<()> {
    let script = r#"find . | "$0" cpio -o -H newc >"$1""#;
    let mut bash = Command::new("bash");
    bash.args(["-o", "pipefail", "-c", script]);
    exec::capture(bash.args([busybox, archive]).current_dir(staging_dir)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_modules_are_skipped() {
        let output = "builtin virtio\ninsmod /k/virtio_ring.ko \ninsmod /k/virtio_pci.ko opt=1\n";
        let files: Vec<_> = insmod_files(output).collect();
        assert_eq!(files, ["/k/virtio_ring.ko", "/k/virtio_pci.ko"]);
    }
}
