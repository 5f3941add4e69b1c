//! The programs that the lab, the tests and the virtual machines run, in trees below the target folder:
//! what the machine has installed is neither used nor changed.

use std::{path::PathBuf, process::Command};

use anyhow::Context as _;

use super::{archive::Suite, kept::Kept, wrappers};
use crate::{exec, files, workspace::Workspace};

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
    /// The programs to be started from it; those whose names begin so, if a dash ends it.
    programs: &'static [&'static str],
}

/// The tools of the lab and the tests, and the oldest pair. Each virtual machine gets a copy.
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

/// The pair of versions of Debian 13.
pub(crate) const NEWER: Tree = Tree {
    name: "trixie",
    what: "Open vSwitch 3.5 with OVN 25.03",
    suite: "trixie",
    packages: &["openvswitch-switch", "ovn-central", "ovn-host"],
    programs: &["ovs-", "ovsdb-", "ovn-"],
};

/// The newest pair of the tests, and that of the virtual machines' labs. The suite moves: the tree has what was there when it was fetched.
pub(crate) const NEWEST: Tree = Tree {
    name: "sid",
    what: "Open vSwitch and OVN of Debian's sid",
    suite: "sid",
    ..NEWER
};

/// A pair that is fetched only if it is chosen by hand.
const EXPERIMENTAL: Tree = Tree {
    name: "experimental",
    what: "Open vSwitch and OVN of Debian's experimental",
    suite: "experimental",
    ..NEWER
};

/// Clients that check the plugin, the manifests and the alert rules.
pub(crate) const CLIENTS: Tree = Tree {
    name: "clients",
    what: "kubectl and promtool",
    suite: "bookworm",
    packages: &["kubernetes-client", "promtool"],
    programs: &["kubectl", "promtool"],
};

/// Programs that some lab tests run, and the RPM tools.
pub(crate) const OTHERS: Tree = Tree {
    name: "others",
    what: "Prometheus, tshark, keepalived, busybox, jq and rpm",
    suite: "bookworm",
    packages: &["busybox", "jq", "keepalived", "prometheus", "rpm", "tshark"],
    programs: &[
        "busybox",
        "jq",
        "keepalived",
        "prometheus",
        "rpm",
        "rpmbuild",
        "tshark",
    ],
};

/// Opens the agent's page in its test.
pub(crate) const BROWSER: Tree = Tree {
    name: "browser",
    what: "headless Chromium",
    suite: "trixie",
    packages: &["chromium-headless-shell", "fonts-dejavu-core"],
    programs: &[wrappers::CHROMIUM],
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
    // With `-icount` and two processors, Linux hangs at boot in bookworm's QEMU 7.2.
    suite: "trixie",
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

/// What runs the pods of `cargo xtask cluster`. Of the oldest supported Debian: runc and the shim start themselves again
/// by `/proc/self/exe`, so they run without wrappers, on the machine's C library.
pub(crate) const CONTAINERS: Tree = Tree {
    name: "containers",
    what: "containerd, runc and a static busybox",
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

/// All of them.
pub(super) const ALL: [Tree; 8] = [
    LAB, NEWER, NEWEST, CLIENTS, OTHERS, BROWSER, MACHINES, ARM64,
];

/// Fetches the tree that may have a release of OVN, as `--ovn` names it. The lab refuses a release that none has.
pub(crate) fn ensure_ovn(workspace: &Workspace, release: &str) -> anyhow::Result<()> {
    match release {
        "23.03" => LAB.ensure(workspace),
        "25.03" => NEWER.ensure(workspace),
        "newest" => NEWEST.ensure(workspace),
        _ if is_release(release) && release > "25.03" => {
            NEWEST.ensure(workspace)?;
            if release > NEWEST.ovn_version(workspace)?.as_str() {
                EXPERIMENTAL.ensure(workspace)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Whether it is like `26.03`: such texts sort as their releases do.
fn is_release(text: &str) -> bool {
    matches!(text.as_bytes(), [a, b, b'.', c, d] if [a, b, c, d].iter().all(|byte| byte.is_ascii_digit()))
}

impl Tree {
    /// The version of its OVN, such as `26.03.1`.
    pub(crate) fn ovn_version(&self, workspace: &Workspace) -> anyhow::Result<String> {
        let program = self.kept(workspace).folder.join("wrappers/ovn-controller");
        let output = exec::stdout(Command::new(program).arg("--version"))?;
        let version = output.split_whitespace().nth(1).map(str::to_owned);
        version.with_context(|| format!("ovn-controller names no version: {output}"))
    }

    /// Fetches the tree if it is missing; says nothing when it is there.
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

    /// One of its programs, without the wrapper.
    pub(crate) fn unwrapped(&self, workspace: &Workspace, name: &str) -> anyhow::Result<PathBuf> {
        let tree = self.kept(workspace).folder;
        let mut places = wrappers::FOLDERS
            .iter()
            .map(|folder| tree.join(folder).join(name));
        let found = places.find(|place| place.is_file());
        found.with_context(|| format!("{} has no {name}", tree.display()))
    }

    /// Its description, if it is missing.
    pub(super) fn missing(&self, workspace: &Workspace) -> Option<&'static str> {
        if !self.kept(workspace).is_there() {
            Some(self.what)
        } else {
            None
        }
    }

    fn kept(&self, workspace: &Workspace) -> Kept {
        Kept {
            folder: workspace.target.join("trees").join(self.name),
            recipe: format!("{RECIPE} {} {}\n", self.suite, self.packages.join(" ")),
        }
    }
}
