//! Test fixture that provides a veth pair and a private bpffs. Both live in network and mount
//! namespaces that are destroyed when the test thread exits.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use aya::util::KernelVersion;
pub use neighsteer::agent::errors::format_error_chain;
use neighsteer_common::{
    abi,
    abi::Direction,
    check::Validate,
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::{AttachOptions, Attached},
    hook::{Hook, Mode},
    packet::PacketSocket,
    read::Counter,
};
pub use neighsteer_tests::tools::{ip, run};
use neighsteer_tests::{kernel, lab::wait_until, stream::with_background_task, vm};
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, unshare},
};

/// The end that programs are attached to.
pub const UPLINK: &str = "uplink.5";
/// The end that frames are sent from.
pub const OUTSIDE: &str = "outside";

pub const BRIDGE_MAC: [u8; 6] = [0x02, 0x42, 0xac, 0x12, 0x00, 0x0f];
pub const SENDER_MAC: [u8; 6] = [0x52, 0x54, 0x00, 0x12, 0x34, 0x56];
pub const BROADCAST: [u8; 6] = [0xff; 6];

pub const POLICY: Policy = Policy {
    bridge_mac: BRIDGE_MAC,
    gateway_vlan: None,
    node_addresses: NodeAddresses::NONE,
};

pub const TIMEOUT: Duration = Duration::from_secs(10);

/// A way to attach a program.
#[derive(Clone, Copy)]
pub struct AttachMethod {
    pub hook: Hook,
    /// Forces a clsact filter even if the kernel supports tcx.
    pub clsact: bool,
}

pub const TC: AttachMethod = AttachMethod {
    hook: Hook::Tc,
    clsact: false,
};
pub const CLSACT: AttachMethod = AttachMethod {
    hook: Hook::Tc,
    clsact: true,
};
pub const XDP: AttachMethod = AttachMethod {
    hook: Hook::Xdp,
    clsact: false,
};
pub const ATTACH_METHODS: [AttachMethod; 3] = [TC, CLSACT, XDP];

/// Returns the hooks whose programs this kernel can load.
pub fn hooks() -> &'static [Hook] {
    match vm::kernel().as_deref() {
        Some("5.10") => &[Hook::Tc],
        _ => &[Hook::Tc, Hook::Xdp],
    }
}

pub struct VethPair {
    /// Temporary directory containing the bpffs mount point.
    directory: tempfile::TempDir,
}

impl VethPair {
    /// Creates a veth pair. Returns `None` and skips the test if this machine cannot run it.
    pub fn new() -> Option<Self> {
        if let Some(reason) = kernel::unsupported_reason() {
            neighsteer_tests::skip::skip(reason);
            return None;
        }
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
        // Keep mounts from propagating out of this namespace.
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )
        .unwrap();
        let pair = Self {
            // The default prefix has a dot, which libbpf would replace in pin paths.
            directory: tempfile::Builder::new()
                .prefix("neighsteer-")
                .tempdir()
                .unwrap(),
        };
        pair.create_interfaces();
        Some(pair)
    }

    pub fn create_interfaces(&self) {
        // Disable IPv6 so that the interfaces don't generate NDP traffic.
        for name in [UPLINK, OUTSIDE] {
            let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
        }
        fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").unwrap();
        ip(&[
            "link", "add", OUTSIDE, "mtu", "9000", "type", "veth", "peer", "name", UPLINK, "mtu",
            "9000",
        ]);
        for name in [UPLINK, OUTSIDE] {
            bring_up(name);
        }
    }

    /// Returns the path of this test's bpffs, which the first attachment mounts.
    pub fn bpffs(&self) -> PathBuf {
        self.directory.path().join("bpf")
    }

    /// Returns the path of a second bpffs, which is also mounted on first use.
    pub fn second_bpffs(&self) -> PathBuf {
        self.directory.path().join("elsewhere")
    }

    /// Returns the pin directory for [`UPLINK`]. The dot is escaped because bpffs forbids it.
    pub fn pins(&self) -> PathBuf {
        self.version_dir().join("uplink%2e5")
    }

    /// Returns the pin directory for the current ABI version.
    pub fn version_dir(&self) -> PathBuf {
        let version = abi::VERSION;
        self.bpffs().join(format!("neighsteer/v{version}"))
    }

    /// Returns whether all neighsteer pins have been removed.
    pub fn is_clean(&self) -> bool {
        !self.bpffs().join("neighsteer").exists()
    }

    pub fn options(&self, hook: Hook) -> AttachOptions {
        AttachOptions {
            interface: UPLINK.to_owned(),
            direction: Direction::Ingress,
            hook,
            policy: Some(POLICY),
            tag: None,
            validate: Validate::default(),
            bpffs: self.bpffs(),
            clsact: false,
        }
    }

    pub fn attach(&self, hook: Hook) -> Attached {
        neighsteer_datapath::attach::attach(&self.options(hook))
            .unwrap_or_else(|error| panic!("{}", format_error_chain(&error)))
    }

    pub fn detach(&self) -> bool {
        neighsteer_datapath::detach::detach(UPLINK, &self.bpffs()).unwrap()
    }

    pub fn counters(&self) -> Vec<Counter> {
        neighsteer_datapath::read::counters(UPLINK, &self.bpffs()).unwrap()
    }

    /// Returns the packet count for one kind and decision.
    pub fn packets(&self, kind: Kind, decision: Decision) -> u64 {
        self.counters()
            .iter()
            .filter(|counter| counter.kind == kind && counter.decision == decision)
            .map(|counter| counter.packets)
            .sum()
    }

    /// Returns the total packet count.
    pub fn all_packets(&self) -> u64 {
        self.counters().iter().map(|counter| counter.packets).sum()
    }

    /// Waits until a counter equals `expected` exactly.
    pub fn wait_for_packets(&self, kind: Kind, decision: Decision, expected: u64) {
        let probe = || match self.packets(kind, decision) {
            packets if packets == expected => Ok(()),
            packets => Err(format!(
                "counted {packets}; the counters are {:?}",
                self.counters()
            )),
        };
        wait_until(
            TIMEOUT,
            format!("{expected} {kind} frames with the decision {decision}"),
            probe,
        )
        .unwrap_or_else(|error| panic!("{error}"));
    }
}

impl Drop for VethPair {
    fn drop(&mut self) {
        // Unmount so that the directory can be removed. This fails harmlessly if nothing is
        // mounted.
        for mount in [self.bpffs(), self.second_bpffs()] {
            while umount2(&mount, MntFlags::MNT_DETACH).is_ok() {}
        }
    }
}

/// Brings an interface up, and waits until every veth with a carrier can send. The kernel activates
/// the other end of a veth pair later, and drops its frames until then. Until the activation, a new
/// link's state can be `UNKNOWN` instead of `DOWN`, so only `UP` counts as ready.
pub fn bring_up(interface: &str) {
    ip(&["link", "set", interface, "up"]);
    wait_until(TIMEOUT, "all links with a carrier to be up", || {
        let links = run("ip", &["-oneline", "link", "show", "type", "veth"]);
        let is_pending = |link: &str| link.contains("LOWER_UP") && !link.contains("state UP");
        if links.lines().any(is_pending) {
            Err(links)
        } else {
            Ok(())
        }
    })
    .unwrap();
}

/// Environment variable that passes the bpffs path to the restricted child process.
const BPFFS_ENV: &str = "NEIGHSTEER_TEST_BPFFS";

/// Returns the bpffs path if [`rerun_with_deployed_capabilities`] started this process.
pub fn inherited_bpffs() -> Option<PathBuf> {
    env::var_os(BPFFS_ENV).map(PathBuf::from)
}

/// Reruns a test in a child process restricted to the capabilities granted in deploy/.
pub fn rerun_with_deployed_capabilities(test: &str, bpffs: &Path) {
    let output = Command::new("setpriv")
        .args([
            "--no-new-privs",
            "--bounding-set=-all,+bpf,+perfmon,+net_admin",
            "--",
        ])
        .arg(env::current_exe().unwrap())
        .args(["--exact", test])
        .env(BPFFS_ENV, bpffs)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");
    assert!(stdout.contains("1 passed"), "{stdout}");
}

/// Returns the tc attach mode expected on the running kernel.
pub fn tc_mode() -> Mode {
    if KernelVersion::current().unwrap() >= KernelVersion::new(6, 6, 0) {
        Mode::Tcx
    } else {
        Mode::Clsact
    }
}

/// Returns the pin names expected after attaching in `mode`.
pub fn pin_names(mode: Mode) -> Vec<&'static str> {
    let links: &[_] = match mode {
        // clsact filters don't use BPF links.
        Mode::Clsact => &[],
        Mode::Tcx => &["link", "link-egress"],
        Mode::XdpNative | Mode::XdpGeneric => &["link"],
    };
    let others = [
        "counters",
        "checks",
        "neighbours",
        "requests",
        "attempts",
        "expected",
        "answered",
        "silent",
        "events",
        "frames",
        "frame_count",
        "slow_packets",
        "mac_changes",
        "mac_losses",
        "last_macs",
        "paths",
        "path_scope",
        "path_reports",
        "probed",
        "sent_frames",
        "program",
    ];
    [&others[..], links].concat()
}

/// Opens a packet socket on the outside interface.
pub fn sender() -> PacketSocket {
    PacketSocket::open(OUTSIDE).unwrap()
}

/// Sends a frame from the outside.
pub fn send(frame: &[u8]) {
    sender().send(frame).unwrap();
}

/// Sends a frame repeatedly while `action` runs. Returns the number of frames sent.
pub fn send_during(frame: &[u8], action: impl FnOnce()) -> u64 {
    let sender = sender();
    let stream = |stop: &AtomicBool| {
        let mut sent = 0;
        while !stop.load(Ordering::Relaxed) {
            if sender.try_send(frame).unwrap() {
                sent += 1;
            }
            // Without a pause, the frames would saturate an emulated CPU.
            if let Some(pause) = vm::frame_interval() {
                thread::sleep(pause);
            }
        }
        sent
    };
    let (sent, ()) = with_background_task(stream, action);
    sent
}

/// Returns the number of entries in a directory, or 0 if it does not exist.
pub fn entry_count(directory: &Path) -> usize {
    fs::read_dir(directory).map_or(0, Iterator::count)
}

pub fn arp_reply(destination: [u8; 6]) -> Vec<u8> {
    tagged_arp_reply(destination, &[])
}

/// Builds an ARP reply with the given `(TPID, TCI)` VLAN tags.
pub fn tagged_arp_reply(destination: [u8; 6], tags: &[(u16, u16)]) -> Vec<u8> {
    let mut frame = [destination, SENDER_MAC].concat();
    for (tpid, tci) in tags {
        frame.extend(tpid.to_be_bytes());
        frame.extend(tci.to_be_bytes());
    }
    // ARP EtherType, followed by an Ethernet/IPv4 reply header.
    frame.extend([8, 6, 0, 1, 8, 0, 6, 4, 0, 2]);
    frame.extend(SENDER_MAC);
    frame.extend([172, 18, 0, 1]);
    frame.extend(BRIDGE_MAC);
    frame.extend([172, 18, 0, 3]);
    frame
}
