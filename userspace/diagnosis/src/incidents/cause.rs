//! Defines the possible causes of an incident and the names used for them in JSON, metrics and
//! logs.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The troubleshooting page, which the alert rules link to as well.
const RUNBOOK: &str = "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md";

/// The cause of an incident. Incidents are listed in this order.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The uplink has no carrier.
    NoCarrier,
    /// OVN has withdrawn a route, because the BFD sessions to all its next hops are down.
    BfdDown,
    /// Gateway routers collect MAC bindings that no pod needs.
    BindingTableGrows,
    /// ovn-controller, ovs-vswitchd or a database that they need is down or unresponsive.
    DaemonDown,
    /// The uplink or a gateway router's patch port is gone from the bridge.
    PortMissing,
    /// The flows of ovnkube-node are missing, or name old port numbers.
    StaleFlows,
    /// The flows drop a gateway router's ARP requests or NS, or the replies to them.
    FramesDropped,
    /// No-flood flags stop NAs or announcements from reaching gateway routers on a bridge that
    /// is not steered.
    NoFlood,
    /// Another program steers the bridge, and does not mirror to all routers.
    NotMirrored,
    /// Another host claims an IP address or the MAC of this node.
    NodeAddressTaken,
    /// Several hosts claim one address.
    AddressDisputed,
    /// Routers, the host or a Node object have an old MAC for a neighbour, or disagree on this
    /// node's MAC or addresses.
    OldMac,
    /// A static binding gives gateway routers a wrong MAC for a neighbour.
    StaticBinding,
    /// The host's interface is down, or has lost an address or a permanent neighbour.
    HostInterface,
    /// This node sends requests for a neighbour that does not answer.
    NoAnswer,
    /// A neighbour answers, and the gateway router that sent the request learns nothing.
    AnswerLost,
    /// A gateway router or the host sends requests for many addresses that do not answer.
    Scan,
    /// Hosts send more ARP and NDP than a network needs.
    Flood,
    /// A frame for all gateway routers, or for all localnet ports, needs more resubmits than Open
    /// vSwitch allows.
    LookupLimit,
    /// A MAC address goes back and forth between ports of the bridge.
    MacMoves,
    /// The bridge receives frames from a host but does not learn its port.
    NotLearnt,
    /// The bridge's forwarding table is nearly full.
    ForwardingTableFull,
    /// A meter of ovn-controller drops ARP or NDP, or packets that would trigger a request.
    RateLimit,
    /// There are more neighbours than are mirrored.
    MirrorFull,
    /// The kernel's neighbour table is nearly full, or has overflowed.
    KernelTableFull,
    /// Packets go to a neighbour's known MAC, or leave from a VIP or an EgressIP, and nothing
    /// comes back.
    SilentHost,
    /// A cause that only a newer agent knows.
    #[default]
    #[serde(other)]
    #[value(skip)]
    Unknown,
}

impl Cause {
    /// All causes that this version reports.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied()
    }

    /// The URL of the cause's section in the troubleshooting page.
    #[must_use]
    pub fn runbook(self) -> String {
        format!("{RUNBOOK}#{self}")
    }
}

impl fmt::Display for Cause {
    /// Writes the same name that is used in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::base::time::{Millis, Now};

    use super::*;
    use crate::incidents::{Diagnosis, Finding, Incident, Incidents};

    #[test]
    fn every_cause_round_trips_through_json() {
        let now = Now {
            at: Millis(0),
            wall_ms: 0,
        };
        let finding = |cause| {
            Finding::from(Diagnosis {
                cause,
                ..Diagnosis::default()
            })
        };
        let mut incidents = Incidents::default();
        let new_incidents = incidents.update(Cause::all().map(finding), now);
        assert_eq!(new_incidents.len(), Cause::all().count());
        for (incident, cause) in new_incidents.iter().zip(Cause::all()) {
            let json = serde_json::to_value(incident).unwrap();
            assert_eq!(json["cause"], cause.to_string());
            assert!(incident.runbook.ends_with(&format!("#{cause}")));
            assert_eq!(incidents.opened(cause), 1);
            assert_eq!(Incident::deserialize(json).unwrap(), *incident);
        }
    }
}
