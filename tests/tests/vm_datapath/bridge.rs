//! Test fixture that builds a kernel-datapath bridge with an uplink, a source and followers in a
//! private network namespace.
//!
//! The source is the gateway router that receives steered ARP and NDP frames, and the followers are
//! the other gateway routers. OVN does not run here: each router is just a patch port.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use neighsteer_common::{
    abi::Direction,
    check::Validate,
    ids::{Mac, OfPort},
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::{AttachOptions, Attached},
    hook::Hook,
    packet::PacketSocket,
    read::{Counter, State},
};
use neighsteer_openflow::{
    switch::Switch,
    unixctl::{UnixCtl, UnixCtlSession},
};
use neighsteer_ovn::{
    model::topology::{
        AgeThreshold, BridgeGroup, GatewayRouter, IngressPort, host_endpoint::HostEndpoint,
    },
    steering::plan::{self, COOKIE, Gates, Install},
};
pub use neighsteer_tests::tools::{ip, run};
use neighsteer_tests::{
    frames::{NODE_IP, NODE_IP6},
    kernel_switch::KernelSwitch,
    lab::wait_until,
    vm,
};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, CpuSet, sched_setaffinity, unshare},
    unistd::Pid,
};
use tokio::time::{Instant, sleep};

pub const BRIDGE: &str = "br-ex";
pub const INTEGRATION: &str = "br-int";
/// Port on the integration bridge that collects every frame delivered to a router.
pub const SINK: &str = "sink";
pub const UPLINK: &str = "uplink";
/// The other end of the uplink.
pub const OUTSIDE: &str = "outside";
/// The gateway router that receives steered frames.
pub const SOURCE: &str = "default";

/// The destination of the marker frame, which is sent after the frames under test.
const MARKER_MAC: Mac = Mac([0x02, 0, 0, 0, 0, 0xfe]);
const EXPERIMENTAL_ETHERTYPE: [u8; 2] = [0x88, 0xb5];
const MIN_FRAME_LEN: usize = 60;
const MARKER_PRIORITY: u16 = 60;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The configuration of a test bridge.
#[derive(Clone, Copy, Debug)]
pub struct BridgeConfig {
    pub followers: u16,
    pub mac: Mac,
    pub gateway_vlan: Option<u16>,
}

/// The value of one eBPF counter.
#[derive(Clone, Copy, Default)]
pub struct Traffic {
    pub packets: u64,
    pub bytes: u64,
}

pub struct KernelBridge {
    pub switch: KernelSwitch,
    pub config: BridgeConfig,
    openflow: Switch,
    /// A connection to ovs-vswitchd's control socket.
    control: UnixCtlSession,
    ports: BTreeMap<String, OfPort>,
    /// Sends frames to the uplink from [`OUTSIDE`].
    outside: PacketSocket,
    /// The number of frames sent to [`MARKER_MAC`] so far.
    markers_sent: u16,
    /// Holds the mount point of this test's bpffs.
    directory: tempfile::TempDir,
}

impl KernelBridge {
    /// Starts the bridge, with `settings` for the Open_vSwitch table. Returns `None` outside a
    /// virtual machine.
    pub async fn start(config: BridgeConfig, settings: &[&str]) -> Option<Self> {
        if vm::skip_outside_vm() {
            return None;
        }
        make_namespaces();
        // Only revalidate on changes, and stop slow or idle flows from being evicted.
        let keep_flows = [
            "other_config:max-revalidator=600000",
            "other_config:max-idle=600000",
        ];
        let switch = KernelSwitch::start(&[&keep_flows, settings].concat()).unwrap();
        switch
            .add_bridge(BRIDGE, &config.mac.to_string(), &[UPLINK])
            .unwrap();
        switch
            .add_bridge(INTEGRATION, "02:00:00:00:00:01", &[])
            .unwrap();

        let daemons = switch.daemons();
        let make_internal = ["set", "interface", SINK, "type=internal"];
        let add_sink = ["add-port", INTEGRATION, SINK, "--"];
        daemons
            .vsctl(&[&add_sink[..], &make_internal].concat())
            .unwrap();
        let patch_pairs: Vec<_> = [SOURCE.to_owned()]
            .into_iter()
            .chain((1..=config.followers).map(|number| format!("udn{number}")))
            .map(|router| (format!("patch-{router}"), format!("peer-{router}")))
            .collect();
        switch
            .add_patches([BRIDGE, INTEGRATION], &patch_pairs)
            .unwrap();
        for interface in [BRIDGE, SINK] {
            ip(&["link", "set", interface, "up"]);
        }

        let openflow = Switch::new(daemons.run_directory()).with_timeout(vm::scaled(TIMEOUT));
        let mut ports = BTreeMap::new();
        let columns = ["--bare", "--columns=name,ofport", "list", "interface"];
        let listing = daemons.vsctl(&columns).unwrap();
        let mut lines = listing.lines().filter(|line| !line.is_empty());
        while let (Some(name), Some(number)) = (lines.next(), lines.next()) {
            if let Some(ofport) = OfPort::from_column(number.parse().ok()) {
                ports.insert(name.to_owned(), ofport);
            }
        }

        let control = UnixCtl::for_vswitchd(daemons.run_directory())
            .unwrap()
            .with_timeout(vm::scaled(TIMEOUT));
        let mut bridge = Self {
            control: control.connect().await.unwrap(),
            outside: PacketSocket::open(OUTSIDE).unwrap(),
            directory: tempfile::Builder::new()
                .prefix("neighsteer-")
                .tempdir()
                .unwrap(),
            switch,
            config,
            openflow,
            ports,
            markers_sent: 0,
        };
        bridge.add_sink_flows();
        bridge.reset_flows(config).await;
        Some(bridge)
    }

    /// Adds one flow per router, which counts its frames and outputs them to [`SINK`].
    fn add_sink_flows(&self) {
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
        // A new bridge may recreate its socket once, so retry.
        wait_until(TIMEOUT, "the bridge to accept flows", || {
            daemons.ofctl(&["del-flows"], INTEGRATION, &[])
        })
        .unwrap();
        daemons
            .ofctl(&["add-flows"], INTEGRATION, &[file.to_str().unwrap()])
            .unwrap();
    }

    /// Resets the bridge to just the planned steering flows, no-flood flags and static FDB entry.
    pub async fn reset_flows(&mut self, config: BridgeConfig) {
        self.config = config;
        self.switch
            .daemons()
            .ofctl(&["del-flows"], BRIDGE, &[])
            .unwrap();
        // The action reads the source MAC, so each marker frame gets its own kernel flow.
        self.add_flow(&format!(
            "priority={MARKER_PRIORITY},in_port={},dl_dst={MARKER_MAC},\
             actions=move:eth_src->xreg0[0..47]",
            self.ports[UPLINK]
        ));

        let network_segmentation = true;
        let disable_udn_flood = true;
        let gates = Gates::new(network_segmentation, disable_udn_flood).unwrap();
        let plan = plan::plan(&self.group(), gates, Install::Complete);
        let changes = plan::diff(&plan.flows, &[]);
        self.openflow.change_flows(BRIDGE, &changes).await.unwrap();
        let ports = self.openflow.ports(BRIDGE).await.unwrap();
        let flags = plan::port_changes(&plan, &ports);
        self.openflow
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

    /// Adds a flow that the agent does not own, written in ovs-ofctl syntax.
    pub fn add_flow(&self, flow: &str) {
        let daemons = self.switch.daemons();
        daemons.ofctl(&["add-flow"], BRIDGE, &[flow]).unwrap();
    }

    /// Describes this bridge as input for the flow planner.
    fn group(&self) -> BridgeGroup {
        let router = |name: &str| GatewayRouter {
            name: format!("GR_{name}").into(),
            network: (name != SOURCE).then(|| name.into()),
            external_port: format!("rtoe-GR_{name}").into(),
            external_mac: Some(self.config.mac),
            datapath: None,
            patch_port: format!("patch-{name}").into(),
            ofport: self.ports[&format!("patch-{name}")],
            mac_binding_age_threshold: AgeThreshold::default(),
        };
        BridgeGroup {
            bridge: BRIDGE.into(),
            bridge_mac: self.config.mac,
            mismatched_host_mac: None,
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
            followers: (1..=self.config.followers)
                .map(|number| router(&format!("udn{number}")))
                .collect(),
            gateway_vlan: self.config.gateway_vlan,
            ipv4: true,
            ipv6: true,
            node_addresses: vec![NODE_IP.into(), NODE_IP6.into()],
            on_link: std::sync::Arc::default(),
        }
    }

    /// Sends frames to the uplink in order, and waits until the switch has processed them. Then
    /// purges the kernel's flows, so that ovs-vswitchd parses the next frame of each kind.
    pub async fn inject(&mut self, frames: &[Vec<u8>]) {
        self.inject_and_keep_flows(frames).await;
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        // Purging folds the kernel's counters into the OpenFlow flows. It skips flows held by
        // another thread, so retry.
        loop {
            self.control.call("revalidator/purge", &[]).await.unwrap();
            let remaining = self.kernel_flows().await;
            if !remaining.contains(UPLINK) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "flows were not purged: {remaining}"
            );
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Purges the kernel's flows, which brings the OpenFlow counters up to date.
    pub async fn purge_kernel_flows(&mut self) {
        self.inject(&[]).await;
    }

    /// Like [`KernelBridge::inject`], but does not purge the kernel flows. Frames that match them
    /// only appear in the OpenFlow counters after the next [`KernelBridge::inject`].
    ///
    /// All frames are sent from one CPU, so one thread handles their upcalls and keeps their order.
    pub async fn inject_and_keep_flows(&mut self, frames: &[Vec<u8>]) {
        self.markers_sent += 1;
        let [high, low] = self.markers_sent.to_be_bytes();
        let marker_source = Mac([0x02, 0, 0, 1, high, low]);
        let mut marker = [&MARKER_MAC.0[..], &marker_source.0, &EXPERIMENTAL_ETHERTYPE].concat();
        marker.resize(MIN_FRAME_LEN, 0);
        for frame in frames.iter().chain([&marker]) {
            self.outside.send(frame).unwrap();
        }
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        // Once the marker's kernel flow appears, all earlier frames have been counted and
        // forwarded.
        while !self
            .kernel_flows()
            .await
            .contains(&format!("src={marker_source}"))
        {
            assert!(Instant::now() < deadline, "no flow for the marker frame");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Sends `frame` until the kernel has a flow that contains `pattern`.
    ///
    /// One frame may not be enough. While a revalidator still holds the record for the previous
    /// flow, ovs-vswitchd forwards frames without installing a new one.
    pub async fn fill_cache(&mut self, frame: Vec<u8>, pattern: &str) {
        let deadline = Instant::now() + vm::scaled(TIMEOUT);
        while !self.kernel_flows().await.contains(pattern) {
            assert!(Instant::now() < deadline, "no flow matching {pattern}");
            self.inject_and_keep_flows(std::slice::from_ref(&frame))
                .await;
        }
    }

    /// Returns packet counts for flows that match on `pkt_mark`, keyed by mark.
    pub async fn marked_frames(&self) -> BTreeMap<u32, u64> {
        let flows = self.openflow.dump_flows(BRIDGE, None).await.unwrap();
        flows
            .iter()
            .filter_map(|installed| Some((installed.flow.matches.pkt_mark?, installed.packets)))
            .collect()
    }

    /// Counts the steered frames by decision.
    pub async fn steered_frames(&self) -> BTreeMap<Decision, u64> {
        let flows = self
            .openflow
            .dump_flows(BRIDGE, Some(COOKIE))
            .await
            .unwrap();
        let mut steered = BTreeMap::new();
        for installed in flows {
            if plan::is_steering(&installed.flow) && installed.packets > 0 {
                let decision = match installed.flow.matches.icmpv6_type {
                    None => Decision::SteerArp,
                    Some(134) => Decision::SteerRa,
                    Some(135) => Decision::SteerNs,
                    Some(136) => Decision::SteerNa,
                    Some(other) => panic!("ICMPv6 type {other} should not be steered"),
                };
                *steered.entry(decision).or_default() += installed.packets;
            }
        }
        steered
    }

    /// Counts the frames that each router has received.
    pub async fn received_frames(&self) -> BTreeMap<String, u64> {
        let flows = self.openflow.dump_flows(INTEGRATION, None).await.unwrap();
        let router_name = |number: &str| {
            for (name, port) in &self.ports {
                if let Some(router) = name.strip_prefix("peer-")
                    && port.to_string() == number
                {
                    return Some(router.to_owned());
                }
            }
            None
        };
        flows
            .into_iter()
            .filter(|installed| installed.packets > 0)
            .filter_map(|installed| {
                let port = installed.flow.matches.in_port?.to_string();
                Some((router_name(&port)?, installed.packets))
            })
            .collect()
    }

    /// Counts the frames that the switch has delivered to one of its internal interfaces.
    pub fn delivered_frames(interface: &str) -> u64 {
        let file = format!("/sys/class/net/{interface}/statistics/rx_packets");
        fs::read_to_string(file).unwrap().trim().parse().unwrap()
    }

    /// Sends a frame to the uplink without waiting.
    pub fn send(&self, frame: &[u8]) {
        self.outside.send(frame).unwrap();
    }

    /// Dumps the kernel's datapath flows.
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
        neighsteer_datapath::attach::attach(&self.attach_options(hook)).unwrap()
    }

    /// Returns the default attach options, for tests that modify them.
    pub fn attach_options(&self, hook: Hook) -> AttachOptions {
        AttachOptions {
            interface: UPLINK.to_owned(),
            direction: Direction::Ingress,
            hook,
            policy: Some(Policy {
                bridge_mac: self.config.mac.0,
                gateway_vlan: self.config.gateway_vlan,
                node_addresses: NodeAddresses::NONE,
            }),
            tag: None,
            validate: Validate::default(),
            bpffs: self.bpffs(),
            clsact: false,
        }
    }

    /// Reads the program's attachment state.
    pub fn attachment_state(&self) -> Option<State> {
        let attachments = neighsteer_datapath::read::attachments(&self.bpffs()).unwrap();
        attachments.first().map(|attachment| attachment.state)
    }

    /// Returns the program's packet and byte counts.
    pub fn counters(&self) -> BTreeMap<(Kind, Decision), Traffic> {
        let counters = neighsteer_datapath::read::counters(UPLINK, &self.bpffs()).unwrap();
        let mut sums: BTreeMap<_, Traffic> = BTreeMap::new();
        for Counter {
            kind,
            decision,
            packets,
            bytes,
            ..
        } in counters
        {
            let total = sums.entry((kind, decision)).or_default();
            total.packets += packets;
            total.bytes += bytes;
        }
        sums
    }
}

/// Returns a substring that identifies the kernel flow for `decision` in a flow dump.
pub fn flow_pattern(decision: Decision) -> &'static str {
    match decision {
        Decision::SteerArp => "eth_type(0x0806)",
        Decision::SteerNs => "icmpv6(type=135",
        Decision::SteerNa => "icmpv6(type=136",
        _ => "icmpv6(type=134",
    }
}

/// Returns how much each counter increased, omitting unchanged counters.
pub fn counter_deltas<K: Clone + Ord>(
    before: &BTreeMap<K, u64>,
    now: &BTreeMap<K, u64>,
) -> BTreeMap<K, u64> {
    now.iter()
        .map(|(key, count)| (key.clone(), count - before.get(key).unwrap_or(&0)))
        .filter(|(_, increase)| *increase > 0)
        .collect()
}

/// Enters new network and mount namespaces, creates the uplink's veth pair, and pins the thread to
/// one CPU.
fn make_namespaces() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
    // Mount a new sysfs, which shows this namespace's interfaces.
    mount(Some("sysfs"), "/sys", Some("sysfs"), MsFlags::empty(), none).unwrap();
    fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").unwrap();
    ip(&[
        "link", "add", OUTSIDE, "mtu", "9000", "type", "veth", "peer", "name", UPLINK, "mtu",
        "9000",
    ]);
    // The sender comes up last, because the end that comes up first drops frames for a moment.
    for interface in [UPLINK, OUTSIDE] {
        ip(&["link", "set", interface, "up"]);
    }
    let mut first_cpu = CpuSet::new();
    first_cpu.set(0).unwrap();
    sched_setaffinity(Pid::from_raw(0), &first_cpu).unwrap();
}

/// Returns whether the kernel supports TCX.
pub fn has_tcx() -> bool {
    let kernel = vm::kernel().unwrap_or_default();
    // TCX arrived in Linux 6.6, and 6.1 is the only older test kernel.
    kernel != "6.1"
}
