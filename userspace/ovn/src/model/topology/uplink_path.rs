//! Types that describe how an uplink reaches the physical network when a bond or another bridge
//! sits in between.

use std::sync::Arc;

use serde::Serialize;

use super::IngressPort;
use crate::model::rows::{Interface, Port, PortVlans};

/// Maximum number of bond members to track. Any others are ignored.
pub(super) const MAX_MEMBERS: usize = 16;

/// The bridge, bond and interfaces between a group's uplink port and the physical network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UplinkPath {
    /// The peer bridge, if the uplink is a patch port.
    pub bridge: Option<Arc<str>>,
    /// The Open vSwitch bond that the interfaces are members of.
    pub bond: Option<Arc<str>>,
    /// The network interfaces, sorted by name.
    pub interfaces: Vec<UplinkInterface>,
    /// Why eBPF cannot count this group's frames, or `None` if it can. Steering works either way.
    pub not_counted: Option<String>,
    /// Whether the uplink is a DPDK port, or leads to one.
    #[serde(skip)]
    pub(super) is_dpdk: bool,
    /// The remaining (non-active) members, if the bond is directly on the group's bridge.
    #[serde(skip)]
    pub(super) other_members: Vec<IngressPort>,
    /// VLAN settings for the peer patch port.
    #[serde(skip)]
    pub(super) peer_patch_vlans: PortVlans,
    /// VLAN settings for the peer bridge's uplink.
    #[serde(skip)]
    pub(super) physical_port_vlans: PortVlans,
}

/// A network interface backing an uplink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UplinkInterface {
    /// The interface's name.
    pub(crate) name: Arc<str>,
    /// Whether Open vSwitch found the device and assigned it an OpenFlow number.
    pub(crate) exists: bool,
    /// Whether the device exists, and its link is up.
    pub(crate) has_carrier: bool,
}

impl UplinkInterface {
    fn new(interface: &Interface) -> Self {
        let exists = interface.ofport.is_some();
        Self {
            name: Arc::clone(&interface.name),
            exists,
            has_carrier: exists && !interface.is_link_down,
        }
    }
}

impl UplinkPath {
    /// The `not_counted` reason for DPDK, which is an inherent limitation rather than a fault.
    /// Don't change this string: `status` matches on it to detect DPDK in JSON from any release.
    pub const DPDK: &str = "ports of type dpdk bypass the kernel and its eBPF programs";

    /// The `not_counted` reason for a shared tc block, which is no fault either. `status` matches on
    /// this string too.
    pub const SHARED_BLOCK: &str =
        "hw-offload gives the uplink a shared tc block, and the kernel has no TCX";

    /// Creates a path from a port and its interfaces.
    pub(super) fn from_port(port: &Port, interfaces: &[&Interface]) -> Self {
        let members = interfaces.iter().take(MAX_MEMBERS);
        Self {
            bond: (interfaces.len() > 1).then(|| Arc::clone(&port.name)),
            interfaces: members.map(|member| UplinkInterface::new(member)).collect(),
            ..Self::default()
        }
    }

    /// The names of the interfaces that are missing or have no carrier.
    pub fn failed_interfaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.interfaces
            .iter()
            .filter(|interface| !interface.has_carrier)
            .map(|interface| &interface.name)
    }

    /// Translates an outgoing frame's `tag` (0 if untagged) to its on-wire tag. Returns `None` if
    /// the peer bridge drops the frame or uses an unsupported VLAN mode.
    pub(super) fn wire_tag(&self, tag: u16) -> Option<u16> {
        self.physical_port_vlans
            .egress_tag(self.peer_patch_vlans.ingress_vlan(tag)?)
    }
}
