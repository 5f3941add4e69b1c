//! Downloads Debian's kernels for the test VMs. Each is unpacked under the target directory
//! along with a static busybox.
//!
//! Only the modules that a node needs are kept.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::bail;

use super::{archive::Suite, cached_folder::CachedFolder, trees};
use crate::{exec, files, progress::Step, workspace::Workspace};

/// Increment this to invalidate the directories that an older xtask has cached.
const CACHE_VERSION: u32 = 2;
/// The directory of [`UnpackedKernel::root`].
const ROOT: &str = "root";
/// The programs that the guest's scripts and a lab run.
const ROOT_PACKAGES: [&str; 12] = [
    "busybox-static",
    "coreutils",
    "dash",
    "ethtool",
    "iproute2",
    "iputils-ping",
    "kmod",
    "mount",
    "openvswitch-switch",
    "ovn-central",
    "ovn-host",
    "util-linux",
];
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
    /// Debian 11's kernel, the nearest below OpenShift's 5.14. It runs only some tests
    #[value(name = "5.10")]
    V5_10,
    /// Debian 13's kernel for arm64, with 16 KiB pages. It runs a cross-compiled agent in DPU mode
    #[value(name = "6.12-arm64")]
    Arm64,
}

impl Kernel {
    /// The kernels that run all tests. The others are downloaded and run only when named.
    pub(crate) const DEFAULT: [Self; 2] = [Self::V6_1, Self::V6_12];

    fn architecture(self) -> &'static str {
        match self {
            Self::Arm64 => "arm64",
            _ => "amd64",
        }
    }

    fn suite(self) -> &'static str {
        match self {
            Self::V6_1 => "bookworm",
            Self::V6_12 => "bookworm-backports",
            Self::V5_10 => "bullseye",
            Self::Arm64 => "trixie",
        }
    }
}

impl fmt::Display for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::V6_1 => "6.1",
            Self::V6_12 => "6.12",
            Self::V5_10 => "5.10",
            Self::Arm64 => "6.12-arm64",
        })
    }
}

/// An unpacked kernel.
pub(crate) struct UnpackedKernel {
    /// The directory with `lib/modules`, the boot `image` and a static `busybox`.
    pub(crate) folder: PathBuf,
    /// The kernel release, as `uname -r` prints it.
    pub(crate) release: String,
    /// The programs of a guest that cannot run those of the host.
    pub(crate) root: Option<PathBuf>,
}

/// Fetches and unpacks a kernel if it is missing.
pub(crate) fn ensure(workspace: &Workspace, kernel: Kernel) -> anyhow::Result<UnpackedKernel> {
    // Make sure that depmod and QEMU are installed.
    trees::VM_TOOLS.ensure(workspace)?;
    if kernel == Kernel::Arm64 {
        trees::ARM64_VM_TOOLS.ensure(workspace)?;
    }
    let cache = cache(workspace, kernel);
    let description = format!("a {kernel} kernel for virtual machines");
    cache.ensure(workspace, &description, |folder, step| {
        fetch_and_unpack(workspace, kernel, folder, step)
    })?;
    let folder = cache.folder;
    let release = files::read(&folder.join("release"))?;
    let root = (kernel == Kernel::Arm64).then(|| folder.join(ROOT));
    Ok(UnpackedKernel {
        folder,
        release,
        root,
    })
}

/// Returns a description for `setup --check` if a kernel is missing.
pub(super) fn describe_if_missing(workspace: &Workspace) -> Option<&'static str> {
    let all_exist = Kernel::DEFAULT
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
    let suite = Suite::open_for(workspace, kernel.suite(), kernel.architecture())?;
    let image_package = match kernel {
        // Later builds of 5.10 allow reads of uninitialised stack, which older DPU images do not.
        Kernel::V5_10 => "linux-image-5.10.0-30-amd64".to_owned(),
        Kernel::V6_1 | Kernel::V6_12 => suite.resolve_metapackage("linux-image-amd64")?,
        Kernel::Arm64 => suite.resolve_metapackage("linux-image-arm64-16k")?,
    };
    suite.unpack(&[&image_package], &unpacked, step)?;
    if kernel == Kernel::Arm64 {
        let root = destination.join(ROOT);
        suite.unpack(&ROOT_PACKAGES, &root, step)?;
        for folder in trees::UNUSED_FOLDERS {
            files::remove_dir(&root.join(folder))?;
        }
    }
    // This busybox also runs on the host, and backports has none.
    let base_suite = match kernel {
        Kernel::V6_1 => suite,
        _ => Suite::open(workspace, Kernel::V6_1.suite())?,
    };
    base_suite.unpack(&["busybox-static"], &unpacked, step)?;
    files::rename(&unpacked.join("bin/busybox"), &destination.join("busybox"))?;

    let module_dirs: Vec<_> = ["lib/modules", "usr/lib/modules"]
        .iter()
        .flat_map(|dir| files::list(&unpacked.join(dir)))
        .collect();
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
