//! Shared fixture for the audit tests: a correctly steered bridge that each test can modify.

mod fields;
mod floods;
mod frames;
mod mirrored;
mod reach;
mod rules;
mod translation;
mod translation_properties;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    description::PortDescription, ids::Port, parse::parse_dump, unixctl::FdbEntry,
};
use neighsteer_ovn::{
    fixtures::{BRIDGE_MAC, Network, Node},
    model::topology::BridgeGroup,
    steering::plan::{BridgePlan, Gates, Install, plan},
};

use crate::audit::{BridgeAudit, Finding, Observed, PortNames, audit};

/// A test bridge and its steering plan. The uplink is on port 1, the default network's router on
/// port 2, and the followers on ports 3 and 4.
pub(super) struct Bridge {
    pub(super) group: BridgeGroup,
    pub(super) plan: BridgePlan,
    pub(super) observed: Observed,
}

pub(super) fn ofport(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

/// Returns feature gates that enable all steering.
fn all_gates() -> Gates {
    let network_segmentation = true;
    let disable_udn_arp_ndp_flood = true;
    Gates::new(network_segmentation, disable_udn_arp_ndp_flood).unwrap()
}

impl Bridge {
    /// Builds a bridge as configured by the agent, without fan-out flows from other programs.
    pub(super) fn steered() -> Self {
        Self::with_secondary_ports(&[])
    }

    /// Builds a steered bridge with secondary localnet networks on these port numbers.
    pub(super) fn with_secondary_ports(ports: &[u16]) -> Self {
        Self::customised(|_| {}, ports)
    }

    /// Builds a steered bridge after applying `change` to each network.
    pub(super) fn with_network_change(change: impl Fn(&mut Network)) -> Self {
        Self::customised(change, &[])
    }

    /// Like [`Self::with_secondary_ports`], but also applies `change` to each network.
    pub(super) fn customised(change: impl Fn(&mut Network), secondary: &[u16]) -> Self {
        let secondary_numbers = secondary.iter().map(|number| i64::from(*number));
        let node = Node::with_two_followers(change, secondary_numbers);
        let rows = node.rows();
        let group = node.topology().group("breth0").unwrap().clone();
        let plan = plan(&group, all_gates(), Install::Complete);

        let mut observed = Observed {
            names: PortNames::from_rows(&rows, "breth0"),
            ..Observed::default()
        };
        let ports = [1, 2, 3, 4].into_iter().chain(secondary.iter().copied());
        observed.ports = ports
            .map(|number| PortDescription {
                ofport: ofport(number),
                name: String::new(),
                no_flood: number == 3 || number == 4,
            })
            .collect();
        observed.fdb = vec![FdbEntry {
            port: Some(Port::Local),
            vlan: group.gateway_vlan.unwrap_or(0),
            mac: BRIDGE_MAC.parse().unwrap(),
            is_static: true,
        }];

        let mut bridge = Self {
            group,
            plan,
            observed,
        };
        let flows: Vec<String> = bridge.plan.flows.iter().map(ToString::to_string).collect();
        bridge.install(&flows.join("\n"));
        bridge
    }

    /// Returns the flows that the agent installs on top of the manager's flows.
    pub(super) fn overlay(&self) -> Vec<String> {
        let gates = all_gates();
        let overlay = plan(&self.group, gates, Install::Overlay);
        overlay.flows.iter().map(ToString::to_string).collect()
    }

    /// Removes all flows except the steering flows.
    pub(super) fn remove_non_steering_flows(&mut self) {
        let flows = &mut self.observed.flows;
        flows.retain(|installed| neighsteer_ovn::steering::plan::is_steering(&installed.flow));
    }

    /// Adds flows written in ovs-ofctl(8) syntax.
    pub(super) fn install(&mut self, flows: &str) {
        self.observed.flows.extend(parse_dump(flows).unwrap());
    }

    pub(super) fn audit(&self) -> BridgeAudit {
        audit(&self.group, &self.plan, &self.observed, Vec::new())
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        self.audit().findings
    }

    /// Returns the findings as text.
    pub(super) fn messages(&self) -> Vec<String> {
        self.findings().iter().map(ToString::to_string).collect()
    }

    /// Returns the table and priority of each flow that still fans out.
    pub(super) fn fan_outs(&self) -> Vec<(u8, u16)> {
        let findings = self.findings();
        findings
            .iter()
            .filter_map(|finding| match finding {
                Finding::FanOut(fan_out) => Some((fan_out.flow.table, fan_out.flow.priority)),
                _ => None,
            })
            .collect()
    }
}
