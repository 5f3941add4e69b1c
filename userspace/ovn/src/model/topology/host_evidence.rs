//! What a bridge's flows and static FDB entries say about the host's port. No database names it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    flow::{Action, InstalledFlow},
    ids::Port,
    unixctl::FdbEntry,
};

use crate::model::constants::OVNKUBE_COOKIE;

/// The table and priority of ovnkube-node's flow that sends the node's MAC to the host after
/// conntrack. Every release since v1.0 has it on each bridge with an uplink.
const TO_HOST_FLOW: (u8, u16) = (1, 10);

/// A bridge whose host may be behind another port than `LOCAL`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostQuery {
    /// The bridge's name.
    pub bridge: Arc<str>,
    /// The MAC that the host shares with the gateway routers.
    pub mac: Mac,
    /// The gateway VLAN, or 0.
    pub vlan: u16,
}

/// The ports to which a bridge delivers the node's MAC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostEvidence {
    /// The result of [`host_ports_in_flows`].
    pub flows: BTreeSet<Port>,
    /// The ports of the static FDB entries.
    pub fdb: BTreeSet<Port>,
    /// The port that last sent from the MAC, if no flow or static entry names a port.
    pub learned: Option<Port>,
}

/// The evidence of each bridge that has been read.
pub type HostAnswers = BTreeMap<HostQuery, HostEvidence>;

/// Returns the ports to which ovnkube-node's flows send the host's packets for `mac`.
#[must_use]
pub fn host_ports_in_flows(installed: &[InstalledFlow], mac: Mac) -> BTreeSet<Port> {
    installed
        .iter()
        .map(|entry| &entry.flow)
        .filter(|flow| flow.cookie == OVNKUBE_COOKIE && flow.matches.dl_dst == Some(mac))
        .filter(|flow| (flow.table, flow.priority) == TO_HOST_FLOW)
        .flat_map(|flow| &flow.actions)
        .filter_map(|action| match action {
            Action::Output(port) => Some(*port),
            _ => None,
        })
        .collect()
}

impl HostQuery {
    /// Adds what the FDB says to the ports that the `flows` name. Up to v1.3, ovnkube-node's entry
    /// is in VLAN 0 even with a gateway VLAN.
    #[must_use]
    pub fn evidence(&self, flows: BTreeSet<Port>, entries: &[FdbEntry]) -> HostEvidence {
        let ports = |is_static| {
            entries
                .iter()
                .filter(move |entry| entry.is_static == is_static && entry.mac == self.mac)
                .filter(|entry| [0, self.vlan].contains(&entry.vlan))
                .filter_map(|entry| entry.port)
        };
        let fdb: BTreeSet<_> = ports(true).collect();
        // A learned entry moves between the host and the routers, and each move costs a rebuild.
        let is_undecided = flows.is_empty() && fdb.is_empty();
        HostEvidence {
            learned: ports(false).next().filter(|_| is_undecided),
            flows,
            fdb,
        }
    }
}
