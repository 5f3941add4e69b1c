//! Fixtures for the equivalence tests. Creates a bridge for each configuration, installs the
//! planned flows, and traces frames to see which ports receive them.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    ids::Cookie,
    switch::Switch,
    unixctl::{UnixCtl, UnixCtlSession},
};
use neighsteer_ovn::{
    model::topology::{
        AgeThreshold, BridgeGroup, GatewayRouter, IngressPort, host_endpoint::HostEndpoint,
    },
    steering::plan::{self, BridgePlan, Gates, Install},
};
use neighsteer_tests::{
    dummy_switch::DummySwitch,
    frames::{BRIDGE_MAC, NODE_IP, NODE_IP6, hex},
    lab::Trace,
};

use super::manager;

const OVNKUBE_COOKIE: Cookie = Cookie(0xdef_f105);
pub const GATEWAY_VLAN: u16 = 5;
/// Maximum number of secondary localnet ports on the default network's bridge.
const MAX_SECONDARY_PORTS: u16 = 3;
const UPLINK_OFPORT: u16 = 1;
const SOURCE_OFPORT: u16 = 2;
const FIRST_LOCALNET_OFPORT: u16 = 7;

/// The set of flows to install on a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flows {
    /// Our complete flow set, installed on an empty bridge.
    Complete,
    /// Our flows, layered on top of OVN-Kubernetes' current flows.
    Overlay,
    /// Only OVN-Kubernetes' current flows.
    Upstream,
    /// Our complete flow set, planned with the feature gate off.
    GateOff,
}

/// A test bridge's flows and topology.
#[derive(Clone, Debug)]
pub struct Bridge {
    pub flows: Flows,
    pub group: BridgeGroup,
}

/// Maps each port name to the number of copies it receives. The LOCAL port is listed under the
/// bridge's name.
pub type Receivers = BTreeMap<Arc<str>, usize>;

fn ofport(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

fn ingress(bridge: &str, name: &str, number: u16) -> IngressPort {
    IngressPort {
        name: format!("{bridge}_{name}").into(),
        ofport: ofport(number),
    }
}

fn router(bridge: &str, network: Option<&str>, number: u16) -> GatewayRouter {
    let name = network.unwrap_or("default");
    GatewayRouter {
        name: format!("GR_{name}").into(),
        network: network.map(Arc::from),
        external_port: format!("rtoe-GR_{name}").into(),
        external_mac: Some(BRIDGE_MAC),
        datapath: None,
        patch_port: format!("{bridge}_{name}").into(),
        ofport: ofport(number),
        mac_binding_age_threshold: AgeThreshold::default(),
    }
}

impl Bridge {
    /// Describes a bridge with two followers and `secondary_count` localnet ports. `source` names
    /// the UDN whose router is the source, or is `None` for the default network.
    fn new(
        bridge: &str,
        flows: Flows,
        source: Option<&str>,
        vlan: Option<u16>,
        secondary_count: u16,
    ) -> Self {
        let group = BridgeGroup {
            bridge: bridge.into(),
            bridge_mac: BRIDGE_MAC,
            mismatched_host_mac: None,
            datapath_type: "dummy".into(),
            host: HostEndpoint::Local,
            uplink: ingress(bridge, "uplink", UPLINK_OFPORT),
            secondary: (0..secondary_count)
                .map(|index| {
                    ingress(
                        bridge,
                        &format!("localnet{index}"),
                        FIRST_LOCALNET_OFPORT + index,
                    )
                })
                .collect(),
            other_ports: Vec::new(),
            uplink_path: None,
            is_egress_gateway: false,
            source: router(bridge, source, SOURCE_OFPORT),
            followers: [("blue", 3), ("green", 4)]
                .map(|(network, number)| router(bridge, Some(network), number))
                .to_vec(),
            gateway_vlan: vlan,
            ipv4: true,
            ipv6: true,
            node_addresses: vec![NODE_IP.into(), NODE_IP6.into()],
            on_link: Arc::default(),
        };
        Self { flows, group }
    }

    pub fn name(&self) -> &str {
        &self.group.bridge
    }

    /// Returns the name and number of every port except LOCAL.
    fn ports(&self) -> Vec<(Arc<str>, OfPort)> {
        let group = &self.group;
        let patches = std::iter::once(&group.source)
            .chain(&group.followers)
            .map(|router| (Arc::clone(&router.patch_port), router.ofport));
        group
            .ingress_ports()
            .map(|port| (Arc::clone(&port.name), port.ofport))
            .chain(patches)
            .collect()
    }

    /// Returns the total number of copies delivered to followers.
    pub fn copies_to_followers(&self, receivers: &Receivers) -> usize {
        self.group
            .followers
            .iter()
            .filter_map(|router| receivers.get(&router.patch_port))
            .sum()
    }

    /// Returns the expected receivers for a flooded frame: the source, the host and every ingress
    /// port except `in_port`, with one copy each.
    pub fn flood_receivers(&self, in_port: OfPort) -> Receivers {
        let followers: Vec<OfPort> = self
            .group
            .followers
            .iter()
            .map(|router| router.ofport)
            .collect();
        let others = self
            .ports()
            .into_iter()
            .filter(|(_, ofport)| *ofport != in_port && !followers.contains(ofport));
        let local = (Arc::clone(&self.group.bridge), 1);
        others.map(|(name, _)| (name, 1)).chain([local]).collect()
    }

    /// Returns the expected receivers for a steered frame: the source and the host, with one copy
    /// each.
    pub fn source_and_host(&self) -> Receivers {
        let source = Arc::clone(&self.group.source.patch_port);
        [(source, 1), (Arc::clone(&self.group.bridge), 1)].into()
    }

    fn plan(&self) -> Option<BridgePlan> {
        let network_segmentation = true;
        let disable_flood = true;
        let gates_on = Gates::new(network_segmentation, disable_flood).unwrap();
        let (gates, install) = match self.flows {
            Flows::Complete => (gates_on, Install::Complete),
            Flows::Overlay => (gates_on, Install::Overlay),
            Flows::GateOff => (Gates::default(), Install::Complete),
            Flows::Upstream => return None,
        };
        Some(plan::plan(&self.group, gates, install))
    }
}

/// Returns every bridge configuration: the default network's bridge with 0 to 3 secondary localnet
/// ports, and a bridge that serves only UDNs. Each appears with and without a gateway VLAN.
pub fn all_configurations(flows: Flows) -> Vec<Bridge> {
    let prefix = match flows {
        Flows::Complete => "all",
        Flows::Overlay => "over",
        Flows::Upstream => "old",
        Flows::GateOff => "off",
    };
    let mut bridges = Vec::new();
    for (vlan, suffix) in [(None, ""), (Some(GATEWAY_VLAN), "v")] {
        for secondary in 0..=MAX_SECONDARY_PORTS {
            let name = format!("{prefix}{secondary}{suffix}");
            bridges.push(Bridge::new(&name, flows, None, vlan, secondary));
        }
        let name = format!("{prefix}up{suffix}");
        let source_udn = Some("amber");
        let secondary_count = 0;
        bridges.push(Bridge::new(&name, flows, source_udn, vlan, secondary_count));
    }
    bridges
}

/// Returns every bridge configuration twice: once with our complete flow set and once with our
/// overlay.
pub fn steered_bridges() -> Vec<Bridge> {
    [Flows::Complete, Flows::Overlay]
        .map(all_configurations)
        .concat()
}

/// A running switch with the test bridges, and a control connection for tracing frames.
pub struct Lab {
    pub bridges: Vec<Bridge>,
    switch: DummySwitch,
    session: UnixCtlSession,
}

impl Lab {
    /// Starts the switch. Returns `None` if Open vSwitch is not installed.
    pub async fn start(bridges: Vec<Bridge>) -> Option<Self> {
        let switch = DummySwitch::start_or_skip().unwrap()?;
        let control = UnixCtl::for_vswitchd(switch.run_directory()).unwrap();
        let session = control.connect().await.unwrap();
        let mut lab = Self {
            bridges,
            switch,
            session,
        };
        for bridge in lab.bridges.clone() {
            lab.create_bridge(&bridge).await;
        }
        Some(lab)
    }

    async fn create_bridge(&mut self, bridge: &Bridge) {
        let name = bridge.name();
        self.switch
            .add_bridge(name, &BRIDGE_MAC.to_string())
            .unwrap();
        let ports = bridge.ports();
        let ports: Vec<(&str, u16)> = ports
            .iter()
            .map(|(port, number)| (&**port, number.get()))
            .collect();
        self.switch.add_ports(name, &ports).unwrap();
        if let Some(vlan) = bridge.group.gateway_vlan {
            let tag = format!("tag={vlan}");
            self.switch.vsctl(&["set", "port", name, &tag]).unwrap();
        }
        // Delete the bridge's default `NORMAL` flow.
        self.switch.ofctl(&["del-flows"], name, &[]).unwrap();
        if matches!(bridge.flows, Flows::Overlay | Flows::Upstream) {
            self.install_upstream_flows(bridge).await;
        }
        if let Some(plan) = bridge.plan() {
            self.apply_plan(&plan).await;
        }
    }

    async fn install_upstream_flows(&mut self, bridge: &Bridge) {
        let name = bridge.name();
        // Use ovs-ofctl, because our client cannot write conntrack actions.
        let file = self.switch.run_directory().join(format!("{name}.flows"));
        std::fs::write(&file, manager::flows(&bridge.group).join("\n")).unwrap();
        let file = file.to_str().unwrap();
        self.switch
            .ofctl(&["-O", "OpenFlow13", "add-flows"], name, &[file])
            .unwrap();
        for port in manager::no_flood_ports(&bridge.group) {
            self.switch
                .ofctl(&["mod-port"], name, &[&port.to_string(), "no-flood"])
                .unwrap();
        }
        self.session
            .fdb_add(
                name,
                name,
                bridge.group.gateway_vlan.unwrap_or(0),
                BRIDGE_MAC,
            )
            .await
            .unwrap();
    }

    /// Applies a plan using the same steps and client as the agent.
    async fn apply_plan(&mut self, plan: &BridgePlan) {
        let client = Switch::new(self.switch.run_directory());
        let installed = client.dump_flows(&plan.bridge, None).await.unwrap();
        assert_eq!(
            plan::conflicting_flows(plan, &installed),
            Vec::<String>::new()
        );
        let changes = plan::diff(&plan.flows, &installed);
        client.change_flows(&plan.bridge, &changes).await.unwrap();

        let ports = client.ports(&plan.bridge).await.unwrap();
        let flags = plan::port_changes(plan, &ports);
        client
            .set_no_flood(&plan.bridge, &flags.no_flood)
            .await
            .unwrap();

        let entries = self.session.fdb_show(&plan.bridge).await.unwrap();
        if let Some(fdb) = plan.missing_fdb(&entries) {
            self.session
                .fdb_add(&plan.bridge, &fdb.port, fdb.vlan, fdb.mac)
                .await
                .unwrap();
        }
        let installed = client.dump_flows(&plan.bridge, None).await.unwrap();
        let changes = plan::diff(&plan.flows, &installed);
        assert!(
            changes.is_empty() && changes.foreign.is_empty(),
            "{changes:?}"
        );
        let has_ovnkube_flows = installed
            .iter()
            .any(|entry| entry.flow.cookie == OVNKUBE_COOKIE);
        assert_eq!(plan::manager_flows(&installed).is_some(), has_ovnkube_flows);
    }

    /// Traces a frame through a bridge, and returns the trace and the receivers.
    pub async fn trace(
        &mut self,
        bridge: &Bridge,
        in_port: OfPort,
        frame: &[u8],
    ) -> (Trace, Receivers) {
        let in_port = format!("in_port={in_port}");
        let arguments = ["--names", bridge.name(), &in_port, &hex(frame)];
        let text = self
            .session
            .call("ofproto/trace", &arguments)
            .await
            .unwrap();
        let receivers = receivers(bridge, &text);
        (Trace::parse(bridge.name(), text), receivers)
    }

    /// Injects a frame on `port`.
    pub async fn receive(&mut self, port: &str, frame: &[u8]) {
        self.session
            .call("netdev-dummy/receive", &[port, &hex(frame)])
            .await
            .unwrap();
    }

    /// Flushes learnt FDB entries, leaving static entries in place.
    pub async fn flush_fdb(&mut self, bridge: &Bridge) {
        self.session
            .call("fdb/flush", &[bridge.name()])
            .await
            .unwrap();
    }

    pub async fn fdb(&mut self, bridge: &Bridge) -> Vec<neighsteer_openflow::unixctl::FdbEntry> {
        self.session.fdb_show(bridge.name()).await.unwrap()
    }
}

/// Removes the parenthesised arguments from a list of datapath actions.
fn strip_arguments(actions: &str) -> String {
    let mut depth = 0_usize;
    let mut stripped = String::new();
    for character in actions.chars() {
        match character {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ if depth == 0 => stripped.push(character),
            _ => {}
        }
    }
    stripped
}

/// Counts how often each port appears as an output in a trace's datapath actions.
fn receivers(bridge: &Bridge, text: &str) -> Receivers {
    let mut copies_by_port: Receivers = bridge
        .ports()
        .into_iter()
        .map(|(name, _)| (name, 0))
        .collect();
    copies_by_port.insert(Arc::clone(&bridge.group.bridge), 0);

    for actions in text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Datapath actions: "))
    {
        for action in strip_arguments(actions).split(',') {
            if let Some(copies) = copies_by_port.get_mut(action.trim_matches('"')) {
                *copies += 1;
            }
        }
    }
    copies_by_port.retain(|_, copies| *copies > 0);
    copies_by_port
}
