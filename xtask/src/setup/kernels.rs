//! The kernels of the virtual machines: Debian 12's own and its backported one, each in a folder of
//! its own below the target folder, with the modules that a node needs and a static busybox.
//!
//! Most modules of the packages are thrown away.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::bail;
use clap::ValueEnum as _;

use super::{archive::Suite, kept::Kept, trees};
use crate::{exec, files, progress::Step, workspace::Workspace};

/// To be raised when a folder made by an older xtask would not do.
const RECIPE: u32 = 2;
/// What has the newest kernel of a release as its dependency.
const METAPACKAGE: &str = "linux-image-amd64";
/// Folders of modules that a node's network, and the machine's file systems, are made of.
const KEPT: [&str; 10] = [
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
/// What is superfluous below those.
const DROPPED: [&str; 6] = [
    "drivers/net/can",
    "drivers/net/ethernet",
    "drivers/net/usb",
    "drivers/net/wireless",
    "net/bluetooth",
    "net/mac80211",
];

/// The first release with TCX.
const TCX: (u32, u32) = (6, 6);

/// A kernel that the tests run on, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kernel {
    /// Debian 12's: no TCX, programs are attached to clsact
    #[value(name = "6.1")]
    V6_1,
    /// The one backported to Debian 12, from Debian 13: TCX
    #[value(name = "6.12")]
    V6_12,
}

impl Kernel {
    /// Whether this machine's own kernel attaches programs as this one does, by TCX: what tests of the programs
    /// alone say of the one they say of the other.
    pub(crate) fn is_like_ours(self) -> bool {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let mut numbers = release
            .split(['.', '-'])
            .map_while(|number| number.parse().ok());
        let ours: Option<(u32, u32)> = numbers.next().zip(numbers.next());
        self == Self::V6_12 && ours.is_some_and(|ours| ours >= TCX)
    }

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
pub(crate) struct Unpacked {
    /// `lib/modules`, the `image` to boot and a static `busybox` are in it.
    pub(crate) folder: PathBuf,
    /// As `uname -r` says it.
    pub(crate) release: String,
}

/// Fetches and unpacks a kernel if it is missing; says nothing when it is there.
pub(crate) fn ensure(workspace: &Workspace, kernel: Kernel) -> anyhow::Result<Unpacked> {
    // It has depmod, and what starts the machine.
    trees::MACHINES.ensure(workspace)?;
    let kept = kept(workspace, kernel);
    let what = format!("a {kernel} kernel for virtual machines");
    kept.ensure(workspace, &what, |folder, step| {
        make(workspace, kernel, folder, step)
    })?;
    let folder = kept.folder;
    let release = files::read(&folder.join("release"))?;
    Ok(Unpacked { folder, release })
}

/// Its description, if a kernel is missing.
pub(super) fn missing(workspace: &Workspace) -> Option<&'static str> {
    let mut all = Kernel::value_variants().iter();
    let are_there = all.all(|&kernel| kept(workspace, kernel).is_there());
    if !are_there {
        Some("kernels for virtual machines")
    } else {
        None
    }
}

fn kept(workspace: &Workspace, kernel: Kernel) -> Kept {
    Kept {
        folder: workspace.target.join("kernels").join(kernel.to_string()),
        recipe: format!("{RECIPE} {kernel}\n"),
    }
}

fn make(workspace: &Workspace, kernel: Kernel, complete: &Path, step: &Step) -> anyhow::Result<()> {
    let unpacked = complete.join("packages");
    // The backports have no busybox of their own, and a metapackage of each suite has the same name.
    let suite = Suite::open(workspace, kernel.suite())?;
    let image = suite.dependency(METAPACKAGE)?;
    suite.unpack(&[&image], &unpacked, step)?;
    let base = match kernel {
        Kernel::V6_1 => suite,
        Kernel::V6_12 => Suite::open(workspace, Kernel::V6_1.suite())?,
    };
    base.unpack(&["busybox-static"], &unpacked, step)?;
    files::rename(&unpacked.join("bin/busybox"), &complete.join("busybox"))?;

    let packaged: Vec<_> = files::list(&unpacked.join("lib/modules")).collect();
    let [modules] = packaged.as_slice() else {
        bail!("{image} has the modules of {} kernels", packaged.len());
    };
    let release = files::name(modules);
    let boot = unpacked.join("boot").join(format!("vmlinuz-{release}"));
    keep_image(&boot, &complete.join("image"))?;
    keep_modules(modules, complete, &release)?;
    files::write(&complete.join("release"), &release)?;
    files::remove(&unpacked)
}

/// Moves the image, and unpacks it if xz packed it: that would take an emulated machine half of its start.
fn keep_image(from: &Path, to: &Path) -> anyhow::Result<()> {
    let image = files::read_bytes(from)?;
    let Some(payload) = payload(&image).filter(|payload| payload.starts_with(b"\xfd7zXZ")) else {
        return files::rename(from, to);
    };
    let packed = to.with_extension("xz");
    files::write(&packed, payload)?;
    exec::stdout(Command::new("unxz").arg("--single-stream").arg(&packed))?;
    // Some versions of xz keep it.
    let _gone = fs::remove_file(&packed);
    Ok(())
}

/// The bytes of a bzImage from the packed kernel onwards, by `setup_sects` and `payload_offset` of the Linux/x86 boot protocol.
fn payload(image: &[u8]) -> Option<&[u8]> {
    let setup = (usize::from(*image.get(0x1f1)?) + 1) * 512;
    let offset = u32::from_le_bytes(*image.get(0x248..)?.first_chunk()?);
    image.get(setup + usize::try_from(offset).ok()?..)
}

/// Moves the modules that are kept, uncompressed, and indexes them.
fn keep_modules(from: &Path, tree: &Path, release: &str) -> anyhow::Result<()> {
    let to = tree.join("lib/modules").join(release);
    for kept in KEPT {
        let from = from.join("kernel").join(kept);
        let to = to.join("kernel").join(kept);
        // Kernels differ in what is a module.
        if from.is_dir() {
            files::rename(&from, &to)?;
        }
    }
    for dropped in DROPPED {
        files::remove(&to.join("kernel").join(dropped))?;
    }
    for list in [
        "modules.builtin",
        "modules.builtin.modinfo",
        "modules.order",
    ] {
        files::rename(&from.join(list), &to.join(list))?;
    }
    // In one call for all: a kernel has thousands.
    let mut find = Command::new("find");
    find.arg(&to).args(["-name", "*.ko.xz", "-exec"]);
    exec::stdout(find.arg(tree.join("busybox")).args(["unxz", "{}", "+"]))?;
    exec::stdout(Command::new("depmod").arg("-b").arg(tree).arg(release)).map(drop)
}
