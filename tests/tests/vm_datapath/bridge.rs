//! A bridge with an uplink, a source and followers, in a network namespace of the test's own.

use neighsteer::datapath::packet::PacketSocket;
use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use neighsteer::{
    datapath::{self, AttachOptions, Attached, Counter, Direction, Hook},
    ids::OfPort,
    openflow::{
        Switch,
        unixctl::{UnixCtl, UnixCtlSession},
    },
    plan::{self, COOKIE, Gates, Install},
    topology::{AgeThreshold, BridgeGroup, GatewayRouter, HostEndpoint, IngressPort},
};
use neighsteer_common::{Decision, Kind, NodeAddresses, Policy, Validate};
pub use neighsteer_tests::tools::{ip, run};
use neighsteer_tests::{
    frames::{Mac, NODE_IP, NODE_IP6},
    lab::wait_until,
    vm::{self, KernelSwitch},
};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, CpuSet, sched_setaffinity, unshare},
    unistd::Pid,
};
use tokio::time::{Instant, sleep};

pub const BRIDGE: &str = "br-ex";
pub const INTEGRATION: &str = "br-int";
/// Every frame that a router gets leaves by this port of the integration bridge.
pub const SINK: &str = "sink";
pub const UPLINK: &str = "uplink";
/// The other end of the uplink.
pub const OUTSIDE: &str = "outside";
/// The gateway router that gets what is steered.
pub const SOURCE: &str = "default";

/// A frame to this address comes after those under test.
const LAST: Mac = Mac([0x02, 0, 0, 0, 0, 0xfe]);
const LAST_PRIORITY: u16 = 60;
const TIMEOUT: Duration = Duration::from_secs(30);

/// How a bridge is to be.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub followers: u16,
    pub mac: Mac,
    pub gateway_vlan: Option<u16>,
}

pub struct KernelBridge {
    pub switch: KernelSwitch,
    pub shape: Shape,
    native: Switch,
    control: UnixCtlSession,
    ports: BTreeMap<String, OfPort>,
    outside: PacketSocket,
    /// Frames to [`LAST`] so far.
    last: u16,
    /// Holds the mount point of this test's bpffs.
    directory: tempfile::TempDir,
}

impl KernelBridge {
    /// `None` outside of a virtual machine. `settings` are those of the Open_vSwitch table.
    pub async fn start(shape: Shape, settings: &[&str]) -> Option<Self> {
        if vm::is_elsewhere() {
            return None;
        }
        make_namespaces();
        // Revalidators run on changes only, and take no flow away for being slow or idle.
        let quiet = [
            "other_config:max-revalidator=600000",
            "other_config:max-idle=600000",
        ];
        let switch = KernelSwitch::start(&[&quiet, settings].concat()).unwrap();
        switch
            .add_bridge(BRIDGE, &shape.mac.to_string(), &[UPLINK])
            .unwrap();
        switch
            .add_bridge(INTEGRATION, "02:00:00:00:00:01", &[])
            .unwrap();
        let daemons = switch.daemons();
        let sink = ["set", "interface", SINK, "type=internal"];
        let add = ["add-port", INTEGRATION, SINK, "--"];
        daemons.vsctl(&[&add[..], &sink].concat()).unwrap();
        let routers = [SOURCE.to_owned()].into_iter();
        let pairs: Vec<_> = routers
            .chain((1..=shape.followers).map(|number| format!("udn{number}")))
            .map(|router| (format!("patch-{router}"), format!("peer-{router}")))
            .collect();
        switch.add_patches([BRIDGE, INTEGRATION], &pairs).unwrap();
        for interface in [BRIDGE, SINK] {
            ip(&["link", "set", interface, "up"]);
        }
        let native = Switch::new(daemons.run_directory()).with_timeout(vm::scaled(TIMEOUT));
        let mut ports = BTreeMap::new();
        let columns = ["--bare", "--columns=name,ofport", "list", "interface"];
        let listed = daemons.vsctl(&columns).unwrap();
        let mut lines = listed.lines().filter(|line| !line.is_empty());
        while let (Some(name), Some(number)) = (lines.next(), lines.next()) {
            if let Some(ofport) = OfPort::from_column(number.parse().ok()) {
                ports.insert(name.to_owned(), ofport);
            }
        }
        let control = UnixCtl::of_vswitchd(daemons.run_directory()).unwrap();
        let control = control.with_timeout(vm::scaled(TIMEOUT));
        let mut bridge = Self {
            control: control.connect().await.unwrap(),
            outside: PacketSocket::open(OUTSIDE).unwrap(),
            directory: tempfile::Builder::new()
                .prefix("neighsteer-")
                .tempdir()
                .unwrap(),
            switch,
            shape,
            native,
            ports,
            last: 0,
        };
        bridge.lead_routers_to_the_sink();
        bridge.steer(shape).await;
        Some(bridge)
    }

    fn lead_routers_to_the_sink(&self) {
        let sink = self.ports[SINK];
        let flows: String = self
            .ports
            .iter()
            .filter(|(name, _)| name.starts_with("peer-"))
            .map(|(_, port)| format!("priority=1,in_port={port},actions=output:{sink}\n"))
            .collect();
        let file = self.directory.path().join("flows");
        fs::write(&file, flows).unwrap();
        let daemons = self.switch.daemons();
        // A bridge that was just made may take its socket away once more.
        wait_until(TIMEOUT, "the bridge to take flows", || {
            daemons.ofctl(&["del-flows"], INTEGRATION, &[])
        })
        .unwrap();
        daemons
            .ofctl(&["add-flows"], INTEGRATION, &[file.to_str().unwrap()])
            .unwrap();
    }

    /// Puts the design's flows, flags and forwarding entry on the bridge, and nothing else.
    pub async fn steer(&mut self, shape: Shape) {
        self.shape = shape;
        self.switch
            .daemons()
            .ofctl(&["del-flows"], BRIDGE, &[])
            .unwrap();
        // It reads the source, so each such frame gets a flow of its own in the kernel.
        self.add_flow(&format!(
            "priority={LAST_PRIORITY},in_port={},dl_dst={LAST},\
             actions=move:eth_src->xreg0[0..47]",
            self.ports[UPLINK]
        ));
        let gates = Gates::new(true, true).unwrap();
        let plan = plan::plan(&self.group(), gates, Install::Complete);
        let changes = plan::diff(&plan.flows, &[]);
        self.native.change_flows(BRIDGE, &changes).await.unwrap();
        let ports = self.native.ports(BRIDGE).await.unwrap();
        let flags = plan::port_changes(&plan, &ports);
        self.native
            .set_no_flood(BRIDGE, &flags.no_flood)
            .await
            .unwrap();
        let entries = self.control.fdb_show(BRIDGE).await.unwrap();
        if let Some(fdb) = plan.missing_fdb(&entries) {
            self.control
                .fdb_add(BRIDGE, &fdb.port, fdb.vlan, fdb.mac)
                .await
                .unwrap();
        }
    }

    /// Adds a flow of others, in the syntax of ovs-ofctl.
    pub fn add_flow(&self, flow: &str) {
        let daemons = self.switch.daemons();
        daemons.ofctl(&["add-flow"], BRIDGE, &[flow]).unwrap();
    }

    fn group(&self) -> BridgeGroup {
        let router = |name: &str| GatewayRouter {
            name: format!("GR_{name}").into(),
            network: (name != SOURCE).then(|| name.into()),
            external_port: format!("rtoe-GR_{name}").into(),
            external_mac: Some(self.shape.mac),
            datapath: None,
            patch_port: format!("patch-{name}").into(),
            ofport: self.ports[&format!("patch-{name}")],
            mac_binding_age_threshold: AgeThreshold::default(),
        };
        BridgeGroup {
            bridge: BRIDGE.into(),
            bridge_mac: self.shape.mac,
            other_mac: None,
            datapath_type: "system".into(),
            host: HostEndpoint::Local,
            uplink: IngressPort {
                name: UPLINK.into(),
                ofport: self.ports[UPLINK],
            },
            secondary: Vec::new(),
            other_ports: Vec::new(),
            uplink_path: None,
            is_egress_gateway: false,
            source: router(SOURCE),
            followers: (1..=self.shape.followers)
                .map(|number| router(&format!("udn{number}")))
                .collect(),
            gateway_vlan: self.shape.gateway_vlan,
            ipv4: true,
            ipv6: true,
            node_addresses: vec![NODE_IP.into(), NODE_IP6.into()],
            on_link: std::sync::Arc::default(),
        }
    }

    /// Lets frames come in by the uplink, one after the other, and waits until the switch has dealt
    /// with all of them. The kernel has no flow left then: each frame, or the first of some that are
    /// alike, is read by ovs-vswitchd.
    pub async fn receive(&mut self, frames: &[Vec<u8>]) {
        self.receive_and_keep_flows(frames).await;
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        // Their counters go into the bridge's flows. A purge skips a flow that another thread holds.
        loop {
            self.control.call("revalidator/purge", &[]).await.unwrap();
            let left = self.kernel_flows().await;
            if !left.contains(UPLINK) {
                return;
            }
            assert!(Instant::now() < deadline, "flows are left: {left}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// As [`KernelBridge::receive`], but leaves the kernel its flows. The bridge's flows count the frames
    /// that these take only after the next [`KernelBridge::receive`].
    ///
    /// One processor sends, and so one of the switch's threads takes what the kernel does not know:
    /// the order of frames is kept.
    pub async fn receive_and_keep_flows(&mut self, frames: &[Vec<u8>]) {
        self.last += 1;
        let [high, low] = self.last.to_be_bytes();
        let source = Mac([0x02, 0, 0, 1, high, low]);
        let mut last = [&LAST.0[..], &source.0, &[0x88, 0xb5]].concat();
        last.resize(60, 0);
        for frame in frames.iter().chain([&last]) {
            self.outside.send(frame).unwrap();
        }
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        // Its flow gets into the kernel after the frames before it were counted and sent on.
        while !self.kernel_flows().await.contains(&format!("src={source}")) {
            assert!(Instant::now() < deadline, "no flow for the last frame");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Lets `frame` come in until the kernel has a flow that contains `kind`.
    ///
    /// ovs-vswitchd may forward a frame and install no flow for it: it does so while a revalidator
    /// holds its record of the former one.
    pub async fn fill_the_cache(&mut self, frame: Vec<u8>, kind: &str) {
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        while !self.kernel_flows().await.contains(kind) {
            assert!(Instant::now() < deadline, "no flow of {kind}");
            self.receive_and_keep_flows(std::slice::from_ref(&frame))
                .await;
        }
    }

    /// Frames that took a flow for marked ones, by the mark.
    pub async fn marked(&self) -> BTreeMap<u32, u64> {
        let flows = self.native.dump_flows(BRIDGE, None).await.unwrap();
        let flows = flows.iter();
        let marked = flows
            .filter_map(|installed| Some((installed.flow.matches.pkt_mark?, installed.packets)));
        marked.collect()
    }

    /// Frames that were steered, by what their flow steers.
    pub async fn steered(&self) -> BTreeMap<Decision, u64> {
        let flows = self.native.dump_flows(BRIDGE, Some(COOKIE)).await.unwrap();
        let mut steered = BTreeMap::new();
        for installed in flows {
            if plan::is_steering(&installed.flow) && installed.packets > 0 {
                let decision = match installed.flow.matches.icmpv6_type {
                    None => Decision::SteerArp,
                    Some(134) => Decision::SteerRa,
                    Some(135) => Decision::SteerNs,
                    Some(136) => Decision::SteerNa,
                    Some(other) => panic!("ICMPv6 type {other} is steered"),
                };
                *steered.entry(decision).or_default() += installed.packets;
            }
        }
        steered
    }

    /// Frames that routers have got so far, by router.
    pub async fn received(&self) -> BTreeMap<String, u64> {
        let flows = self.native.dump_flows(INTEGRATION, None).await.unwrap();
        let name = |number: &str| {
            let ports = self.ports.iter();
            let mut ports =
                ports.filter_map(|(name, port)| Some((name.strip_prefix("peer-")?, port)));
            let found = ports.find(|(_, port)| port.to_string() == number);
            found.map(|(name, _)| name.to_owned())
        };
        flows
            .into_iter()
            .filter(|installed| installed.packets > 0)
            .filter_map(|installed| {
                let port = installed.flow.matches.in_port?.to_string();
                Some((name(&port)?, installed.packets))
            })
            .collect()
    }

    /// Frames that the kernel got from the switch on an interface of the switch's own.
    pub fn delivered(interface: &str) -> u64 {
        let file = format!("/sys/class/net/{interface}/statistics/rx_packets");
        fs::read_to_string(file).unwrap().trim().parse().unwrap()
    }

    /// Lets a frame come in by the uplink.
    pub fn send(&self, frame: &[u8]) {
        self.outside.send(frame).unwrap();
    }

    /// The kernel's own flows.
    pub async fn kernel_flows(&mut self) -> String {
        self.control
            .call("dpctl/dump-flows", &["--names"])
            .await
            .unwrap()
    }

    fn bpffs(&self) -> PathBuf {
        self.directory.path().join("bpf")
    }

    /// Attaches the program to the uplink.
    pub fn attach(&self, hook: Hook) -> Attached {
        datapath::attach(&self.options(hook)).unwrap()
    }

    /// How it is attached, for tests that want something else of it.
    pub fn options(&self, hook: Hook) -> AttachOptions {
        AttachOptions {
            interface: UPLINK.to_owned(),
            direction: Direction::Ingress,
            hook,
            policy: Some(Policy {
                bridge_mac: self.shape.mac.0,
                gateway_vlan: self.shape.gateway_vlan,
                node_addresses: NodeAddresses::NONE,
            }),
            tag: None,
            validate: Validate::default(),
            bpffs: self.bpffs(),
            clsact: false,
        }
    }

    /// Whether the program is attached, as it is read back.
    pub fn attached(&self) -> Option<datapath::State> {
        let attachments = datapath::attachments(&self.bpffs()).unwrap();
        attachments.first().map(|attachment| attachment.state)
    }

    /// What the program has counted.
    pub fn counters(&self) -> BTreeMap<(Kind, Decision), (u64, u64)> {
        let counters = datapath::counters(UPLINK, &self.bpffs()).unwrap();
        let mut sums: BTreeMap<_, (u64, u64)> = BTreeMap::new();
        for Counter {
            kind,
            decision,
            packets,
            bytes,
            ..
        } in counters
        {
            let sum = sums.entry((kind, decision)).or_default();
            *sum = (sum.0 + packets, sum.1 + bytes);
        }
        sums
    }
}

/// How the kernel's flows name the frames that `decision` steers.
pub fn kind(decision: Decision) -> &'static str {
    match decision {
        Decision::SteerArp => "eth_type(0x0806)",
        Decision::SteerNs => "icmpv6(type=135",
        Decision::SteerNa => "icmpv6(type=136",
        _ => "icmpv6(type=134",
    }
}

/// What has become more, and by how much.
pub fn growth<K: Clone + Ord>(
    before: &BTreeMap<K, u64>,
    now: &BTreeMap<K, u64>,
) -> BTreeMap<K, u64> {
    now.iter()
        .map(|(key, count)| (key.clone(), count - before.get(key).unwrap_or(&0)))
        .filter(|(_, more)| *more > 0)
        .collect()
}

/// A veth pair that nothing but the test uses.
fn make_namespaces() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
    // One that shows this namespace's interfaces.
    mount(Some("sysfs"), "/sys", Some("sysfs"), MsFlags::empty(), none).unwrap();
    fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").unwrap();
    ip(&[
        "link", "add", OUTSIDE, "mtu", "9000", "type", "veth", "peer", "name", UPLINK, "mtu",
        "9000",
    ]);
    for interface in [OUTSIDE, UPLINK] {
        ip(&["link", "set", interface, "up"]);
    }
    let mut first = CpuSet::new();
    first.set(0).unwrap();
    sched_setaffinity(Pid::from_raw(0), &first).unwrap();
}

/// Whether the kernel has TCX.
pub fn has_tcx() -> bool {
    let kernel = vm::kernel().unwrap_or_default();
    kernel != "6.1"
}
