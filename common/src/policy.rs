//! What the classifier must know of the bridge.

use crate::NodeAddresses;

/// The bridge's MAC, VLAN and addresses, which the classifier decides by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The MAC address that every gateway router shares with the bridge.
    pub bridge_mac: [u8; 6],
    /// The gateway VLAN ID (1..=4094), if the node has one.
    pub gateway_vlan: Option<u16>,
    /// The node's own addresses. A frame that announces one with another MAC gets a note; no decision depends on them.
    pub node_addresses: NodeAddresses,
}
