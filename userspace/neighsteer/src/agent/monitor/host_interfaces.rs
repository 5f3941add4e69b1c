//! Reads the MACs, addresses and VLANs of the host's interfaces, and detects interfaces that answer
//! ARP on behalf of others. These reads are blocking.

use std::{collections::BTreeMap, fs, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::netlink;
use neighsteer_diagnosis::evidence::{ArpResponder, HostInterfaces, HostLinks};
use neighsteer_ovn::model::prefix::Prefix;
use nix::{
    ifaddrs::getifaddrs,
    net::if_::{InterfaceFlags, if_nametoindex},
    sys::socket::SockaddrStorage,
};

#[derive(Debug, Default)]
struct Interface {
    mac: Option<Mac>,
    networks: Vec<Prefix>,
    /// Whether the interface has a carrier, and uses ARP.
    has_arp: bool,
    is_down: bool,
}

/// A snapshot of the interfaces in this network namespace.
#[derive(Debug)]
pub(super) struct Host {
    interfaces: BTreeMap<Arc<str>, Interface>,
}

impl Host {
    pub(super) fn read() -> Self {
        let entries = getifaddrs()
            .inspect_err(|error| tracing::debug!(%error, "cannot read the host's addresses"));
        let mut interfaces = BTreeMap::<Arc<str>, Interface>::new();
        for entry in entries.into_iter().flatten() {
            let Some(address) = entry.address else {
                continue;
            };
            // An IPv4 address may have a label, such as `br-ex:vip`.
            let name = entry.interface_name.split(':').next().unwrap_or_default();
            let interface = interfaces.entry(name.into()).or_default();
            if let Some(link) = address.as_link_addr() {
                interface.mac = link.addr().map(Mac).filter(|mac| mac.0 != [0; 6]);
                interface.is_down = !entry.flags.contains(InterfaceFlags::IFF_UP);
                interface.has_arp = entry.flags.contains(InterfaceFlags::IFF_RUNNING)
                    && !entry.flags.contains(InterfaceFlags::IFF_NOARP);
            } else if let Some(address) = to_ip_address(&address) {
                let length = prefix_length(entry.netmask.as_ref());
                interface.networks.push(Prefix { address, length });
            }
        }
        Self { interfaces }
    }

    /// The addresses of one interface.
    pub(super) fn addresses(&self, name: &str) -> Vec<IpAddr> {
        self.networks(name).map(|network| network.address).collect()
    }

    /// The interface that has one of `addresses`.
    pub(super) fn interface_with(&self, addresses: &[IpAddr]) -> Option<&str> {
        let mut names = self.interfaces.keys().map(|name| &**name);
        names.find(|name| {
            self.networks(name)
                .any(|network| addresses.contains(&network.address))
        })
    }

    fn networks(&self, name: &str) -> impl Iterator<Item = &Prefix> {
        self.interfaces
            .get(name)
            .into_iter()
            .flat_map(|interface| &interface.networks)
    }

    /// Describes every interface except `bridge`. `ports` lists the bridge's ports that have an
    /// eBPF program attached.
    pub(super) fn other_interfaces<'a>(
        &self,
        bridge: &str,
        ports: impl Iterator<Item = &'a Arc<str>>,
    ) -> HostInterfaces {
        let ports: Vec<_> = ports.collect();
        let names = ports.iter().map(|name| &***name).chain([bridge]);
        let mut host = HostInterfaces {
            links: self.links_with_addresses_of(names),
            ..HostInterfaces::default()
        };
        let shares_subnet = |other: &Prefix| {
            other.address.is_ipv4() && self.networks(bridge).any(|own| own.contains(other.address))
        };
        for (name, interface) in self
            .interfaces
            .iter()
            .filter(|(name, _)| name.as_ref() != bridge)
        {
            host.addresses
                .extend(interface.networks.iter().map(|network| network.address));
            let Some(mac) = interface.mac else { continue };
            // A bond shares its MAC with its members. Prefer to report the interface that has
            // addresses.
            if !interface.networks.is_empty() || !host.macs.contains_key(&mac) {
                host.macs.insert(mac, Arc::clone(name));
            }
            let uses_arp_on_same_subnet =
                interface.has_arp && interface.networks.iter().any(shares_subnet);
            if uses_arp_on_same_subnet && answers_arp_for_other_interfaces(name) {
                let neighbours = netlink::all_neighbours(name).unwrap_or_default();
                host.responders.push(ArpResponder {
                    name: Arc::clone(name),
                    mac,
                    neighbours: neighbours.into_keys().filter(IpAddr::is_ipv4).collect(),
                });
            }
        }
        // Skip the query if the 8021q module is not loaded. There can be no VLAN interfaces, and
        // the kernel would list every other interface instead.
        let may_have_vlans = fs::exists("/proc/thread-self/net/vlan").unwrap_or(true);
        if may_have_vlans {
            let ports_by_index: BTreeMap<_, _> = ports
                .into_iter()
                .filter_map(|name| Some((if_nametoindex(&**name).ok()?, name)))
                .collect();
            let vlans = netlink::vlans()
                .inspect_err(|error| tracing::debug!(%error, "cannot read the host's VLANs"))
                .into_iter()
                .flatten();
            for (parent_index, vlan_id) in vlans {
                if let Some(port) = ports_by_index.get(&parent_index) {
                    host.vlans.insert((Arc::clone(port), vlan_id));
                }
            }
        }
        host
    }

    /// The state of all interfaces, without their neighbours.
    pub(super) fn links(&self) -> HostLinks {
        self.links_with_addresses_of(self.interfaces.keys().map(|name| &**name))
    }

    fn links_with_addresses_of<'a>(&self, names: impl Iterator<Item = &'a str>) -> HostLinks {
        let down = self.interfaces.iter().filter(|(_, link)| link.is_down);
        HostLinks {
            addresses: names
                .map(|name| (name.to_owned(), self.addresses(name)))
                .collect(),
            down: down.map(|(name, _)| name.to_string()).collect(),
            ..HostLinks::default()
        }
    }
}

/// Converts a netmask to a prefix length. A missing netmask yields 0.
fn prefix_length(netmask: Option<&SockaddrStorage>) -> u8 {
    let bits = match netmask.and_then(to_ip_address) {
        Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
        Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
        None => 0,
    };
    u8::try_from(bits).unwrap_or_default()
}

fn to_ip_address(address: &SockaddrStorage) -> Option<IpAddr> {
    address
        .as_sockaddr_in()
        .map(|socket| socket.ip().into())
        .or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}

/// Returns `true` if `interface` answers ARP requests for another interface's address, even when
/// the route to the sender uses that other interface.
fn answers_arp_for_other_interfaces(interface: &str) -> bool {
    // The kernel uses the maximum of the `all` and per-interface values.
    let setting = |name: &str| {
        let read = |scope: &str| {
            let text = fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{scope}/{name}"));
            text.ok()?.trim().parse::<u8>().ok()
        };
        let all = read("all");
        let own = read(interface);
        Some(all?.max(own?))
    };
    // `arp_ignore` 0 and 3 allow replies for other interfaces.
    let replies_for_others = matches!(setting("arp_ignore"), Some(0 | 3));
    let is_arp_filter_off = setting("arp_filter") == Some(0);
    let is_rp_filter_off_or_loose = matches!(setting("rp_filter"), Some(0 | 2));
    replies_for_others && is_arp_filter_off && is_rp_filter_off_or_loose
}
