//! Test bridges in every configuration, with the planned flows installed.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer::{
    ids::OfPort,
    openflow::{
        Cookie, Switch,
        unixctl::{UnixCtl, UnixCtlSession},
    },
    plan::{self, BridgePlan, Gates, Install},
    topology::{AgeThreshold, BridgeGroup, GatewayRouter, HostEndpoint, IngressPort},
};
use neighsteer_tests::{
    dummy_switch::DummySwitch,
    frames::{BRIDGE_MAC, NODE_IP, NODE_IP6, hex},
    lab::Trace,
};

use super::manager;

pub const GATEWAY_VLAN: u16 = 5;
/// The max number of secondary localnet ports on a default network's bridge.
const SECONDARY: u16 = 3;

/// What is installed on a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flows {
    /// Our complete set of flows, on a bridge that had none.
    Complete,
    /// Our flows over those that OVN-Kubernetes has today.
    Overlay,
    /// Only OVN-Kubernetes' current flows.
    Today,
    /// Our plan's complete flows, with the gate off.
    GateOff,
}

/// A test bridge's flows and topology.
#[derive(Clone, Debug)]
pub struct Bridge {
    pub flows: Flows,
    pub group: BridgeGroup,
}

/// The number of copies of a frame for each port name. LOCAL has the bridge's name.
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
    fn new(bridge: &str, flows: Flows, source: Option<&str>, vlan: bool, secondary: u16) -> Self {
        let secondary = 0..secondary;
        let group = BridgeGroup {
            bridge: bridge.into(),
            bridge_mac: BRIDGE_MAC,
            other_mac: None,
            datapath_type: "dummy".into(),
            host: HostEndpoint::Local,
            uplink: ingress(bridge, "uplink", 1),
            secondary: secondary
                .map(|index| ingress(bridge, &format!("localnet{index}"), 7 + index))
                .collect(),
            other_ports: Vec::new(),
            uplink_path: None,
            is_egress_gateway: false,
            source: router(bridge, source, 2),
            followers: [("blue", 3), ("green", 4)]
                .map(|(network, number)| router(bridge, Some(network), number))
                .to_vec(),
            gateway_vlan: if vlan { Some(GATEWAY_VLAN) } else { None },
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

    /// Counts the copies that all followers receive.
    pub fn copies_to_followers(&self, receivers: &Receivers) -> usize {
        self.group
            .followers
            .iter()
            .filter_map(|router| receivers.get(&router.patch_port))
            .sum()
    }

    /// Returns one copy each for the source, the host and the ingress ports, except `in_port`.
    pub fn everybody_but_followers(&self, in_port: OfPort) -> Receivers {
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

    /// Returns one copy each for the source and the host.
    pub fn source_and_host(&self) -> Receivers {
        let source = Arc::clone(&self.group.source.patch_port);
        [(source, 1), (Arc::clone(&self.group.bridge), 1)].into()
    }

    fn plan(&self) -> Option<BridgePlan> {
        let on = Gates::new(true, true).unwrap();
        let (gates, install) = match self.flows {
            Flows::Complete => (on, Install::Complete),
            Flows::Overlay => (on, Install::Overlay),
            Flows::GateOff => (Gates::default(), Install::Complete),
            Flows::Today => return None,
        };
        Some(plan::plan(&self.group, gates, install))
    }
}

/// Returns the default network's bridge with 0 to 3 secondary localnet ports, and an uplink's
/// bridge, each with and without a gateway VLAN.
pub fn every_kind(flows: Flows) -> Vec<Bridge> {
    let set = match flows {
        Flows::Complete => "all",
        Flows::Overlay => "over",
        Flows::Today => "old",
        Flows::GateOff => "off",
    };
    let mut bridges = Vec::new();
    for (vlan, suffix) in [(false, ""), (true, "v")] {
        for secondary in 0..=SECONDARY {
            let name = format!("{set}{secondary}{suffix}");
            bridges.push(Bridge::new(&name, flows, None, vlan, secondary));
        }
        let name = format!("{set}up{suffix}");
        bridges.push(Bridge::new(&name, flows, Some("amber"), vlan, 0));
    }
    bridges
}

/// Returns every kind of bridge with our flows, both complete and as an overlay.
pub fn ours() -> Vec<Bridge> {
    [Flows::Complete, Flows::Overlay].map(every_kind).concat()
}

/// A switch with bridges, and a connection for traces.
pub struct Lab {
    pub bridges: Vec<Bridge>,
    switch: DummySwitch,
    session: UnixCtlSession,
}

impl Lab {
    /// Starts the switch. Returns `None` if Open vSwitch is not installed.
    pub async fn start(bridges: Vec<Bridge>) -> Option<Self> {
        let switch = DummySwitch::start_or_skip().unwrap()?;
        let control = UnixCtl::of_vswitchd(switch.run_directory()).unwrap();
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
        let ports: Vec<(&str, u16)> = ports.iter().map(|port| (&*port.0, port.1.get())).collect();
        self.switch.add_ports(name, &ports).unwrap();
        if let Some(vlan) = bridge.group.gateway_vlan {
            let tag = format!("tag={vlan}");
            self.switch.vsctl(&["set", "port", name, &tag]).unwrap();
        }
        // Delete the bridge's default `NORMAL` flow.
        self.switch.ofctl(&["del-flows"], name, &[]).unwrap();
        if matches!(bridge.flows, Flows::Overlay | Flows::Today) {
            self.put_todays_flows(bridge).await;
        }
        if let Some(plan) = bridge.plan() {
            self.apply_plan(&plan).await;
        }
    }

    async fn put_todays_flows(&mut self, bridge: &Bridge) {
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

    /// Applies a plan as the agent does, with the same client.
    async fn apply_plan(&mut self, plan: &BridgePlan) {
        let client = Switch::new(self.switch.run_directory());
        let installed = client.dump_flows(&plan.bridge, None).await.unwrap();
        assert_eq!(plan::foreign_gate(plan, &installed), Vec::<String>::new());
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
        let foreign = installed
            .iter()
            .any(|ours| ours.flow.cookie == Cookie(0xdef_f105));
        assert_eq!(plan::manager_flows(&installed).is_some(), foreign);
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

    /// Flushes the learnt FDB entries. Static entries stay.
    pub async fn flush_fdb(&mut self, bridge: &Bridge) {
        let flushed = self.session.call("fdb/flush", &[bridge.name()]).await;
        flushed.unwrap();
    }

    pub async fn fdb(&mut self, bridge: &Bridge) -> Vec<neighsteer::openflow::unixctl::FdbEntry> {
        self.session.fdb_show(bridge.name()).await.unwrap()
    }
}

/// Counts the output ports in a trace's datapath actions. Skips text in parentheses, which holds
/// the arguments of other actions.
fn receivers(bridge: &Bridge, text: &str) -> Receivers {
    let mut known: Receivers = bridge
        .ports()
        .into_iter()
        .map(|(name, _)| (name, 0))
        .collect();
    known.insert(Arc::clone(&bridge.group.bridge), 0);
    let lines = text.lines();

    for actions in lines.filter_map(|line| line.trim().strip_prefix("Datapath actions: ")) {
        let mut depth = 0_usize;
        let mut top_level = String::new();
        for character in actions.chars() {
            match character {
                '(' => depth += 1,
                ')' => depth -= 1,
                _ if depth == 0 => top_level.push(character),
                _ => {}
            }
        }
        for action in top_level.split(',') {
            if let Some(copies) = known.get_mut(action.trim_matches('"')) {
                *copies += 1;
            }
        }
    }
    known.retain(|_, copies| *copies > 0);
    known
}
