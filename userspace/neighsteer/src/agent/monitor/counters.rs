//! Takes a snapshot of the eBPF maps and the kernel neighbour tables for the monitor. These reads
//! are blocking.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    path::Path,
    sync::Arc,
};

use neighsteer_common::{abi::Direction, ids::Mac};
use neighsteer_datapath::{
    error::DatapathError,
    events::Event,
    netlink,
    read::{self, Checks, Counter, Sender},
};
use neighsteer_diagnosis::{
    evidence::{Attempts, Destination, HostInterfaces, RequestCounts, SenderCounts, VlanAddress},
    incidents::{KernelTableUse, LinkState},
};
use neighsteer_ovn::base::time::Millis;

use super::{host_interfaces::Host, kernel};

/// One reading of the eBPF maps and the kernel's neighbour tables, for all bridges.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(super) bridges: BTreeMap<Arc<str>, BridgeReading>,
    /// When the reading was taken, in `CLOCK_MONOTONIC_COARSE` nanoseconds.
    pub(super) now_ns: u64,
    /// How full the kernel's neighbour tables are.
    pub(super) kernel: Vec<KernelTableUse>,
}

/// The interfaces that the monitor reads for one bridge: the uplink and other ports for their eBPF
/// counters, and `links` for their carrier.
#[derive(Debug, Default)]
pub(super) struct Interfaces {
    pub(super) uplink: Vec<Arc<str>>,
    pub(super) other_ports: Vec<Arc<str>>,
    /// Uplink interfaces to check for carrier, including any without an eBPF program.
    pub(super) links: Vec<Arc<str>>,
    /// The node's addresses, if another interface than the bridge's own has them.
    pub(super) addresses_off_bridge: Vec<IpAddr>,
}

/// One bridge's part of a [`Reading`].
#[derive(Debug, Default)]
pub(super) struct BridgeReading {
    /// Counts for each interface whose maps were readable, starting with the uplink.
    pub(super) interfaces: Vec<(Arc<str>, InterfaceCounts)>,
    /// The error, if an uplink interface could not be read.
    pub(super) uplink_error: Option<String>,
    /// The kernel's neighbours on the bridge's own interface, without `STALE` and unresolved
    /// entries.
    pub(super) kernel_neighbours: BTreeMap<IpAddr, Mac>,
    /// The addresses of the bridge's own interface.
    pub(super) host_addresses: Vec<IpAddr>,
    pub(super) host_interfaces: HostInterfaces,
    /// Outgoing request counts from all uplink interfaces. `None` if eBPF runs on none of them,
    /// or any read failed.
    pub(super) requests: Option<Vec<RequestCounts>>,
    /// Destinations of TCP SYNs and echo requests sent through the uplink. Only available if eBPF
    /// runs on exactly one uplink interface and its map is readable.
    pub(super) destinations: Option<Vec<Destination>>,
    /// Carrier state for each uplink interface. Empty if any of them is missing from the kernel.
    pub(super) links: BTreeMap<Arc<str>, LinkState>,
}

/// The data collected by one interface's eBPF program.
#[derive(Debug, Default)]
pub(super) struct InterfaceCounts {
    pub(super) senders: Vec<Sender>,
    pub(super) events: Vec<Event>,
    pub(super) counters: Vec<Counter>,
    pub(super) checks: Checks,
}

impl InterfaceCounts {
    /// Total incoming ARP and NDP frames. The counters are pinned, so they survive a reattach.
    pub(super) fn frames(&self) -> u64 {
        self.counters
            .iter()
            .filter(|counter| counter.direction == Direction::Ingress)
            .map(|counter| counter.packets)
            .sum()
    }

    /// The time of the last incoming ARP or NDP frame.
    pub(super) fn last_frame(&self) -> Option<Millis> {
        self.counters
            .iter()
            .filter(|counter| counter.direction == Direction::Ingress)
            .map(|counter| millis_from_ns(counter.last_seen_ns))
            .max()
    }
}

/// Converts an eBPF timestamp from nanoseconds to milliseconds.
pub(super) const fn millis_from_ns(ns: u64) -> Millis {
    Millis(ns / 1_000_000)
}

/// Converts an entry of the eBPF sender map. `port` is where the frames arrived, or `None` for
/// outgoing frames.
pub(super) fn sender_counts(sender: &Sender, port: Option<&Arc<str>>) -> SenderCounts {
    let claimed_address = VlanAddress {
        vlan: sender.vlan,
        address: sender.address,
    };
    SenderCounts {
        is_proxied: sender.is_proxied,
        port: port.cloned(),
        frames: sender.frames_by_role(),
        first: millis_from_ns(sender.first_seen_ns),
        last: millis_from_ns(sender.last_seen_ns),
        last_answer: (sender.last_answer_ns > 0).then(|| millis_from_ns(sender.last_answer_ns)),
        ..SenderCounts::new(claimed_address, sender.mac)
    }
}

/// The part of a bridge's reading that comes from netlink.
struct NetlinkReading {
    kernel_neighbours: BTreeMap<IpAddr, Mac>,
    host_addresses: Vec<IpAddr>,
    host_interfaces: HostInterfaces,
    links: BTreeMap<Arc<str>, LinkState>,
}

pub(super) fn read_all(bridges: BTreeMap<Arc<str>, Interfaces>, bpffs: &Path) -> Reading {
    // Netlink reads can block on the RTNL lock for a long time. Do them first so that `now_ns`
    // reflects when the counters were read.
    let host = Host::read();
    let netlink_readings: Vec<_> = bridges
        .iter()
        .map(|(bridge, interfaces)| read_netlink(&host, bridge, interfaces))
        .collect();

    let now_ns = read::now_ns();
    let mut readings = BTreeMap::new();
    for ((bridge, interfaces), netlink) in bridges.into_iter().zip(netlink_readings) {
        readings.insert(bridge, read_bridge(interfaces, netlink, bpffs));
    }
    Reading {
        bridges: readings,
        now_ns,
        kernel: kernel::tables(),
    }
}

fn read_netlink(host: &Host, bridge: &str, interfaces: &Interfaces) -> NetlinkReading {
    let own = host
        .interface_with(&interfaces.addresses_off_bridge)
        .unwrap_or(bridge);
    let ports = interfaces.uplink.iter().chain(&interfaces.other_ports);
    let mut host_interfaces = host.other_interfaces(own, ports);
    let kernel_neighbours = match netlink::neighbours(own) {
        Ok(entries) => {
            let addresses = entries.keys().copied().collect();
            host_interfaces.links.neighbours = [(own.to_owned(), addresses)].into();
            entries
        }
        Err(error) => {
            tracing::debug!(%bridge, %error, "cannot read the host's neighbour table");
            BTreeMap::new()
        }
    };
    NetlinkReading {
        kernel_neighbours,
        host_addresses: host.addresses(own),
        host_interfaces,
        links: read_links(&interfaces.links).unwrap_or_default(),
    }
}

/// Reads the eBPF maps of a bridge's interfaces, and combines them with the `netlink` reading.
fn read_bridge(interfaces: Interfaces, netlink: NetlinkReading, bpffs: &Path) -> BridgeReading {
    let Interfaces {
        uplink,
        other_ports,
        ..
    } = interfaces;
    // Read requests before senders so that we never see a request but miss its reply.
    let requests_per_interface: Option<Vec<_>> = uplink
        .iter()
        .map(|name| read_requests(name, bpffs))
        .collect();
    let requests = requests_per_interface
        .filter(|lists| !lists.is_empty())
        .map(|lists| lists.concat());
    let destinations = match uplink.as_slice() {
        [only] => read_destinations(only, bpffs),
        _ => None,
    };

    let mut interfaces = Vec::new();
    let mut uplink_error = None;
    for name in uplink.iter().chain(&other_ports) {
        match read_interface(name, bpffs) {
            Ok(counts) => interfaces.push((Arc::clone(name), counts)),
            // Debug level is enough, since `status` already reports attach failures.
            Err(error) => {
                tracing::debug!(interface = %name, %error, "cannot read the eBPF maps");
                if uplink.contains(name) {
                    uplink_error = Some(error.to_string());
                }
            }
        }
    }

    BridgeReading {
        interfaces,
        uplink_error,
        kernel_neighbours: netlink.kernel_neighbours,
        host_addresses: netlink.host_addresses,
        host_interfaces: netlink.host_interfaces,
        requests,
        destinations,
        links: netlink.links,
    }
}

fn read_interface(interface: &str, bpffs: &Path) -> Result<InterfaceCounts, DatapathError> {
    Ok(InterfaceCounts {
        senders: read::senders(interface, bpffs)?,
        events: neighsteer_datapath::events::events(interface, bpffs)?,
        counters: read::counters(interface, bpffs)?,
        checks: read::checks(interface, bpffs)?,
    })
}

fn read_requests(uplink: &str, bpffs: &Path) -> Option<Vec<RequestCounts>> {
    let entries = read::sent_requests(uplink, bpffs).inspect_err(
        |error| tracing::debug!(interface = uplink, %error, "cannot read the request counters"),
    );
    let counts = entries.ok()?.into_iter().map(|counts| RequestCounts {
        target: VlanAddress {
            vlan: counts.vlan,
            address: counts.address,
        },
        requests: counts.requests,
        last: millis_from_ns(counts.last_seen_ns),
    });
    Some(counts.collect())
}

fn read_links(interfaces: &[Arc<str>]) -> Option<BTreeMap<Arc<str>, LinkState>> {
    interfaces
        .iter()
        .map(|interface| {
            let (has_carrier, losses) = netlink::carrier(interface)
                .inspect_err(
                    |error| tracing::debug!(%interface, %error, "cannot read the carrier state"),
                )
                .ok()?;
            Some((
                Arc::clone(interface),
                LinkState {
                    has_carrier,
                    losses,
                },
            ))
        })
        .collect()
}

fn read_destinations(uplink: &str, bpffs: &Path) -> Option<Vec<Destination>> {
    let entries = neighsteer_datapath::attempts::destinations(uplink, bpffs).inspect_err(
        |error| tracing::debug!(interface = uplink, %error, "cannot read the connection attempts"),
    );
    let destinations = entries.ok()?.into_iter().map(|entry| {
        let attempts = entry.attempts;
        // These attempts went to a service that has answered before.
        let expected_to_succeed = entry.expected;
        let answered_by = if attempts.answered_by == [0; 6] {
            None
        } else {
            Some(Mac(attempts.answered_by))
        };
        Destination {
            all: Attempts {
                address: Ipv6Addr::from(attempts.address).to_canonical(),
                mac: Mac(attempts.mac),
                count: attempts.count.into(),
                first: millis_from_ns(attempts.first_ns),
                last: millis_from_ns(attempts.last_ns),
                has_answered: answered_by.is_some(),
                silent_since: entry.unanswered_since_ns.map(millis_from_ns),
            },
            expected: (
                expected_to_succeed.count.into(),
                millis_from_ns(expected_to_succeed.first_ns),
                millis_from_ns(expected_to_succeed.last_ns),
            ),
            has_echoes: expected_to_succeed.echoes > 0,
            answered_by,
        }
    });
    Some(destinations.collect())
}
