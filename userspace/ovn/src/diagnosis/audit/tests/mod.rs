mod fields;
mod floods;
mod frames;
mod mirrored;
mod reach;
mod rules;
mod translation;
mod translation_properties;

use crate::{
    diagnosis::audit::{BridgeAudit, Finding, Observed, PortNames, audit},
    fixtures::{BRIDGE_MAC, Network, Node},
    ids::OfPort,
    model::topology::BridgeGroup,
    openflow::{Port, PortDescription, parse_dump, unixctl::FdbEntry},
    steering::plan::{BridgePlan, Gates, Install, plan},
};

/// A bridge with the uplink 1, the default network's router at 2, followers at 3 and 4, and its
/// steering plan.
pub(super) struct Bridge {
    pub(super) group: BridgeGroup,
    pub(super) plan: BridgePlan,
    pub(super) observed: Observed,
}

pub(super) fn ofport(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

impl Bridge {
    /// The bridge as the agent leaves it. No other program has fan-out flows on it.
    pub(super) fn steered() -> Self {
        Self::with(|_| {}, &[])
    }

    pub(super) fn with(change: impl Fn(&mut Network), secondary: &[u16]) -> Self {
        let secondary_numbers = secondary.iter().map(|number| i64::from(*number));
        let node = Node::with_two_followers(change, secondary_numbers);
        let rows = node.rows();
        let group = node.topology().group("breth0").unwrap().clone();
        let plan = plan(&group, Gates::new(true, true).unwrap(), Install::Complete);

        let mut observed = Observed {
            names: PortNames::of(&rows, "breth0"),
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

    /// The flows that the agent adds beside a manager's.
    pub(super) fn overlay(&self) -> Vec<String> {
        let gates = Gates::new(true, true).unwrap();
        let overlay = plan(&self.group, gates, Install::Overlay);
        overlay.flows.iter().map(ToString::to_string).collect()
    }

    /// Removes all flows except the steering flows.
    pub(super) fn keep_steering(&mut self) {
        let flows = &mut self.observed.flows;
        flows.retain(|installed| crate::steering::plan::is_steering(&installed.flow));
    }

    /// Adds flows in the syntax of ovs-ofctl(8).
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
    pub(super) fn texts(&self) -> Vec<String> {
        self.findings().iter().map(ToString::to_string).collect()
    }

    /// Returns the table and priority of each flow that still fans out.
    pub(super) fn fan_outs(&self) -> Vec<(u8, u16)> {
        let findings = self.findings();
        let fan_outs = findings.iter().filter_map(|finding| match finding {
            Finding::FanOut(fan_out) => Some((fan_out.flow.table, fan_out.flow.priority)),
            _ => None,
        });
        fan_outs.collect()
    }
}
