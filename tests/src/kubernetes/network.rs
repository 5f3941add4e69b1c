//! Sets up the cluster's two networks: an external segment connecting the uplinks, gateway and
//! hosts, and a management network for Kubernetes traffic.
//!
//! Keeping them separate lets tests disconnect a node from either one independently.

use std::net::Ipv4Addr;

use anyhow::Result;
use neighsteer_common::ids::Mac;

use super::node::Node;
use crate::lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Namespace};

/// Cluster IP of the `kubernetes` Service. It is assigned directly to the API server, so no proxy
/// is needed. Keep in sync with `control.sh`.
pub(super) const API_SERVER: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// Name of the Linux bridge in both namespaces. Its ports are named after the nodes.
pub(super) const SWITCH: &str = "switch";
const CONTROL_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Interface name used by hosts on the external segment.
pub(super) const HOST_INTERFACE: &str = "eth0";

/// The namespaces containing the two switches.
pub(super) struct Switches {
    /// Contains the uplink switch and also acts as the gateway.
    pub(super) segment: Namespace,
    /// The namespace in which the control plane and the user's commands run.
    pub(super) control: Namespace,
}

impl Switches {
    /// Creates both switches and connects the nodes. The switches are torn down with `owner`.
    pub(super) fn connect(owner: &Lab, nodes: &[Node]) -> Result<Self> {
        let segment = owner.add_namespace("segment")?;
        segment.sysctl("net/ipv6/conf/default/disable_ipv6", "1")?;
        segment.ip(&format!(
            "link add {SWITCH} address {GATEWAY_MAC} type bridge mcast_snooping 0\n"
        ))?;
        segment.sysctl(&format!("net/ipv6/conf/{SWITCH}/disable_ipv6"), "0")?;
        segment.ip(&format!(
            "link set {SWITCH} up\n\
             addr add {GATEWAY_IPV4}/16 dev {SWITCH}\n\
             addr add {GATEWAY_IPV6}/64 dev {SWITCH} nodad\n"
        ))?;
        segment.disable_checksum_offload(SWITCH)?;

        let control = owner.add_namespace("control")?;
        control.ip(&format!(
            "link add {SWITCH} address 02:00:c0:00:02:01 type bridge\n\
             link set {SWITCH} up\n\
             addr add {CONTROL_IP}/24 dev {SWITCH}\n\
             addr add {API_SERVER}/32 dev {SWITCH}\n"
        ))?;

        for Node {
            name,
            lab,
            management_ip,
            ..
        } in nodes
        {
            lab.plug_into(&segment, SWITCH, name)?;
            let node = lab.node_netns();
            add_port(&control, name, node, "mgmt0")?;
            // By default, new interfaces on a lab node ignore all ARP requests.
            node.sysctl("net/ipv4/conf/mgmt0/arp_ignore", "1")?;
            node.ip(&format!(
                "addr add {management_ip}/24 dev mgmt0\n\
                 route add {API_SERVER} via {CONTROL_IP}\n"
            ))?;
        }
        Ok(Self { segment, control })
    }

    /// Adds a host to the external segment. It is torn down with `owner`.
    pub(super) fn add_host(
        &self,
        owner: &Lab,
        name: &str,
        mac: Mac,
        address: Ipv4Addr,
    ) -> Result<Namespace> {
        let host = owner.add_namespace(name)?;
        add_port(&self.segment, name, &host, HOST_INTERFACE)?;
        host.disable_checksum_offload(HOST_INTERFACE)?;
        host.ip(&format!(
            "link set {HOST_INTERFACE} address {mac}\n\
             addr add {address}/16 dev {HOST_INTERFACE}\n"
        ))?;
        Ok(host)
    }
}

/// Runs `action` with a switch port down, so that the peer loses carrier as if unplugged.
pub(super) fn with_port_down<T>(
    switch: &Namespace,
    port: &str,
    action: impl FnOnce() -> Result<T>,
) -> Result<T> {
    switch.ip(&format!("link set {port} down\n"))?;
    let result = action();
    switch.ip(&format!("link set {port} up\n"))?;
    result
}

fn add_port(switch: &Namespace, port: &str, host: &Namespace, interface: &str) -> Result<()> {
    switch.ip(&format!(
        "link add {port} type veth peer name {interface} netns {}\n\
         link set {port} master {SWITCH} up\n",
        host.name()
    ))?;
    Ok(host.ip(&format!("link set {interface} up\n"))?)
}
