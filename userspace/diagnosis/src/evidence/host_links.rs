//! Finds faults in the host's own connection to a bridge: its interface, addresses and permanent
//! neighbours.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_contract::words::names;
use neighsteer_ovn::model::{
    masquerade::{DUMMY_HOP_OFFSET, HOST_OFFSET, ROUTER_OFFSET, address_at},
    prefix::Prefix,
    topology::{BridgeGroup, host_endpoint::HostEndpoint},
};
use serde::{Deserialize, Serialize};

/// The state of the host's interfaces, by name. Bundles store it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostLinks {
    /// The addresses of each interface.
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
    /// The interfaces that are administratively down.
    pub down: BTreeSet<String>,
    /// The resolved neighbours, at least those in masquerade subnets. An interface whose neighbours
    /// are unknown is left out.
    pub neighbours: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// A fault in the host's connection to a bridge.
#[derive(Clone, Debug)]
pub struct HostFault {
    /// What is wrong.
    pub what: String,
    /// How traffic is affected.
    pub effect: &'static str,
    /// How to repair the fault.
    pub advice: String,
}

impl HostLinks {
    /// Returns the fault if the host's interface is down, or the node's address is on the uplink.
    #[must_use]
    pub fn interface_fault(&self, group: &BridgeGroup) -> Option<HostFault> {
        self.down_interface(group)
            .or_else(|| self.address_on_uplink(group))
    }

    /// Returns the fault if the host's interface has lost an address or a permanent neighbour. Both
    /// may be absent after a boot, so call this only once ovnkube-node has written its flows.
    #[must_use]
    pub fn lost_setup(&self, group: &BridgeGroup) -> Option<HostFault> {
        let interface = self.host_interface(group)?;
        let neighbours = self.neighbours.get(interface)?;
        let mut addresses = group.node_addresses.iter();
        if let Some(ip) = addresses.find(|ip| !self.has(interface, ip)) {
            return Some(HostFault {
                what: format!("the host lacks the node's address {ip} on {interface}"),
                effect: "the host cannot be reached at that address",
                advice: "restore the address and its routes, and then restart ovnkube-node"
                    .to_owned(),
            });
        }

        // ovnkube-node adds these two entries to the interface that it gives the host's masquerade
        // address, in every release and gateway mode. Only v1.4 also has one for each UDN.
        let has_address = |subnet: &Prefix| {
            address_at(*subnet, HOST_OFFSET).is_some_and(|ip| self.has(interface, &ip))
        };
        // The default bridge must have them even if that address has gone too, unless the host has
        // moved to another subnet.
        let is_required = group.is_default_bridge() && group.host == HostEndpoint::Local;
        let has_other_subnet = |subnet: &Prefix| {
            let mut in_use = group.on_link.masquerade().filter(has_address);
            in_use.any(|other| other.address.is_ipv4() == subnet.address.is_ipv4())
        };
        let subnets: Vec<_> = group
            .on_link
            .masquerade()
            .filter(|subnet| has_address(subnet) || (is_required && !has_other_subnet(subnet)))
            .collect();
        let missing: BTreeSet<_> = subnets
            .iter()
            .copied()
            .flat_map(|subnet| [ROUTER_OFFSET, DUMMY_HOP_OFFSET].map(|at| address_at(subnet, at)))
            .flatten()
            .filter(|ip| !neighbours.contains(ip))
            .collect();
        if missing.is_empty() {
            let subnet = subnets.into_iter().find(|subnet| !has_address(subnet))?;
            let ip = address_at(subnet, HOST_OFFSET)?;
            return Some(HostFault {
                what: format!("the host lacks its masquerade address {ip} on {interface}"),
                effect: "the host and host-network pods reach no Service of that IP family",
                advice: "restart ovnkube-node, which restores the address".to_owned(),
            });
        }
        let lacks_next_hop = missing
            .iter()
            .any(|ip| group.on_link.is_dummy_next_hop(*ip));
        Some(HostFault {
            what: format!(
                "the host has no permanent neighbour entry on {interface} for {}",
                names(missing)
            ),
            effect: if lacks_next_hop {
                "the host and host-network pods reach no Service of that IP family"
            } else {
                "the host cannot reach a Service's endpoint in its own host network"
            },
            advice: format!(
                "restart ovnkube-node, which restores these entries; `netplan apply`, a new MAC \
                 and setting {interface} down all remove them"
            ),
        })
    }

    fn has(&self, interface: &str, ip: &IpAddr) -> bool {
        let own = self.addresses.get(interface);
        own.is_some_and(|own| own.contains(ip))
    }

    /// The interface by which the host uses the bridge. `None` on a DPU, whose host has its own
    /// kernel, and for a further bridge that the host does not use.
    #[must_use]
    pub fn host_interface<'a>(&'a self, group: &'a BridgeGroup) -> Option<&'a str> {
        let has_node_address =
            |name: &&str| group.node_addresses.iter().any(|ip| self.has(name, ip));
        match group.host {
            // An interface that is down has no IPv6 address to recognise it by.
            HostEndpoint::Local if group.is_default_bridge() => Some(&group.bridge),
            HostEndpoint::Local => Some(&*group.bridge).filter(has_node_address),
            HostEndpoint::Representor { .. } => {
                let mut interfaces = self.addresses.keys().map(String::as_str);
                interfaces.find(has_node_address)
            }
        }
    }

    fn down_interface(&self, group: &BridgeGroup) -> Option<HostFault> {
        let representor = group.counted_representor().map(|name| &**name);
        let host = self.host_interface(group);
        let mut interfaces = host.into_iter().chain(representor);
        let name = interfaces.find(|name| self.down.contains(*name))?;
        let (role, further_steps) = if Some(name) == host {
            let steps = ", restore its routes and IPv6 addresses, and then restart ovnkube-node";
            ("interface", steps)
        } else {
            ("representor", "")
        };
        Some(HostFault {
            what: format!("the host's {role} {name} is down"),
            effect: "the host is cut off from that network; pods still reach it through their \
                gateway routers, in shared gateway mode",
            advice: format!("run `ip link set {name} up`{further_steps}"),
        })
    }

    fn address_on_uplink(&self, group: &BridgeGroup) -> Option<HostFault> {
        let bridge = &group.bridge;
        let uplink_with = |ip| group.uplink_interfaces().find(|name| self.has(name, ip));
        let addresses = group.node_addresses.iter();
        let (ip, uplink) = addresses
            .filter(|ip| !self.has(bridge, ip))
            .find_map(|ip| Some((ip, uplink_with(ip)?)))?;
        Some(HostFault {
            what: format!("the node's address {ip} is on the uplink {uplink} instead of {bridge}"),
            effect: "the host sends past the bridge, and may not get the answers",
            advice: format!(
                "move the address and its routes to {bridge}, and keep NetworkManager or the DHCP \
                 client from configuring {uplink}"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::{Recorded, zone::ip};

    use super::*;

    const ENTRIES: [&str; 4] = ["169.254.0.1", "169.254.0.4", "fd69::1", "fd69::4"];

    /// Returns the state that ovnkube-node leaves on `interface`.
    fn healthy(group: &BridgeGroup, interface: &str) -> HostLinks {
        let masquerade = ["169.254.0.2", "fd69::2"].map(ip);
        let addresses = [&*group.node_addresses, &masquerade].concat();
        HostLinks {
            addresses: [(interface.to_owned(), addresses)].into(),
            down: ["br-int".to_owned()].into(),
            neighbours: [(interface.to_owned(), ENTRIES.map(ip).into())].into(),
        }
    }

    fn found(links: &HostLinks, group: &BridgeGroup) -> String {
        let fault = links.interface_fault(group).or(links.lost_setup(group));
        fault.map(|fault| fault.what).unwrap_or_default()
    }

    fn behind_representor() -> BridgeGroup {
        let mut group = Recorded::VLAN.topology().groups.remove(0);
        group.host = HostEndpoint::Representor {
            name: "pf0vf0".into(),
            ofport: group.uplink.ofport,
        };
        group
    }

    #[test]
    fn each_lost_neighbour_is_named_on_the_bridge_and_on_a_vf() {
        let local = Recorded::VLAN.topology().groups.remove(0);
        for (group, interface) in [(&local, &*local.bridge), (&behind_representor(), "vf0")] {
            assert_eq!(found(&healthy(group, interface), group), "");
            for entry in ENTRIES {
                let mut links = healthy(group, interface);
                let neighbours = links.neighbours.get_mut(interface).unwrap();
                neighbours.remove(&ip(entry));
                let expected = format!("entry on {interface} for {entry}");
                assert!(found(&links, group).ends_with(&expected), "{entry}");
            }
        }
    }

    #[test]
    fn neighbours_are_missed_even_if_the_masquerade_address_has_gone_too() {
        let group = Recorded::VLAN.topology().groups.remove(0);
        let bridge = group.bridge.to_string();
        let links = HostLinks {
            addresses: [(bridge.clone(), group.node_addresses.clone())].into(),
            neighbours: [(bridge, BTreeSet::new())].into(),
            ..HostLinks::default()
        };
        assert!(found(&links, &group).contains("169.254.0.4"));
    }

    #[test]
    fn lost_masquerade_address_is_named_while_the_neighbours_remain() {
        let group = Recorded::VLAN.topology().groups.remove(0);
        for address in ["169.254.0.2", "fd69::2"] {
            let mut links = healthy(&group, &group.bridge);
            let own = links.addresses.get_mut(&*group.bridge).unwrap();
            own.retain(|own| *own != ip(address));
            assert!(found(&links, &group).contains(&format!("masquerade address {address}")));
        }
    }

    #[test]
    fn bridge_that_is_down_is_named_without_any_address() {
        let group = Recorded::VLAN.topology().groups.remove(0);
        let links = HostLinks {
            down: [group.bridge.to_string()].into(),
            ..HostLinks::default()
        };
        let expected = format!("the host's interface {} is down", group.bridge);
        assert_eq!(found(&links, &group), expected);
    }

    #[test]
    fn host_behind_a_representor_does_not_need_the_bridges_interface() {
        let group = behind_representor();
        let bridge = group.bridge.to_string();
        let on_dpu = HostLinks {
            addresses: [(bridge.clone(), vec![ip("169.254.0.2")])].into(),
            neighbours: [(bridge.clone(), BTreeSet::new())].into(),
            ..HostLinks::default()
        };
        for mut links in [on_dpu, healthy(&group, "vf0")] {
            links.down.insert(bridge.clone());
            assert_eq!(found(&links, &group), "");
            links.down.insert("pf0vf0".to_owned());
            assert_eq!(
                found(&links, &group),
                "the host's representor pf0vf0 is down"
            );
        }
    }
}
