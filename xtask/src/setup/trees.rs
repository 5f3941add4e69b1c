//! Unpacks Debian packages into `target/trees` to provide tools for the lab, tests and VMs. The
//! host's installed packages are neither used nor changed.

use std::{path::PathBuf, process::Command};

use anyhow::Context as _;

use super::{archive::Suite, cached_folder::CachedFolder, wrappers};
use crate::{exec, files, workspace::Workspace};

/// Part of the cache key. Increase it to rebuild the trees that an older xtask created.
const CACHE_VERSION: u32 = 4;
/// Directories that are deleted after unpacking. They are half of a tree's size, and are never
/// read.
pub(super) const UNUSED_FOLDERS: [&str; 7] = [
    "usr/lib/x86_64-linux-gnu/perl",
    "usr/share/doc",
    "usr/share/i18n",
    "usr/share/locale",
    "usr/share/man",
    "usr/share/perl",
    "usr/share/zoneinfo",
];

/// A set of packages from one Debian release, unpacked into a directory.
pub(crate) struct Tree {
    /// The directory's name in `target/trees`. `.cargo/run` and the lab use this name too.
    name: &'static str,
    /// The description in progress and error messages.
    description: &'static str,
    suite: &'static str,
    packages: &'static [&'static str],
    /// Programs to generate wrapper scripts for. A trailing dash makes the name a prefix.
    programs: &'static [&'static str],
}

/// The network tools, and the oldest OVS and OVN. Each virtual machine gets a copy.
pub(crate) const LAB_TOOLS: Tree = Tree {
    name: "bookworm",
    description: "Open vSwitch 3.1 with OVN 23.03, and network tools",
    suite: "bookworm",
    packages: &[
        "openvswitch-switch",
        "ovn-central",
        "ovn-host",
        "arping",
        "bpftool",
        "ethtool",
        "iproute2",
        "iputils-ping",
        "openssl",
    ],
    programs: &[
        "ovs-", "ovsdb-", "ovn-", "arping", "bpftool", "ethtool", "ip", "ping", "openssl", "ss",
        "tc",
    ],
};

/// OVS and OVN from Debian 13.
pub(crate) const OVN_TRIXIE: Tree = Tree {
    name: "trixie",
    description: "Open vSwitch 3.5 with OVN 25.03",
    suite: "trixie",
    packages: &["openvswitch-switch", "ovn-central", "ovn-host"],
    programs: &["ovs-", "ovsdb-", "ovn-"],
};

/// OVS and OVN from Debian sid, downloaded only if `--ovn` names a release that is not the newest.
const OVN_SID: Tree = Tree {
    name: "sid",
    description: "Open vSwitch and OVN from Debian sid",
    suite: "sid",
    ..OVN_TRIXIE
};

/// The newest OVS and OVN that the tests use, also for labs in virtual machines. Experimental is an
/// overlay on sid, and both change, so the versions depend on the time of the download.
pub(crate) const OVN_NEWEST: Tree = Tree {
    name: "experimental",
    description: "Open vSwitch and OVN from Debian experimental",
    suite: "experimental",
    ..OVN_TRIXIE
};

/// Clients that check the plugin, the manifests and the alert rules.
pub(crate) const CLIENTS: Tree = Tree {
    name: "clients",
    description: "kubectl and promtool",
    suite: "bookworm",
    // Debian 12 ships promtool only in the Prometheus package.
    packages: &["kubernetes-client", "prometheus"],
    programs: &["kubectl", "prometheus", "promtool"],
};

/// Programs that some lab tests run, and the RPM tools.
pub(crate) const EXTRA_TOOLS: Tree = Tree {
    name: "others",
    description: "tshark, keepalived, busybox, jq and rpm",
    suite: "bookworm",
    packages: &["busybox", "jq", "keepalived", "rpm", "tshark"],
    programs: &["busybox", "jq", "keepalived", "rpm", "rpmbuild", "tshark"],
};

/// The browser for the tests of the agent's web page.
pub(crate) const BROWSER: Tree = Tree {
    name: "browser",
    description: "headless Chromium",
    suite: "trixie",
    packages: &["chromium-headless-shell", "fonts-dejavu-core"],
    programs: &[wrappers::CHROMIUM],
};

/// Compiles the C eBPF program that the benchmarks use as a baseline.
pub(crate) const CLANG: Tree = Tree {
    name: "clang",
    description: "clang",
    suite: "bookworm",
    packages: &["clang-16"],
    programs: &["clang-16"],
};

/// QEMU, and the tools that prepare kernel modules for the virtual machines.
pub(crate) const VM_TOOLS: Tree = Tree {
    name: "machines",
    description: "QEMU for virtual machines",
    // With `-icount` and two processors, Linux hangs at boot in bookworm's QEMU 7.2.
    suite: "trixie",
    packages: &["qemu-system-x86", "kmod", "xz-utils"],
    programs: &["depmod", "modprobe", "qemu-system-x86_64", "unxz"],
};

/// The emulator for arm64 machines.
pub(super) const ARM64_VM_TOOLS: Tree = Tree {
    name: "arm64-machines",
    description: "QEMU for arm64 machines",
    packages: &["qemu-system-arm"],
    programs: &["qemu-system-aarch64"],
    ..VM_TOOLS
};

/// The emulator for arm64 programs.
pub(crate) const ARM64_EMULATOR: Tree = Tree {
    name: "arm64",
    description: "QEMU for arm64 programs",
    // Programs from a newer cross compiler need a recent C library. Older ones run with it too.
    suite: "trixie",
    packages: &["qemu-user", "libgcc-s1-arm64-cross"],
    programs: &["qemu-aarch64"],
};

/// The container runtime for `cargo xtask cluster`. runc and the shim re-execute `/proc/self/exe`,
/// so they run without wrappers, on the host's C library. They therefore come from the oldest
/// supported Debian.
pub(crate) const CONTAINERS: Tree = Tree {
    name: "containers",
    description: "containerd, runc and a static busybox",
    suite: "bookworm",
    packages: &["busybox-static", "containerd", "runc"],
    programs: &[
        "busybox",
        "containerd",
        "containerd-shim-runc-v2",
        "ctr",
        "runc",
    ],
};

/// The trees that `cargo xtask setup` downloads.
pub(super) const FOR_SETUP: [Tree; 8] = [
    LAB_TOOLS,
    OVN_TRIXIE,
    OVN_NEWEST,
    CLIENTS,
    EXTRA_TOOLS,
    BROWSER,
    VM_TOOLS,
    ARM64_EMULATOR,
];

/// Downloads the tree for a value of `--ovn`. An unknown release is left for the lab to reject.
pub(crate) fn ensure_ovn(workspace: &Workspace, release: &str) -> anyhow::Result<()> {
    match release {
        "23.03" => LAB_TOOLS.ensure(workspace),
        "25.03" => OVN_TRIXIE.ensure(workspace),
        "newest" => OVN_NEWEST.ensure(workspace),
        _ if is_release(release) && release > "25.03" => {
            OVN_NEWEST.ensure(workspace)?;
            if !OVN_NEWEST.ovn_version(workspace)?.starts_with(release) {
                OVN_SID.ensure(workspace)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks for the format `26.03`, in which string order equals release order.
fn is_release(text: &str) -> bool {
    let is_two_digits =
        |part: &str| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('.')
        .is_some_and(|(year, month)| is_two_digits(year) && is_two_digits(month))
}

impl Tree {
    /// Returns the tree's OVN version, such as `26.03.1`.
    pub(crate) fn ovn_version(&self, workspace: &Workspace) -> anyhow::Result<String> {
        let program = self.cache(workspace).folder.join("wrappers/ovn-controller");
        let output = exec::capture(Command::new(program).arg("--version"))?;
        let version = output.split_whitespace().nth(1).map(str::to_owned);
        version.with_context(|| format!("ovn-controller printed no version: {output}"))
    }

    /// Downloads the tree if it is missing or outdated. Prints nothing otherwise.
    pub(crate) fn ensure(&self, workspace: &Workspace) -> anyhow::Result<()> {
        self.cache(workspace)
            .ensure(workspace, self.description, |tree, step| {
                let suite = Suite::open(workspace, self.suite)?;
                suite.unpack(self.packages, tree, step)?;
                for folder in UNUSED_FOLDERS {
                    files::remove_dir(&tree.join(folder))?;
                }
                wrappers::write(tree, self.programs)
            })
    }

    /// Returns the path of a program's binary, rather than of its wrapper script.
    pub(crate) fn binary_path(&self, workspace: &Workspace, name: &str) -> anyhow::Result<PathBuf> {
        let tree = self.cache(workspace).folder;
        wrappers::PROGRAM_DIRS
            .iter()
            .map(|folder| tree.join(folder).join(name))
            .find(|path| path.is_file())
            .with_context(|| format!("{} has no {name}", tree.display()))
    }

    /// Returns the tree's description if the tree is missing or outdated.
    pub(super) fn describe_if_missing(&self, workspace: &Workspace) -> Option<&'static str> {
        if self.cache(workspace).is_current() {
            None
        } else {
            Some(self.description)
        }
    }

    fn cache(&self, workspace: &Workspace) -> CachedFolder {
        CachedFolder {
            folder: workspace.target.join("trees").join(self.name),
            cache_key: format!(
                "{CACHE_VERSION} {} {}\n",
                self.suite,
                self.packages.join(" ")
            ),
        }
    }
}
