//! Sets up a gateway VLAN between the node and the external host. Not every kernel supports VLAN
//! interfaces, so an OVS bridge acts as the physical switch.

use super::Lab;
use super::error::Result;
use super::namespace::veth;
use super::network::{BRIDGE, EXTERNAL_INTERFACE};
use super::release::Release;

const SWITCH: &str = "br-vlan";
/// The switch port facing the node's uplink.
const TRUNK: &str = "trunk0";
/// The switch port facing the external host.
const ACCESS: &str = "access0";

impl Lab {
    /// Returns `ip` commands for the links between the uplink and the external host.
    pub(super) fn uplink_setup_commands(&self) -> String {
        if self.state.vlan.is_none() {
            return veth(&self.uplink(), EXTERNAL_INTERFACE, &self.external);
        }
        let trunk = veth(&self.uplink(), TRUNK, &self.node);
        let access = veth(ACCESS, EXTERNAL_INTERFACE, &self.external);
        format!("{trunk}link set {TRUNK} up\n{access}")
    }

    /// Configures the switch and the host's port to suit the lab's OVN-Kubernetes release. Does
    /// nothing if the lab has no VLAN.
    pub(super) fn configure_vlan(&self) -> Result<()> {
        let Some(vlan) = self.state.vlan else {
            return Ok(());
        };
        let port_settings = match self.state.release {
            // In v1.1 the host sends ARP untagged, so it only has connectivity if the gateway VLAN
            // is the native VLAN.
            Release::V1_1 => format!("{TRUNK} tag={vlan} vlan_mode=native-tagged"),
            Release::V1_3 | Release::V1_4 | Release::V1_5 => {
                format!("{TRUNK} tag=[] vlan_mode=trunk -- set port {BRIDGE} tag={vlan}")
            }
        };
        let vsctl_args = format!(
            "-- --may-exist add-br {SWITCH} -- set bridge {SWITCH} datapath_type={} \
             -- --may-exist add-port {SWITCH} {ACCESS} tag={vlan} \
             -- --may-exist add-port {SWITCH} {TRUNK} -- set port {port_settings}",
            self.state.datapath.kind()
        );
        self.vsctl(vsctl_args.split_whitespace()).map(drop)
    }

    /// Returns the VLAN for the static FDB entry. Before v1.4, OVN-Kubernetes always uses 0.
    pub(super) fn fdb_vlan(&self) -> String {
        match self.state.vlan {
            Some(vlan) if self.state.release >= Release::V1_4 => vlan.to_string(),
            _ => "0".to_owned(),
        }
    }
}
