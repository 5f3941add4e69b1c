//! Turns the lab into a typical bare-metal node, with a second NIC and a Linux bond as the uplink.
//! The bond also carries host VLANs.

use std::net::Ipv4Addr;

use neighsteer_common::ids::Mac;

use super::{
    Lab,
    error::Result,
    flows::FlowSet,
    layouts::BOND_MEMBERS,
    namespace::{Namespace, veth},
    network::{BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE},
};

/// The host's own VLANs on the bond.
pub const HOST_VLANS: [u8; 2] = [30, 31];
/// The name of the second NIC, which is on the node's subnet.
pub const SECOND_NIC: &str = "card1";
/// The second NIC's IPv4 address.
pub const SECOND_NIC_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 4);
/// The second NIC's MAC.
pub const SECOND_NIC_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x04]);

// The host numbers of the node and the external host on each VLAN.
const NODE_HOST: u8 = 1;
const PEER_HOST: u8 = 2;

/// Returns the address of a host on one of [`HOST_VLANS`]. The node is host 1, and its peer is
/// host 2.
#[must_use]
pub const fn vlan_host(vlan: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 30, vlan, host)
}

impl Lab {
    /// Replaces the uplink with an active-backup bond of the same name and installs `flows`.
    ///
    /// The bond has a link-local address and inherits its MAC from the active member. The second
    /// NIC only answers ARP requests for its own address.
    ///
    /// # Errors
    /// If called twice, or if the kernel lacks bonding or VLAN support.
    pub fn make_bare_metal(&self, flows: FlowSet) -> Result<()> {
        let bond = self.uplink();
        let switch = self.switch_netns();
        let [first_member, second_member] = BOND_MEMBERS;

        // Move the old uplink to a simulated physical switch, which frees its name for the bond.
        switch.create()?;
        switch.sysctl("net/ipv6/conf/default/disable_ipv6", "1")?;
        self.vsctl(["del-port", &bond])?;
        self.node
            .ip(&format!("link set {bond} netns {}\n", switch.name()))?;

        // The former uplink is now the switch's port to the external host.
        switch.ip(&format!(
            "link add switch up type bridge\n\
             link set {bond} address 02:00:00:00:5e:01 master switch up\n"
        ))?;
        for nic in [first_member, second_member, SECOND_NIC] {
            self.node.ip(&veth(nic, nic, &switch))?;
            switch.ip(&format!("link set {nic} master switch up\n"))?;
        }

        self.node.ip(&format!(
            "link add {bond} type bond mode active-backup fail_over_mac active miimon 100\n\
             link set {first_member} down address {BRIDGE_MAC}\n\
             link set {second_member} down\n\
             link set {first_member} master {bond}\n\
             link set {second_member} master {bond}\n\
             link set {SECOND_NIC} address {SECOND_NIC_MAC}\n\
             addr add {SECOND_NIC_IPV4}/16 dev {SECOND_NIC} metric 200\n"
        ))?;
        // `arp_ignore=1` answers only for the addresses of the receiving interface, and
        // `rp_filter=2` accepts any source that is reachable through some interface.
        for (key, value) in [
            (format!("ipv6/conf/{bond}/disable_ipv6"), "0"),
            (format!("ipv4/conf/{SECOND_NIC}/arp_ignore"), "1"),
            (format!("ipv4/conf/{SECOND_NIC}/rp_filter"), "2"),
        ] {
            self.node.sysctl(&format!("net/{key}"), value)?;
        }
        self.node.ip(&format!("link set {bond} up\n"))?;

        for vlan in HOST_VLANS {
            let vlan_commands = |parent: &str, host, mac_option: &str| {
                format!(
                    "link add link {parent} name vlan{vlan} {mac_option} up type vlan id {vlan}\n\
                     addr add {}/24 dev vlan{vlan}\n",
                    vlan_host(vlan, host)
                )
            };
            self.node.ip(&vlan_commands(&bond, NODE_HOST, ""))?;
            self.node
                .sysctl(&format!("net/ipv4/conf/vlan{vlan}/arp_ignore"), "0")?;
            let peer_mac_option = format!("address {}", Mac([2, 0, 0, 0, vlan, PEER_HOST]));
            self.external.ip(&vlan_commands(
                EXTERNAL_INTERFACE,
                PEER_HOST,
                &peer_mac_option,
            ))?;
        }

        self.vsctl(["add-port", BRIDGE, &bond])?;
        self.set_flows(flows)
    }

    /// Simulates plugging or unplugging one of the Linux bond's [`BOND_MEMBERS`].
    ///
    /// # Errors
    /// If there is no such member.
    pub fn set_linux_bond_carrier(&self, member: &str, has_carrier: bool) -> Result<()> {
        let state = if has_carrier { "up" } else { "down" };
        self.switch_netns()
            .ip(&format!("link set {member} {state}\n"))
    }

    fn switch_netns(&self) -> Namespace {
        self.directory.namespace("switch")
    }
}
