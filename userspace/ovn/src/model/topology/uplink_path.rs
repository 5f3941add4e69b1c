//! The bridge, bond and interfaces between a group's uplink port and the physical network.

use std::sync::Arc;

use serde::Serialize;

use super::IngressPort;
use crate::model::rows::{Interface, Port, PortVlans};

/// Members of a bond beyond this number are ignored.
pub(super) const MAX_MEMBERS: usize = 16;

/// The bridge, bond and interfaces between a group's uplink port and the physical network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UplinkPath {
    /// The bridge that the uplink leads to; `None` unless the uplink is a patch port.
    pub bridge: Option<Arc<str>>,
    /// The Open vSwitch bond that the interfaces are members of.
    pub bond: Option<Arc<str>>,
    /// The network interfaces, sorted by name.
    pub interfaces: Vec<UplinkInterface>,
    /// Why no eBPF program counts this group's frames; `None` if one does. Steering needs no
    /// program.
    pub not_counted: Option<String>,
    /// Whether the uplink is a DPDK port, or leads to one.
    #[serde(skip)]
    pub(super) is_dpdk: bool,
    /// The members other than the active one, if the bond is on the group's own bridge.
    #[serde(skip)]
    pub(super) other_members: Vec<IngressPort>,
    /// The VLAN settings of the patch port's peer on the other bridge.
    #[serde(skip)]
    pub(super) inner: PortVlans,
    /// The VLAN settings of the other bridge's uplink.
    #[serde(skip)]
    pub(super) outer: PortVlans,
}

/// A network interface of an uplink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UplinkInterface {
    /// The interface's name.
    pub name: Arc<str>,
    /// Whether Open vSwitch has found the device, and given it an OpenFlow number.
    pub exists: bool,
    /// Whether the device exists, and its link is up.
    pub has_carrier: bool,
}

impl UplinkInterface {
    fn of(interface: &Interface) -> Self {
        let exists = interface.ofport.is_some();
        Self {
            name: Arc::clone(&interface.name),
            exists,
            has_carrier: exists && !interface.is_link_down,
        }
    }
}

impl UplinkPath {
    /// The value of `not_counted` for DPDK. It is no fault, and has no cure.
    /// Do not reword it: `status` recognises DPDK by this text in the JSON of any release.
    #[doc(hidden)]
    pub const DPDK: &str = "ports of type dpdk bypass the kernel and its eBPF programs";

    /// The path through a port's interfaces.
    pub(super) fn through(port: &Port, interfaces: &[&Interface]) -> Self {
        let members = interfaces.iter().take(MAX_MEMBERS);
        Self {
            bond: (interfaces.len() > 1).then(|| Arc::clone(&port.name)),
            interfaces: members.map(|member| UplinkInterface::of(member)).collect(),
            ..Self::default()
        }
    }

    /// The names of the interfaces that are missing or have no carrier.
    pub fn failed(&self) -> impl Iterator<Item = &Arc<str>> {
        let failed = self
            .interfaces
            .iter()
            .filter(|interface| !interface.has_carrier);
        failed.map(|interface| &interface.name)
    }

    /// The VLAN tag on the wire of a frame that leaves the group's bridge with `tag` (0 for none).
    /// `None` if the other bridge drops the frame, or its VLAN mode is not understood.
    pub(super) fn wire_tag(&self, tag: u16) -> Option<u16> {
        self.outer.tag_of(self.inner.vlan_of(tag)?)
    }
}
