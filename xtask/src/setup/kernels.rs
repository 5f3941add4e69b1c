//! Downloads the Debian 12 stock and backports kernels for the test VMs. Each is unpacked under the
//! target directory along with a static busybox.
//!
//! Only the modules that a node needs are kept.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::bail;
use clap::ValueEnum as _;

use super::{archive::Suite, cached_folder::CachedFolder, trees};
use crate::{exec, files, progress::Step, workspace::Workspace};

/// Increment this to invalidate the directories that an older xtask has cached.
const CACHE_VERSION: u32 = 2;
/// The metapackage that pulls in a release's latest kernel.
const METAPACKAGE: &str = "linux-image-amd64";
/// The module directories needed for a node's network and the VM's file systems.
const MODULE_DIRS: [&str; 10] = [
    "arch",
    "crypto",
    "drivers/net",
    "drivers/virtio",
    "fs/9p",
    "fs/fscache",
    "fs/netfs",
    "fs/overlayfs",
    "lib",
    "net",
];
/// Unneeded subdirectories of [`MODULE_DIRS`].
const EXCLUDED_DIRS: [&str; 6] = [
    "drivers/net/can",
    "drivers/net/ethernet",
    "drivers/net/usb",
    "drivers/net/wireless",
    "net/bluetooth",
    "net/mac80211",
];

/// The kernels to test on, in execution order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kernel {
    /// Debian 12's stock kernel, which lacks TCX and uses clsact
    #[value(name = "6.1")]
    V6_1,
    /// Debian 13's kernel backported to Debian 12, which supports TCX
    #[value(name = "6.12")]
    V6_12,
}

impl Kernel {
    fn suite(self) -> &'static str {
        match self {
            Self::V6_1 => "bookworm",
            Self::V6_12 => "bookworm-backports",
        }
    }
}

impl fmt::Display for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::V6_1 => "6.1",
            Self::V6_12 => "6.12",
        })
    }
}

/// An unpacked kernel.
pub(crate) struct UnpackedKernel {
    /// The directory with `lib/modules`, the boot `image` and a static `busybox`.
    pub(crate) folder: PathBuf,
    /// The kernel release, as `uname -r` prints it.
    pub(crate) release: String,
}

/// Fetches and unpacks a kernel if it is missing.
pub(crate) fn ensure(workspace: &Workspace, kernel: Kernel) -> anyhow::Result<UnpackedKernel> {
    // Make sure that depmod and QEMU are installed.
    trees::VM_TOOLS.ensure(workspace)?;
    let cache = cache(workspace, kernel);
    let description = format!("a {kernel} kernel for virtual machines");
    cache.ensure(workspace, &description, |folder, step| {
        fetch_and_unpack(workspace, kernel, folder, step)
    })?;
    let folder = cache.folder;
    let release = files::read(&folder.join("release"))?;
    Ok(UnpackedKernel { folder, release })
}

/// Returns a description for `setup --check` if a kernel is missing.
pub(super) fn describe_if_missing(workspace: &Workspace) -> Option<&'static str> {
    let all_exist = Kernel::value_variants()
        .iter()
        .all(|&kernel| cache(workspace, kernel).is_current());
    if all_exist {
        None
    } else {
        Some("kernels for virtual machines")
    }
}

fn cache(workspace: &Workspace, kernel: Kernel) -> CachedFolder {
    CachedFolder {
        folder: workspace.target.join("kernels").join(kernel.to_string()),
        cache_key: format!("{CACHE_VERSION} {kernel}\n"),
    }
}

fn fetch_and_unpack(
    workspace: &Workspace,
    kernel: Kernel,
    destination: &Path,
    step: &Step,
) -> anyhow::Result<()> {
    let unpacked = destination.join("packages");
    // The metapackage has the same name in both suites, but busybox isn't in backports and must
    // come from the base suite.
    let suite = Suite::open(workspace, kernel.suite())?;
    let image_package = suite.resolve_metapackage(METAPACKAGE)?;
    suite.unpack(&[&image_package], &unpacked, step)?;
    let base_suite = match kernel {
        Kernel::V6_1 => suite,
        Kernel::V6_12 => Suite::open(workspace, Kernel::V6_1.suite())?,
    };
    base_suite.unpack(&["busybox-static"], &unpacked, step)?;
    files::rename(&unpacked.join("bin/busybox"), &destination.join("busybox"))?;

    let module_dirs: Vec<_> = files::list(&unpacked.join("lib/modules")).collect();
    let [modules] = module_dirs.as_slice() else {
        bail!(
            "expected modules for one kernel in {image_package}, but found {} kernels",
            module_dirs.len()
        );
    };
    let release = files::name(modules);
    let boot = unpacked.join("boot").join(format!("vmlinuz-{release}"));
    install_image(&boot, &destination.join("image"))?;
    install_modules(modules, destination, &release)?;
    files::write(&destination.join("release"), &release)?;
    files::remove_dir(&unpacked)
}

/// Moves the image, and decompresses it if it uses xz. In a VM, decompression would take half of
/// the boot time.
fn install_image(from: &Path, to: &Path) -> anyhow::Result<()> {
    const XZ_MAGIC: &[u8] = b"\xfd7zXZ";
    let image = files::read_bytes(from)?;
    let Some(payload) = compressed_payload(&image).filter(|payload| payload.starts_with(XZ_MAGIC))
    else {
        return files::rename(from, to);
    };
    let xz_path = to.with_extension("xz");
    files::write(&xz_path, payload)?;
    exec::capture(Command::new("unxz").arg("--single-stream").arg(&xz_path))?;
    // Some versions of xz keep the compressed file.
    let _ = fs::remove_file(&xz_path);
    Ok(())
}

/// Locates the compressed kernel in a bzImage using the Linux/x86 boot protocol fields
/// `setup_sects` (0x1f1) and `payload_offset` (0x248). Returns everything from there on.
fn compressed_payload(image: &[u8]) -> Option<&[u8]> {
    let setup_sectors = usize::from(*image.get(0x1f1)?);
    // The boot sector precedes the setup sectors.
    let setup_bytes = (setup_sectors + 1) * 512;
    let offset = u32::from_le_bytes(*image.get(0x248..)?.first_chunk()?);
    image.get(setup_bytes + usize::try_from(offset).ok()?..)
}

/// Moves the required modules into `tree`, decompresses them and runs depmod.
fn install_modules(from: &Path, tree: &Path, release: &str) -> anyhow::Result<()> {
    let to = tree.join("lib/modules").join(release);
    for module_dir in MODULE_DIRS {
        let source = from.join("kernel").join(module_dir);
        let destination = to.join("kernel").join(module_dir);
        // Not every kernel builds these as modules.
        if source.is_dir() {
            files::rename(&source, &destination)?;
        }
    }
    for excluded_dir in EXCLUDED_DIRS {
        files::remove_dir(&to.join("kernel").join(excluded_dir))?;
    }
    for list in [
        "modules.builtin",
        "modules.builtin.modinfo",
        "modules.order",
    ] {
        files::rename(&from.join(list), &to.join(list))?;
    }
    // Decompress all modules in one call, because a kernel has thousands.
    let mut find = Command::new("find");
    find.arg(&to).args(["-name", "*.ko.xz", "-exec"]);
    exec::capture(find.arg(tree.join("busybox")).args(["unxz", "{}", "+"]))?;
    exec::capture(Command::new("depmod").arg("-b").arg(tree).arg(release)).map(drop)
}
