//! Turns the lab's node into a simulated DPU. The host lives in a separate network namespace, and a
//! veth pair stands in for its representor.

use std::fs;
use std::path::PathBuf;

use super::Lab;
use super::error::{LabError, Result};
use super::namespace::{Namespace, veth};
use super::network::{BRIDGE, BRIDGE_MAC, NODE_IPV4};

/// The host's interface in its namespace.
pub const HOST_INTERFACE: &str = "eth0";
/// The MAC of the bridge's local port on a DPU, which is not shared with any other port.
const LOCAL_PORT_MAC: &str = "02:42:ac:12:00:fe";
/// `phys_switch_id` of the lab's ports.
const SWITCH_ID: &str = "1c34da0003a1b2c0";

impl Lab {
    /// Converts the node to a DPU, with the host connected through `representor`.
    ///
    /// The bridge's local port loses the host's IP and MAC addresses, and the database no longer
    /// records which port is the uplink.
    ///
    /// # Errors
    /// If called twice.
    pub fn become_dpu(&self, representor: &str) -> Result<()> {
        self.node.ip(&format!("addr flush dev {BRIDGE}\n"))?;
        self.vsctl([
            "set",
            "bridge",
            BRIDGE,
            &format!("other_config:hwaddr=\"{LOCAL_PORT_MAC}\""),
        ])?;
        self.vsctl(["remove", "bridge", BRIDGE, "external_ids", "bridge-uplink"])?;
        self.host_netns().create()?;
        self.make_representor(representor)?;
        self.vsctl(["add-port", BRIDGE, representor])?;
        self.describe_port(&self.uplink(), "p0")?;
        self.describe_port(representor, "c1pf0")
    }

    /// Returns the network namespace of a DPU's host.
    #[must_use]
    pub fn host_netns(&self) -> Namespace {
        self.directory.namespace("host")
    }

    /// Returns the fake sysfs directory to pass as `--sysfs`.
    #[must_use]
    pub fn sysfs(&self) -> PathBuf {
        self.directory().join("sys")
    }

    /// Writes the sysfs attributes for an embedded switch port.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn describe_port(&self, interface: &str, port_name: &str) -> Result<()> {
        let directory = self.sysfs().join("class/net").join(interface);
        fs::create_dir_all(&directory)
            .and_then(|()| fs::write(directory.join("phys_port_name"), format!("{port_name}\n")))
            .and_then(|()| fs::write(directory.join("phys_switch_id"), format!("{SWITCH_ID}\n")))
            .map_err(LabError::io(
                "write the port attributes in",
                directory.display(),
            ))
    }

    /// Creates the veth pair between the representor and the host, and assigns the node's addresses
    /// to the host end.
    ///
    /// # Errors
    /// If the interface already exists.
    pub fn make_representor(&self, name: &str) -> Result<()> {
        let host = self.host_netns();
        self.node.ip(&veth(name, HOST_INTERFACE, &host))?;
        host.ip(&format!(
            "link set {HOST_INTERFACE} address {BRIDGE_MAC} up\n\
             addr add {NODE_IPV4}/16 dev {HOST_INTERFACE}\n"
        ))?;
        self.node.disable_checksum_offload(name)?;
        host.disable_checksum_offload(HOST_INTERFACE)
    }

    /// Deletes the representor's veth pair, leaving the bridge port in place without a device.
    ///
    /// # Errors
    /// If the interface does not exist.
    pub fn remove_representor(&self, name: &str) -> Result<()> {
        self.node.ip(&format!("link del {name}\n"))
    }

    /// Renames the representor, first in the kernel and then on the bridge.
    ///
    /// # Errors
    /// If the interface does not exist.
    pub fn rename_representor(&self, from: &str, to: &str) -> Result<()> {
        self.node.ip(&format!(
            "link set {from} down\nlink set {from} name {to}\nlink set {to} up\n"
        ))?;
        self.vsctl(["--", "del-port", BRIDGE, from, "--", "add-port", BRIDGE, to])
            .map(drop)
    }
}
