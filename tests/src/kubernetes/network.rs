//! The cluster's two networks: the segment of the uplinks with its gateway and hosts, and one for Kubernetes itself.
//!
//! They are separate, so that a test can cut a node off from either.

use std::net::Ipv4Addr;

use anyhow::Result;
use neighsteer::ids::Mac;

use super::node::Node;
use crate::lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Namespace};

/// The cluster IP of the Service `kubernetes`. The API server has it itself, so no proxy is needed. `control.sh` has it too.
pub(super) const API_SERVER: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The Linux bridge in each of the two namespaces. Its ports have the nodes' names.
const SWITCH: &str = "switch";
const CONTROL: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The interface of a host on the segment.
pub(super) const HOST_INTERFACE: &str = "eth0";

/// The namespaces that have the switches.
pub(super) struct Switches {
    /// The namespace of the uplinks' switch, which is also the gateway.
    pub(super) segment: Namespace,
    /// The namespace in which the control plane and the user's commands run.
    pub(super) control: Namespace,
}

impl Switches {
    /// Makes both switches, which end with `owner`, and connects the nodes.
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
             addr add {CONTROL}/24 dev {SWITCH}\n\
             addr add {API_SERVER}/32 dev {SWITCH}\n"
        ))?;
        for Node {
            name,
            lab,
            management,
            ..
        } in nodes
        {
            lab.plug_into(&segment, SWITCH, name)?;
            let node = lab.node_netns();
            add_port(&control, name, node, "mgmt0")?;
            // New interfaces of a lab's node answer no ARP request.
            node.sysctl("net/ipv4/conf/mgmt0/arp_ignore", "1")?;
            node.ip(&format!(
                "addr add {management}/24 dev mgmt0\n\
                 route add {API_SERVER} via {CONTROL}\n"
            ))?;
        }
        Ok(Self { segment, control })
    }

    /// Puts a host with this address on the segment. The host ends with `owner`.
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

/// Runs `meanwhile` while the cable on a switch's port is cut: its other end has no carrier.
pub(super) fn without_cable<T>(
    switch: &Namespace,
    port: &str,
    meanwhile: impl FnOnce() -> Result<T>,
) -> Result<T> {
    switch.ip(&format!("link set {port} down\n"))?;
    let result = meanwhile();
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
