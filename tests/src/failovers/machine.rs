//! A Linux host or router on the node's segment that never tells the node its MAC unasked.

use std::net::{IpAddr, Ipv6Addr};

use neighsteer_common::ids::Mac;

use super::traffic::Server;
use crate::lab::{BRIDGE_MAC, Lab, NODE_IPV4, NODE_IPV6, Namespace, PeerNode};

/// The link-local address that follows from [`BRIDGE_MAC`].
const NODE_LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0x42, 0xacff, 0xfe12, 3);
/// The interface from which a machine sends its IP packets.
pub const INTERFACE: &str = "eth0";
const VIRTUAL_INTERFACE: &str = "vrrp0";

/// A machine with a [`Server`]. It answers ARP and NDP only for the addresses that it has claimed.
#[derive(Debug)]
pub struct Machine {
    number: u8,
    peer: PeerNode,
    /// The interface that gets the claimed addresses.
    claiming_interface: &'static str,
    server: Option<Server>,
}

impl Machine {
    /// Adds peer `number`, which serves `addresses` and signs its answers with `number`.
    pub fn start(lab: &Lab, number: u8, addresses: &[IpAddr]) -> Self {
        let peer = lab.add_peer_node(number).unwrap();
        let namespace = peer.namespace();
        for (key, value) in [
            ("ipv4/conf/all/arp_ignore", "1"),
            ("ipv4/conf/all/rp_filter", "0"),
            ("ipv4/conf/default/rp_filter", "0"),
            // Refuse every packet, and not only one a second.
            ("ipv4/icmp_ratelimit", "0"),
            ("ipv6/icmp/ratelimit", "0"),
        ] {
            namespace.sysctl(&format!("net/{key}"), value).unwrap();
        }
        let commands = address_commands("add", addresses, "lo") + &node_entries(INTERFACE);
        namespace.ip(&commands).unwrap();
        Self {
            number,
            server: Some(Server::start(namespace, addresses, number)),
            peer,
            claiming_interface: INTERFACE,
        }
    }

    /// Returns the byte with which the server answers.
    pub fn signature(&self) -> u8 {
        self.number
    }

    /// Returns the MAC from which the machine sends its IP packets.
    pub fn mac(&self) -> Mac {
        self.peer.mac()
    }

    /// Returns the machine's network namespace.
    pub fn namespace(&self) -> &Namespace {
        self.peer.namespace()
    }

    /// Makes the machine a router, which sets the Router flag and reports missing routes.
    pub fn enable_forwarding(&self) {
        for key in ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"] {
            self.namespace().sysctl(key, "1").unwrap();
        }
    }

    /// Makes later claims use a second MAC, from which no IP packet comes, as with VRRP.
    pub(crate) fn add_virtual_mac(&mut self) {
        let mac = Mac([0, 0, 0x5e, 0, 1, self.number]);
        self.ip(&format!(
            "link add link {INTERFACE} name {VIRTUAL_INTERFACE} address {mac} up type macvlan mode bridge\n{}",
            node_entries(VIRTUAL_INTERFACE)
        ));
        self.claiming_interface = VIRTUAL_INTERFACE;
    }

    /// Leaves the machine with only a link-local IPv6 address on the segment.
    pub(crate) fn remove_global_ipv6(&self) {
        self.ip(&format!(
            "addr del {}/64 dev {INTERFACE}\nroute add {NODE_IPV6} dev {INTERFACE}\n",
            self.peer.ipv6()
        ));
    }

    /// Starts to answer ARP and NDP for `addresses`, without an announcement.
    pub fn claim(&self, addresses: &[IpAddr]) {
        self.ip(&address_commands("add", addresses, self.claiming_interface));
    }

    /// Stops answering ARP and NDP for `addresses`.
    pub fn release(&self, addresses: &[IpAddr]) {
        self.ip(&address_commands("del", addresses, self.claiming_interface));
    }

    /// Removes addresses that lie behind the machine. A router then has no route to them.
    pub fn remove_remote(&self, addresses: &[IpAddr]) {
        self.ip(&address_commands("del", addresses, "lo"));
    }

    /// Sets whether queries vanish without an answer or an error.
    pub fn set_hung(&self, is_hung: bool) {
        self.server.as_ref().unwrap().set_hung(is_hung);
    }

    /// Stops the server, so that connections get a reset and queries an ICMP error.
    pub fn close_ports(&mut self) {
        self.server = None;
    }

    fn ip(&self, commands: &str) {
        self.namespace().ip(commands).unwrap();
    }
}

fn address_commands(verb: &str, addresses: &[IpAddr], interface: &str) -> String {
    let command = |ip: &IpAddr| {
        let flag = if verb == "add" && ip.is_ipv6() {
            "nodad"
        } else {
            ""
        };
        let length = if ip.is_ipv4() { 32 } else { 128 };
        format!("addr {verb} {ip}/{length} dev {interface} {flag}\n")
    };
    addresses.iter().map(command).collect()
}

/// Returns the commands for permanent entries for the node. A request for the node would give the
/// machine's MAC away.
fn node_entries(interface: &str) -> String {
    [
        IpAddr::from(NODE_IPV4),
        NODE_IPV6.into(),
        NODE_LINK_LOCAL.into(),
    ]
    .map(|ip| format!("neigh replace {ip} lladdr {BRIDGE_MAC} dev {interface} nud permanent\n"))
    .concat()
}
