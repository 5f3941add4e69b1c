//! A plain Linux host, which shows what any other machine on the node's segment would lose.
//!
//! It gets every frame that the simulated hosts send unasked, and pings whenever a pod or the node's
//! host does. It has the node's addresses on a wire of its own, because on a shared wire the
//! broadcast replies to its requests would correct the node, and the other way round.

use anyhow::Result;

use super::wire::Wire;
use crate::lab::{
    BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, NODE_IPV6, Namespace, packet_socket,
};

/// The two ends of a veth pair.
const INTERFACE: &str = "eth0";
const WIRE: &str = "wire0";
/// Linux's default for `base_reachable_time_ms`.
const DEFAULT_REACHABLE_TIME: &str = "30000";

#[derive(Debug)]
pub(super) struct LinuxHost {
    pub(super) netns: Namespace,
    pub(super) wire: Wire,
}

impl LinuxHost {
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        // The lab removes all namespaces with its prefix.
        let netns = Namespace::named(format!("{}-linux", lab.node_netns().name()));
        netns.create()?;
        netns.ip(&format!(
            "link add {INTERFACE} address {BRIDGE_MAC} type veth peer name {WIRE}\n"
        ))?;
        netns.sysctl("net/ipv4/ip_forward", "0")?;
        netns.sysctl(&format!("net/ipv6/conf/{WIRE}/disable_ipv6"), "1")?;
        netns.sysctl(&format!("net/ipv6/conf/{INTERFACE}/disable_ipv6"), "0")?;
        netns.ip(&format!(
            "link set {WIRE} arp off up\n\
             link set {INTERFACE} up\n\
             addr add {NODE_IPV4}/16 dev {INTERFACE}\n\
             addr add {NODE_IPV6}/64 dev {INTERFACE} nodad\n\
             route add 0.0.0.0/0 via {GATEWAY_IPV4}\n\
             route add ::/0 via {GATEWAY_IPV6}\n"
        ))?;
        let (socket, _) = netns.enter(|| packet_socket(WIRE))??;
        let wire = Wire::without_lab(socket)?;
        Ok(Self { netns, wire })
    }

    pub(super) fn reset(&self) -> Result<()> {
        forget_neighbours(&self.netns, INTERFACE)
    }
}

/// Removes an interface's dynamic neighbour entries, and has Linux draw its timers again.
pub(super) fn forget_neighbours(netns: &Namespace, interface: &str) -> Result<()> {
    for family in ["ipv4", "ipv6"] {
        // Linux draws a reachable time of 15 to 45 s, and keeps it for five minutes unless this
        // value is written. Without a new draw, a rerun would confirm a difference that is chance.
        let key = format!("net/{family}/neigh/{interface}/base_reachable_time_ms");
        netns.sysctl(&key, DEFAULT_REACHABLE_TIME)?;
    }
    Ok(netns.ip(&format!("neigh flush dev {interface}\n"))?)
}
