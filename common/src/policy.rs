//! The bridge configuration that the classifier needs in order to predict how a frame is forwarded.

use crate::node_addresses::NodeAddresses;

/// The bridge MAC, VLAN and IP addresses used to classify frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The MAC address that every gateway router shares with the bridge.
    pub bridge_mac: [u8; 6],
    /// The gateway VLAN ID (1..=4094), if the node has one.
    pub gateway_vlan: Option<u16>,
    /// The node's own addresses. Frames that announce one of them with a foreign MAC are flagged,
    /// but the decision is unaffected.
    pub node_addresses: NodeAddresses,
}
