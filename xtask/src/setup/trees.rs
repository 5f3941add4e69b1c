//! The programs that the lab, the tests and the virtual machines run, in trees below the target folder:
//! what the machine has installed is neither used nor changed.

use super::{archive::Suite, kept::Kept, wrappers};
use crate::{files, workspace::Workspace};

/// To be raised when a tree made by an older xtask would not do.
const RECIPE: u32 = 4;
/// Half of a tree, and never read.
const SUPERFLUOUS: [&str; 7] = [
    "usr/lib/x86_64-linux-gnu/perl",
    "usr/share/doc",
    "usr/share/i18n",
    "usr/share/locale",
    "usr/share/man",
    "usr/share/perl",
    "usr/share/zoneinfo",
];

/// Packages of a release of Debian, unpacked.
pub(crate) struct Tree {
    /// Its folder in `target/trees`; `.cargo/run` and the lab know it too.
    name: &'static str,
    /// What it is, for people.
    what: &'static str,
    suite: &'static str,
    packages: &'static [&'static str],
    /// The programs to be started from it; those whose names begin so, where a dash ends it.
    programs: &'static [&'static str],
}

/// What the lab and the tests run where they ask for nothing else. Each virtual machine gets a copy.
pub(crate) const LAB: Tree = Tree {
    name: "bookworm",
    what: "Open vSwitch 3.1 with OVN 23.03, and network tools",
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

/// The newer pair of versions.
pub(crate) const NEWER: Tree = Tree {
    name: "trixie",
    what: "Open vSwitch 3.5 with OVN 25.03",
    suite: "trixie",
    packages: &["openvswitch-switch", "ovn-central", "ovn-host"],
    programs: &["ovs-", "ovsdb-", "ovn-"],
};

/// What some tests run beside a lab, and what makes and checks an RPM.
pub(crate) const OTHERS: Tree = Tree {
    name: "others",
    what: "Prometheus, tshark, keepalived, busybox, kubectl and rpm",
    suite: "bookworm",
    packages: &[
        "busybox",
        "keepalived",
        "kubernetes-client",
        "prometheus",
        "rpm",
        "tshark",
    ],
    programs: &[
        "busybox",
        "keepalived",
        "kubectl",
        "prometheus",
        "promtool",
        "rpm",
        "rpmbuild",
        "tshark",
    ],
};

/// Compiles the eBPF program in C that the benches measure ours beside.
pub(crate) const CLANG: Tree = Tree {
    name: "clang",
    what: "clang",
    suite: "bookworm",
    packages: &["clang-16"],
    programs: &["clang-16"],
};

/// What runs virtual machines and makes their kernels ready.
pub(crate) const MACHINES: Tree = Tree {
    name: "machines",
    what: "QEMU for virtual machines",
    suite: "bookworm",
    packages: &["qemu-system-x86", "kmod", "xz-utils"],
    programs: &["depmod", "modprobe", "qemu-system-x86_64", "unxz"],
};

/// What runs programs of arm64.
pub(crate) const ARM64: Tree = Tree {
    name: "arm64",
    what: "QEMU for programs of arm64",
    // What a newer cross compiler has linked needs a C library as new; older programs run with it too.
    suite: "trixie",
    packages: &["qemu-user", "libgcc-s1-arm64-cross"],
    programs: &["qemu-aarch64"],
};

/// All of them.
pub(super) const ALL: [Tree; 5] = [LAB, NEWER, OTHERS, MACHINES, ARM64];

impl Tree {
    /// Fetches the tree where it is missing; says nothing when it is there.
    pub(crate) fn ensure(&self, workspace: &Workspace) -> anyhow::Result<()> {
        self.kept(workspace)
            .ensure(workspace, self.what, |tree, step| {
                let suite = Suite::open(workspace, self.suite)?;
                suite.unpack(self.packages, tree, step)?;
                for superfluous in SUPERFLUOUS {
                    files::remove(&tree.join(superfluous))?;
                }
                wrappers::write(tree, self.programs)
            })
    }

    /// What is missing, where it is.
    pub(super) fn missing(&self, workspace: &Workspace) -> Option<&'static str> {
        (!self.kept(workspace).is_there()).then_some(self.what)
    }

    fn kept(&self, workspace: &Workspace) -> Kept {
        Kept {
            folder: workspace.target.join("trees").join(self.name),
            recipe: format!("{RECIPE} {}\n", self.packages.join(" ")),
        }
    }
}
